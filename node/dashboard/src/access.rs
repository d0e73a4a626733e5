//! Access to the dashboard: the login token, the session cookie, and protection from other pages in
//! the same browser.
//!
//! Owns: which requests are allowed.
//! Invariants: the token is compared by its digest, so that the duration of a comparison says nothing
//! about it, and it is never part of an address, a log line or an error. The cookie is derived from
//! the token: a daemon that starts again with the same token keeps its sessions.
//!
//! A browser sends its cookies to every port of a host, and lets any page send simple requests. So
//! each request that is not for a file needs a header of its own, which a page of another origin
//! cannot set without being allowed to. Without TLS, the name in `Host` has to be an address or
//! `localhost`: another name could have been pointed at this server by its owner.

use crate::tls;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use sha2::{Digest, Sha256};
use std::net::{IpAddr, SocketAddr};

/// Random bytes of a token: too many to guess.
const TOKEN_BYTES: usize = 16;
/// Header that the page sets in all of its requests.
const OWN_HEADER: &str = "wsw-dashboard";
/// Prefix of the digested text that makes the session differ from the token's own digest.
const SESSION_PREFIX: &str = "wsw dashboard session ";
const READ_ONLY_PREFIX: &str = "wsw dashboard read-only ";

/// Refused request: status and reason.
pub type Refusal = (StatusCode, &'static str);

/// Returns a new random token.
pub fn new_token() -> String {
    hex::encode(rand::random::<[u8; TOKEN_BYTES]>())
}

/// Derives the token for looking only. It does not reveal the token that it comes from.
pub fn read_only_token(token: &str) -> String {
    hex::encode(&digest(&format!("{READ_ONLY_PREFIX}{token}"))[..TOKEN_BYTES])
}

/// What a session may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Viewer,
    Operator,
}

/// Secrets of one role.
struct Login {
    role: Role,
    token: [u8; 32],
    session: [u8; 32],
    /// Value of the session cookie.
    cookie: String,
}

/// Secrets of one dashboard.
pub struct Access {
    logins: [Login; 2],
    /// Name of the cookie. It contains the port, because cookies belong to a host and not to a port.
    name: String,
    address: SocketAddr,
}

impl Access {
    /// Creates the access for a dashboard on this address.
    pub fn new(token: &str, address: SocketAddr) -> Self {
        let login = |role, token: &str| {
            let cookie = hex::encode(digest(&format!("{SESSION_PREFIX}{token}")));
            Login {
                role,
                token: digest(token),
                session: digest(&cookie),
                cookie,
            }
        };
        Self {
            logins: [
                login(Role::Operator, token),
                login(Role::Viewer, &read_only_token(token)),
            ],
            name: format!("wsw-dashboard-{}", address.port()),
            address,
        }
    }

    /// Checks a token and returns the value of `Set-Cookie`.
    pub fn login(&self, token: &str) -> Result<HeaderValue, Refusal> {
        let login = self
            .logins
            .iter()
            .find(|login| login.token == digest(token.trim()));
        let login = login.ok_or((StatusCode::UNAUTHORIZED, "This token is not valid."))?;
        let secure = if tls::is_needed(self.address) {
            "; Secure"
        } else {
            ""
        };
        let cookie = format!(
            "{}={}; Path=/; HttpOnly; SameSite=Strict{secure}",
            self.name, login.cookie
        );
        HeaderValue::try_from(cookie)
            .map_err(|_| (StatusCode::INTERNAL_SERVER_ERROR, "The login failed."))
    }

    pub(crate) fn scheme(&self) -> &'static str {
        tls::scheme(self.address)
    }

    /// Checks the session of a request, and returns its role.
    pub fn check_session(&self, headers: &HeaderMap) -> Result<Role, Refusal> {
        let cookies = headers
            .get_all(header::COOKIE)
            .into_iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(';'))
            .filter_map(|cookie| cookie.trim().split_once('='));
        let mut own = cookies.filter(|(name, _)| *name == self.name);
        let login =
            own.find_map(|(_, value)| self.logins.iter().find(|it| it.session == digest(value)));
        let refusal = (
            StatusCode::UNAUTHORIZED,
            "Log in with the dashboard's token.",
        );
        login.map(|login| login.role).ok_or(refusal)
    }
}

