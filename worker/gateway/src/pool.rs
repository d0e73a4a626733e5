//! Idle connections to one task. Each Wasm task has its own pool too, although many share a shim, so that
//! balancing and sticky cookies work as for containers.
//!
//! Invariant: a connection is reused only for less time than servers commonly keep it open, so that
//! they rarely close it under a request.

use crate::body::Payload;
use hyper::client::conn::{http1, http2};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Idle time after which a connection is closed: less than the 5 s of Node.js.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The same for a request that cannot be sent again: less than the time that a draining task waits.
const WRITE_IDLE_TIMEOUT: Duration = Duration::from_millis(250);
/// Idle connections of one task.
const MAX_IDLE: usize = 1_024;

pub enum Sender {
    Http1(http1::SendRequest<Payload>),
    /// With the number of requests that it takes at once.
    Http2(http2::SendRequest<Payload>, Arc<AtomicUsize>),
}

/// Ends the loan of a connection's socket when the last copy is dropped. Each request in HTTP/2 has one.
pub type InUse = Arc<tokio::sync::oneshot::Sender<()>>;

pub struct Connection {
    pub sender: Sender,
    /// The port, and whether TLS is spoken there.
    pub port: (u16, bool),
    /// Number of flushes before it was opened.
    pub generation: u64,
    pub in_use: InUse,
    /// Its last request had a streamed body. A server that has not read all of it may close the
    /// connection without saying so.
    pub is_doubtful: bool,
}

impl Connection {
    fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender, _) => sender.is_closed(),
        }
    }
}

#[derive(Default)]
pub struct Pool(Mutex<State>);

#[derive(Default)]
struct State {
    /// With the times of their last use, the newest last.
    idle: Vec<(Connection, Instant)>,
    generation: u64,
}

impl Pool {
    /// Takes the connection that was used last.
    pub fn take(
        &self,
        port: (u16, bool),
        is_h2c: bool,
        is_repeatable: bool,
        now: Instant,
    ) -> Option<Connection> {
        let limit = if is_repeatable || is_h2c {
            IDLE_TIMEOUT
        } else {
            WRITE_IDLE_TIMEOUT
        };
        let idle = &mut self.0.lock().idle;
        let at = idle.iter().rposition(|(connection, _)| {
            let is_ready = match &connection.sender {
                Sender::Http1(sender) => {
                    !is_h2c && sender.is_ready() && (is_repeatable || !connection.is_doubtful)
                }
                Sender::Http2(sender, streams) => {
                    let open = Arc::strong_count(&connection.in_use) - 1;
                    is_h2c && sender.is_ready() && open < streams.load(Relaxed)
                }
            };
            is_ready && connection.port == port
        })?;
        (now.duration_since(idle[at].1) < limit).then(|| idle.remove(at).0)
    }

    /// Keeps a connection for later requests. Its last exchange may still be finishing.
    pub fn put(&self, connection: Connection, now: Instant) {
        let mut state = self.0.lock();
        let is_current = connection.generation == state.generation;
        if is_current && !connection.is_closed() && state.idle.len() < MAX_IDLE {
            state.idle.push((connection, now));
        }
    }

    pub fn generation(&self) -> u64 {
        self.0.lock().generation
    }

    /// Closes the idle connections, and the others after their requests.
    pub fn flush(&self) {
        let mut state = self.0.lock();
        state.generation += 1;
        state.idle.clear();
    }

    pub fn close_expired(&self) {
        let (idle, now) = (&mut self.0.lock().idle, Instant::now());
        idle.retain(|(it, used)| !it.is_closed() && now.duration_since(*used) < IDLE_TIMEOUT);
    }
}
