//! A client's request, checked and brought into the one form in which it is routed and forwarded.
//!
//! Invariants: its path is normalized, and it has exactly one `Host`. It has no header of its
//! connection, and says about its client only what the gateway or a trusted proxy knows.

use crate::body::Refusal;
use crate::headers::{
    self, X_FORWARDED_FOR, X_FORWARDED_HOST, X_FORWARDED_PORT, X_FORWARDED_PROTO, X_REAL_IP, tokens,
};
use crate::peer::Peer;
use http::header::{self, HeaderValue};
use http::uri::{PathAndQuery, Uri};
use http::{Method, StatusCode, Version, request};
use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use wsw_api::gateway::path;
use wsw_api::gateway::settings::Serving;

pub const BAD_PATH: Refusal = Refusal(
    StatusCode::BAD_REQUEST,
    "the path is not valid, or ambiguous",
);
const BAD_HOST: Refusal = Refusal(
    StatusCode::BAD_REQUEST,
    "the request needs exactly one valid host",
);
const BAD_CODING: Refusal = Refusal(
    StatusCode::NOT_IMPLEMENTED,
    "the only transfer coding is chunked",
);
const NO_TUNNEL: Refusal = Refusal(StatusCode::METHOD_NOT_ALLOWED, "this is no forward proxy");
/// Limit of DNS.
const MAX_HOST: usize = 253;
/// Stands for a client that a trusted proxy names by something else than an address. The proxy's own
/// address would pass the allow lists of a private network.
pub const UNKNOWN_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

pub struct Checked {
    pub head: request::Parts,
    /// In lower case, without a port.
    pub host: String,
    /// As the client has sent it.
    pub authority: HeaderValue,
    pub client: IpAddr,
    /// The client uses TLS, with the gateway or with a trusted proxy.
    pub is_secure: bool,
    /// Protocol to which it wants to switch.
    pub upgrade: Option<HeaderValue>,
    /// The path with the empty segments that the task is to get.
    with_slashes: Option<String>,
}

pub fn is_trusted(settings: &Serving, address: IpAddr) -> bool {
    let mut proxies = settings.trusted_proxies.iter();
    proxies.any(|network| network.contains(address))
}

impl Checked {
    pub fn new(mut head: request::Parts, peer: &Peer, settings: &Serving) -> Result<Self, Refusal> {
        if head.method == Method::CONNECT {
            return Err(NO_TUNNEL);
        }
        let fields = &mut head.headers;
        // Hyper has removed a length beside it, and closes the connection after such a request.
        if tokens(fields, &header::TRANSFER_ENCODING).nth(1).is_some() {
            return Err(BAD_CODING);
        }
        let mut hosts = fields.get_all(header::HOST).iter();
        let authority = match (head.uri.authority(), hosts.next(), hosts.next()) {
            (Some(own), _, None) => headers::value(own.as_str().to_owned()),
            (None, Some(own), None) => own.clone(),
            _ => return Err(BAD_HOST),
        };
        let host = authority.to_str().ok().and_then(host).ok_or(BAD_HOST)?;
        let has =
            |name, wanted: &str| tokens(fields, name).any(|it| it.eq_ignore_ascii_case(wanted));
        // A tunnel for HTTP/2 would lead past all routes.
        let upgrade = fields.get(header::UPGRADE).filter(|own| {
            let is_h2c = own
                .as_bytes()
                .to_ascii_lowercase()
                .windows(2)
                .any(|it| it == b"h2");
            head.version == Version::HTTP_11 && has(&header::CONNECTION, "upgrade") && !is_h2c
        });
        let (upgrade, takes_trailers) = (upgrade.cloned(), has(&header::TE, "trailers"));
        headers::remove_hop_by_hop(fields);
        if takes_trailers {
            fields.insert(header::TE, HeaderValue::from_static("trailers"));
        }
        if fields.get_all(header::COOKIE).iter().nth(1).is_some() {
            fields.insert(
                header::COOKIE,
                headers::joined(fields, &header::COOKIE, "; "),
            );
        }
        fields.insert(header::HOST, authority.clone());
        let mut checked = Self {
            with_slashes: settings
                .keeps_slashes
                .then(|| path::with_slashes(head.uri.path()))
                .flatten(),
            head,
            host,
            authority,
            client: peer.address,
            is_secure: peer.is_tls,
            upgrade,
        };
        match path::normalize(checked.head.uri.path()).ok_or(BAD_PATH)? {
            Cow::Owned(path) => checked.set_path(&path)?,
            Cow::Borrowed(_) if checked.head.uri.authority().is_some() => {
                checked.head.uri = checked.target().into();
            }
            Cow::Borrowed(_) => {}
        }
        checked.name_client(peer, settings);
        Ok(checked)
    }