/// Checks that a request is addressed to this server and not to a name that leads here.
pub fn check_host(headers: &HeaderMap) -> Result<(), Refusal> {
    if is_address(host(headers)) {
        Ok(())
    } else {
        Err((
            StatusCode::FORBIDDEN,
            "Open the dashboard by its IP address or as localhost.",
        ))
    }
}

/// Checks that a request was made by the dashboard's own page.
pub fn check_page(headers: &HeaderMap, scheme: &str) -> Result<(), Refusal> {
    let own = host(headers);
    let is_own_origin = match headers.get(header::ORIGIN) {
        None => true,
        Some(origin) => origin
            .to_str()
            .ok()
            .and_then(|origin| origin.strip_prefix(scheme)?.strip_prefix("://"))
            .is_some_and(|origin| origin.eq_ignore_ascii_case(own)),
    };
    if is_own_origin && headers.contains_key(OWN_HEADER) {
        Ok(())
    } else {
        Err((
            StatusCode::FORBIDDEN,
            "Only the dashboard's own page may make this request.",
        ))
    }
}

fn host(headers: &HeaderMap) -> &str {
    let host = headers.get(header::HOST);
    host.and_then(|host| host.to_str().ok()).unwrap_or_default()
}

/// Returns true for `localhost` and IP addresses, with or without a port.
fn is_address(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or("", |(name, _)| name),
        None => host.split_once(':').map_or(host, |(name, _)| name),
    };
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

fn digest(text: &str) -> [u8; 32] {
    Sha256::digest(text.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| {
                let name = http::HeaderName::from_static(name);
                (name, HeaderValue::from_str(value).unwrap())
            })
            .collect()
    }

    #[test]
    fn login_gives_a_session() {
        let (token, address) = (new_token(), SocketAddr::from(([127, 0, 0, 1], 8377)));
        let access = Access::new(&token, address);
        let cookie = access.login(&format!(" {token}\n")).unwrap();
        let cookie = cookie.to_str().unwrap();
        assert!(
            !cookie.contains(&token),
            "the token stays out of the cookie"
        );
        let (session, rest) = cookie.split_once("; ").unwrap();
        assert_eq!(rest, "Path=/; HttpOnly; SameSite=Strict");
        let check = |cookie: &str| access.check_session(&headers(&[("cookie", cookie)]));
        assert_eq!(check(&format!("other=1; {session}")), Ok(Role::Operator));
        for wrong in ["", "wsw-dashboard-8377=", "wsw-dashboard-8377=1", &token] {
            assert_eq!(check(wrong).unwrap_err().0, StatusCode::UNAUTHORIZED);
        }
        assert_eq!(
            Access::new(&token, address).check_session(&headers(&[("cookie", session)])),
            Ok(Role::Operator)
        );
        assert!(access.login("").is_err() && access.login(&new_token()).is_err());
    }

    #[test]
    fn accepts_addresses_as_host_only() {
        for host in [
            "localhost",
            "LOCALHOST:80",
            "127.0.0.1:8377",
            "[::1]:8377",
            "10.0.0.7",
        ] {
            assert_eq!(check_host(&headers(&[("host", host)])), Ok(()), "{host}");
        }
        for host in [
            "",
            "example.test",
            "localhost.example.test:80",
            "[::1",
            "1.2.3",
        ] {
            assert!(check_host(&headers(&[("host", host)])).is_err(), "{host}");
        }
    }

    #[test]
    fn refuses_requests_of_other_pages() {
        let check = |pairs: &[(&'static str, &str)]| {
            let host = ("host", "127.0.0.1:8377");
            check_page(&headers(&[&[host][..], pairs].concat()), "http").is_ok()
        };
        let own = (OWN_HEADER, "1");
        assert!(check(&[own]));
        assert!(check(&[own, ("origin", "http://127.0.0.1:8377")]));
        assert!(!check(&[]));
        for origin in ["http://127.0.0.1:1", "https://127.0.0.1:8377", "null"] {
            assert!(!check(&[own, ("origin", origin)]), "{origin}");
        }
    }
}
