//! Reading and changing headers.

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use wsw_api::gateway::route::Headers;

pub const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Headers for the rules of routes.
pub struct Fields<'a>(pub &'a HeaderMap);

impl Headers for Fields<'_> {
    fn has(&self, name: &str, fits: &dyn Fn(&str) -> bool) -> bool {
        let mut values = self.0.get_all(name).iter();
        values.any(|value| value.to_str().is_ok_and(fits))
    }
}

/// Text as the value of a header; empty if it has control characters.
pub fn value(text: impl Into<Bytes>) -> HeaderValue {
    HeaderValue::from_maybe_shared(text.into()).unwrap_or(HeaderValue::from_static(""))
}

/// Items of a header that is a list.
pub fn tokens<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl DoubleEndedIterator<Item = &'a str> + use<'a> {
    let values = headers.get_all(name).into_iter();
    let items = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    items.map(|item| str::from_utf8(item).unwrap_or_default().trim())
}

/// Joins all values of a header.
pub fn joined(headers: &HeaderMap, name: &HeaderName, separator: &str) -> HeaderValue {
    let values: Vec<&[u8]> = headers
        .get_all(name)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    value(values.join(separator.as_bytes()))
}

pub fn remove_if(headers: &mut HeaderMap, is_removed: impl Fn(&str) -> bool) {
    let names = headers.keys().filter(|name| is_removed(name.as_str()));
    for name in names.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
}

/// Removes the headers that belong to one connection.
pub fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let is_fixed = |name: &str| {
        matches!(
            name,
            "connection"
                | "keep-alive"
                | "te"
                | "transfer-encoding"
                | "upgrade"
                | "http2-settings"
                | "proxy"
                | "proxy-authenticate"
                | "proxy-authorization"
                | "proxy-connection"
        )
    };
    let named = tokens(headers, &header::CONNECTION);
    let named = named.filter(|it| !it.eq_ignore_ascii_case("keep-alive"));
    for name in named
        .filter_map(|it| it.parse().ok())
        .collect::<Vec<HeaderName>>()
    {
        headers.remove(name);
    }
    remove_if(headers, is_fixed);
}

/// True if a name begins with a prefix, for servers that do not tell `_` from `-`.
pub fn begins_alike(name: &str, prefix: &str) -> bool {
    let dashed = |byte: u8| if byte == b'_' { b'-' } else { byte };
    name.bytes()
        .take(prefix.len())
        .map(dashed)
        .eq(prefix.bytes().map(dashed))
}

/// Replaces a header, with its other spellings, by these values.
pub fn replace(headers: &mut HeaderMap, name: &str, values: impl IntoIterator<Item = HeaderValue>) {
    remove_if(headers, |other| {
        other.len() == name.len() && begins_alike(other, name)
    });
    if let Ok(name) = name.parse::<HeaderName>() {
        for value in values {
            headers.append(&name, value);
        }
    }
}

/// Value of a cookie.
pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let all = headers
        .get(header::COOKIE)?
        .as_bytes()
        .split(|byte| *byte == b';');
    let mut pairs = all.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
    pairs.find_map(|(own, value)| (own == name).then_some(value))
}
