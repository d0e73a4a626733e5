//! Enrolment of this manager: reports its Raft id and address to the leader until the state
//! contains them.
//!
//! Used by new and promoted managers, after the loss of the `raft/` directory, after a change of
//! address, and by a manager that was demoted and promoted again while it was away. Also keeps
//! connections to the managers that do not lead, because an election has no time for a handshake.
//!
//! Never: adds the manager to Raft (the leader does).

use crate::errors::internal;
use crate::leader::clock;
use crate::manager::{Inner, Manager};
use crate::managers::peers;
use crate::raft::transport::Lane;
use crate::raft::wire::{PeerRequest, Reply, WriteReply};
use openraft::type_config::async_runtime::AsyncRuntime;
use std::net::SocketAddr;
use std::sync::Weak;
use std::time::Duration;
use wsw_api::control::{Request, Write};
use wsw_api::id::RequestId;
use wsw_api::object::ManagerStatus;
use wsw_api::session::{ManagerPeer, Managers};
use wsw_api::spec::NodeRole;

/// Pause between attempts and checks: initial and longest.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// Timeout of a request to one manager.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);

/// Runs until the manager stops.
pub async fn keep<RT: AsyncRuntime>(manager: Weak<Inner<RT>>, remotes: Vec<SocketAddr>) {
    let mut pause = RETRY_BACKOFF.0;
    loop {
        let Some(inner) = manager.upgrade() else {
            return;
        };
        let stop = inner.stop.clone();
        let own = Manager(inner);
        if own.is_enrolled() {
            own.connect_others().await;
            pause = RETRY_BACKOFF.1;
        } else if enroll(&own, &remotes).await {
            pause = RETRY_BACKOFF.1;
        }
        drop(own);
        tokio::select! { biased; () = stop.cancelled() => return, () = tokio::time::sleep(pause) => {} }
        pause = (pause * 2).min(RETRY_BACKOFF.1);
    }
}

impl<RT: AsyncRuntime> Manager<RT> {
    /// Starts an enrolment if the leader's list of managers lacks this one. A manager that was
    /// removed from Raft receives no more entries, so its own state does not show the removal.
    pub fn check_listed(&self, announced: &Managers) {
        let is_listed = (announced.peers.iter()).any(|peer| peer.node == self.node_id());
        let is_missing = announced.role == NodeRole::Manager && !is_listed;
        *self.0.unlisted_among.lock() = is_missing.then(|| addresses(&announced.peers));
    }

    fn record(&self) -> ManagerStatus {
        ManagerStatus {
            raft_id: self.raft_id(),
            addr: self.0.addr.get().to_string(),
        }
    }

    /// Sends a request to each manager without a working connection. Only the connection matters,
    /// not the answer.
    async fn connect_others(&self) {
        let store = self.store();
        let others = store
            .managers()
            .filter_map(|node| node.manager.as_ref())
            .filter(|other| other.raft_id != self.raft_id());
        let silent = others.filter(|other| !self.0.links.is_reachable(other.raft_id));
        let asked = silent.map(|other| {
            self.0.links.request(
                other.raft_id,
                &other.addr,
                Lane::Control,
                &PeerRequest::ReadIndex,
                RETRY_BACKOFF.1,
            )
        });
        let _answers = futures_util::future::join_all(asked).await;
    }

    /// True if neither the state nor the leader's list calls for an enrolment.
    fn is_enrolled(&self) -> bool {
        let store = self.store();
        let node = store.node(&self.node_id());
        let is_in_state = node.is_some_and(|node| {
            node.spec.role != NodeRole::Manager || node.manager == Some(self.record())
        });
        is_in_state && self.0.unlisted_among.lock().is_none()
    }
}

fn addresses(peers: &[ManagerPeer]) -> Vec<SocketAddr> {
    let parsed = peers.iter().map(|peer| peer.addr.parse());
    parsed.flatten().collect()
}

async fn enroll<RT: AsyncRuntime>(manager: &Manager<RT>, remotes: &[SocketAddr]) -> bool {
    let ManagerStatus { raft_id, addr } = manager.record();
    let write = Write::EnrollManager {
        id: manager.node_id(),
        raft_id,
        addr,
    };
    let announced = manager.0.unlisted_among.lock().clone();
    // A member of Raft knows the leader.
    if announced.is_none() && manager.leader().is_some() {
        return manager.write(write).await.is_ok();
    }
    let Ok(id) = clock::id(&*manager.0.environment)
        .map(RequestId::from_bytes)
        .map_err(internal)
    else {
        return false;
    };
    let request = PeerRequest::Write(Box::new(Request { id, write }));
    let own = manager.0.addr.get();
    let mut known = addresses(&peers(&manager.store()));
    known.extend(remotes);
    known.extend(announced.into_iter().flatten());
    for remote in known.into_iter().filter(|remote| *remote != own) {
        match manager
            .0
            .links
            .request_at(remote, &request, REQUEST_TIMEOUT)
            .await
        {
            Ok(Reply::Write(WriteReply::Answer(Ok(_)))) => return true,
            Ok(Reply::Write(WriteReply::Answer(Err(refusal)))) => {
                tracing::info!(%remote, %refusal, "enrolment rejected")
            }
            Ok(other) => tracing::debug!(%remote, ?other, "enrolment pending"),
            Err(failure) => tracing::debug!(%failure, "enrolment pending"),
        }
    }
    false
}