    fn name_client(&mut self, peer: &Peer, settings: &Serving) {
        let is_proxy = !peer.is_relayed && is_trusted(settings, peer.address);
        let fields = &mut self.head.headers;
        headers::remove_if(fields, |name| {
            let mut claims = ["x-forwarded-", "x-real-ip", "forwarded"].into_iter();
            claims.any(|it| headers::begins_alike(name, it)) && (!is_proxy || name.contains('_'))
        });
        let mut client_text = peer.address_text.clone();
        fields.append(X_FORWARDED_FOR, client_text.clone());
        if is_proxy {
            // Everything before the last untrusted address may be forged.
            for entry in tokens(fields, &X_FORWARDED_FOR).rev() {
                self.client = forwarded_address(entry).unwrap_or(UNKNOWN_CLIENT);
                if self.client == UNKNOWN_CLIENT || !is_trusted(settings, self.client) {
                    break;
                }
            }
            client_text = headers::value(self.client.to_string());
            fields.insert(
                X_FORWARDED_FOR,
                headers::joined(fields, &X_FORWARDED_FOR, ", "),
            );
            let scheme = tokens(fields, &X_FORWARDED_PROTO).next();
            self.is_secure = scheme.map_or(peer.is_tls, |it| ["https", "wss"].contains(&it));
        }
        fields.insert(X_REAL_IP, client_text);
        fields
            .entry(X_FORWARDED_HOST)
            .or_insert_with(|| self.authority.clone());
        if self.is_secure == peer.is_tls {
            fields
                .entry(X_FORWARDED_PORT)
                .or_insert_with(|| peer.port_text.clone());
        }
        let scheme = HeaderValue::from_static(self.scheme());
        self.head.headers.insert(X_FORWARDED_PROTO, scheme);
    }

    pub fn scheme(&self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }

    /// Path and query.
    pub fn target(&self) -> PathAndQuery {
        let own = self.head.uri.path_and_query().cloned();
        own.unwrap_or(PathAndQuery::from_static("/"))
    }

    /// Replaces the path; the query stays.
    pub fn set_path(&mut self, path: &str) -> Result<(), Refusal> {
        let path = format!("/{path}").replace('?', "%3F").replace('#', "%23");
        self.put_path(&path::normalize(&path).ok_or(BAD_PATH)?)
    }

    /// Puts the empty segments back, after routes and guards have seen the path without them. A path
    /// that a step has changed stays as it is.
    pub fn restore_slashes(&mut self) -> Result<(), Refusal> {
        let is_unchanged =
            |own: &String| path::normalize(own).is_some_and(|it| it == self.head.uri.path());
        let own = self.with_slashes.take().filter(is_unchanged);
        own.map_or(Ok(()), |own| self.put_path(&own))
    }

    fn put_path(&mut self, path: &str) -> Result<(), Refusal> {
        let whole = match self.head.uri.query() {
            Some(query) => format!("{path}?{query}"),
            None => path.to_owned(),
        };
        self.head.uri = Uri::try_from(whole).map_err(|_| BAD_PATH)?;
        Ok(())
    }
}

/// Reads an entry of `X-Forwarded-For`. Some proxies, such as Azure's, add the client's port.
fn forwarded_address(entry: &str) -> Option<IpAddr> {
    let bare = entry.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let with_port = || entry.parse().ok().map(|it: SocketAddr| it.ip());
    let address = bare.unwrap_or(entry).parse().ok().or_else(with_port)?;
    Some(address.to_canonical())
}

