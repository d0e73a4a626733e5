//! Removes credentials from the responses for tools.
//!
//! Owns: the list of such fields. It works on the finished JSON, so that no route can forget one.

use crate::error::{Answer, ApiError};
use axum::body::Body;
use axum::response::Response;
use http::header;
use serde_json::Value;
use serde_json::value::RawValue;
use wsw_api::Error;

/// Objects, and their field that may have a password: hooks, options of log drivers and of volumes' drivers,
/// and the output of health checks.
const HIDDEN: [(&str, &str); 6] = [
    ("Labels", wsw_api::labels::POST_START),
    ("Labels", wsw_api::labels::PRE_STOP),
    ("LogDriver", "Options"),
    ("LogConfig", "Config"),
    ("DriverConfig", "Options"),
    ("Health", "Log"),
];

/// Redacts a complete JSON response, and passes any other one on.
pub async fn response(response: Response) -> Answer {
    let kind = response.headers().get(header::CONTENT_TYPE);
    if kind.is_none_or(|kind| kind != "application/json") {
        return Ok(response);
    }
    let failed = |error: &dyn std::fmt::Display| {
        ApiError::from(Error::internal(format!(
            "answer could not be redacted: {error}"
        )))
    };
    let (parts, body) = response.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX)
        .await
        .map_err(|error| failed(&error))?;
    let body = document(&body).map_err(|error| failed(&error))?;
    Ok(Response::from_parts(parts, Body::from(body)))
}

fn document(json: &[u8]) -> serde_json::Result<Vec<u8>> {
    let one = |json: &[u8]| {
        let mut value = serde_json::from_slice(json)?;
        redact(&mut value);
        serde_json::value::to_raw_value(&value)
    };
    if !json.starts_with(b"[") {
        return serde_json::to_vec(&one(json)?);
    }
    // One at a time: as a tree, a list of all tasks would take ten times its size.
    let items: Vec<&RawValue> = serde_json::from_slice(json)?;
    let items = items.into_iter().map(|item| one(item.get().as_bytes()));
    serde_json::to_vec(&items.collect::<Result<Vec<_>, _>>()?)
}

fn redact(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(fields) => {
            for (object, field) in HIDDEN {
                if let Some(Value::Object(object)) = fields.get_mut(object) {
                    object.remove(field);
                }
            }
            if let Some(Value::Array(variables)) = fields.get_mut("Env") {
                for variable in variables {
                    let name = variable.as_str().and_then(|it| it.split('=').next());
                    *variable = format!("{}=", name.unwrap_or_default()).into();
                }
            }
            fields.values_mut().for_each(redact);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keeps_names_and_labels() {
        let spec = |env, options: Value| {
            let container = json!({"Env": [env], "Labels": {"Env": "prod", "LogDriver": "x"}});
            json!([{"PreviousSpec": {"ContainerSpec": container, "LogDriver": options}}])
        };
        let given = spec(
            "KEY=a=b",
            json!({"Name": "loki", "Options": {"loki-url": "x"}}),
        );
        let shown = document(given.to_string().as_bytes()).unwrap();
        let shown: Value = serde_json::from_slice(&shown).unwrap();
        assert_eq!(shown, spec("KEY=", json!({"Name": "loki"})));
    }
}
