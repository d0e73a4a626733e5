//! Copies the bytes of one connection between a client and a container, and closes the connection when
//! the container drains.
//!
//! ```text
//! serving    bytes pass unchanged; HTTP/1 messages are followed, so that a drain knows its position in them
//! draining   HTTP/1   a response announces `Connection: close` and is the last one
//!                     without a request for a moment: closed
//!            others   not awaited once the server has answered; they go on until the container exits
//! ```
//! Owns: the options of sockets to containers and to other nodes.
//! Invariants: the end of one direction is passed on while the other one continues, and a reset is
//! passed on as a reset, unless the client has a complete response that it would destroy. A
//! connection is closed only between two requests, and a request that has reached this process is
//! passed on before.
//! Never: decides how long a drain may take.

use super::http1::Messages;
use super::services::OpenConnection;
use bytes::{Buf, BytesMut};
use rustix::net::sockopt::{self, set_socket_linger};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::io::poll_read_buf;

/// Size of the buffer of each direction.
const BUFFER: usize = 32 << 10;
/// Time for the first request on a connection to a draining container: the client has just
/// connected. The Wasm shim waits as long.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a further request that is on its way when a drain begins.
const NEXT_REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for a client to close its side of a closed connection. Closing with unread bytes of the
/// client would reset the connection, and with it the response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// Silence before the first probe, time between probes, and their number: a connection to a container
/// or node that has vanished is reset after 30 s. One with unacknowledged bytes gets no probes, and lasts
/// until the kernel stops retransmitting: 15 minutes by default.
const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(10), Duration::from_secs(5), 4);

/// Sets the options of a socket to a container or to another node. Without probes, a client would
/// wait forever for a server whose interface is gone.
pub(super) fn configure(socket: &TcpStream) -> io::Result<()> {
    let (silence, interval, probes) = KEEPALIVE;
    socket.set_nodelay(true)?;
    sockopt::set_tcp_keepidle(socket, silence)?;
    sockopt::set_tcp_keepintvl(socket, interval)?;
    sockopt::set_tcp_keepcnt(socket, probes)?;
    Ok(sockopt::set_socket_keepalive(socket, true)?)
}

/// One direction of a connection.
#[derive(Default)]
struct Pipe {
    /// Bytes that were read and not written yet.
    buffer: BytesMut,
    /// The source has sent its last byte.
    is_at_eof: bool,
    /// Nothing is copied any more.
    is_closed: bool,
}

impl Pipe {
    /// Writes the buffered bytes, then the end of the source. Ready when more can be read.
    fn poll_write(&mut self, cx: &mut Context<'_>, target: &mut TcpStream) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            match ready!(Pin::new(&mut *target).poll_write(cx, &self.buffer))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.buffer.advance(written),
            }
        }
        if self.is_at_eof {
            // Fails for a target that is gone already.
            let _ = ready!(Pin::new(target).poll_shutdown(cx));
            self.is_closed = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads into the empty buffer. Returns false at the end of the source.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        source: &mut TcpStream,
    ) -> Poll<io::Result<bool>> {
        self.buffer.reserve(BUFFER);
        let count = ready!(poll_read_buf(Pin::new(source), cx, &mut self.buffer))?;
        self.is_at_eof = count == 0;
        Poll::Ready(Ok(count > 0))
    }
}

/// Side that has broken the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BrokenSide {
    Client,
    Server,
}

/// Situation of a connection, as far as a drain depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Busy,
    /// Nothing is under way.
    Idle,
    /// The last response has passed.
    Answered,
    /// Both directions have closed.
    Closed,
}

/// Connection between a client and a container.
pub(super) struct Connection {
    client: TcpStream,
    server: TcpStream,
    /// From the client to the server.
    up: Pipe,
    /// From the server to the client.
    down: Pipe,
    messages: Messages,
    /// The last bytes came from the server, or none came yet.
    is_server_last: bool,
    /// Bytes were copied in some direction.
    has_begun: bool,
    /// The server has refused bytes of the client.
    has_refused: bool,
    is_draining: bool,
    /// Makes a drain of the container wait.
    open: Option<OpenConnection>,
}

impl Connection {
    /// Without `open` the server is another node, which drains the connection itself.
    pub(super) fn new(client: TcpStream, server: TcpStream, open: Option<OpenConnection>) -> Self {
        Self {
            client,
            server,
            up: Pipe::default(),
            down: Pipe::default(),
            messages: Messages::default(),
            is_server_last: true,
            has_begun: false,
            has_refused: false,
            is_draining: false,
            open,
        }
    }

    /// Copies until the connection closes.
    pub(super) async fn run(mut self) {
        // A token of its own: all connections of a container would contend for the lock of a shared
        // one.
        let draining = self.open.as_ref().map(OpenConnection::draining);
        let drained = async {
            match &draining {
                Some(draining) => draining.cancelled().await,
                None => std::future::pending().await,
            }
        };
        let served = tokio::select! {
            biased;
            () = drained => None,
            served = poll_fn(|cx| self.poll(cx, Phase::Busy)) => Some(served),
        };
        let result = match served {
            Some(served) => served,
            None => self.drain().await,
        };
        match result {
            Ok(Phase::Closed) => {}
            Err(broken) if broken == BrokenSide::Client || !self.messages.is_answered() => {
                self.reset()
            }
            Ok(_) | Err(_) => self.close().await,
        }
    }

