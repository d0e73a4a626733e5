//! State of one connection, from which its time limits follow.
//!
//! Owns: the times since which it is idle, sends a request's head, or accepts no data.
//! Invariant: a request that arrives before the connection starts to close is served.
//! Never: reads or writes (the data passes through [`WatchedStream`]), or accesses other
//! connections (`connections`).

use super::connections::Connections;
use parking_lot::Mutex;
use std::{
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::Notify,
};

/// Ticks for sending a request's head, from its first byte, or for the first request from the start
/// of the connection. Apache and nginx use 20 to 60 s.
pub const HEAD_LIMIT: u64 = 30;
/// Ticks for which a client may accept no data while some is waiting for it.
pub const STUCK_LIMIT: u64 = 60;

/// State of one connection.
pub struct Watch {
    connections: Arc<Connections>,
    id: u64,
    requests: AtomicUsize,
    /// The connection has sent a complete request head.
    sent_request: AtomicBool,
    /// HTTP/2: data also arrives outside of requests.
    is_http2: AtomicBool,
    /// The latest request has a body.
    has_body: AtomicBool,
    /// The current response is the last one.
    is_last: AtomicBool,
    /// Ticks; zero means that the state does not apply.
    idle_since: AtomicU64,
    head_since: AtomicU64,
    stuck_since: AtomicU64,
    ending: AtomicBool,
    end: Notify,
    /// Identifies the replica of the latest request.
    replica: AtomicUsize,
    /// The client has disconnected.
    gone: AtomicBool,
    is_watched: AtomicBool,
    /// Descriptor of the open connection.
    descriptor: Mutex<Option<RawFd>>,
}

impl Watch {
    pub fn new(connections: Arc<Connections>, id: u64) -> Self {
        let now = connections.now();
        Self {
            connections,
            id,
            requests: AtomicUsize::new(0),
            sent_request: AtomicBool::new(false),
            is_http2: AtomicBool::new(false),
            has_body: AtomicBool::new(false),
            is_last: AtomicBool::new(false),
            idle_since: AtomicU64::new(now),
            head_since: AtomicU64::new(now),
            stuck_since: AtomicU64::new(0),
            ending: AtomicBool::new(false),
            end: Notify::new(),
            replica: AtomicUsize::new(0),
            gone: AtomicBool::new(false),
            is_watched: AtomicBool::new(false),
            descriptor: Mutex::default(),
        }
    }

    pub const fn connections(&self) -> &Arc<Connections> {
        &self.connections
    }

    /// Returns true when the connection has sent a complete request head.
    pub fn has_sent_request(&self) -> bool {
        self.sent_request.load(Ordering::Relaxed)
    }

    /// Returns true once a request has arrived over HTTP/2.
    pub fn is_http2(&self) -> bool {
        self.is_http2.load(Ordering::Relaxed)
    }

    /// Records whether the latest request has a body.
    pub fn set_has_body(&self, has_body: bool) {
        self.has_body.store(has_body, Ordering::Relaxed);
    }

    /// Returns true when a client of HTTP/1 may still be sending a body.
    pub fn expects_body(&self) -> bool {
        self.has_body.load(Ordering::Relaxed) && !self.is_http2()
    }

    /// Makes the next response announce that the connection closes after it.
    pub fn end_with_next_response(&self) {
        self.is_last.store(true, Ordering::Relaxed);
    }

    /// Returns true when the connection closes after the current response.
    pub fn ends_with_response(&self) -> bool {
        self.is_last.load(Ordering::Relaxed) && !self.is_http2()
    }

    /// Returns true when the connection has to close.
    pub fn is_ending(&self) -> bool {
        self.ending.load(Ordering::Relaxed)
    }

    /// Registers a request whose head has arrived; it is in flight until the guard is dropped.
    pub fn begin(self: &Arc<Self>, is_http2: bool) -> ActiveRequest {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.head_since.store(0, Ordering::Relaxed);
        self.sent_request.store(true, Ordering::Relaxed);
        self.is_http2.store(is_http2, Ordering::Relaxed);
        ActiveRequest(self.clone())
    }

    /// Completes when the connection has to close: to make room for others, because of a time
    /// limit, or because its client has disconnected.
    pub async fn close_requested(&self) {
        loop {
            self.end.notified().await;
            // Continue if a request has arrived meanwhile.
            if self.gone.load(Ordering::Relaxed)
                || self.waits_since().is_some()
                || self.stuck_since.load(Ordering::Relaxed) > 0
            {
                return;
            }
            self.ending.store(false, Ordering::Relaxed);
            self.connections.keep_open();
        }
    }

