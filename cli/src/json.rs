//! Untyped JSON: configuration files, and specs whose unknown fields an update must keep.

use serde_json::Value;

/// Returns a string value; empty for any other.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
