//! Server side of other nodes' connections: join requests and workers' sessions.
//!
//! Owns: the frames of these connections and their timeouts.
//! Never: decides who may connect (`admission`), or anything about tasks and keys.

use crate::attach::Attachments;
use crate::errors::refusal;
use crate::keyvalue::KeyValues;
use crate::leader::inbox::Origin;
use crate::manager::Manager;
use crate::peers::Peers;
use async_trait::async_trait;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use wsw_api::join::{JoinAnswer, JoinRequest, MAX_JOIN_FRAME};
use wsw_api::session::{MAX_MANAGER_FRAME, MAX_WORKER_FRAME, ManagerFrame, WorkerFrame};
use wsw_net::{
    Close, Connection, Error, FrameReceiver, FrameSender, Handler, Handlers, Protocol, RecvStream,
    SendStream, TransferEnd, carry,
};

/// Longest wait for the first frame of a new connection.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest duration of a join, which includes a write; moby's timeout of a join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Workers that a new leader has called, and that have not answered yet. Their answers fit into the
/// buffer of its socket.
const MAX_CALLS: usize = 128;
/// Time after which a call no longer counts as one of them: its worker is slow, or gone.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

impl Manager {
    /// Returns the handlers of all protocols that a manager serves.
    pub fn handlers(&self) -> Handlers {
        let join: Arc<dyn Handler> = Arc::new(Joins(self.clone()));
        let session: Arc<dyn Handler> = Arc::new(Sessions(self.clone()));
        let peers: Arc<dyn Handler> = Arc::new(Peers(self.clone()));
        let attachments: Arc<dyn Handler> = Arc::new(Attachments(self.clone()));
        let spares = Spares {
            sessions: Sessions(self.clone()),
            calls: Semaphore::new(MAX_CALLS),
        };
        [
            (Protocol::Join, join),
            (Protocol::Session, session),
            (Protocol::Spare, Arc::new(spares)),
            (Protocol::Raft, peers),
            (Protocol::Attach, attachments),
            (Protocol::KeyValue, Arc::new(KeyValues(self.clone()))),
        ]
        .into()
    }
}

struct Joins(Manager);

#[async_trait]
impl Handler for Joins {
    async fn serve(&self, connection: Connection) {
        let answered = tokio::time::timeout(JOIN_TIMEOUT, self.answer(&connection)).await;
        match answered {
            Ok(Ok(())) => connection.linger().await,
            Ok(Err(error)) => connection.close(Close::Fault, &error.to_string()),
            Err(_) => connection.close(Close::Busy, "the join took too long; try again"),
        }
    }
}

impl Joins {
    async fn answer(&self, connection: &Connection) -> Result<(), Error> {
        let request = async {
            let (send, receive) = connection.accept().await?;
            let request = FrameReceiver::<JoinRequest>::new(receive, MAX_JOIN_FRAME)
                .only()
                .await?;
            Ok::<_, Error>((send, request))
        };
        let (send, request) = tokio::time::timeout(FIRST_FRAME_TIMEOUT, request)
            .await
            .map_err(|_| Error::Frame("no request came in time".into()))??;
        let answer: JoinAnswer = match connection.peer().filter(|_| request.token.is_empty()) {
            Some(peer) => self.0.renew(peer, &request).await,
            None => self.0.admit(request).await,
        };
        if let Err(refusal) = &answer {
            tracing::info!(remote = %connection.remote(), %refusal, "join request rejected");
        }
        let mut sender = FrameSender::new(send, MAX_JOIN_FRAME);
        sender.send(&answer).await?;
        sender.finish().await
    }
}

struct Sessions(Manager);

impl Sessions {
    /// Returns why a node gets no session: either side belongs to an older incarnation of the
    /// cluster. A worker's claim of a later incarnation never stops this manager.
    fn refusal(&self, manager: Option<u64>, heard: u64) -> Option<String> {
        let own = self.0.incarnation()?;
        let earlier = manager
            .filter(|manager| *manager < own)
            .map(|manager| refusal(own, manager));
        earlier.or_else(|| (heard > own).then(|| format!("the manager that was asked is of incarnation {own} of the swarm, which is at {heard} by now")))
    }

    async fn run(&self, connection: &Connection, (send, receive): (SendStream, RecvStream)) {
        let Some(node) = connection.peer().map(|peer| peer.node) else {
            return;
        };
        let mut receive = FrameReceiver::<WorkerFrame>::new(receive, MAX_WORKER_FRAME);
        match tokio::time::timeout(FIRST_FRAME_TIMEOUT, receive.next()).await {
            Ok(Ok(Some(WorkerFrame::Incarnation { manager, heard }))) => {
                if let Some(refusal) = self.refusal(manager, heard) {
                    tracing::info!(%node, refusal, "session refused");
                    return connection.close(Close::Refused, &refusal);
                }
            }
            _ => {
                return connection.close(
                    Close::Fault,
                    "a session begins with the incarnation of its cluster",
                );
            }
        }
        if !self.0.leads() {
            // Only names the leader; the worker connects there.
            let mut sender = FrameSender::<ManagerFrame>::new(send, MAX_MANAGER_FRAME);
            if sender
                .send(&ManagerFrame::Managers(self.0.managers(&node)))
                .await
                .is_ok()
                && sender.finish().await.is_ok()
            {
                connection.linger().await;
            }
            return;
        }
        let seen = connection.clone();
        let (to_leader, from_leader) = self.0.connect(Some(Origin {
            node,
            addr: Box::new(move || seen.remote().ip()),
        }));
        let send = FrameSender::<ManagerFrame>::new(send, MAX_MANAGER_FRAME);
        match carry(send, receive, from_leader, to_leader).await {
            TransferEnd::Local => connection.linger().await,
            TransferEnd::Remote => {}
            TransferEnd::Failed(error @ Error::Frame(_)) => {
                tracing::warn!(%node, %error, "invalid frame in a session");
                connection.close(Close::Fault, &error.to_string());
            }
            TransferEnd::Failed(error) => {
                tracing::debug!(%node, %error, "session connection ended")
            }
        }
    }
}

#[async_trait]
impl Handler for Sessions {
    async fn serve(&self, connection: Connection) {
        match tokio::time::timeout(FIRST_FRAME_TIMEOUT, connection.accept()).await {
            Ok(Ok(stream)) => self.run(&connection, stream).await,
            _ => connection.close(Close::Fault, "no session began"),
        }
    }
}

/// Connections that become sessions when this manager leads.
struct Spares {
    sessions: Sessions,
    calls: Semaphore,
}

#[async_trait]
impl Handler for Spares {
    async fn serve(&self, connection: Connection) {
        let manager = &self.sessions.0.0;
        let leads = &manager.view.leads;
        let turn = loop {
            leads.wait_for(|leads| leads).await;
            let turn = self.calls.acquire().await;
            // A worker gives up a session whose hello waits in a long queue.
            drop(manager.outbox.arrivals.reserve().await);
            if leads.get() {
                break turn;
            }
        };
        connection.allow(Protocol::Spare);
        let answer = tokio::time::timeout(CALL_TIMEOUT, connection.accept()).await;
        drop(turn);
        match answer {
            Ok(Ok(stream)) => Box::pin(self.sessions.run(&connection, stream)).await,
            _ => self.sessions.serve(connection).await,
        }
    }
}
