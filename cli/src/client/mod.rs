//! Engine API client: HTTP/1.1 over a Unix socket, TCP, TLS or ssh, version negotiation, and the
//! daemon's errors as [`Error`].
//!
//! Buffered requests share one connection; each stream has its own. A response is decoded to
//! the type that the command asks for; `inspect` gets its text, so that unknown fields are shown too.

mod connection;
mod host;
mod query;
mod ssh;
mod tls;

use std::sync::OnceLock;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::{
    body::Incoming,
    client::conn::http1::{SendRequest, handshake},
    upgrade::Upgraded,
};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::sync::Mutex;
use wsw_engine_types::Decode;

pub use host::Host;
pub use query::{escape, filter_query, filters};
pub use ssh::Ssh;
pub use tls::TlsFiles;

use connection::{Connection, Dialer};

use super::{errors::Error, upload::Body};

/// Newest API version that this client supports (that of docker 28).
pub const API_VERSION: &str = "1.50";
/// API version of a daemon that reports none.
const OLDEST_ASSUMED: &str = "1.24";
/// Size limit of a buffered response: a list of 100,000 tasks stays below it.
const LARGEST_ANSWER: usize = 1 << 30;

pub struct Client {
    dialer: Dialer,
    version: OnceLock<String>,
    connection: Mutex<Option<SendRequest<Full<Bytes>>>>,
}

