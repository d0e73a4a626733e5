//! Connections for moves of volumes: the old home dials the target.
//!
//! Owns: a thread for each side of a move, and its stream as blocking I/O.
//! Never: touches a file, or decides who may send (`wsw_runtime::volumes`).

use super::Node;
use async_trait::async_trait;
use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use wsw_api::NodeId;
use wsw_api::volume::MAX_MOVES;
use wsw_net::{Close, Connection, ExpectedPeer, Handler, Protocol, RecvStream, SendStream};
use wsw_runtime::Runtime;
use wsw_runtime::volumes::Outgoing;

/// Longest wait for the stream of a new connection. The sender measures the volume first.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(600);
/// Packets that one read takes from the connection, whose lock the runtime needs too.
const PIECES: usize = 64;

/// Threads that receive. A peer could open any number of connections.
static RECEIVERS: Semaphore = Semaphore::const_new(MAX_MOVES);

/// The receiving half of a stream, for a thread outside of the runtime.
pub(super) struct Input {
    runtime: Handle,
    stream: RecvStream,
    unread: VecDeque<Bytes>,
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            let mut pieces = [const { Bytes::new() }; PIECES];
            let read = self.runtime.block_on(self.stream.read_pieces(&mut pieces));
            let count = read.map_err(io::Error::other)?.unwrap_or_default();
            self.unread.extend(pieces.into_iter().take(count));
        }
        let Some(piece) = self.unread.front_mut() else {
            return Ok(0);
        };
        let length = piece.reader().read(buffer)?;
        self.unread.pop_front_if(|piece| piece.is_empty());
        Ok(length)
    }
}

/// The same for the sending half.
pub(super) struct Output(Handle, SendStream);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .block_on(self.1.write(bytes))
            .map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

type Streams = (Input, Output);

/// Runs work in a thread of its own, which the daemon's exit does not wait for.
async fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    let (done, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("wsw-move".into());
    let started = thread.spawn(move || drop(done.send(work())));
    started.map_err(|error| format!("cannot start a thread: {error}"))?;
    result.await.map_err(|_| "its thread has ended".to_owned())
}

/// Runs one side of a move in such a thread. Returns the streams too, because dropping them discards what is
/// not sent yet.
pub(super) async fn transfer(
    (send, receive): (SendStream, RecvStream),
    work: impl FnOnce(&mut Streams) -> io::Result<()> + Send + 'static,
) -> Result<(Streams, io::Result<()>), String> {
    let runtime = Handle::current();
    let input = Input {
        runtime: runtime.clone(),
        stream: receive,
        unread: VecDeque::new(),
    };
    let mut streams = (input, Output(runtime, send));
    in_thread(move || {
        let result = work(&mut streams);
        (streams, result)
    })
    .await
}

impl Node {
    /// Dials the bulk endpoint of another node.
    pub(crate) async fn dial_bulk(
        &self,
        to: NodeId,
        protocol: Protocol,
    ) -> Result<Connection, String> {
        let own = self.swarm_state().node_id();
        let target = own.and_then(|own| self.relay(own).routes().peer(to));
        let (bulk, target) = (self.bulk().zip(target)).ok_or("the node's address is unknown")?;
        let dialled = bulk
            .dial(target.addr, ExpectedPeer::Node(to), protocol)
            .await;
        dialled.map_err(|error| error.to_string())
    }
}

/// Sends a volume to the target of its move.
pub(super) async fn send(node: &Node, moving: &Outgoing) -> Result<(), String> {
    if let Some(standby) = moving.standby {
        let (volumes, moving) = (node.runtime.volumes().clone(), moving.clone());
        let moved = in_thread(move || volumes.move_to_standby(&moving, standby)).await?;
        return moved.map_err(|error| error.to_string());
    }
    let connection = node.dial_bulk(moving.to, Protocol::Volume).await?;
    let streams = connection.open().await.map_err(|error| error.to_string())?;
    let (volumes, moving) = (node.runtime.volumes().clone(), moving.clone());
    let sent = transfer(streams, move |(input, output)| {
        volumes.send(&moving, input, output)
    })
    .await?;
    connection.close(Close::Done, "");
    sent.1.map_err(|error| error.to_string())
}

/// Receives volumes from their homes.
pub(super) struct Server(pub Arc<Runtime>);

#[async_trait]
impl Handler for Server {
    async fn serve(&self, connection: Connection) {
        let Some((from, _permit)) = connection
            .peer()
            .map(|peer| peer.node)
            .zip(RECEIVERS.try_acquire().ok())
        else {
            return connection.close(Close::Busy, "it receives too many volumes");
        };
        let Ok(Ok(streams)) = tokio::time::timeout(FIRST_FRAME_TIMEOUT, connection.accept()).await
        else {
            return;
        };
        let (runtime, handle) = (self.0.clone(), Handle::current());
        match transfer(streams, move |(input, output)| {
            let fetch = |name: &str| {
                let fetched = handle.block_on(runtime.fetch_images(name));
                fetched.map_err(|error| io::Error::other(error.to_string()))
            };
            runtime.volumes().receive(from, input, output, fetch)
        })
        .await
        {
            // The sender closes the connection when it has the last answer.
            Ok((_streams, Ok(()))) => drop(connection.closed().await),
            Ok((_streams, Err(error))) => connection.close(Close::Refused, &error.to_string()),
            Err(reason) => connection.close(Close::Busy, &reason),
        }
    }
}
