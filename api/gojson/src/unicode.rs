//! Replaces what is not Unicode in the text of a document, which `serde_json` would refuse.

/// Length of `\uXXXX`.
const ESCAPE: usize = 6;

/// Returns the text with U+FFFD for each invalid byte and each escape of an unpaired surrogate.
pub(crate) fn repaired(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let mut rest = chunk.valid();
        while let Some(at) = rest.find('\\') {
            text.push_str(&rest[..at]);
            rest = &rest[at..];
            let (length, replacement) = match (unit(rest), rest.get(ESCAPE..).and_then(unit)) {
                (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => (2 * ESCAPE, None),
                (Some(0xd800..=0xdfff), _) => (ESCAPE, Some(r"\ufffd")),
                _ if rest.starts_with(r"\\") => (2, None),
                _ => (1, None),
            };
            text.push_str(replacement.unwrap_or(&rest[..length]));
            rest = &rest[length..];
        }
        text.push_str(rest);
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

/// Returns the UTF-16 code unit of the escape that the text starts with.
fn unit(text: &str) -> Option<u16> {
    u16::from_str_radix(text.get(..ESCAPE)?.strip_prefix(r"\u")?, 16).ok()
}
