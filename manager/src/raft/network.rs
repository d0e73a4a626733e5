//! Raft's network: sends openraft's calls as requests to the other managers.
//!
//! Owns: the lane and the timeout of each call. A manager without a connection is reported as
//! unreachable; openraft retries, and never counts that as a vote.

use super::link::Links;
use super::machine::View;
use super::snapshot::{Meta, Reader, SnapshotFile};
use super::stored::StoredVote;
use super::timing;
use super::transport::{Failure, Lane, Transport};
use super::types::{Leader, RaftId, Types, Vote};
use super::wire::{Append, Ballot, PeerRequest, Reply};
use crate::raft::disk::Directory;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::async_runtime::AsyncRuntime;
use openraft::{AnyError, BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2, Snapshot};
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for a message with entries: enough for a slow disk and a slow link. A silent connection
/// is closed earlier.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between attempts to send entries to an unreachable manager. Heartbeats are independent of
/// it.
const BACKOFF: Duration = Duration::from_millis(50);

/// Factory of the [`Peer`] for each other manager.
#[derive(Clone)]
pub struct Network {
    links: Arc<dyn Transport>,
    /// Location of the snapshots.
    directory: Directory,
}

/// Client of one other manager.
#[derive(Clone)]
pub struct Peer {
    network: Network,
    id: RaftId,
    addr: String,
}

impl Network {
    /// Uses these connections.
    pub fn new(links: Arc<dyn Transport>, directory: Directory) -> Self {
        Self { links, directory }
    }

    /// Reaches no other manager, for tests.
    pub fn alone(directory: Directory) -> Self {
        Self::new(
            Arc::new(Links::new(Arc::new(View::default()), None)),
            directory,
        )
    }
}

impl<RT: AsyncRuntime> RaftNetworkFactory<Types<RT>> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: RaftId, node: &BasicNode) -> Peer {
        Peer {
            network: self.clone(),
            id: target,
            addr: node.addr.clone(),
        }
    }
}

impl Peer {
    async fn request<RT: AsyncRuntime>(
        &self,
        lane: Lane,
        request: &PeerRequest,
        limit: Duration,
    ) -> Result<Reply, RPCError<Types<RT>>> {
        self.network
            .links
            .request(self.id, &self.addr, lane, request, limit)
            .await
            .map_err(of_failure)
    }

    fn wrong<RT: AsyncRuntime>(&self, reply: &Reply) -> RPCError<Types<RT>> {
        let reason = if let Reply::Failed(reason) = reply {
            reason.clone()
        } else {
            "it answered another question".into()
        };
        Unreachable::new(&AnyError::error(format!("manager {}: {reason}", self.id))).into()
    }

    async fn ballot<RT: AsyncRuntime>(
        &self,
        request: &PeerRequest,
        limit: Duration,
    ) -> Result<VoteResponse<Types<RT>>, RPCError<Types<RT>>> {
        match self.request(Lane::Control, request, limit).await? {
            Reply::Vote {
                vote,
                granted,
                last,
            } => Ok(VoteResponse::new(
                vote.vote(),
                last.map(super::stored::StoredId::log_id),
                granted,
            )),
            other => Err(self.wrong(&other)),
        }
    }
}

fn of_failure<RT: AsyncRuntime>(failure: Failure) -> RPCError<Types<RT>> {
    match &failure {
        Failure::Away(..) => Unreachable::new(&failure).into(),
        Failure::Lost(..) => NetworkError::new(&failure).into(),
    }
}

impl<RT: AsyncRuntime> RaftNetworkV2<Types<RT>> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types<RT>>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types<RT>>, RPCError<Types<RT>>> {
        let (append, cut) =
            Append::of(&rpc).map_err(|err| RPCError::Network(NetworkError::new(&err)))?;
        let (lane, limit) = if append.entries.is_empty() {
            (Lane::Control, timing::real(option.soft_ttl()))
        } else {
            (Lane::Bulk, APPEND_TIMEOUT + timing::slack())
        };
        match self
            .request(lane, &PeerRequest::Append(append), limit)
            .await?
        {
            Reply::Append(appended) => Ok(appended.response(cut)),
            other => Err(self.wrong(&other)),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types<RT>>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types<RT>>, RPCError<Types<RT>>> {
        self.ballot(
            &PeerRequest::Vote(Ballot::of(&rpc)),
            timing::real(option.soft_ttl()),
        )
        .await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types<RT>>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types<RT>>, RPCError<Types<RT>>> {
        self.ballot(
            &PeerRequest::PreVote(Ballot::of(&rpc)),
            timing::real(option.soft_ttl()),
        )
        .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Leader, RaftId, BasicNode, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types<RT>>, StreamingError<Types<RT>>> {
        let unread = |err: std::io::Error| {
            StreamingError::Unreachable(Unreachable::new(&AnyError::error(format!(
                "the snapshot cannot be read: {err}"
            ))))
        };
        let reader =
            Reader::open(&self.network.directory, &snapshot.snapshot.path).map_err(unread)?;
        let request = PeerRequest::Snapshot {
            vote: StoredVote::of(&vote),
            meta: Meta::of(&snapshot.meta),
        };
        let sent = pin!(
            self.network
                .links
                .send_snapshot(self.id, &self.addr, &request, reader)
        );
        let cancelled = pin!(cancel);
        let reply = match futures_util::future::select(sent, cancelled).await {
            futures_util::future::Either::Left((sent, _)) => {
                sent.map_err(|failure| StreamingError::from(of_failure::<RT>(failure)))?
            }
            futures_util::future::Either::Right((closed, _)) => return Err(closed.into()),
        };
        match reply {
            Reply::Snapshot { vote } => Ok(SnapshotResponse::new(vote.vote())),
            other => Err(self.wrong::<RT>(&other).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types<RT>>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types<RT>>, RPCError<Types<RT>>> {
        let request = PeerRequest::Transfer {
            from: StoredVote::of(req.from_leader()),
            to: *req.to_node_id(),
            last: req.last_log_id().map(super::stored::StoredId::of),
        };
        match self
            .request::<RT>(Lane::Control, &request, timing::real(option.soft_ttl()))
            .await?
        {
            // The target decides by its own log whether to accept. Only delivery matters here.
            Reply::Transfer(_) => Ok(Ok(())),
            other => Err(self.wrong(&other)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}
