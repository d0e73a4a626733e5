//! Request bodies: Docker's JSON types as the JSON that docker's client sends.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use wsw_engine_types::schema::{self, GoType};

use super::errors::Error;

/// Value of a field that Go omits when it has the zero value.
pub fn set<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// A whole body or spec, with the fields that Go always writes.
pub fn body<T: GoType + Serialize>(spec: &T) -> Value {
    schema::request(spec).unwrap_or_default()
}

/// Part of a body as it is, to put into a spec that the daemon has sent.
pub fn part(part: &impl Serialize) -> Value {
    serde_json::to_value(part).unwrap_or_default()
}

/// Part of a spec that the daemon has sent; `None` where it has none.
pub fn read<T: DeserializeOwned>(value: &Value) -> Result<Option<T>, Error> {
    Option::deserialize(value).map_err(|error| Error::Plain(error.to_string()))
}
