//! Connections for moves of volumes: the old home dials the target.
//!
//! Owns: a thread for each side of a move, and its stream as blocking I/O.
//! Never: touches a file, or decides who may send (`wsw_runtime::volumes`).

use super::Node;
use super::volume_backups::Users;
use async_trait::async_trait;
use std::io::{self, Read, Write};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use wsw_api::NodeId;
use wsw_api::volume::{MAX_MOVES, MoveProgress};
use wsw_net::{Close, Connection, ExpectedPeer, Handler, Protocol, RecvStream, SendStream};
use wsw_runtime::volumes::{Outgoing, Volumes};

/// Longest wait for the stream of a new connection. The sender measures the volume first.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(600);

/// Threads that receive. A peer could open any number of connections.
static RECEIVERS: Semaphore = Semaphore::const_new(MAX_MOVES);

/// One direction of a stream, for a thread outside of the runtime.
struct Blocking<S>(Handle, S);

impl Read for Blocking<RecvStream> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.block_on(self.1.read(buffer.len()));
        let bytes = read.map_err(io::Error::other)?.unwrap_or_default();
        (&*bytes).read(buffer)
    }
}

impl Write for Blocking<SendStream> {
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

type Streams = (Blocking<RecvStream>, Blocking<SendStream>);

/// Runs one side of a move in a thread of its own, which the daemon's exit does not wait for. Returns
/// the streams too, because dropping them discards what is not sent yet.
async fn transfer(
    (send, receive): (SendStream, RecvStream),
    work: impl FnOnce(&mut Streams) -> io::Result<()> + Send + 'static,
) -> Result<(Streams, io::Result<()>), String> {
    let runtime = Handle::current();
    let mut streams = (Blocking(runtime.clone(), receive), Blocking(runtime, send));
    let (done, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("wsw-move".into());
    let started = thread.spawn(move || {
        let result = work(&mut streams);
        let _ = done.send((streams, result));
    });
    started.map_err(|error| format!("cannot start a thread: {error}"))?;
    result.await.map_err(|_| "its thread has ended".to_owned())
}

/// Begins the moves, restores and backups that are this node's to do, as long as it exists.
pub(super) async fn keep(node: Weak<Node>, volumes: Volumes) {
    loop {
        let (moves, backups) = volumes.jobs().await;
        let Some(node) = node.upgrade() else { return };
        for moving in moves {
            let (node, volumes) = (node.clone(), volumes.clone());
            tokio::spawn(async move {
                if let Err(reason) = send(node, &moving).await {
                    tracing::warn!(
                        volume = moving.name,
                        reason,
                        "the move or restore of a volume has failed"
                    );
                    volumes.report_move(&moving, MoveProgress::failed(&reason));
                }
            });
        }
        for job in backups {
            let (node, volumes) = (node.clone(), volumes.clone());
            tokio::spawn(async move {
                // Before that, tasks of a previous daemon process are not known as users.
                let users = Users(node.containers());
                users.0.execs_adopted().await;
                volumes.back_up(job, &users).await;
            });
        }
    }
}

impl Node {
    /// Dials the bulk endpoint of another node.
    pub(super) async fn dial_bulk(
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

async fn send(node: Arc<Node>, moving: &Outgoing) -> Result<(), String> {
    let containers = node.containers();
    let users = moving.users.iter().filter_map(|id| containers.task(*id));
    if let Some(container) = users.filter_map(|task| task.standalone).next() {
        return Err(format!(
            "the standalone container {} uses it",
            container.name
        ));
    }
    if let Some((repository, snapshot)) = &moving.restore {
        return node
            .runtime
            .volumes()
            .restore(moving, repository, snapshot)
            .await;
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
pub(super) struct Server(pub Volumes);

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
        let volumes = self.0.clone();
        match transfer(streams, move |(input, output)| {
            volumes.receive(from, input, output)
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
