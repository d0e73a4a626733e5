//! Unread rest of a request's body.
//!
//! Owns: reading and discarding it. A client sends its whole request before it reads the response.
//! If the connection is closed earlier, the client reports "broken pipe" instead of the response.
//! There are two steps, both with limits on bytes and time:
//! - [`UnreadBody::drain`], before the response: reads a short rest to its end, so that the
//!   connection can be reused;
//! - [`linger`], after the last response of a closed connection: continues to read a long body
//!   while the client already has the response.

use axum::body::{Body, Bytes};
use axum::response::Response;
use http::{HeaderValue, Request, StatusCode, header};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;

/// Maximum number of bytes read before the response: enough for every JSON body and the padding of
/// an archive. More would delay the client.
const SETTLE_BYTES: u64 = 2 << 20;
/// Time limit for these bytes; a client on the same machine has already sent them.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of bytes read after the response: the largest accepted image. A client that sends
/// more may lose the response.
const LINGER_BYTES: u64 = 256 << 30;
/// Maximum wait for each further chunk after the response: a client that is silent for longer has
/// read it or never will.
const LINGER_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes read at a time.
const PIECE: usize = 64 << 10;

/// Body that is returned to the router when its handler drops it.
struct TrackedBody {
    body: Body,
    is_read: bool,
    back: Option<oneshot::Sender<(Body, bool)>>,
}

impl http_body::Body for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.is_read = true;
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        if let Some(back) = self.back.take() {
            // The router no longer waits when the connection is closed.
            let _ = back.send((std::mem::take(&mut self.body), self.is_read));
        }
    }
}

/// Rest of a body after its handler has finished.
pub struct UnreadBody {
    body: oneshot::Receiver<(Body, bool)>,
    /// The client waits for "100 Continue" before it sends the body.
    waits: bool,
}

/// Wraps a request's body so that its rest can be read later. Returns no rest for a request without
/// a body.
pub fn track(request: Request<Body>) -> (Request<Body>, Option<UnreadBody>) {
    if request.body().is_end_stream() {
        return (request, None);
    }
    let (back, body) = oneshot::channel();
    let waits = request.headers().contains_key(header::EXPECT);
    (
        request.map(|body| {
            Body::new(TrackedBody {
                body,
                is_read: false,
                back: Some(back),
            })
        }),
        Some(UnreadBody { body, waits }),
    )
}

impl UnreadBody {
    /// Reads the rest before the response is sent. If it is too long or too slow, marks the
    /// connection to be closed after the response.
    pub async fn drain(self, response: &mut Response) {
        // The body of an upgraded connection is followed by the stream.
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return;
        }
        let is_whole = tokio::time::timeout(SETTLE_TIMEOUT, self.read())
            .await
            .unwrap_or(false);
        if !is_whole {
            response
                .headers_mut()
                .insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }

    /// Returns true when the body was read to its end or the client has disconnected.
    async fn read(self) -> bool {
        let Ok((mut body, is_read)) = self.body.await else {
            return true;
        };
        if self.waits && !is_read {
            // Reading would request a body that is not needed.
            return false;
        }
        let mut left = SETTLE_BYTES;
        while let Some(Ok(frame)) = body.frame().await {
            left = left.saturating_sub(frame.data_ref().map_or(0, |piece| piece.len() as u64));
            if left == 0 {
                return false;
            }
        }
        true
    }
}

/// Closes a connection after its last response: closes the sending direction and reads what still
/// arrives.
pub async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    // An error means that the client has disconnected.
    let _ = stream.shutdown().await;
    let mut piece = vec![0; PIECE];
    let mut left = LINGER_BYTES;
    while let Ok(Ok(read @ 1..)) =
        tokio::time::timeout(LINGER_IDLE_TIMEOUT, stream.read(&mut piece)).await
    {
        left = left.saturating_sub(read as u64);
        if left == 0 {
            return;
        }
    }
}
