//! Bodies of requests and responses, and the gateway's own responses.

use crate::compress::Gzip;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::Notify;

/// A body that servers read at once with its head, and the time for which it is awaited.
const SMALL_BODY: u64 = 4 << 10;
const SMALL_BODY_TIMEOUT: Duration = Duration::from_millis(100);

/// Wait for a task's "100 Continue"; some servers never send it. Go waits as long.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

pub enum Payload {
    Text(Bytes),
    Stream(Incoming),
    /// A stream whose first frame was read already.
    Begun(Option<hyper::Result<Frame<Bytes>>>, Incoming),
    /// A stream that is not read before the future completes.
    Held(
        Pin<Box<dyn Future<Output = ()> + Send + Sync>>,
        Box<Payload>,
    ),
    Gzip(Box<Gzip>),
}

impl Default for Payload {
    fn default() -> Self {
        Self::Text(Bytes::new())
    }
}

impl Payload {
    /// Waits a moment for a small body, so that it is written together with the head of its request.
    pub async fn gather(mut body: Incoming) -> Self {
        let Some(length @ 1..=SMALL_BODY) = body.size_hint().exact() else {
            return Self::Stream(body);
        };
        let first = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx));
        let first = tokio::time::timeout(SMALL_BODY_TIMEOUT, first)
            .await
            .ok()
            .flatten();
        match first.iter().flatten().find_map(Frame::data_ref) {
            Some(whole) if whole.len() as u64 == length => Self::Text(whole.clone()),
            _ => Self::Begun(first, body),
        }
    }
}

/// Leaves the answer to `Expect: 100-continue` to the task: the client gets "100 Continue" when its
/// body is read, so it sends none that the task refuses.
pub fn hold_until_asked(request: Request<Incoming>) -> Request<Payload> {
    let asked = Arc::new(Notify::new());
    let waiter = asked.clone();
    let wait = async move { drop(tokio::time::timeout(CONTINUE_TIMEOUT, waiter.notified()).await) };
    let mut request =
        request.map(|body| Payload::Held(Box::pin(wait), Box::new(Payload::Stream(body))));
    hyper::ext::on_informational(&mut request, move |response| {
        if response.status() == StatusCode::CONTINUE {
            asked.notify_one();
        }
    });
    request
}

impl Body for Payload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        match this {
            Self::Held(wait, body) => {
                ready!(wait.as_mut().poll(cx));
                *this = std::mem::take(body);
                Pin::new(this).poll_frame(cx)
            }
            Self::Text(text) if text.is_empty() => Poll::Ready(None),
            Self::Text(text) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(text))))),
            Self::Begun(first @ Some(_), _) => Poll::Ready(first.take()),
            Self::Stream(stream) | Self::Begun(None, stream) => Pin::new(stream).poll_frame(cx),
            Self::Gzip(gzip) => gzip.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Text(text) => text.is_empty(),
            Self::Stream(stream) => stream.is_end_stream(),
            Self::Begun(..) | Self::Held(..) | Self::Gzip(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Text(text) => SizeHint::with_exact(text.len() as u64),
            Self::Stream(stream) => stream.size_hint(),
            Self::Begun(first, rest) => {
                let data = first.iter().flatten().find_map(Frame::data_ref);
                let (first, rest) = (data.map_or(0, Bytes::len), rest.size_hint().exact());
                rest.map_or_else(SizeHint::new, |it| SizeHint::with_exact(it + first as u64))
            }
            Self::Held(_, body) => body.size_hint(),
            Self::Gzip(_) => SizeHint::new(),
        }
    }
}

/// Why a request gets no answer from a task. The text is for anybody on the internet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusal(pub StatusCode, pub &'static str);

impl From<Refusal> for Response<Payload> {
    fn from(refusal: Refusal) -> Self {
        let mut response = text(refusal.0, format!("{}\n", refusal.1));
        response.extensions_mut().insert(refusal);
        response
    }
}

pub fn text(status: StatusCode, text: String) -> Response<Payload> {
    let mut response = Response::new(Payload::Text(text.into()));
    *response.status_mut() = status;
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, plain);
    response
}
