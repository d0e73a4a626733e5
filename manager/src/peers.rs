//! Server side of the connections between managers: Raft messages, and requests to the leader.
//!
//! Owns: the serving side of a `raft` connection.
//! Invariants: the first stream names the expected Raft id and the cluster's incarnation. Another
//! id or incarnation is refused, so a wiped manager never answers under its old id, and an old
//! majority is ignored. Each request has its own stream; the protocol limits their number.
//! Never: decides who may connect (`admission`).

use crate::errors::{NO_LEADER, describe};
use crate::leader::inbox::{QueuedWrite, WriteOutcome};
use crate::manager::Manager;
use crate::raft::RaftOf;
use crate::raft::divergence::{DIFFERS, contradicts};
use crate::raft::snapshot::{Incoming, Meta, SnapshotFile};
use crate::raft::stored::{StoredId, StoredVote};
use crate::raft::timing;
use crate::raft::types::{SnapshotMeta, Types};
use crate::raft::wire::{
    self, Append, AppendReply, Ballot, Hello, MAX_REPLY, MAX_REQUEST, PeerRequest, ReadIndex,
    Reply, WriteReply,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::async_runtime::AsyncRuntime;
use openraft::{ReadPolicy, Snapshot};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use wsw_api::Error as ApiError;
use wsw_api::control::{Request, Write};
use wsw_api::id::NodeId;
use wsw_net::{
    Close, Connection, Error, FrameReceiver, FrameSender, Handler, RecvStream, SendStream,
};
use wsw_planner::control::suspensions::NODE_IS_SUSPENDED;

/// Longest wait for the first frame, which is sent together with its stream.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest pause in an incoming snapshot before it is aborted.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of the pieces in which a snapshot is received.
const PIECE: usize = 1 << 20;

/// Handler of connections from other managers.
pub struct Peers(pub Manager);

#[async_trait]
impl Handler for Peers {
    async fn serve(&self, connection: Connection) {
        let Some(node) = connection.peer().map(|peer| peer.node) else {
            return;
        };
        match tokio::time::timeout(FIRST_FRAME_TIMEOUT, self.greet(&connection)).await {
            Ok(Ok(())) => timing::reconnected(),
            Ok(Err(Error::Refused(reason))) => return connection.close(Close::Refused, &reason),
            Ok(Err(error)) => return connection.close(Close::Fault, &error.to_string()),
            Err(_) => return connection.close(Close::Fault, "no request arrived"),
        }
        // The set aborts all requests when the connection closes.
        let mut running = JoinSet::new();
        while let Ok((send, receive)) = connection.accept().await {
            while running.try_join_next().is_some() {}
            let manager = self.0.clone();
            running.spawn(async move {
                if let Err(error) = answer(&manager, node, send, receive).await {
                    tracing::debug!(%node, %error, "manager request failed");
                }
            });
        }
    }
}

impl Peers {
    async fn greet(&self, connection: &Connection) -> Result<(), Error> {
        let (send, receive) = connection.accept().await?;
        let hello = FrameReceiver::<Hello>::new(receive, MAX_REQUEST)
            .only()
            .await?;
        let (own, met) = self.0.greeting(&hello).map_err(Error::Refused)?;
        let mut sender = FrameSender::<Hello>::new(send, MAX_REPLY);
        sender.send(&own).await?;
        sender.finish().await?;
        met.map_err(Error::Refused)?;
        match connection.peer() {
            Some(peer) if self.0.store().is_node_suspended(&peer.node) => {
                Err(Error::Refused(NODE_IS_SUSPENDED.into()))
            }
            _ => Ok(()),
        }
    }
}

impl<RT: AsyncRuntime> Manager<RT> {
    /// Answers a hello. The inner result is an error if the connection is refused. The answer is
    /// sent in any case, because the other side may be the outdated one.
    pub fn greeting(&self, hello: &Hello) -> Result<(Hello, Result<(), String>), String> {
        let own = Hello {
            incarnation: self.incarnation(),
            to: Some(self.raft_id()),
        };
        let met = self.0.view.meet(hello.incarnation);
        if met.is_ok() && hello.to.is_some_and(|to| Some(to) != own.to) {
            return Err("this manager has another Raft id".into());
        }
        Ok((own, met))
    }

    /// Answers another manager's request. The bytes of a snapshot arrive in `pieces`.
    pub async fn answer<P>(&self, node: NodeId, request: PeerRequest, pieces: P) -> Reply
    where
        P: Stream<Item = std::io::Result<Bytes>> + Unpin,
    {
        let answered = match (self.raft(), request) {
            (_, PeerRequest::Write(request)) => Ok(write(self, node, *request).await),
            (None, _) => Ok(Reply::Failed("its Raft does not run".into())),
            (Some(raft), PeerRequest::Snapshot { vote, meta }) => {
                snapshot(self, &raft, vote, meta, pieces).await
            }
            (Some(_), PeerRequest::Checksum { version }) => self.answer_checksum(&version).await,
            (Some(raft), PeerRequest::State) => self.send_state(&raft, node).await,
            (Some(_), PeerRequest::Replacement { meta }) => replacement(self, meta, pieces).await,
            (Some(raft), request) => Ok(raft_answer(self, &raft, request).await),
        };
        answered.unwrap_or_else(|err| Reply::Failed(err.to_string()))
    }
}

async fn answer(
    manager: &Manager,
    node: NodeId,
    send: SendStream,
    receive: RecvStream,
) -> Result<(), Error> {
    let mut receiver = FrameReceiver::<PeerRequest>::new(receive, MAX_REQUEST);
    let asked = tokio::time::timeout(FIRST_FRAME_TIMEOUT, receiver.next())
        .await
        .map_err(|_| Error::Frame("no question came in time".into()))??;
    let request =
        asked.ok_or_else(|| Error::Frame("the stream ended before its question".into()))?;
    if let PeerRequest::Append(append) = &request {
        timing::contact(append.vote.0);
    }
    let pieces = stream::try_unfold(receiver.into_stream(), async |mut stream| {
        let piece = tokio::time::timeout(PROGRESS_TIMEOUT, stream.read(PIECE))
            .await
            .map_err(|_| std::io::Error::other("nothing of the snapshot came in time"))?;
        Ok(piece
            .map_err(std::io::Error::other)?
            .map(|piece| (piece, stream)))
    });
    let reply = manager.answer(node, request, pin!(pieces)).await;
    let mut sender = FrameSender::<Reply>::new(send, MAX_REPLY);
    sender.send(&reply).await?;
    sender.finish().await
}

/// Passes a request to openraft and converts its response.
async fn raft_answer<RT: AsyncRuntime>(
    manager: &Manager<RT>,
    raft: &RaftOf<RT>,
    request: PeerRequest,
) -> Reply {
    let failed = |error: &(dyn std::error::Error + 'static)| Reply::Failed(describe(error));
    let view = &manager.0.view;
    let refusal = match &request {
        PeerRequest::PreVote(Ballot::PROBE) => None,
        PeerRequest::Vote(ballot) | PeerRequest::PreVote(ballot) => {
            view.reversion.refusal(ballot.last)
        }
        PeerRequest::Transfer { .. } if view.divergence.differs() => Some(DIFFERS),
        PeerRequest::Transfer { .. } => view.reversion.reason(),
        _ => None,
    };
    if let Some(reason) = refusal {
        return Reply::Failed(reason.into());
    }
    match request {
        PeerRequest::Vote(ballot) => raft.vote(ballot.request()).await.map_or_else(
            |error| failed(&error),
            |response| Reply::of_vote::<RT>(&response),
        ),
        PeerRequest::PreVote(ballot) => raft.pre_vote(ballot.request()).await.map_or_else(
            |error| failed(&error),
            |response| Reply::of_vote::<RT>(&response),
        ),
        PeerRequest::Append(append) => append_answer(manager, raft, append).await,
        PeerRequest::Transfer { from, to, last } => {
            let handled = raft
                .handle_transfer_leader(wire::transfer::<RT>(from, to, last))
                .await;
            handled.map_or_else(
                |error| failed(&error),
                |answer| Reply::Transfer(answer.is_ok()),
            )
        }
        PeerRequest::ReadIndex => match raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((read, _)) => Reply::Read(ReadIndex {
                index: read.index(),
                silent: manager.silent(),
                wall_ahead: manager.0.view.wall_ahead(),
                clock: Some(manager.0.environment.wall()),
            }),
            Err(_) => Reply::NotLeader,
        },
        PeerRequest::Write(_)
        | PeerRequest::Snapshot { .. }
        | PeerRequest::Checksum { .. }
        | PeerRequest::State
        | PeerRequest::Replacement { .. } => Reply::Failed("asked in the wrong place".into()),
    }
}

async fn append_answer<RT: AsyncRuntime>(
    manager: &Manager<RT>,
    raft: &RaftOf<RT>,
    append: Append,
) -> Reply {
    let view = &manager.0.view;
    // A heartbeat names the last entry that this manager has acknowledged to this leader.
    let (heartbeat, leader, known) = (append.entries.is_empty(), append.vote, append.prev);
    if !heartbeat && !view.reversion.compared().await {
        return Reply::Failed("no heartbeat of this leader has come yet".into());
    }
    let mut request = match append.request::<RT>() {
        Ok(request) => request,
        Err(err) => {
            tracing::error!(%err, "unknown entry from the leader; use a newer build");
            return Reply::Failed(err.to_string());
        }
    };
    check_history(manager, raft, &request).await;
    let differs = view.divergence.differs();
    if differs {
        // Raft only learns who leads: it must not remove entries that are applied.
        (request.prev_log_id, request.leader_commit) = (None, None);
        request.entries.clear();
    }
    match raft.append_entries(request).await {
        Ok(response @ AppendEntriesResponse::HigherVote(_)) => {
            Reply::Append(AppendReply::of::<RT>(&response))
        }
        Ok(_) if differs => Reply::Failed(DIFFERS.into()),
        Ok(response) => {
            if heartbeat {
                let has = !matches!(response, AppendEntriesResponse::Conflict);
                (view.reversion).heartbeat(manager.directory(), leader, known, has);
                raft.runtime_config().elect(view.may_lead());
            }
            Reply::Append(AppendReply::of::<RT>(&response))
        }
        Err(error) => Reply::Failed(describe(&error)),
    }
}

/// Records a difference if the leader's log lacks an entry that is applied here. Such a leader was
/// elected with the vote of a manager that had lost entries.
async fn check_history<RT: AsyncRuntime>(
    manager: &Manager<RT>,
    raft: &RaftOf<RT>,
    request: &AppendEntriesRequest<Types<RT>>,
) {
    let view = &manager.0.view;
    let is_lost = |applied: &StoredId| {
        let entries = request.entries.iter().map(|entry| &entry.log_id);
        let named = request.prev_log_id.iter().chain(&request.leader_commit);
        (named.chain(entries)).any(|theirs| contradicts(*applied, StoredId::of(theirs)))
    };
    let Some(applied) = view.last_applied().filter(is_lost) else {
        return;
    };
    // A deposed leader may lack what its successors have committed.
    let promised = raft.with_raft_state(|state| state.vote_ref().leader_id);
    if promised
        .await
        .is_ok_and(|own| own <= request.vote.leader_id)
    {
        let evidence = "the leader's log lacks applied entries";
        view.divergence.found(applied.index(), evidence);
        raft.runtime_config().elect(false);
    }
}

/// Receives a snapshot into a temporary file.
async fn receive<RT, P>(
    manager: &Manager<RT>,
    meta: &SnapshotMeta,
    mut pieces: P,
) -> std::io::Result<SnapshotFile>
where
    RT: AsyncRuntime,
    P: Stream<Item = std::io::Result<Bytes>> + Unpin,
{
    let (directory, begun) = (manager.directory().clone(), meta.clone());
    let mut incoming =
        Types::<RT>::spawn_blocking(move || Incoming::begin(&directory, &begun)).await??;
    while let Some(piece) = pieces.next().await {
        let piece = piece?;
        incoming = Types::<RT>::spawn_blocking(move || incoming.write(&piece).map(|()| incoming))
            .await??;
    }
    let snapshot = Types::<RT>::spawn_blocking(move || incoming.end()).await??;
    tracing::info!(
        bytes = snapshot.bytes,
        last = meta.last_log_id.as_ref().map(|id| id.index),
        "snapshot received"
    );
    Ok(snapshot)
}

/// Receives the leader's state in place of one that differs.
async fn replacement<RT, P>(manager: &Manager<RT>, meta: Meta, pieces: P) -> std::io::Result<Reply>
where
    RT: AsyncRuntime,
    P: Stream<Item = std::io::Result<Bytes>> + Unpin,
{
    let snapshot = receive(manager, &meta.meta()?, pieces).await?;
    let (directory, view) = (manager.directory().clone(), manager.0.view.clone());
    let store = move || {
        let stored = (view.divergence).receive(&directory, &view.store(), &snapshot);
        let _ = directory.disk.remove(&snapshot.path);
        stored.map(|()| Reply::Replaced)
    };
    Types::<RT>::spawn_blocking(store).await?
}

/// Receives a snapshot and installs it.
async fn snapshot<RT, P>(
    manager: &Manager<RT>,
    raft: &RaftOf<RT>,
    vote: StoredVote,
    meta: Meta,
    pieces: P,
) -> std::io::Result<Reply>
where
    RT: AsyncRuntime,
    P: Stream<Item = std::io::Result<Bytes>> + Unpin,
{
    if manager.0.view.divergence.differs() {
        return Ok(Reply::Failed(DIFFERS.into()));
    }
    let meta = meta.meta()?;
    let snapshot = receive(manager, &meta, pieces).await?;
    let received = snapshot.path.clone();
    let installed = raft
        .install_full_snapshot(vote.vote(), Snapshot { meta, snapshot })
        .await
        .map_err(std::io::Error::other)?;
    // A snapshot that was no longer needed still has its temporary name; an installed one was
    // renamed.
    let _ = manager.directory().disk.remove(&received);
    Ok(Reply::Snapshot {
        vote: StoredVote::of(&installed.vote),
    })
}

/// Carries out a write for another manager.
async fn write<RT: AsyncRuntime>(manager: &Manager<RT>, node: NodeId, request: Request) -> Reply {
    // A manager may forward the enrolment of another node.
    let passed_on = || {
        manager
            .store()
            .node(&node)
            .is_some_and(|node| node.manager.is_some())
    };
    if let Write::EnrollManager { id, .. } = &request.write
        && *id != node
        && !passed_on()
    {
        return Reply::Write(WriteReply::Answer(Err(ApiError::forbidden(format!(
            "this certificate is not node {id}'s"
        )))));
    }
    // A manager that is not yet a member may send its enrolment to any other, which forwards it
    // once.
    if let Write::EnrollManager { .. } = &request.write
        && !manager.leads()
    {
        return Reply::Write(WriteReply::Answer(manager.request(request).await));
    }
    if !manager.leads() {
        return Reply::Write(WriteReply::NotYet(ApiError::unavailable(NO_LEADER)));
    }
    let (reply, answer) = oneshot::channel();
    if !manager.queue(QueuedWrite { request, reply }).await {
        return Reply::Write(WriteReply::NotYet(ApiError::unavailable(
            "this manager has stopped",
        )));
    }
    Reply::Write(match answer.await {
        Ok(WriteOutcome::Answer(answer)) => WriteReply::Answer(answer),
        Ok(WriteOutcome::NotYet(reason)) => WriteReply::NotYet(reason),
        Ok(WriteOutcome::Unknown(reason)) => WriteReply::Unknown(reason),
        Err(_) => WriteReply::Unknown("the leader has stopped".into()),
    })
}
