//! Parts of a request's address: percent-encoding, names of objects and filters.

use serde_json::Value;

use crate::errors::Error;

/// Percent-encodes one component of a query or path.
pub fn escape(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                char::from(byte).to_string()
            }
            byte => format!("%{byte:02X}"),
        })
        .collect()
}

/// Refuses the path of an object without a name (`/services/`), which the daemon would read as
/// another route. The text is docker's.
pub fn check_name(path: &str) -> Result<(), Error> {
    let mut parts = path.trim_start_matches('/').split('/');
    let list = parts.next().unwrap_or_default();
    if parts.next() != Some("") {
        return Ok(());
    }
    let kind = list.strip_suffix('s').unwrap_or(list);
    Err(Error::Plain(format!(
        "invalid {kind} name or ID: value is empty"
    )))
}

/// Encodes `--filter` values for the API: `{"name":{"value":true}}`.
pub fn filters<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut map = serde_json::Map::new();
    for (name, value) in pairs {
        let values = map
            .entry(name)
            .or_insert_with(|| Value::Object(serde_json::Map::new()));
        values[value] = Value::Bool(true);
    }
    if map.is_empty() {
        String::new()
    } else {
        Value::Object(map).to_string()
    }
}

/// Builds the `filters` parameter of a query; empty without filters.
pub fn filter_query(pairs: &[(String, String)]) -> Vec<(&'static str, String)> {
    let text = filters(
        pairs
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str())),
    );
    if text.is_empty() {
        Vec::new()
    } else {
        vec![("filters", text)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_empty_names() {
        let refused = |path: &str| check_name(path).map_err(|error| error.to_string());
        for path in ["/secrets/", "/secrets//update"] {
            assert_eq!(
                refused(path).unwrap_err(),
                "invalid secret name or ID: value is empty"
            );
        }
        for path in ["/secrets", "/secrets/a", "/services/a/update", "/info"] {
            assert_eq!(refused(path), Ok(()), "{path}");
        }
    }
}
