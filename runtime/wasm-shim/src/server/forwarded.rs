//! Headers with the client's address.
//!
//! Owns: `X-Forwarded-For` and `Forwarded` (RFC 7239).
//! Invariant: values in these headers reach the guest only from the gateway or a trusted proxy. A service that names
//! such proxies gets no other `X-Forwarded-*` header from anybody else either.

use http::{HeaderMap, HeaderName, HeaderValue, header::FORWARDED};
use std::net::{IpAddr, SocketAddr};
use wsw_api::shim::Ranges;

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Values of the headers for one client, created once per connection.
#[derive(Clone)]
pub struct ForwardedHeaders {
    pub address: SocketAddr,
    plain: Option<HeaderValue>,
    forwarded: Option<HeaderValue>,
}

impl ForwardedHeaders {
    pub fn new(client: SocketAddr) -> Self {
        let address = client.ip().to_canonical();
        let forwarded = match address {
            IpAddr::V4(v4) => format!("for={v4};proto=http"),
            IpAddr::V6(v6) => format!("for=\"[{v6}]\";proto=http"),
        };
        Self {
            address: SocketAddr::new(address, client.port()),
            plain: HeaderValue::try_from(address.to_string()).ok(),
            forwarded: HeaderValue::try_from(forwarded).ok(),
        }
    }

    pub fn is_gateway(&self) -> bool {
        self.address == wsw_api::gateway::CLIENT
    }

    /// Address of the client of a request.
    pub fn origin(&self, headers: &HeaderMap) -> SocketAddr {
        let named = || headers.get("x-real-ip")?.to_str().ok()?.parse().ok();
        let named = self.is_gateway().then(named).flatten();
        named.map_or(self.address, |ip| SocketAddr::new(ip, 0))
    }

    /// Appends to the values of a trusted proxy, and replaces those of any other client. Returns true if
    /// a trusted proxy says that its client has used TLS.
    pub fn apply(&self, headers: &mut HeaderMap, proxies: &Ranges) -> bool {
        let is_secure = |headers: &HeaderMap| {
            let protocol = headers.get("x-forwarded-proto");
            protocol.is_some_and(|it| it == "https")
        };
        if self.is_gateway() {
            return is_secure(headers);
        }
        let is_trusted = proxies.contains(self.address.ip());
        if !is_trusted && !proxies.is_empty() {
            let claims = headers
                .keys()
                .filter(|name| name.as_str().starts_with("x-forwarded-"));
            for name in claims.cloned().collect::<Vec<_>>() {
                headers.remove(name);
            }
        }
        for (name, own) in [(X_FORWARDED_FOR, &self.plain), (FORWARDED, &self.forwarded)] {
            let value = if is_trusted {
                let all = headers.get_all(&name).iter().chain(own);
                let all: Vec<&[u8]> = all.map(HeaderValue::as_bytes).collect();
                HeaderValue::from_bytes(&all.join(&b", "[..])).ok()
            } else {
                own.clone()
            };
            match value {
                Some(value) => drop(headers.insert(name, value)),
                None => drop(headers.remove(name)),
            }
        }
        is_trusted && is_secure(headers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the headers that a guest gets of a request that claims to come through proxies.
    fn seen(client: &str, proxies: &str) -> (HeaderMap, bool) {
        let mut headers = HeaderMap::new();
        headers.append(X_FORWARDED_FOR, HeaderValue::from_static("1.1.1.1"));
        headers.append(X_FORWARDED_FOR, HeaderValue::from_static("2.2.2.2"));
        headers.append("x-forwarded-proto", HeaderValue::from_static("https"));
        let client = ForwardedHeaders::new(SocketAddr::new(client.parse().unwrap(), 1));
        let is_secure = client.apply(&mut headers, &Ranges::parse(proxies).unwrap());
        assert_eq!(headers.get_all(X_FORWARDED_FOR).iter().count(), 1);
        (headers, is_secure)
    }

    #[test]
    fn overwrites_headers_sent_by_the_client() {
        let (headers, is_secure) = seen("::ffff:10.0.0.7", "");
        assert_eq!(headers[X_FORWARDED_FOR], "10.0.0.7");
        assert_eq!(headers[FORWARDED], "for=10.0.0.7;proto=http");
        assert!(!is_secure);
        let (headers, _) = seen("2001:db8::1", "10.0.0.0/8");
        assert_eq!(headers[FORWARDED], "for=\"[2001:db8::1]\";proto=http");
        assert!(!headers.contains_key("x-forwarded-proto"));
    }

    #[test]
    fn extends_headers_of_a_trusted_proxy() {
        let (headers, is_secure) = seen("::ffff:10.0.0.7", "192.0.2.1,10.0.0.7");
        assert_eq!(headers[X_FORWARDED_FOR], "1.1.1.1, 2.2.2.2, 10.0.0.7");
        assert!(is_secure);
    }
}
