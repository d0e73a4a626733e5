//! Pages in place of the bodies of errors: a config for the gateway's own, or the answer of a service.
//!
//! Invariant: the status stays, so clients and search engines still see the error.

use crate::body::{Payload, Refusal};
use crate::forward;
use crate::headers::{self, value};
use crate::request::Checked;
use crate::shared::Shared;
use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Request, Response, StatusCode};
use std::fmt::Write;
use wsw_api::gateway::route::Errors;
use wsw_api::id::PayloadId;
use wsw_api::payload::PayloadData;

struct Page(PayloadData);

impl AsRef<[u8]> for Page {
    fn as_ref(&self) -> &[u8] {
        self.0.reveal()
    }
}

/// Puts a config into a response with which the gateway says that no task answers.
pub fn show(shared: &Shared, page: PayloadId, response: &mut Response<Payload>) {
    let is_outage = matches!(
        response.extensions().get(),
        Some(Refusal(
            StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE,
            _
        ))
    );
    if let Some(page) = is_outage.then(|| shared.table.read().page(page)).flatten() {
        *response.body_mut() = Payload::Text(Bytes::from_owner(Page(page)));
        let fields = response.headers_mut();
        fields.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("text/html; charset=utf-8"),
        );
        fields.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
}

/// What is needed to ask a service for its page, once the request itself is gone.
pub struct Question<'a> {
    errors: &'a Errors,
    headers: HeaderMap,
    /// Of the request, escaped for a query.
    url: String,
}

impl<'a> Question<'a> {
    pub fn new(errors: &'a Errors, request: &Checked) -> Self {
        let authority = request.authority.to_str().unwrap_or_default();
        let mut url = String::new();
        for byte in format!("{}://{authority}{}", request.scheme(), request.target()).bytes() {
            match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
                true => url.push(byte.into()),
                false => drop(write!(url, "%{byte:02X}")),
            }
        }
        let mut headers = request.head.headers.clone();
        // They belong to another body, or would get a part of the page.
        headers::remove_if(&mut headers, |name| {
            ["content-", "if-", "expect", "range"]
                .iter()
                .any(|it| name.starts_with(it))
        });
        Self {
            errors,
            headers,
            url,
        }
    }

    /// Returns the response with the service's page, or as it is if there is none.
    pub async fn ask(self, shared: &Shared, response: Response<Payload>) -> Response<Payload> {
        let (
            Errors {
                statuses,
                target,
                path,
            },
            status,
        ) = (self.errors, response.status());
        if !statuses
            .iter()
            .any(|(from, to)| (*from..=*to).contains(&status.as_u16()))
        {
            return response;
        }
        let path = path
            .replace("{status}", status.as_str())
            .replace("{url}", &self.url);
        let service = shared.table.read().service(target.service).cloned();
        let (Some(service), Ok(uri)) = (service, path.parse()) else {
            return response;
        };
        let mut request = Request::new(Payload::default());
        (*request.uri_mut(), *request.headers_mut()) = (uri, self.headers);
        let Ok((mut page, assignment)) =
            forward::send(shared, (&service, target), ("", None), request).await
        else {
            return response;
        };
        *page.status_mut() = status;
        headers::remove_hop_by_hop(page.headers_mut());
        page.headers_mut()
            .insert(header::CACHE_CONTROL, value("no-store"));
        // A connection whose response is still being read is not handed out again.
        drop(assignment);
        page.map(Payload::Stream)
    }
}
