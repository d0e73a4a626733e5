//! Checks of incoming requests: rejects ambiguous ones, which could be parsed in two ways, and
//! those that need a feature that wasi:http lacks.
//!
//! Owns: the rules beyond those of the HTTP parser, which rejects folded lines, conflicting
//! lengths, bare CR and the like, and closes a connection whose request had both a length and
//! chunks. Pure: the same head always gives the same result.

use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Version, header,
    uri::Authority,
};

/// Response sent in place of the guest's. The connection closes after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rejection {
    pub status: StatusCode,
    pub text: &'static str,
}

const fn bad(text: &'static str) -> Rejection {
    Rejection {
        status: StatusCode::BAD_REQUEST,
        text,
    }
}

const fn missing(text: &'static str) -> Rejection {
    Rejection {
        status: StatusCode::NOT_IMPLEMENTED,
        text,
    }
}

/// Checks a request by its head.
pub fn check<B>(request: &Request<B>) -> Result<(), Rejection> {
    let headers = request.headers();
    if request.method() == Method::CONNECT {
        return Err(missing(
            "CONNECT is not served here: a wasi:http service is no proxy\n",
        ));
    }
    host(request)?;
    target(request)?;
    if let Some(expectation) = headers.get(header::EXPECT)
        && !expectation.as_bytes().eq_ignore_ascii_case(b"100-continue")
    {
        return Err(Rejection {
            status: StatusCode::EXPECTATION_FAILED,
            text: "the only expectation that is served is 100-continue\n",
        });
    }
    // Other protocols in `Upgrade`, such as h2c, are offers that a server may ignore. A WebSocket
    // client cannot use an ordinary response.
    if request.version() == Version::HTTP_11
        && names(headers, &header::CONNECTION, "upgrade")
        && names(headers, &header::UPGRADE, "websocket")
    {
        return Err(missing(
            "WebSocket is not served here: wasi:http has no upgrade of connections\n",
        ));
    }
    Ok(())
}

/// Adds a `Host` to an HTTP/1.0 request without one, because wasi:http requires an authority.
pub fn add_missing_host<B>(request: &mut Request<B>) {
    if request.uri().authority().is_none() {
        request
            .headers_mut()
            .entry(header::HOST)
            .or_insert(HeaderValue::from_static("localhost"));
    }
}

fn host<B>(request: &Request<B>) -> Result<(), Rejection> {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let (host, second) = (hosts.next(), hosts.next());
    if second.is_some() {
        return Err(bad("the request has more than one Host\n"));
    }
    let parsed = host.map(|host| Authority::try_from(host.as_bytes()));
    if matches!(&parsed, Some(Err(_))) {
        return Err(bad("the request's Host is not valid\n"));
    }
    let named = parsed.and_then(Result::ok);
    let target = request.uri().authority();
    if [named.as_ref(), target]
        .into_iter()
        .flatten()
        .any(|authority| authority.as_str().contains('@'))
    {
        return Err(bad("a user name in the host is not allowed\n"));
    }
    match (target, &named) {
        // HTTP/1.0 has no `Host`, and health checks of load balancers send none.
        (None, None) if request.version() <= Version::HTTP_10 => Ok(()),
        (None, None) => Err(bad("the request names no host\n")),
        // An absolute target takes precedence over `Host` (RFC 9112, 3.2.2), which is required
        // nevertheless.
        (Some(_), None) if request.version() == Version::HTTP_11 => {
            Err(bad("the request has no Host\n"))
        }
        (Some(target), Some(named)) if request.version() >= Version::HTTP_2 && target != named => {
            Err(bad(":authority and Host differ\n"))
        }
        _ => Ok(()),
    }
}

fn target<B>(request: &Request<B>) -> Result<(), Rejection> {
    let uri = request.uri();
    match uri.path_and_query() {
        Some(path) if path.as_str().starts_with('/') => {}
        Some(path) if path == "*" && request.method() == Method::OPTIONS => {}
        _ => return Err(bad("the request's target is not valid\n")),
    }
    match uri.scheme_str() {
        None | Some("http" | "https") => Ok(()),
        Some(_) => Err(bad(
            "the request's target is of a scheme that is not served here\n",
        )),
    }
}

/// Returns true when the header's comma-separated lists contain the token.
fn names(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let values = headers
        .get_all(name)
        .iter()
        .filter_map(|value| value.to_str().ok());
    values
        .flat_map(|value| value.split(','))
        .any(|word| word.trim().eq_ignore_ascii_case(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(target: &str, headers: &[(&str, &str)]) -> u16 {
        let (method, uri) = target.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        check(&request.body(()).unwrap())
            .map_or_else(|rejection| rejection.status.as_u16(), |()| 200)
    }

    #[test]
    fn accepts_valid_and_rejects_ambiguous_heads() {
        let host = ("Host", "a");
        for (target, headers, want) in [
            ("GET /", &[host] as &[_], 200),
            ("GET /", &[("Host", "a:80")], 200),
            ("GET /", &[("Host", "[::1]:80")], 200),
            ("GET http://b/", &[host], 200),
            ("OPTIONS *", &[host], 200),
            (
                "GET /",
                &[
                    host,
                    ("Upgrade", "h2c"),
                    ("Connection", "Upgrade, HTTP2-Settings"),
                ],
                200,
            ),
            ("GET /", &[host, ("Upgrade", "websocket")], 200),
            ("GET /", &[host, ("Expect", "100-Continue")], 200),
            ("GET /", &[], 400),
            ("GET /", &[("Host", "")], 400),
            ("GET /", &[("Host", "a b")], 400),
            ("GET /", &[("Host", "a/b")], 400),
            ("GET /", &[("Host", "u@a")], 400),
            ("GET /", &[host, host], 400),
            ("GET http://b/", &[], 400),
            ("GET http://u@b/", &[host], 400),
            ("GET ftp://b/", &[host], 400),
            ("GET *", &[host], 400),
            ("GET b:80", &[host], 400),
            ("GET /", &[host, ("Expect", "the worst")], 417),
            (
                "GET /",
                &[
                    host,
                    ("Upgrade", "h2c, WebSocket"),
                    ("Connection", "keep-alive, upgrade"),
                ],
                501,
            ),
            ("CONNECT b:80", &[host], 501),
        ] {
            assert_eq!(status(target, headers), want, "{target} {headers:?}");
        }
    }

    #[test]
    fn http_1_0_needs_no_host() {
        let request = || Request::builder().version(Version::HTTP_10).uri("/");
        let mut bare = request().body(()).unwrap();
        assert_eq!(check(&bare), Ok(()));
        add_missing_host(&mut bare);
        assert_eq!(bare.headers()[header::HOST], "localhost");
        let mut named = request().header(header::HOST, "a").body(()).unwrap();
        add_missing_host(&mut named);
        assert_eq!(named.headers()[header::HOST], "a");
        assert!(check(&request().header(header::HOST, "a b").body(()).unwrap()).is_err());
    }

    #[test]
    fn http_2_authority_and_host_must_match() {
        let request = |host: &str| {
            Request::builder()
                .version(Version::HTTP_2)
                .uri("http://a/")
                .header("host", host)
                .body(())
                .unwrap()
        };
        assert_eq!(check(&request("a")), Ok(()));
        assert_eq!(
            check(&request("b")).map_err(|rejection| rejection.status.as_u16()),
            Err(400)
        );
    }
}
