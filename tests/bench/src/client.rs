//! Client of a manager's Engine API over its Unix socket.
//!
//! Owns: one connection, opened again when the daemon has closed it.
//! Invariants: a write that may have been received is never repeated here. A read is repeated while no
//! manager leads: on a busy machine, an election must not end a run of an hour.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::net::UnixStream;

/// Period in which a read is repeated: longer than any election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause before it is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Reason why a manager gave no answer now, although it may give one later.
#[derive(Debug)]
struct Unavailable(String);

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unavailable {}

/// See the module's documentation.
pub struct Client {
    socket: PathBuf,
    connection: Option<SendRequest<Full<Bytes>>>,
}

impl Client {
    /// Creates a client; the first request connects.
    pub fn new(socket: &Path) -> Self {
        Self {
            socket: socket.to_owned(),
            connection: None,
        }
    }

    /// Sends a `GET` request and decodes the answer.
    pub async fn get<T: DeserializeOwned>(&mut self, path: &str) -> Result<T> {
        let begun = Instant::now();
        loop {
            match self.call(Method::GET, path, None).await {
                Err(error) if error.is::<Unavailable>() && begun.elapsed() < REQUEST_TIMEOUT => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                done => return done,
            }
        }
    }

    /// Sends a `POST` request and decodes the answer.
    pub async fn post<T: DeserializeOwned>(&mut self, path: &str, body: &Value) -> Result<T> {
        self.call(Method::POST, path, Some(body)).await
    }

    /// Sends a `DELETE` request.
    pub async fn delete(&mut self, path: &str) -> Result<()> {
        let _nothing: Value = self.call(Method::DELETE, path, None).await?;
        Ok(())
    }

    /// Sends a `GET` request and returns the body as it arrives. Further requests wait for its end.
    pub async fn stream(&mut self, path: &str) -> Result<Incoming> {
        self.send(Method::GET, path, Bytes::new()).await
    }

    async fn call<T: DeserializeOwned>(
        &mut self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T> {
        let body = body.map(|body| Bytes::from(body.to_string()));
        let answer = self.send(method, path, body.unwrap_or_default()).await?;
        let bytes = answer
            .collect()
            .await
            .with_context(|| format!("{path}: the answer is incomplete"))?
            .to_bytes();
        // Some writes are answered without a body.
        let text: &[u8] = if bytes.is_empty() { b"null" } else { &bytes };
        serde_json::from_slice(text).with_context(|| format!("{path}: the answer cannot be read"))
    }

    /// Returns the connection of the previous request, or a new one if that is closed.
    async fn open_connection(&mut self) -> Result<SendRequest<Full<Bytes>>> {
        if let Some(mut open) = self.connection.take()
            && open.ready().await.is_ok()
        {
            return Ok(open);
        }
        connect(&self.socket).await
    }

    async fn send(&mut self, method: Method, path: &str, body: Bytes) -> Result<Incoming> {
        let request = Request::builder()
            .method(method.clone())
            .uri(path)
            .header(header::HOST, "wsw")
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))?;
        let mut connection = self.open_connection().await?;
        let answer = connection.send_request(request).await;
        let answer = answer.map_err(|error| Unavailable(format!("{method} {path}: {error}")))?;
        self.connection = Some(connection);
        let status = answer.status();
        if status.is_success() {
            return Ok(answer.into_body());
        }
        let bytes = answer.into_body().collect().await?.to_bytes();
        let error: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let message = error.get("message").and_then(Value::as_str);
        let text = format!("{method} {path}: {}", message.unwrap_or(status.as_str()));
        if status == StatusCode::SERVICE_UNAVAILABLE {
            return Err(Unavailable(text).into());
        }
        bail!(text)
    }
}

async fn connect(socket: &Path) -> Result<SendRequest<Full<Bytes>>> {
    let stream = UnixStream::connect(socket)
        .await
        .with_context(|| format!("cannot connect to {}", socket.display()))?;
    let (sender, connection) = handshake(TokioIo::new(stream)).await?;
    // An error of the connection reaches the caller through the sender.
    tokio::spawn(async move {
        let _ = connection.await;
    });
    Ok(sender)
}
