//! HTTP server of the dashboard.
//!
//! Owns: connections with their limits, the order of the checks, and the headers that restrict the
//! page in the browser.
//! Invariant: the page may load and contact this server only, and runs no script but its own files.

use crate::access::{Access, Role, check_host, check_page};
use crate::answer::{Body, Failure, full};
use crate::assets::{self, Asset};
use crate::engine::Dial;
use crate::routes;
use crate::tls::Listener;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::{SockRef, TcpKeepalive};
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

/// Open connections: a browser keeps up to six. Others wait in the backlog.
const CONNECTIONS: usize = 256;
/// Time after which a connection without a request is closed, so that it does not keep its slot. A
/// login has to be complete in the same time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for a client to agree on TLS.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Probes of silent connections: a phone that leaves the network does not close its own, and each
/// would keep its slot and a stream of the daemon.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10));
/// Size of a login's body, which is a token.
const MAX_LOGIN: usize = 1024;

/// Headers of every response.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

struct Dashboard {
    access: Access,
    dial: Dial,
}

/// Serves the dashboard for ever. Dropping the future closes all connections.
pub async fn serve(listener: Listener, access: Access, dial: Dial) {
    let dashboard = Arc::new(Dashboard { access, dial });
    let Listener { tcp, tls } = listener;
    let start = move |stream| connection(stream, tls.clone(), dashboard.clone());
    let name = "the dashboard's socket";
    wsw_listener::serve(tcp, name, CONNECTIONS, pending(), start).await;
}

async fn connection(stream: TcpStream, tls: Option<TlsAcceptor>, dashboard: Arc<Dashboard>) {
    // Differences are small, and each should be visible at once.
    let _ = stream.set_nodelay(true);
    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
    let Some(tls) = tls else {
        return requests(stream, dashboard).await;
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(stream)) => requests(stream, dashboard).await,
        Ok(Err(error)) => tracing::debug!(%error, "no TLS with a client of the dashboard"),
        Err(_) => {}
    }
}

async fn requests(stream: impl AsyncRead + AsyncWrite + Unpin, dashboard: Arc<Dashboard>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let dashboard = dashboard.clone();
        async move {
            let mut response = dashboard
                .answer(request)
                .await
                .unwrap_or_else(Response::from);
            add_headers(response.headers_mut());
            Ok::<_, Infallible>(response)
        }
    });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = serving.await {
        tracing::debug!(%error, "connection to the dashboard closed");
    }
}

impl Dashboard {
    async fn answer(&self, request: Request<Incoming>) -> Result<Response<Body>, Failure> {
        let (parts, body) = request.into_parts();
        // With TLS, the browser checks the name against the certificate.
        if self.access.scheme() == "http" {
            check_host(&parts.headers)?;
        }
        let path = parts.uri.path();
        if matches!(parts.method, Method::GET | Method::HEAD)
            && let Some(asset) = assets::find(path)
        {
            return Ok(file(asset));
        }
        check_page(&parts.headers, self.access.scheme())?;
        if parts.method == Method::POST && path == "/login" {
            return self.login(body).await;
        }
        let is_viewer = self.access.check_session(&parts.headers)? == Role::Viewer;
        if is_viewer && parts.method != Method::GET {
            return Err((StatusCode::FORBIDDEN, "This token is for looking only.").into());
        }
        if path == "/api/session" {
            let session = serde_json::json!({ "readOnly": is_viewer });
            return Ok(Response::new(full(Bytes::from(session.to_string()))));
        }
        let query = parts.uri.query().unwrap_or_default();
        routes::answer(&self.dial, &parts.method, path, query).await
    }

    async fn login(&self, body: Incoming) -> Result<Response<Body>, Failure> {
        let body = Limited::new(body, MAX_LOGIN).collect();
        let Ok(Ok(token)) = tokio::time::timeout(REQUEST_TIMEOUT, body).await else {
            return Err(Failure {
                status: StatusCode::BAD_REQUEST,
                message: "The token could not be read.".into(),
            });
        };
        let token = token.to_bytes();
        let cookie = self.access.login(&String::from_utf8_lossy(&token))?;
        let mut response = Response::new(full(Bytes::new()));
        *response.status_mut() = StatusCode::NO_CONTENT;
        response.headers_mut().insert(header::SET_COOKIE, cookie);
        Ok(response)
    }
}

fn file(asset: &'static Asset) -> Response<Body> {
    let mut response = Response::new(full(Bytes::from_static(asset.content.as_bytes())));
    let kind = HeaderValue::from_static(asset.kind);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

fn add_headers(headers: &mut HeaderMap) {
    for (name, value) in HEADERS {
        headers.insert(
            HeaderName::from_static(name),
            HeaderValue::from_static(value),
        );
    }
}
