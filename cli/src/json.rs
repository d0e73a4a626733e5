//! Untyped JSON: configuration files, and specs whose unknown fields an update must keep.

use serde_json::Value;
use wsw_engine_types::Decode;

/// Returns a string value; empty for any other.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Object that is read for an update.
#[derive(Default)]
pub struct Editable<T> {
    /// The object as it was read.
    pub current: T,
    /// The spec to change and send back, including fields that this client does not know.
    pub spec: Value,
}

impl<T: Decode> Decode for Editable<T> {
    fn try_decode(value: Value) -> Option<Self> {
        Some(Self {
            spec: value["Spec"].clone(),
            current: T::try_decode(value)?,
        })
    }
}