/// Returns the host of an authority.
fn host(authority: &str) -> Option<String> {
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port),
        _ => (authority, ""),
    };
    let host = host.strip_suffix('.').unwrap_or(host);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_valid = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => (1..=MAX_HOST).contains(&host.len()) && host.bytes().all(is_allowed),
    };
    (is_valid && (port.is_empty() || port.parse::<u16>().is_ok()))
        .then(|| host.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::Shared;
    use std::sync::Arc;

    fn check(from: &str, uri: &str, fields: &[(&str, &str)]) -> Result<Checked, Refusal> {
        let mut request = http::Request::builder().uri(uri);
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        let shared = Arc::new(Shared::new(Default::default()));
        let peer = Peer::new(
            shared,
            (from.parse().unwrap(), false),
            (false, 80),
            Box::new(()),
        );
        let settings = Serving {
            trusted_proxies: wsw_api::shim::Ranges::parse("10.0.0.0/8").unwrap().into(),
            ..Serving::default()
        };
        Checked::new(request.body(()).unwrap().into_parts().0, &peer, &settings)
    }

    #[test]
    fn a_request_has_one_valid_host() {
        let host = |uri, fields: &[_]| check("192.0.2.1", uri, fields).map(|it| it.host).ok();
        assert_eq!(host("/", &[("host", "A.org.:8080")]).unwrap(), "a.org");
        assert_eq!(
            host("http://b.org/", &[("host", "a.org")]).unwrap(),
            "b.org"
        );
        assert_eq!(host("/", &[("host", "[::1]:80")]).unwrap(), "[::1]");
        assert_eq!(host("/", &[("host", "a.org"), ("host", "b.org")]), None);
        for wrong in [
            "",
            "a.org/x",
            "a.org:x",
            "me@a.org",
            "*.org",
            "a.org:80@b.org",
            "[x]",
        ] {
            assert_eq!(host("/", &[("host", wrong)]), None, "{wrong}");
        }
    }

    #[test]
    fn only_a_trusted_proxy_names_the_client() {
        let claims = [
            ("host", "a.org"),
            ("x-forwarded-for", "6.6.6.6, 198.51.100.1"),
            ("x-forwarded-for", "10.0.0.2"),
            ("x_forwarded_for", "6.6.6.6"),
            ("x-forwarded-proto", "https"),
            ("x-real-ip", "6.6.6.6"),
        ];
        let seen = |from| {
            let own = check(from, "/", &claims).unwrap();
            assert!(!own.head.headers.contains_key("x_forwarded_for"));
            ["x-forwarded-for", "x-real-ip", "x-forwarded-proto"]
                .map(|it| own.head.headers[it].clone())
        };
        assert_eq!(seen("192.0.2.1"), ["192.0.2.1", "192.0.2.1", "http"]);
        assert_eq!(
            seen("10.0.0.1"),
            [
                "6.6.6.6, 198.51.100.1, 10.0.0.2, 10.0.0.1",
                "198.51.100.1",
                "https"
            ]
        );
    }

    #[test]
    fn a_proxy_is_never_taken_for_the_client_that_it_names() {
        for (entry, client) in [
            ("203.0.113.9:51234", "203.0.113.9"),
            ("[2001:db8::9]:51234", "2001:db8::9"),
            ("[2001:db8::9]", "2001:db8::9"),
            ("10.1.1.1, unknown", "0.0.0.0"),
            ("10.1.1.1, , 10.0.0.2:80", "0.0.0.0"),
        ] {
            let fields = [("host", "a.org"), ("x-forwarded-for", entry)];
            let found = check("10.0.0.1", "/", &fields).unwrap().client;
            assert_eq!(found.to_string(), client, "{entry}");
        }
    }

    #[test]
    fn headers_of_the_connection_go_and_cannot_remove_those_of_the_gateway() {
        let fields = [
            ("host", "a.org"),
            ("connection", "Upgrade, X-Own, x-real-ip, host"),
            ("upgrade", "websocket, h2c"),
            ("x-own", "1"),
            ("cookie", "a=1"),
            ("cookie", "b=2"),
        ];
        let own = check("192.0.2.1", "/a/../%62?x=/../", &fields).unwrap();
        let has = |name| own.head.headers.contains_key(name);
        assert_eq!(
            ["connection", "upgrade", "x-own", "x-real-ip", "host"].map(has),
            [false, false, false, true, true]
        );
        assert_eq!(own.head.headers["cookie"], "a=1; b=2");
        assert_eq!(
            (own.upgrade, own.head.uri),
            (None, Uri::from_static("/b?x=/../"))
        );
    }
}
