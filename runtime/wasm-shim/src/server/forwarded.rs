//! Headers with the client's address.
//!
//! Owns: `X-Forwarded-For` and `Forwarded` (RFC 7239).
//! Invariant: values that the client sent in these headers never reach the guest.

use http::{HeaderMap, HeaderName, HeaderValue, header::FORWARDED};
use std::net::IpAddr;

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Values of the headers for one client, created once per connection.
#[derive(Clone)]
pub struct ForwardedHeaders {
    plain: Option<HeaderValue>,
    forwarded: Option<HeaderValue>,
}

impl ForwardedHeaders {
    pub fn new(address: IpAddr) -> Self {
        let address = address.to_canonical();
        let forwarded = match address {
            IpAddr::V4(v4) => format!("for={v4};proto=http"),
            IpAddr::V6(v6) => format!("for=\"[{v6}]\";proto=http"),
        };
        Self {
            plain: HeaderValue::try_from(address.to_string()).ok(),
            forwarded: HeaderValue::try_from(forwarded).ok(),
        }
    }

    /// Replaces the client's own values.
    pub fn overwrite(&self, headers: &mut HeaderMap) {
        for (name, value) in [(X_FORWARDED_FOR, &self.plain), (FORWARDED, &self.forwarded)] {
            match value {
                Some(value) => drop(headers.insert(name, value.clone())),
                None => drop(headers.remove(name)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overwrites_headers_sent_by_the_client() {
        let mut headers = HeaderMap::new();
        headers.append(X_FORWARDED_FOR, HeaderValue::from_static("1.1.1.1"));
        headers.append(X_FORWARDED_FOR, HeaderValue::from_static("2.2.2.2"));
        ForwardedHeaders::new("::ffff:10.0.0.7".parse().unwrap()).overwrite(&mut headers);
        assert_eq!(
            headers.get_all(X_FORWARDED_FOR).iter().collect::<Vec<_>>(),
            ["10.0.0.7"]
        );
        assert_eq!(headers[FORWARDED], "for=10.0.0.7;proto=http");
        ForwardedHeaders::new("2001:db8::1".parse().unwrap()).overwrite(&mut headers);
        assert_eq!(headers[FORWARDED], "for=\"[2001:db8::1]\";proto=http");
    }
}
