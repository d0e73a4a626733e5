//! Upgrades a connection to a WebSocket (RFC 6455) and presents it as a stream of bytes.
//!
//! Owns: the handshake. Text and binary messages of the client are input; output is binary.

use super::hijack;
use crate::backend::RawStream;
use crate::call::Call;
use crate::error::{Answer, ApiError};
use axum::body::Body;
use base64::Engine;
use futures_util::{SinkExt, StreamExt};
use http::{Response, header};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::time::Duration;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio_util::io::ReaderStream;
use tokio_websockets::{Limits, Message, ServerBuilder};
use wsw_api::Error;

/// Largest message of a client, which is held in memory as a whole.
const MAX_MESSAGE: usize = 1 << 20;
/// Buffer of each direction.
const BUFFER: usize = 32 << 10;
/// Time for a client to confirm the close of the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Suffix of the client's key, from the RFC.
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Checks the headers of a handshake. Returns the value of `Sec-WebSocket-Accept`.
pub(super) fn accept(call: &Call) -> Result<String, ApiError> {
    for (name, wanted) in [("Upgrade", "websocket"), ("Sec-WebSocket-Version", "13")] {
        let value = call.headers.get(name);
        if !value.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(wanted.as_bytes())) {
            return Err(ApiError::invalid(format!("header {name}: use {wanted}")));
        }
    }
    let key = call.headers.get(header::SEC_WEBSOCKET_KEY);
    let key = key.ok_or_else(|| ApiError::invalid("header Sec-WebSocket-Key is missing"))?;
    let hash = digest(
        &SHA1_FOR_LEGACY_USE_ONLY,
        &[key.as_bytes(), KEY_SUFFIX].concat(),
    );
    Ok(base64::engine::general_purpose::STANDARD.encode(hash))
}

/// Completes the handshake and passes the connection to `serve`, which ends with it.
pub(super) fn take<F>(
    call: &mut Call,
    accept: &str,
    serve: impl FnOnce(RawStream) -> F + Send + 'static,
) -> Answer
where
    F: Future<Output = ()> + Send + 'static,
{
    let upgrade = call.upgrade.take();
    let upgrade = upgrade.ok_or_else(|| ApiError::invalid("connection cannot be upgraded"))?;
    hijack::spawn(upgrade, move |client| async move {
        let (near, far) = tokio::io::duplex(BUFFER);
        let mut served = tokio::spawn(serve(Box::new(near)));
        carry(client, far).await;
        // It may still have input to pass on.
        if tokio::time::timeout(CLOSE_TIMEOUT, &mut served)
            .await
            .is_err()
        {
            served.abort();
        }
    });
    hijack::switch(Response::builder(), "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, accept)
        .body(Body::empty())
        .map_err(|error| Error::internal(format!("answer could not be made: {error}")).into())
}

/// Copies between messages and bytes until the client or the output ends.
async fn carry(client: RawStream, bytes: DuplexStream) {
    let limits = Limits::default().max_payload_len(Some(MAX_MESSAGE));
    let (mut sink, mut messages) = ServerBuilder::new().limits(limits).serve(client).split();
    let (reader, mut writer) = tokio::io::split(bytes);
    let input = async {
        while let Some(Ok(message)) = messages.next().await {
            if message.is_text() || message.is_binary() {
                // Input after the exit is discarded; the rest of the output is still sent.
                let _ = writer.write_all(message.as_payload()).await;
            }
        }
    };
    let output = async {
        let mut chunks = ReaderStream::with_capacity(reader, BUFFER);
        while let Some(Ok(chunk)) = chunks.next().await {
            if sink.send(Message::binary(chunk)).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = input => {}
        () = output => {}
    }
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, sink.close()).await;
}