    /// Copies while the container drains, until the connection closes or has to be closed.
    async fn drain(&mut self) -> Result<Phase, BrokenSide> {
        self.is_draining = true;
        let mut phase = self.phase();
        while matches!(phase, Phase::Busy | Phase::Idle) {
            let patience = if self.has_begun {
                NEXT_REQUEST_TIMEOUT
            } else {
                FIRST_REQUEST_TIMEOUT
            };
            let is_awaited = phase == Phase::Idle && self.open.is_some();
            tokio::select! {
                biased;
                next = poll_fn(|cx| self.poll(cx, phase)) => phase = next?,
                () = tokio::time::sleep(patience), if is_awaited => {
                    if self.messages.is_opaque() {
                        self.open = None;
                    } else if !self.has_unread_request() {
                        return Ok(phase);
                    }
                }
            }
        }
        Ok(phase)
    }

    fn phase(&self) -> Phase {
        let is_last = self.messages.is_last();
        if self.down.is_closed && self.up.is_closed {
            return Phase::Closed;
        }
        if self.down.is_closed && is_last {
            return Phase::Answered;
        }
        if !self.up.buffer.is_empty() || !self.down.buffer.is_empty() {
            return Phase::Busy;
        }
        let is_idle = if self.messages.is_opaque() {
            self.is_server_last
        } else {
            self.messages.is_idle()
        };
        match is_idle {
            false => Phase::Busy,
            true if is_last && !self.messages.is_opaque() => Phase::Answered,
            true => Phase::Idle,
        }
    }

    /// Returns true for bytes of the client that have arrived and were not read yet.
    fn has_unread_request(&self) -> bool {
        rustix::io::ioctl_fionread(&self.client).is_ok_and(|count| count > 0)
    }

    /// Copies in both directions. Ready when the connection has closed and, during a drain, when its
    /// phase is no longer `known`.
    fn poll(&mut self, cx: &mut Context<'_>, known: Phase) -> Poll<Result<Phase, BrokenSide>> {
        let _ = self.poll_up(cx)?;
        let _ = self.poll_down(cx)?;
        let phase = self.phase();
        if phase == Phase::Closed || (self.is_draining && phase != known) {
            Poll::Ready(Ok(phase))
        } else {
            Poll::Pending
        }
    }

    /// Copies from the client to the server. Ready when this direction has closed.
    fn poll_up(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BrokenSide>> {
        while !self.up.is_closed {
            if ready!(self.up.poll_write(cx, &mut self.server)).is_err() {
                // A server may refuse the rest of a request that it has answered already.
                self.has_refused = true;
                self.up.is_closed = true;
                self.up.buffer.clear();
            }
            if self.up.is_closed {
                break;
            }
            if self.messages.is_last() {
                // No further request is answered, so none may reach the server.
                return Poll::Pending;
            }
            match ready!(self.up.poll_read(cx, &mut self.client)) {
                Ok(false) => {}
                Ok(true) => {
                    self.messages.follow_client(&self.up.buffer);
                    self.is_server_last = false;
                    self.has_begun = true;
                }
                Err(_) => return Poll::Ready(Err(BrokenSide::Client)),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Copies from the server to the client. Ready when this direction has closed.
    fn poll_down(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BrokenSide>> {
        while !self.down.is_closed {
            if ready!(self.down.poll_write(cx, &mut self.client)).is_err() {
                return Poll::Ready(Err(BrokenSide::Client));
            }
            if self.down.is_closed {
                break;
            }
            match ready!(self.down.poll_read(cx, &mut self.server)) {
                // After a refused write a reset reads like an ordinary end.
                Ok(false) if self.has_refused => return Poll::Ready(Err(BrokenSide::Server)),
                Ok(false) => {
                    let held = self.messages.release();
                    self.down.buffer.extend_from_slice(&held);
                }
                Ok(true) => {
                    if self.is_draining {
                        let passed = self.messages.pass_last(&self.down.buffer);
                        self.down.buffer.clear();
                        self.down.buffer.extend_from_slice(&passed);
                    } else {
                        self.messages.follow_server(&self.down.buffer);
                    }
                    self.is_server_last = true;
                    self.has_begun = true;
                }
                Err(_) => return Poll::Ready(Err(BrokenSide::Server)),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Closes both connections with a reset.
    fn reset(self) {
        for stream in [&self.client, &self.server] {
            let _ = set_socket_linger(stream, Some(Duration::ZERO));
        }
    }

    /// Closes the connection in order after a complete response.
    async fn close(self) {
        let Self {
            mut client,
            server,
            open,
            ..
        } = self;
        drop((server, open));
        let ending = async {
            client.shutdown().await?;
            let mut rest = vec![0; BUFFER];
            while client.read(&mut rest).await? > 0 {}
            io::Result::Ok(())
        };
        let _ = tokio::time::timeout(LINGER_TIMEOUT, ending).await;
    }
}

#[cfg(test)]
mod tests;
