//! Enrolment of this manager: reports its Raft id and address to the leader until the state
//! contains them.
//!
//! Used by new and promoted managers, after the loss of the `raft/` directory, and after a change of
//! address. Also keeps connections to the managers that do not lead, because an election has no
//! time for a handshake.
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
        let (own, stop) = (Manager(inner), {
            let Some(inner) = manager.upgrade() else {
                return;
            };
            inner.stop.clone()
        });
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

    /// Reports whether the state is up to date, or the node is no manager.
    fn is_enrolled(&self) -> bool {
        let store = self.store();
        let node = store.node(&self.node_id());
        node.is_some_and(|node| {
            node.spec.role != NodeRole::Manager || node.manager == Some(self.record())
        })
    }
}

async fn enroll<RT: AsyncRuntime>(manager: &Manager<RT>, remotes: &[SocketAddr]) -> bool {
    let ManagerStatus { raft_id, addr } = manager.record();
    let write = Write::EnrollManager {
        id: manager.node_id(),
        raft_id,
        addr,
    };
    // A member of Raft knows the leader.
    if manager.leader().is_some() {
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
    let mut known: Vec<SocketAddr> = peers(&manager.store())
        .iter()
        .filter_map(|peer| peer.addr.parse().ok())
        .collect();
    known.extend(remotes);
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
