//! The one form of a path on which routes are matched, and which tasks receive.
//!
//! Invariant: a normalized path begins with `/`, and has no empty, `.` or `..` segment but an empty
//! last one. Unreserved characters are decoded, bytes outside of ASCII are encoded, and all other
//! escapes stay, in upper case: `%2F` is no separator.

use std::borrow::Cow;
use std::fmt::Write;

/// Returns the normalized path; none for one with a broken escape or a NUL.
pub fn normalize(path: &str) -> Option<Cow<'_, str>> {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b'%';
    if !path.starts_with('/') {
        return None;
    }
    if path.bytes().all(is_plain) && !path.contains("//") && !path.contains("/.") {
        return Some(Cow::Borrowed(path));
    }
    Some(Cow::Owned(resolve(&decode(path, is_unreserved)?)))
}

/// Normalizes a path but for its empty segments. None if it has none, or if it has `.` or `..`, which
/// servers resolve differently beside empty ones. It begins with one slash: with two it reads as a host.
pub fn with_slashes(path: &str) -> Option<String> {
    let rest = decode(path.trim_start_matches('/'), is_unreserved)?;
    let has_dots = rest.split('/').any(|segment| matches!(segment, "." | ".."));
    (rest.contains("//") && !has_dots).then(|| format!("/{rest}"))
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

/// How a lenient server may read a normalized path.
#[derive(Debug, PartialEq, Eq)]
pub enum Lenient {
    Same,
    Other(String),
    /// It would find a `..` segment.
    Escapes,
}

/// Reads a normalized path like servers that decode it first, take `\` for a separator, or drop
/// `;parameters`.
pub fn lenient(path: &str) -> Lenient {
    if !path.bytes().any(|byte| b"%\\;".contains(&byte)) {
        return Lenient::Same;
    }
    let is_decoded = |byte: u8| byte.is_ascii_graphic() && !b"%?#".contains(&byte);
    let decoded = decode(path, is_decoded).unwrap_or_default();
    let segments = decoded.split(['/', '\\']);
    let segments: Vec<&str> = segments.filter_map(|it| it.split(';').next()).collect();
    if segments.contains(&"..") {
        return Lenient::Escapes;
    }
    match resolve(&segments.join("/")) {
        other if other != path => Lenient::Other(other),
        _ => Lenient::Same,
    }
}

fn decode(path: &str, is_decoded: impl Fn(u8) -> bool) -> Option<String> {
    let (mut out, mut bytes) = (String::with_capacity(path.len()), path.bytes());
    while let Some(first) = bytes.next() {
        let (byte, is_literal) = if first == b'%' {
            let mut digit = || char::from(bytes.next()?).to_digit(16);
            let byte = u8::try_from(digit()? * 16 + digit()?).ok()?;
            (byte, is_decoded(byte))
        } else {
            (first, first.is_ascii_graphic())
        };
        match byte {
            0 => return None,
            _ if is_literal => out.push(byte.into()),
            _ => write!(out, "%{byte:02X}").ok()?,
        }
    }
    Some(out)
}

/// Removes empty, `.` and `..` segments.
fn resolve(path: &str) -> String {
    let mut kept = vec![""];
    let mut is_directory = true;
    for segment in path.split('/') {
        is_directory = matches!(segment, "" | "." | "..");
        if !is_directory {
            kept.push(segment);
        } else if segment == ".." && kept.len() > 1 {
            kept.pop();
        }
    }
    kept.extend(is_directory.then_some(""));
    kept.join("/")
}

/// True if a path begins with the whole segments of a prefix, which has no final slash.
pub fn is_within(path: &str, prefix: &str) -> bool {
    let rest = path.strip_prefix(prefix);
    prefix.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn normalizes_like_the_table() {
        for (given, wanted) in [
            ("/", "/"),
            ("/.well-known/a", "/.well-known/a"),
            ("//a///b/", "/a/b/"),
            ("/a/../../b/./c/..", "/b/"),
            ("/a/%2e%2E/%61dmin", "/admin"),
            ("/a%2fb%20c%252e", "/a%2Fb%20c%252e"),
            ("/ä", "/%C3%A4"),
        ] {
            assert_eq!(normalize(given).as_deref(), Some(wanted), "{given}");
        }
        for wrong in ["", "*", "a/b", "/%", "/%4", "/%zz", "/%+1", "/a%00"] {
            assert_eq!(normalize(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn finds_other_readings() {
        for path in [
            "/a/..%2Fb",
            "/a/..;/b",
            "/a/..\\b",
            "/a/..%5Cb",
            "/..%3Bx/b",
        ] {
            assert_eq!(lenient(path), Lenient::Escapes, "{path}");
        }
        for path in ["/a%2Fb", "/a;x=1/b", "/%2Fa\\b", "/a/.%2Fb"] {
            assert_eq!(lenient(path), Lenient::Other("/a/b".into()), "{path}");
        }
        assert_eq!(lenient("/a%20b/%C3%A4%25"), Lenient::Same);
    }

    proptest! {
        #[test]
        fn normalizing_twice_changes_nothing(path in r"/([/.aä;\\ ]|%2[eEfF5]|%[0-9a-f]{0,2}){0,12}") {
            if let Some(once) = normalize(&path) {
                prop_assert_eq!(normalize(&once), Some(once.clone()));
                prop_assert!(!once.contains("//") && once.split('/').all(|it| it != ".." && it != "."));
                lenient(&once);
                if let Some(kept) = with_slashes(&path) {
                    prop_assert!(!kept.starts_with("//"));
                    prop_assert_eq!(normalize(&kept), Some(once));
                }
            }
        }
    }
}