/// Query parameters as (name, value).
pub type Query<'a> = &'a [(&'a str, String)];

impl Client {
    /// Creates a client; with `files` it speaks TLS over TCP.
    pub fn new(spelling: String, files: Option<&TlsFiles>) -> Result<Client, Error> {
        Ok(Client {
            dialer: Dialer::new(spelling, files)?,
            version: OnceLock::new(),
            connection: Mutex::new(None),
        })
    }

    /// Lets a client of an `ssh://` address connect as root.
    pub fn into_root(mut self) -> Client {
        if let Host::Ssh(ssh) = &mut self.dialer.host {
            *ssh = ssh.clone().into_root();
        }
        self
    }

    pub fn host(&self) -> &Host {
        &self.dialer.host
    }

    /// Fetches the daemon's headers without an API version: its capabilities and the state of its
    /// swarm.
    pub async fn ping(&self) -> Result<http::HeaderMap, Error> {
        let answer = self.send(Method::HEAD, "/_ping", Vec::new(), None).await?;
        if answer.status().is_success() && answer.headers().contains_key("api-version") {
            return Ok(answer.headers().clone());
        }
        let answer = self.send(Method::GET, "/_ping", Vec::new(), None).await?;
        Ok(answer.headers().clone())
    }

    /// Negotiates the API version that both sides support.
    pub async fn version(&self) -> Result<&str, Error> {
        if let Some(version) = self.version.get() {
            return Ok(version);
        }
        let version = match std::env::var("DOCKER_API_VERSION")
            .ok()
            .filter(|version| !version.is_empty())
        {
            Some(fixed) => fixed.trim_start_matches('v').to_owned(),
            None => {
                let headers = self.ping().await?;
                let server = headers
                    .get("api-version")
                    .and_then(|value| value.to_str().ok())
                    .unwrap_or(OLDEST_ASSUMED);
                if numbers(server) < numbers(API_VERSION) {
                    server.to_owned()
                } else {
                    API_VERSION.to_owned()
                }
            }
        };
        Ok(self.version.get_or_init(|| version))
    }

    pub async fn get_with<T: Decode>(
        &self,
        path: &str,
        query: Query<'_>,
        headers: &[(&'static str, String)],
    ) -> Result<T, Error> {
        parse(&self.call(Method::GET, path, query, None, headers).await?)
    }

    pub async fn get<T: Decode>(&self, path: &str, query: Query<'_>) -> Result<T, Error> {
        parse(&self.get_text(path, query).await?)
    }

    /// Fetches the body as received, for output in the daemon's own order.
    pub async fn get_text(&self, path: &str, query: Query<'_>) -> Result<String, Error> {
        self.call(Method::GET, path, query, None, &[]).await
    }

    pub async fn post(
        &self,
        path: &str,
        query: Query<'_>,
        body: Option<&Value>,
    ) -> Result<Value, Error> {
        parse(&self.call(Method::POST, path, query, body, &[]).await?)
    }

    pub async fn post_with<T: Decode>(
        &self,
        path: &str,
        query: Query<'_>,
        body: &Value,
        headers: &[(&'static str, String)],
    ) -> Result<T, Error> {
        parse(
            &self
                .call(Method::POST, path, query, Some(body), headers)
                .await?,
        )
    }

    pub async fn delete(&self, path: &str, query: Query<'_>) -> Result<Value, Error> {
        parse(&self.call(Method::DELETE, path, query, None, &[]).await?)
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        query: Query<'_>,
        body: Option<&Value>,
        headers: &[(&'static str, String)],
    ) -> Result<String, Error> {
        let route = self.route(path, query).await?;
        let mut all: Vec<(&'static str, String)> = headers.to_vec();
        let body = body.map(|value| Bytes::from(value.to_string()));
        if body.is_some() {
            all.push(("content-type", "application/json".into()));
        }
        let answer = self.send(method, &route, all, body).await?;
        let (parts, bytes) = answer.into_parts();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if parts.status.as_u16() >= 400 {
            return Err(self.refusal(parts.status, &parts.headers, &text, &route));
        }
        Ok(text)
    }

    async fn route(&self, path: &str, query: Query<'_>) -> Result<String, Error> {
        query::check_name(path)?;
        let mut route = format!("/v{}{path}", self.version().await?);
        for (at, (name, value)) in query.iter().enumerate() {
            route.push(if at == 0 { '?' } else { '&' });
            route += &format!("{name}={}", escape(value));
        }
        Ok(route)
    }

    /// Sends over the shared connection and buffers the response.
    async fn send(
        &self,
        method: Method,
        route: &str,
        headers: Vec<(&'static str, String)>,
        body: Option<Bytes>,
    ) -> Result<Response<Bytes>, Error> {
        let mut shared = self.connection.lock().await;
        // The daemon may have closed the idle connection: retry once on a new one.
        if let Some(connection) = shared.as_mut().filter(|connection| !connection.is_closed())
            && connection.ready().await.is_ok()
            && let Ok(answer) = connection
                .send_request(request(method.clone(), route, &headers, body.clone())?)
                .await
        {
            return self.read(answer).await;
        }
        let mut connection = self.connect(&method, route).await?;
        let sent = connection
            .send_request(request(method, route, &headers, body)?)
            .await;
        let answer = sent.map_err(|error| self.broken(&error))?;
        *shared = Some(connection);
        self.read(answer).await
    }

    async fn read(&self, answer: Response<Incoming>) -> Result<Response<Bytes>, Error> {
        let (parts, body) = answer.into_parts();
        let body = http_body_util::Limited::new(body, LARGEST_ANSWER);
        let bytes = body
            .collect()
            .await
            .map_err(|error| Error::Plain(format!("error reading the daemon's answer: {error}")))?
            .to_bytes();
        Ok(Response::from_parts(parts, bytes))
    }

    /// Sends over a new connection and returns the response with its body unread.
    pub async fn stream(
        &self,
        method: Method,
        path: &str,
        query: Query<'_>,
        content: Option<(&'static str, Bytes)>,
    ) -> Result<Response<Incoming>, Error> {
        self.stream_with(method, path, query, &[], content).await
    }

    /// Like [`Self::stream`], with headers.
    pub async fn stream_with(
        &self,
        method: Method,
        path: &str,
        query: Query<'_>,
        headers: &[(&'static str, String)],
        content: Option<(&'static str, Bytes)>,
    ) -> Result<Response<Incoming>, Error> {
        let route = self.route(path, query).await?;
        let mut headers = headers.to_vec();
        let body = content.map(|(kind, bytes)| {
            headers.push(("content-type", kind.to_owned()));
            bytes
        });
        let mut connection = self.connect(&method, &route).await?;
        let answer = connection
            .send_request(request(method, &route, &headers, body)?)
            .await
            .map_err(|error| self.broken(&error))?;
        if answer.status().as_u16() < 400 {
            return Ok(answer);
        }
        Err(self.refused(answer, &route).await)
    }

    /// Upgrades a new connection to a raw stream, as `exec` and `attach` need it.
    pub async fn hijack(
        &self,
        path: &str,
        query: Query<'_>,
        body: Option<&Value>,
    ) -> Result<Upgraded, Error> {
        let route = self.route(path, query).await?;
        let mut headers = vec![
            ("connection", "Upgrade".to_owned()),
            ("upgrade", "tcp".to_owned()),
        ];
        let body = body.map(|value| Bytes::from(value.to_string()));
        if body.is_some() {
            headers.push(("content-type", "application/json".into()));
        }
        let mut connection = self.connect(&Method::POST, &route).await?;
        let answer = connection
            .send_request(request(Method::POST, &route, &headers, body)?)
            .await
            .map_err(|error| self.broken(&error))?;
        if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
            return hyper::upgrade::on(answer)
                .await
                .map_err(|error| self.broken(&error));
        }
        let status = answer.status().as_u16();
        if status < 400 {
            return Err(Error::Plain(format!(
                "unable to upgrade to tcp, received {status}"
            )));
        }
        Err(self.refused(answer, &route).await)
    }

    /// Uploads `body` chunk by chunk, because an archive may be large.
    pub async fn upload(
        &self,
        method: Method,
        path: &str,
        query: Query<'_>,
        kind: &'static str,
        body: Body,
    ) -> Result<Response<Incoming>, Error> {
        self.upload_with(method, path, query, &[], kind, body).await
    }

    /// Like [`Self::upload`], with headers.
    pub async fn upload_with(
        &self,
        method: Method,
        path: &str,
        query: Query<'_>,
        headers: &[(&'static str, String)],
        kind: &'static str,
        body: Body,
    ) -> Result<Response<Incoming>, Error> {
        let route = self.route(path, query).await?;
        let mut headers = headers.to_vec();
        headers.push(("content-type", kind.to_owned()));
        let mut connection = self.connect(&method, &route).await?;
        let request = build(method, &route, &headers, body)?;
        let answer = connection
            .send_request(request)
            .await
            .map_err(|error| self.broken(&error))?;
        if answer.status().as_u16() < 400 {
            return Ok(answer);
        }
        Err(self.refused(answer, &route).await)
    }

    async fn connect<B>(&self, method: &Method, route: &str) -> Result<SendRequest<B>, Error>
    where
        B: hyper::body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let stream = self.dialer.dial(method, route).await?;
        shake(stream).await.map_err(|error| self.broken(&error))
    }

    /// Opens a connection without HTTP.
    pub async fn dial(&self) -> Result<Box<dyn Connection>, Error> {
        self.dialer.dial(&Method::GET, "/").await
    }

    fn broken(&self, error: &hyper::Error) -> Error {
        // Only the cause says that a daemon refuses a client without a certificate.
        let cause = std::error::Error::source(error)
            .map(|cause| format!(": {cause}"))
            .unwrap_or_default();
        Error::Connect(format!(
            "error during connect: the daemon at {} closed the connection: {error}{cause}",
            self.dialer.spelling
        ))
    }

    /// Reads the error in a response.
    async fn refused(&self, answer: Response<Incoming>, route: &str) -> Error {
        match self.read(answer).await {
            Ok(answer) => self.refusal(
                answer.status(),
                answer.headers(),
                &String::from_utf8_lossy(answer.body()),
                route,
            ),
            Err(error) => error,
        }
    }

    fn refusal(
        &self,
        status: StatusCode,
        headers: &http::HeaderMap,
        body: &str,
        route: &str,
    ) -> Error {
        let is_json = headers
            .get(header::CONTENT_TYPE)
            .and_then(|kind| kind.to_str().ok())
            .is_some_and(|kind| kind.starts_with("application/json"));
        let message = if is_json {
            serde_json::from_str::<Value>(body)
                .ok()
                .and_then(|value| value["message"].as_str().map(str::to_owned))
        } else {
            None
        };
        let message = message.unwrap_or_else(|| body.trim().to_owned());
        if message.is_empty() {
            let reason = status.canonical_reason().unwrap_or("an error");
            return Error::Plain(format!(
                "request returned {reason} for API route and version {route}, check if the server supports the requested API version"
            ));
        }
        Error::Daemon {
            status: status.as_u16(),
            message: message.trim().to_owned(),
        }
    }
}

async fn shake<S, B>(stream: S) -> hyper::Result<SendRequest<B>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (sender, connection) = handshake(TokioIo::new(stream)).await?;
    // An error of the connection reaches the caller through the sender.
    tokio::spawn(async move {
        let _ = connection.with_upgrades().await;
    });
    Ok(sender)
}

fn request(
    method: Method,
    route: &str,
    headers: &[(&'static str, String)],
    body: Option<Bytes>,
) -> Result<Request<Full<Bytes>>, Error> {
    build(method, route, headers, Full::new(body.unwrap_or_default()))
}

fn build<B>(
    method: Method,
    route: &str,
    headers: &[(&'static str, String)],
    body: B,
) -> Result<Request<B>, Error> {
    let mut builder = Request::builder()
        .method(method)
        .uri(route)
        .header(header::HOST, "wsw")
        .header(
            header::USER_AGENT,
            concat!("wsw/", env!("CARGO_PKG_VERSION")),
        );
    for (name, value) in headers {
        builder = builder.header(*name, value);
    }
    if let Some(read) = std::env::var("WSW_READ")
        .ok()
        .filter(|read| !read.is_empty())
    {
        builder = builder.header("wsw-read", read);
    }
    builder
        .body(body)
        .map_err(|error| Error::Plain(format!("the request cannot be sent: {error}")))
}

fn parse<T: Decode>(text: &str) -> Result<T, Error> {
    if text.trim().is_empty() {
        return Ok(T::default());
    }
    serde_json::from_str(text)
        .map(T::decode)
        .map_err(|error| Error::Plain(format!("error decoding the daemon's answer: {error}")))
}

/// Splits "1.41" into numbers that can be compared.
fn numbers(version: &str) -> Vec<u32> {
    version
        .split('.')
        .map(|part| part.parse().unwrap_or(0))
        .collect()
}

/// Reports whether the API version `version` is at least `least`.
pub fn at_least(version: &str, least: &str) -> bool {
    numbers(version) >= numbers(least)
}
