//! The HTTP client for an ACME authority.

use anyhow::{Context, Result};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use wsw_x509::Verifier;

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
        let mut verifier = Verifier::default();
        for root in tokio::task::spawn_blocking(rustls_native_certs::load_native_certs)
            .await?
            .certs
        {
            // Some systems have roots that rustls cannot use.
            let _ = verifier.trust(root);
        }
        for root in CertificateDer::pem_slice_iter(ca.as_bytes()) {
            verifier
                .trust(root.context("acme-ca")?)
                .context("acme-ca")?;
        }
        let inner = wsw_x509::http_client()
            .map_err(reqwest::Error::without_url)?
            .tls_backend_preconfigured(wsw_x509::client(verifier, None)?)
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
        let asked = head.headers.get(http::header::RETRY_AFTER);
        *self.retry_after.lock() = asked.and_then(|value| pause(value.to_str().ok()?));
        let body = Limited::new(body, MAX_RESPONSE).collect().await;
        let body = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
        // That of a proxy in front of the authority has no reason in JSON.
        let is_readable = !head.status.is_server_error() || body.starts_with(b"{");
        anyhow::ensure!(is_readable, "the authority answers {}", head.status);
        Ok(http::Response::from_parts(head, Full::new(body)).into())
    }
}

/// Reads a number of seconds or a date.
fn pause(text: &str) -> Option<Duration> {
    match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(text)
            .ok()?
            .duration_since(SystemTime::now())
            .ok(),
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
