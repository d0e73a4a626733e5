//! The HTTP client for an ACME authority.

use anyhow::{Context, Result};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// Time limit of one request. The order goes on with the next attempt.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Size of a response; a chain has a few kilobytes.
const MAX_RESPONSE: usize = 256 << 10;

#[derive(Clone)]
pub struct Client {
    inner: reqwest::Client,
    /// `Retry-After` of the last response.
    retry_after: Arc<Mutex<Option<Duration>>>,
}

impl Client {
    /// Trusts the roots of the machine, and those in `ca`.
    pub async fn new(ca: &str) -> Result<Self> {
        let ca = ca.to_owned();
        let tls = tokio::task::spawn_blocking(move || wsw_x509::machine_client(&ca)).await?;
        let inner = wsw_x509::http_client()
            .map_err(reqwest::Error::without_url)?
            .tls_backend_preconfigured(tls.context("acme-ca")?)
            .https_only(true)
            .timeout(REQUEST_TIMEOUT);
        Ok(Self {
            inner: inner.build()?,
            retry_after: Arc::default(),
        })
    }

    pub fn retry_after(&self) -> Option<Duration> {
        *self.retry_after.lock()
    }

    async fn send(self, request: http::Request<BodyWrapper<Bytes>>) -> Result<BytesResponse> {
        let (head, body) = request.into_parts();
        let request = http::Request::from_parts(head, body.collect().await?.to_bytes());
        let response = self.inner.execute(request.try_into()?).await?;
        let (head, body) = http::Response::from(response).into_parts();
        *self.retry_after.lock() = wsw_x509::retry_after(&head.headers);
        let body = Limited::new(body, MAX_RESPONSE).collect().await;
        let body = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
        // That of a proxy in front of the authority has no reason in JSON.
        let is_readable = !head.status.is_server_error() || body.starts_with(b"{");
        anyhow::ensure!(is_readable, "the authority answers {}", head.status);
        Ok(http::Response::from_parts(head, Full::new(body)).into())
    }
}

impl HttpClient for Client {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let sent = self.clone().send(request);
        Box::pin(async {
            sent.await
                .map_err(|error| Error::Other(format!("{error:#}").into()))
        })
    }
}
