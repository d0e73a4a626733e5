//! Connection upgrades: raw streams after the response's headers (`exec`, `attach`), and HTTP/2 for
//! BuildKit.
//!
//! Owns: the two ways in which clients request a stream. With `Upgrade: tcp` the connection leaves
//! HTTP (101), and the client's bytes are input. Without it the stream is the response's body
//! (200), which any HTTP client can read, and there is no input.
//! Never: interprets the streams.

use crate::backend::RawStream;
use crate::call::Call;
use crate::error::{Answer, ApiError};
use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http::response::Builder;
use http::{Response, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::io;
use tokio::io::{AsyncReadExt, DuplexStream};
use tokio::sync::oneshot;
use wsw_api::Error;

/// Buffer for a client that reads the response's body.
const PIECE: usize = 64 << 10;

/// Sends the response's headers and passes the connection to `serve`.
pub fn take<F>(
    call: &mut Call,
    kind: &'static str,
    serve: impl FnOnce(RawStream) -> F + Send + 'static,
) -> Answer
where
    F: Future<Output = ()> + Send + 'static,
{
    let asked = call.headers.contains_key(header::UPGRADE);
    let builder = Response::builder().header(header::CONTENT_TYPE, kind);
    let built = if let Some(upgrade) = call.upgrade.take().filter(|_| asked) {
        spawn(upgrade, serve);
        switch(builder, "tcp").body(Body::empty())
    } else {
        let (near, far) = tokio::io::duplex(PIECE);
        let served = serve(Box::new(tokio::io::join(tokio::io::empty(), near)));
        let (reading, gone) = oneshot::channel();
        tokio::spawn(async move {
            tokio::select! {
                // In this order: a command starts even if its client has gone.
                biased;
                () = served => {}
                _ = gone => {}
            }
        });
        builder.status(StatusCode::OK).body(body(far, reading))
    };
    built.map_err(|error| Error::internal(format!("answer could not be made: {error}")).into())
}

/// Protocol that clients of BuildKit ask for.
const HTTP2: &str = "h2c";

/// Upgrades the connection to HTTP/2 and passes it to `serve`. Refuses requests for another
/// protocol with moby's error text.
pub fn take_http2<F>(call: &mut Call, serve: impl FnOnce(RawStream) -> F + Send + 'static) -> Answer
where
    F: Future<Output = ()> + Send + 'static,
{
    let asked = call.headers.get(header::UPGRADE);
    let asked = asked.map(|protocol| String::from_utf8_lossy(protocol.as_bytes()));
    match asked.as_deref() {
        Some(HTTP2) => {}
        Some(other) => return Err(ApiError::invalid(format!("protocol {other} not supported"))),
        None => return Err(ApiError::invalid("no upgrade proto in request")),
    }
    let upgrade = call.upgrade.take();
    let upgrade = upgrade.ok_or_else(|| ApiError::invalid("connection cannot be upgraded"))?;
    spawn(upgrade, serve);
    switch(Response::builder(), HTTP2)
        .body(Body::empty())
        .map_err(|error| Error::internal(format!("answer could not be made: {error}")).into())
}

/// Serves the connection as soon as the response has been sent.
pub(super) fn spawn<F>(upgrade: OnUpgrade, serve: impl FnOnce(RawStream) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    tokio::spawn(async move {
        match upgrade.await {
            Ok(upgraded) => serve(Box::new(TokioIo::new(upgraded))).await,
            Err(error) => tracing::debug!(%error, "client disconnected before the upgrade"),
        }
    });
}

pub(super) fn switch(builder: Builder, protocol: &'static str) -> Builder {
    builder
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, protocol)
}

/// Streams the bytes written at the other end as a body. `reading` is dropped with it.
fn body(far: DuplexStream, reading: oneshot::Sender<()>) -> Body {
    let pieces = stream::try_unfold((far, reading), |(mut far, reading)| async move {
        let mut piece = vec![0; PIECE];
        let read = far.read(&mut piece).await?;
        piece.truncate(read);
        Ok::<_, io::Error>((read > 0).then(|| (Bytes::from(piece), (far, reading))))
    });
    Body::from_stream(pieces)
}
