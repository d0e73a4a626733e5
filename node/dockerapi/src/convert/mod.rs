//! Conversions between Docker's API objects and ours, one file per kind. Docker's names and formats
//! are only used here and in [`wsw_engine_types`].
//!
//! Invariant: no setting of a user is lost silently. A field without a counterpart is refused by
//! its API name, unless it has the empty value that every docker CLI sends.

pub mod build;
pub mod changed_settings;
pub mod confine;
pub mod container;
pub mod create;
pub mod event;
pub mod files;
pub mod generic;
pub mod health;
pub mod image;
mod inspect;
pub mod layers;
pub mod log_details;
mod log_tag;
pub mod mount;
pub mod network;
pub mod node;
pub mod payload;
pub mod platform;
pub mod predefined;
mod sent;
pub mod service;
pub mod swarm;
pub mod system;
pub mod task;
pub mod task_spec;
pub mod tls;
pub mod volume;

use serde_json::Value;
use wsw_api::{Error, Result};

/// Refuses a field that wsw does not support yet, unless its value is empty.
pub fn refuse_unsupported(field: &str, value: &Option<Value>) -> Result<()> {
    match value {
        Some(value) if !is_empty_value(value) => Err(unsupported(field)),
        _ => Ok(()),
    }
}

/// Does the same with a specific error.
pub fn refuse_unsupported_as(
    value: &Option<Value>,
    refuse: impl FnOnce() -> Result<()>,
) -> Result<()> {
    if value.as_ref().is_none_or(is_empty_value) {
        Ok(())
    } else {
        refuse()
    }
}

/// Creates the error for an unsupported field.
pub fn unsupported(field: &str) -> Error {
    Error::unimplemented(format!(
        "{field}: not supported by this version of wsw; leave it out"
    ))
}

/// Returns true for null, false, 0, "", an empty list, and an object with only such values.
fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(on) => !on,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty_value),
    }
}

/// Converts a Go duration or amount, which must not be negative.
pub fn non_negative(field: &str, value: Option<i64>) -> Result<u64> {
    u64::try_from(value.unwrap_or_default())
        .map_err(|_| Error::invalid(format!("{field}: must not be negative")))
}

/// Refuses an environment variable without a name. The error leaves out the value, which may be a
/// password.
pub fn check_env(field: &str, variables: &Option<Vec<String>>) -> Result<()> {
    let mut variables = variables.iter().flatten();
    match variables.position(|variable| variable.starts_with('=')) {
        Some(index) => Err(Error::invalid(format!(
            "invalid environment variable: {field}[{index}] has no name"
        ))),
        None => Ok(()),
    }
}

/// Converts nanoseconds to Go's type; durations above its limit of 292 years are cut off.
pub fn go_nanos(nanos: u64) -> Option<i64> {
    Some(i64::try_from(nanos).unwrap_or(i64::MAX))
}

/// Returns a list, or none when it is empty, because Go omits empty lists.
pub fn some_list<T: Clone>(list: &[T]) -> Option<Vec<T>> {
    (!list.is_empty()).then(|| list.to_vec())
}

/// Returns a map, or none (`null` in most responses) when it is empty.
pub fn some_map(map: &wsw_engine_types::Map) -> Option<wsw_engine_types::Map> {
    (!map.is_empty()).then(|| map.clone())
}

/// Returns a text, or none when it is empty, because Go omits empty texts.
pub fn some_text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn accepts_empty_values_of_unsupported_fields() {
        for nothing in [
            json!(null),
            json!({}),
            json!([]),
            json!({"CredentialSpec": null, "SELinuxContext": {"Disable": false}}),
            json!(0),
        ] {
            assert!(
                refuse_unsupported("X", &Some(nothing.clone())).is_ok(),
                "{nothing}"
            );
        }
        for something in [
            json!([{}]),
            json!({"Nameservers": ["1.1.1.1"]}),
            json!(-1),
            json!("x"),
        ] {
            assert!(
                refuse_unsupported("X", &Some(something.clone()))
                    .unwrap_err()
                    .message
                    .starts_with("X: not supported"),
                "{something}"
            );
        }
    }
}
