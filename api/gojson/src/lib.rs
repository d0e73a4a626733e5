//! Reads JSON into any serde type by the rules of Go's `encoding/json`. Clients, registries and
//! build tools are tested against Go programs, so they rely on these rules:
//!
//! - the name of a field matches in any case (the key of a map does not);
//! - `null` is the zero value of every type;
//! - of a repeated field the last value counts, and repeated objects are merged;
//! - invalid UTF-8 and unpaired surrogates become U+FFFD;
//! - an array is not a struct.
//!
//! Whether a field may be absent is the type's decision. Enums and `#[serde(flatten)]` hide the names
//! of their fields, which therefore match exactly. Files that only wsw writes use `serde_json`.

mod fields;
mod reader;
#[cfg(test)]
mod tests;
mod unicode;

pub use fields::{field, is_field, normalize};

use serde::de::{Deserialize, DeserializeOwned};
use serde_json::value::RawValue;
use std::cell::RefCell;
use std::fmt;

/// Reason why a document was refused.
#[derive(Debug)]
pub enum Error {
    /// It is not JSON.
    Syntax(serde_json::Error),
    /// Something follows the first value.
    Trailing(serde_json::Error),
    /// A value does not fit its field, such as `Mounts[0].Type`. The reason may quote the value.
    Value { path: String, reason: String },
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax(error) | Self::Trailing(error) => error.fmt(f),
            Self::Value { path, reason } if path.is_empty() => f.write_str(reason),
            Self::Value { path, reason } => write!(f, "{path}: {reason}"),
        }
    }
}

impl std::error::Error for Error {}

/// Reads a document.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let text = unicode::repaired(bytes);
    let mut input = serde_json::Deserializer::from_str(&text);
    let value = <&RawValue>::deserialize(&mut input).map_err(Error::Syntax)?;
    input.end().map_err(Error::Trailing)?;
    let trace = RefCell::default();
    T::deserialize(reader::Reader::new(value, &trace)).map_err(|error| {
        let reader::Trace { path, address } = trace.take();
        let start = address.unwrap_or(value.get().as_ptr().addr()) - text.as_ptr().addr();
        Error::Value {
            path: path.trim_start_matches('.').to_owned(),
            reason: reason(&error, text.get(..start).unwrap_or_default()),
        }
    })
}

/// Describes the error of a value that follows the text `before`, with its position in the document.
fn reason(error: &serde_json::Error, before: &str) -> String {
    let (text, line, mut column) = (error.to_string(), error.line(), error.column());
    let Some(reason) = text.strip_suffix(&format!(" at line {line} column {column}")) else {
        return text;
    };
    if line == 1 {
        column += before.rsplit('\n').next().unwrap_or_default().len();
    }
    let line = line + before.matches('\n').count();
    format!("{reason} at line {line} column {column}")
}

/// Reads a document from a string.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    from_slice(text.as_bytes())
}