    /// Closes the connection of a client that has disconnected.
    pub fn client_disconnected(&self) {
        self.gone.store(true, Ordering::Relaxed);
        self.end.notify_one();
    }

    /// Returns true while a request runs in this replica or waits for it.
    pub fn occupies(&self, replica: usize) -> bool {
        self.waits_since().is_none() && self.replica.load(Ordering::Relaxed) == replica
    }

    fn watch_disconnect(&self) {
        // An HTTP/2 connection is always read, which detects its close.
        if self.is_http2.load(Ordering::Relaxed)
            || self.is_watched.load(Ordering::Relaxed)
            || self.is_watched.swap(true, Ordering::Relaxed)
        {
            return;
        }
        if let Some(descriptor) = *self.descriptor() {
            // SAFETY: `WatchedStream` removes the number, under the lock that is held here, before
            // it closes the descriptor.
            #[allow(unsafe_code)]
            let descriptor = unsafe { BorrowedFd::borrow_raw(descriptor) };
            self.connections.watch_disconnect(self.id, descriptor);
        }
    }

    fn descriptor(&self) -> parking_lot::MutexGuard<'_, Option<RawFd>> {
        self.descriptor.lock()
    }

    /// Requests the connection to close; returns false when that was requested before.
    pub fn end(&self) -> bool {
        let first = !self.ending.swap(true, Ordering::Relaxed);
        if first {
            self.end.notify_one();
        }
        first
    }

    pub fn waits_since(&self) -> Option<u64> {
        (self.requests.load(Ordering::Relaxed) == 0)
            .then(|| self.idle_since.load(Ordering::Relaxed))
    }

    pub fn is_late(&self, now: u64) -> bool {
        let late = |since: &AtomicU64, limit| matches!(since.load(Ordering::Relaxed), since if since > 0 && now.saturating_sub(since) > limit);
        (late(&self.head_since, HEAD_LIMIT) && self.waits_since().is_some())
            || late(&self.stuck_since, STUCK_LIMIT)
    }

    pub fn has_read(&self) {
        let between =
            self.requests.load(Ordering::Relaxed) == 0 && !self.is_http2.load(Ordering::Relaxed);
        if between && self.head_since.load(Ordering::Relaxed) == 0 {
            self.head_since
                .store(self.connections.now(), Ordering::Relaxed);
        }
    }

    pub fn has_written(&self, accepted: bool) {
        match (accepted, self.stuck_since.load(Ordering::Relaxed)) {
            (true, 0) => {}
            (true, _) => self.stuck_since.store(0, Ordering::Relaxed),
            (false, 0) => self
                .stuck_since
                .store(self.connections.now(), Ordering::Relaxed),
            (false, _) => {}
        }
    }
}

/// Request in flight.
pub struct ActiveRequest(Arc<Watch>);

impl ActiveRequest {
    /// Returns true for HTTP/2.
    pub fn is_http2(&self) -> bool {
        self.0.is_http2.load(Ordering::Relaxed)
    }

    /// Records which replica serves the request, by any number that identifies it.
    pub fn assign(&self, replica: usize) {
        self.0.replica.store(replica, Ordering::Relaxed);
    }

    /// Aborts a request for the same replica whose client may have left. Returns false if there is none.
    pub fn displace(&self) -> bool {
        let replica = self.0.replica.load(Ordering::Relaxed);
        self.0.connections.displace(self.0.id, replica)
    }

    /// Called when a request takes longer than a moment. From now on the shim detects that the
    /// client has closed its side, even while nothing reads the connection.
    pub fn watch_disconnect(&self) {
        self.0.watch_disconnect();
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.0
            .idle_since
            .store(self.0.connections.now(), Ordering::Relaxed);
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Stream that records reads and writes in the connection's state.
pub struct WatchedStream<S> {
    stream: S,
    watch: Arc<Watch>,
}

impl<S: AsFd> WatchedStream<S> {
    pub fn new(stream: S, watch: Arc<Watch>) -> Self {
        *watch.descriptor() = Some(stream.as_fd().as_raw_fd());
        Self { stream, watch }
    }
}

impl<S> Drop for WatchedStream<S> {
    fn drop(&mut self) {
        *self.watch.descriptor() = None;
    }
}

impl<S> WatchedStream<S> {
    fn written(&self, poll: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.watch.has_written(poll.is_ready());
        poll
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WatchedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let poll = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if buffer.filled().len() > before {
            self.watch.has_read();
        }
        poll
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WatchedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.written(poll)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write_vectored(cx, pieces);
        self.written(poll)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
