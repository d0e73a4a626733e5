//! Checks of the texts in labels that become parts of headers.

type Result<T> = std::result::Result<T, String>;

/// Headers that frame a message: only the gateway sets them.
const FRAMING: [&str; 2] = ["content-length", "transfer-encoding"];

/// Checks the name of a header or cookie.
pub(super) fn token(name: &str) -> Result<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    match !name.is_empty() && name.bytes().all(is_allowed) {
        true => Ok(name.to_owned()),
        false => Err(format!("{name:?} is not a valid name")),
    }
}

/// Checks a text that becomes part of a header.
pub(super) fn header_text(text: &str) -> Result<String> {
    match text.contains(char::is_control) {
        true => Err(format!("{text:?} contains a control character")),
        false => Ok(text.to_owned()),
    }
}

/// Returns the name of a header that labels may set, in lower case.
pub(super) fn header_name(name: &str) -> Result<String> {
    match token(name)?.to_ascii_lowercase() {
        name if FRAMING.contains(&name.as_str()) => Err(format!("the header {name} cannot be set")),
        name => Ok(name),
    }
}
