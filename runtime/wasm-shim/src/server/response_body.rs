//! Response bodies, and the effect of their end on the guest.
//!
//! Owns: the point at which a guest is dropped and its permit released.
//! Invariants: a response is never sent as complete when its guest failed before the end or wrote
//! less than `Content-Length`. When the guest exited before the head was sent, its whole response is
//! checked first. A client that disconnects before the response was sent stops the guest. A response
//! without a body (HEAD, 204, 304) does not: the guest continues, and its output is discarded.
//! An instance that serves several requests is not stopped with one of them.
//! Never: creates responses of the shim itself (`request`).

use super::{instances::Occupant, replica::InFlight, reuse::RequestEnd, watch::ActiveRequest};
use crate::{guest::MAX_QUEUED, limits::UnsentBytes};
use bytes::Bytes;
use futures_util::FutureExt;
use http::{HeaderMap, Method, StatusCode, header::CONTENT_LENGTH};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit},
    time::{Instant, Sleep, sleep_until, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;
use wasmtime_wasi_http::{Error, p2::body::HyperOutgoingBody};

/// State shared by the guest, the two bodies and the code that waits for them.
pub struct Exchange {
    pub in_flight: InFlight,
    /// The guest failed. Set before its store is dropped, because that closes the sending half of
    /// the body.
    pub broken: AtomicBool,
    /// The guest continues after its response has begun.
    pub running: AtomicBool,
    /// The request's body was not valid HTTP.
    pub malformed: AtomicBool,
    /// Notified when the client no longer receives the response.
    pub gone: Notify,
    /// Set if the instance serves other requests, too.
    pub shared: OnceLock<SharedInstance>,
    held: Mutex<HeldResource>,
}

/// Slot of the request in an instance that serves several.
pub struct SharedInstance {
    pub occupant: Occupant,
    /// End of the time that the request may take.
    pub deadline: Instant,
}

/// Resource of the replica that a request holds until the guest has exited and the response was
/// sent.
enum HeldResource {
    /// Permit for an instance.
    Instance(#[allow(dead_code, reason = "released on drop")] OwnedSemaphorePermit),
    /// Memory for the unsent part of the response; the guest has exited.
    Unsent(#[allow(dead_code, reason = "released on drop")] UnsentBytes),
}

impl Exchange {
    pub fn new(in_flight: InFlight, permit: OwnedSemaphorePermit) -> Arc<Self> {
        Arc::new(Self {
            in_flight,
            broken: AtomicBool::new(false),
            running: AtomicBool::new(false),
            malformed: AtomicBool::new(false),
            gone: Notify::new(),
            shared: OnceLock::new(),
            held: Mutex::new(HeldResource::Instance(permit)),
        })
    }

    /// Returns true when the response may be incomplete because its guest has failed.
    fn is_broken(&self) -> bool {
        self.broken.load(Ordering::SeqCst)
            || self
                .shared
                .get()
                .is_some_and(|shared| shared.occupant.has_failed())
    }

    /// The client no longer receives the response.
    fn client_left(&self) {
        self.gone.notify_one();
        if let Some(shared) = self.shared.get() {
            shared.occupant.end(RequestEnd::Gone);
        }
    }

    /// Aborts a request of a shared instance whose time is up. Its slot and its permit are free
    /// afterwards, although the client may not have read the response.
    fn expire(&self, shared: &SharedInstance) {
        shared.occupant.end(RequestEnd::TimedOut);
        if shared.occupant.release() {
            let task = &self.in_flight.replica().task;
            task.sink.note("wsw: a request was cut: its time was up");
            self.guest_exited(MAX_QUEUED);
        }
    }

    /// Called when the guest has exited, with the size of its unsent output. Releases the instance
    /// for another request if the task has enough memory for that output.
    pub fn guest_exited(&self, unsent: usize) {
        let unsent = u64::try_from(unsent).unwrap_or(u64::MAX);
        if let Some(unsent) = self.in_flight.replica().task.memory.unsent(unsent) {
            *self.held.lock() = HeldResource::Unsent(unsent);
        }
    }
}

/// Body of a response. The request counts as in flight until the body was sent or dropped.
pub struct ResponseBody {
    body: Inner,
    _busy: ActiveRequest,
}

enum Inner {
    Guest(GuestBody),
    Complete(CompleteBody),
    Text(Full<Bytes>),
}

/// Complete output of a guest that has exited.
struct CompleteBody {
    frames: VecDeque<Frame<Bytes>>,
    /// A frame was sent, or there is no body. The end is reported only then, so that the framing is
    /// the same as for a response that is still being written.
    begun: bool,
    _exchange: Arc<Exchange>,
}

struct GuestBody {
    /// `None` after the rest was taken to be discarded.
    body: Option<HyperOutgoingBody>,
    exchange: Arc<Exchange>,
    /// Remaining bytes of `Content-Length`: hyper does not poll for the end after them.
    left: Option<u64>,
    finished: bool,
    /// The protocol sends no body here, whatever the guest writes.
    discarded: bool,
    /// Created when the guest of a shared instance is waited for.
    late: Option<Pin<Box<Sleep>>>,
    _expiry: Option<AbortOnDropHandle<()>>,
}

/// Aborts the request of a shared instance at its deadline even if nothing polls its response: a
/// client of HTTP/2 can keep a stream open without accepting data. A connection of HTTP/1 is closed
/// in this case (`watch`).
fn expire_at_deadline(exchange: &Arc<Exchange>) -> Option<AbortOnDropHandle<()>> {
    let deadline = exchange.shared.get()?.deadline;
    let exchange = Arc::downgrade(exchange);
    let expiry = async move {
        sleep_until(deadline).await;
        if let Some(exchange) = exchange.upgrade()
            && let Some(shared) = exchange.shared.get()
        {
            exchange.expire(shared);
        }
    };
    Some(AbortOnDropHandle::new(tokio::spawn(expiry)))
}

impl ResponseBody {
    pub fn guest(
        body: HyperOutgoingBody,
        exchange: Arc<Exchange>,
        discarded: bool,
        headers: &HeaderMap,
        busy: ActiveRequest,
    ) -> Self {
        let expiry = if busy.is_http2() {
            expire_at_deadline(&exchange)
        } else {
            None
        };
        Self {
            body: Inner::Guest(GuestBody {
                body: Some(body),
                exchange,
                left: length(headers),
                finished: false,
                discarded,
                late: None,
                _expiry: expiry,
            }),
            _busy: busy,
        }
    }

    /// Creates the body for a guest that has exited. `no_body` means that there is no body, not even
    /// an empty one.
    pub fn complete(
        frames: VecDeque<Frame<Bytes>>,
        no_body: bool,
        exchange: Arc<Exchange>,
        busy: ActiveRequest,
    ) -> Self {
        exchange.guest_exited(frames.iter().map(size).sum());
        Self {
            body: Inner::Complete(CompleteBody {
                frames,
                begun: no_body,
                _exchange: exchange,
            }),
            _busy: busy,
        }
    }

    pub fn text(text: impl Into<Bytes>, busy: ActiveRequest) -> Self {
        Self {
            body: Inner::Text(Full::new(text.into())),
            _busy: busy,
        }
    }
}

fn length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn size(frame: &Frame<Bytes>) -> usize {
    frame.data_ref().map_or(0, Bytes::len)
}

/// Collects the output of a guest that has exited; returns `None` when it is shorter than
/// `Content-Length`.
pub fn collect_output(
    mut body: HyperOutgoingBody,
    discarded: bool,
    headers: &HeaderMap,
) -> Option<VecDeque<Frame<Bytes>>> {
    let (mut frames, mut left) = (VecDeque::new(), length(headers));
    if discarded {
        return Some(frames);
    }
    while left != Some(0) {
        // The sending half was dropped with the guest's store, so every frame is ready.
        // `unconstrained` prevents tokio's budget from reporting it as pending.
        let next = tokio::task::unconstrained(body.frame()).now_or_never()?;
        match next.transpose() {
            Ok(Some(frame)) => {
                left = left.map(|left| {
                    left.saturating_sub(u64::try_from(size(&frame)).unwrap_or(u64::MAX))
                });
                frames.push_back(frame);
            }
            Ok(None) => return left.is_none().then_some(frames),
            Err(_) => return None,
        }
    }
    Some(frames)
}

/// Returns true when a response to such a request, or with such a status, has no body.
pub fn has_no_body(head: bool, status: StatusCode) -> bool {
    head || status == StatusCode::NO_CONTENT || status == StatusCode::NOT_MODIFIED
}

/// Returns true for HEAD.
pub fn is_head(method: &Method) -> bool {
    method == Method::HEAD
}

impl GuestBody {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = match Pin::new(body).poll_frame(cx) {
            Poll::Ready(frame) => frame,
            Poll::Pending => return self.poll_deadline(cx),
        };
        match &frame {
            None if self.exchange.is_broken() || self.left.is_some_and(|left| left > 0) => {
                return Poll::Ready(Some(Err(Error::HttpResponseIncomplete)));
            }
            None => self.finished = true,
            Some(Ok(frame)) if frame.is_trailers() => self.finished = true,
            Some(Ok(frame)) => {
                let sent = u64::try_from(size(frame)).unwrap_or(u64::MAX);
                self.left = self.left.map(|left| left.saturating_sub(sent));
            }
            Some(Err(_)) => {}
        }
        Poll::Ready(frame)
    }

    /// Aborts the response of a shared instance at its deadline. An instance of its own is stopped by
    /// `request` instead.
    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let Some(shared) = self.exchange.shared.get() else {
            return Poll::Pending;
        };
        let late = self
            .late
            .get_or_insert_with(|| Box::pin(sleep_until(shared.deadline)));
        std::task::ready!(late.as_mut().poll(cx));
        self.finished = true;
        self.exchange.expire(shared);
        Poll::Ready(Some(Err(Error::HttpResponseTimeout)))
    }
}

impl Drop for GuestBody {
    fn drop(&mut self) {
        if self.finished || self.left == Some(0) || !self.exchange.running.load(Ordering::SeqCst) {
            return;
        }
        match self.body.take().filter(|_| self.discarded) {
            Some(mut body) => {
                let exchange = self.exchange.clone();
                tokio::spawn(async move {
                    let rest = async { while let Some(Ok(_)) = body.frame().await {} };
                    // An instance of its own is stopped by `request` at the deadline.
                    let Some(shared) = exchange.shared.get() else {
                        rest.await;
                        return;
                    };
                    if timeout_at(shared.deadline, rest).await.is_err() {
                        exchange.expire(shared);
                    }
                });
            }
            None => self.exchange.client_left(),
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        match &mut self.get_mut().body {
            Inner::Guest(body) => body.poll(cx),
            Inner::Complete(body) => {
                body.begun = true;
                Poll::Ready(body.frames.pop_front().map(Ok))
            }
            Inner::Text(body) => Pin::new(body)
                .poll_frame(cx)
                .map_err(|never| match never {}),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.body {
            Inner::Guest(GuestBody {
                body: Some(body), ..
            }) => body.is_end_stream(),
            Inner::Guest(_) => true,
            Inner::Complete(body) => body.begun && body.frames.is_empty(),
            Inner::Text(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            Inner::Guest(GuestBody {
                body: Some(body), ..
            }) => body.size_hint(),
            Inner::Guest(_) => SizeHint::with_exact(0),
            Inner::Complete(_) => SizeHint::default(),
            Inner::Text(body) => body.size_hint(),
        }
    }
}

/// Body of a request on its way to the guest. Detects invalid HTTP, so that the client gets status
/// 400.
pub struct RequestBody<B> {
    pub body: B,
    /// Weak, because a guest may keep the body for longer than its request.
    pub exchange: Weak<Exchange>,
}

impl<B: Body<Data = Bytes, Error = hyper::Error> + Unpin> Body for RequestBody<B> {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(cx));
        Poll::Ready(frame.map(|frame| {
            frame.map_err(|error| {
                if is_malformed(&error)
                    && let Some(exchange) = self.exchange.upgrade()
                {
                    exchange.malformed.store(true, Ordering::SeqCst);
                }
                error.into()
            })
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Returns true for invalid chunks and the like, false when the client disconnected.
fn is_malformed(error: &hyper::Error) -> bool {
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        if let Some(cause) = cause.downcast_ref::<std::io::Error>() {
            return matches!(
                cause.kind(),
                std::io::ErrorKind::InvalidInput | std::io::ErrorKind::InvalidData
            );
        }
        source = cause.source();
    }
    false
}
