//! Redirects of requests to registries.
//!
//! Invariant: credentials are sent only to the origin (scheme, host, port) of the request and are
//! dropped when a redirect leads to another one.

use super::failure::Failure;
use super::request::{Body, HttpRequest, describe};
use reqwest::header::LOCATION;
use reqwest::{Method, Response, StatusCode, Url};
use wsw_api::runtime::Error;

/// Compares scheme, host and port.
pub(super) fn same_origin(one: &Url, other: &Url) -> bool {
    one.origin() == other.origin()
}

/// Target of a redirect; `None` for other responses.
pub(super) fn redirected(answer: &Response) -> Option<Url> {
    let followed = [
        StatusCode::MOVED_PERMANENTLY,
        StatusCode::FOUND,
        StatusCode::SEE_OTHER,
        StatusCode::TEMPORARY_REDIRECT,
        StatusCode::PERMANENT_REDIRECT,
    ];
    let to = answer
        .headers()
        .get(LOCATION)
        .filter(|_| followed.contains(&answer.status()))?;
    answer.url().join(to.to_str().ok()?).ok()
}

/// Follows a redirect. From TLS to plain HTTP, only blobs are requested, without credentials,
/// because they are verified by their digest.
pub(super) fn follow(
    request: &mut HttpRequest<'_>,
    next: Url,
    status: StatusCode,
) -> Result<(), Failure> {
    match next.scheme() {
        "https" => {}
        "http" if request.insecure || request.by_digest || request.url.scheme() == "http" => {}
        "http" => {
            return Err(Failure::Own(Error::Temporary(format!(
                "{}: a redirect from https to plain http is not followed",
                describe(request)
            ))));
        }
        other => {
            return Err(Failure::Own(Error::Temporary(format!(
                "{}: a redirect to scheme {other:?} is not followed",
                describe(request)
            ))));
        }
    }
    let becomes_get = status == StatusCode::SEE_OTHER
        || (request.method == Method::POST && matches!(status.as_u16(), 301 | 302));
    if becomes_get && request.method != Method::HEAD {
        (request.method, request.body) = (Method::GET, Body::None);
    }
    if !same_origin(&request.url, &next) {
        request.authorization = None;
        // Such a body is the form with a refresh token.
        if request.method == Method::POST
            && matches!(&request.body, Body::Bytes(form) if !form.is_empty())
        {
            return Err(Failure::Own(Error::Invalid(format!(
                "{}: a redirect would take the login to another server",
                describe(request)
            ))));
        }
    }
    request.url = next;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqwest::header::HeaderValue;

    #[test]
    fn a_refresh_token_stays_with_its_token_server() {
        let is_followed = |to: &str| {
            let mut request = HttpRequest {
                method: Method::POST,
                body: Body::Bytes(b"refresh_token=t".to_vec()),
                ..HttpRequest::get(Url::parse("https://auth.example/token").unwrap(), false)
            };
            let to = Url::parse(to).unwrap();
            follow(&mut request, to, StatusCode::TEMPORARY_REDIRECT).is_ok()
        };
        assert!(is_followed("https://auth.example/v2/token"));
        assert!(!is_followed("https://other.example/token"));
    }

    #[test]
    fn only_blobs_follow_redirects_to_plain_http() {
        let (from, token) = (
            Url::parse("https://reg.example/v2/app/blobs/x").unwrap(),
            HeaderValue::from_static("Bearer t"),
        );
        let led = |by_digest: bool, to: &str| {
            let mut request = HttpRequest {
                authorization: Some(&token),
                by_digest,
                ..HttpRequest::get(from.clone(), false)
            };
            follow(
                &mut request,
                Url::parse(to).unwrap(),
                StatusCode::TEMPORARY_REDIRECT,
            )
            .map(|()| (request.url.to_string(), request.authorization.is_some()))
            .ok()
        };
        assert_eq!(
            led(true, "http://storage.example/x"),
            Some(("http://storage.example/x".into(), false))
        );
        assert_eq!(led(false, "http://storage.example/x"), None);
        assert_eq!(
            led(true, "http://reg.example/x"),
            Some(("http://reg.example/x".into(), false)),
            "the same host in plain HTTP is another origin"
        );
        assert_eq!(
            led(false, "https://reg.example/y"),
            Some(("https://reg.example/y".into(), true))
        );
        assert_eq!(led(true, "file:///etc/passwd"), None);
    }
}
