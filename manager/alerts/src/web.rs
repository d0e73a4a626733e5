//! The one sender of HTTP requests.
//!
//! Never: follows a redirect, or reads a response's body: it may repeat the address.

use crate::formats::Request;
use crate::refusals::{no_connection, refusal};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Url, redirect};
use wsw_api::alert::Address;
use wsw_planner::alerts::Refusal;

/// Posts a request; without one, gets the address. Returns the status.
pub async fn send(
    address: &Address,
    ca: &str,
    request: Option<Request>,
) -> Result<String, Refusal> {
    let mut url = Url::parse(&address.url).map_err(|_| refusal("its secret has no valid URL"))?;
    let ca = ca.to_owned();
    let tls = tokio::task::spawn_blocking(move || wsw_x509::machine_client(&ca)).await;
    let tls =
        (tls.ok().and_then(Result::ok)).ok_or_else(|| refusal("the setting ca cannot be read"))?;
    let client = wsw_x509::http_client().and_then(|it| {
        it.tls_backend_preconfigured(tls)
            .redirect(redirect::Policy::none())
            .user_agent("wsw")
            .build()
    });
    let client = client.map_err(|_| refusal("the daemon's proxy is not valid"))?;
    let own = request.iter().flat_map(|it| &it.headers);
    let given = address
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), value));
    let mut headers = HeaderMap::new();
    for (name, value) in own.map(|(name, value)| (*name, value)).chain(given) {
        let header = HeaderName::try_from(name)
            .ok()
            .zip(HeaderValue::try_from(value).ok());
        let (name, value) =
            header.ok_or_else(|| refusal("its secret has a header that is not valid"))?;
        headers.insert(name, value);
    }
    let request = match request {
        None => client.get(url),
        Some(Request { body, path, .. }) => {
            if url.path() == "/" {
                url.set_path(path);
            }
            client.post(url).body(body)
        }
    };
    let response = request.headers(headers).send().await;
    let response = response.map_err(|error| no_connection(&error))?;
    let (status, pause) = (response.status(), wsw_x509::retry_after(response.headers()));
    match status.is_success() {
        true => Ok(status.to_string()),
        false => Err(Refusal {
            reason: format!("it answers {status}"),
            retry_after: pause.map(|it| it.as_nanos().try_into().unwrap_or(u64::MAX)),
        }),
    }
}
