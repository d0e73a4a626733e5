//! Result of a call: a code and a text for the user.

use http::{HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

const STATUS: &str = "grpc-status";
const MESSAGE: &str = "grpc-message";
/// Characters of a message that a header cannot contain.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

/// Code of a status. Clients choose their exit code by it, and show its name with the message,
/// except for [`Code::UNKNOWN`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Code(pub i32);

impl Code {
    pub const OK: Self = Self(0);
    pub const CANCELLED: Self = Self(1);
    pub const UNKNOWN: Self = Self(2);
    pub const INVALID_ARGUMENT: Self = Self(3);
    pub const NOT_FOUND: Self = Self(5);
    pub const ALREADY_EXISTS: Self = Self(6);
    pub const RESOURCE_EXHAUSTED: Self = Self(8);
    pub const UNIMPLEMENTED: Self = Self(12);
    pub const INTERNAL: Self = Self(13);
    pub const UNAVAILABLE: Self = Self(14);
}

/// Status other than "ok".
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub code: Code,
    pub message: String,
}

impl Status {
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// Creates the error of a build, which clients show without the name of its code.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(Code::UNKNOWN, message)
    }

    pub fn write(&self, headers: &mut HeaderMap) {
        write(self.code, headers);
        let message = utf8_percent_encode(&self.message, ENCODED).to_string();
        if let Ok(message) = HeaderValue::try_from(message) {
            headers.insert(MESSAGE, message);
        }
    }
}

/// Writes the status of a call that succeeded.
pub(super) fn write_ok(headers: &mut HeaderMap) {
    write(Code::OK, headers);
}

fn write(code: Code, headers: &mut HeaderMap) {
    headers.insert(STATUS, HeaderValue::from(code.0));
}

pub(super) fn is_in(headers: &HeaderMap) -> bool {
    headers.contains_key(STATUS)
}

/// Reads the status of a call from its trailers, or from the headers of a response without a body.
pub(super) fn read(headers: &HeaderMap) -> Result<(), Status> {
    let text = |name: &'static str| {
        headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    };
    let code = text(STATUS).parse().map_or(Code::UNKNOWN, Code);
    if code == Code::OK {
        return Ok(());
    }
    let message = percent_decode_str(text(MESSAGE)).decode_utf8_lossy();
    Err(Status::new(code, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_any_message_in_headers() {
        for message in ["", "plain", "100 % of\nthe größte", "%41"] {
            let status = Status::new(Code::NOT_FOUND, message);
            let mut headers = HeaderMap::new();
            status.write(&mut headers);
            assert!(is_in(&headers));
            assert_eq!(read(&headers), Err(status));
        }
    }

    #[test]
    fn treats_a_missing_status_as_unknown() {
        let status = read(&HeaderMap::new()).unwrap_err();
        assert_eq!(status.code, Code::UNKNOWN);
        let mut headers = HeaderMap::new();
        write_ok(&mut headers);
        assert_eq!(read(&headers), Ok(()));
    }
}
