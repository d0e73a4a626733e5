//! Leaving a swarm as a manager.
//!
//! Owns: the demotion of a manager before it leaves, and the reasons why a manager should not leave
//! without `--force`.
//! Never: changes the cluster's state itself (the leader does).

use super::Node;
use crate::member::{Control, Member};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tracing::warn;
use wsw_api::control::Write;
use wsw_api::spec::{NodeRole, NodeSpec};
use wsw_api::{Class, Error, NodeId, Result};
use wsw_manager::Manager;

/// moby's error texts.
const LOCKED: &str = "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.";
const LEAVES_A_MANAGER: &str =
    "You are attempting to leave the swarm on a node that is participating as a manager. ";
const LAST: &str = "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. ";
const INACTIVE: &str = "Doing so may lose the consensus of your cluster. ";
const RESTORE: &str = "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.";
/// Longest wait for the demotion of a manager that leaves; then it leaves all the same.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(5);
/// Attempts of a demotion whose node is changed by others meanwhile.
const TRIES: u32 = 20;
/// Interval at which the role is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Node {
    /// Demotes this node before it leaves, if there are other managers, and waits for it.
    pub(super) async fn resign(&self, member: &Member) {
        let Some(manager) = member.manager() else {
            return;
        };
        let until = Instant::now() + RESIGN_TIMEOUT;
        let demoted = tokio::time::timeout_at(until, demote_self(manager)).await;
        match demoted.unwrap_or_else(|_| Err(Error::unavailable("no leader answers"))) {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => {
                warn!(%error, "cannot demote this manager before it leaves; the others continue without it");
                return;
            }
        }
        while self.manager().is_ok() && Instant::now() < until {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        // With a session the leader receives the goodbye, and replaces its tasks at once.
        if let Some(worker) = self.worker() {
            let _ = tokio::time::timeout_at(until, worker.connected().wait_for(|up| *up)).await;
        }
    }
}

/// Makes this node a worker; false when there is no other manager. Repeated while the node's object
/// changes: one that has just joined becomes a voter, gets ready, reports its address.
async fn demote_self(manager: &Manager) -> Result<bool> {
    let own = manager.node_id();
    let mut left = TRIES;
    loop {
        // Not the local state: a manager that has just joined may not have received it yet.
        let store = manager.read().await?;
        if !store
            .nodes()
            .any(|node| node.manager.is_some() && node.id != own)
        {
            return Ok(false);
        }
        let node = store
            .node(&own)
            .ok_or_else(|| Error::not_found("this node is not in the state"))?;
        let spec = NodeSpec {
            role: NodeRole::Worker,
            ..node.spec.clone()
        };
        match manager
            .write(Write::UpdateNode {
                id: own,
                version: node.meta.version,
                spec: Box::new(spec),
            })
            .await
        {
            Err(error) if error.class == Class::Conflict && left > 0 => left -= 1,
            done => return done.map(|_| true),
        }
    }
}

/// Reason why a node should not leave without `--force`, with moby's text; none for a worker.
pub fn objection(member: &Member) -> Option<String> {
    let manager = match &member.control {
        Control::Worker => return None,
        Control::Locked => return Some(LOCKED.to_owned()),
        Control::Broken(_) | Control::Expired(_)
            if member.record.get().role == NodeRole::Worker =>
        {
            return None;
        }
        Control::Broken(_) | Control::Expired(_) => {
            return Some(format!("{LEAVES_A_MANAGER}{INACTIVE}{RESTORE}"));
        }
        Control::Manager(manager) => manager,
    };
    let managers: BTreeSet<NodeId> = manager
        .store()
        .nodes()
        .filter(|node| node.manager.is_some())
        .map(|node| node.id)
        .collect();
    let silent = manager.unreachable().len();
    let reachable = managers.len() - silent.min(managers.len());
    if manager.leader().is_none() {
        return Some(format!("{LEAVES_A_MANAGER}{INACTIVE}{RESTORE}"));
    }
    if reachable == 1 && silent == 0 {
        return Some(format!("{LEAVES_A_MANAGER}{LAST}"));
    }
    // As moby computes it: without this manager, one more failure would lose the quorum.
    let loses = reachable as i64 - 2 <= silent as i64;
    let quorum = format!(
        "Removing this node leaves {} managers out of {}. Without a Raft quorum your swarm will be inaccessible. ",
        reachable - 1,
        managers.len()
    );
    Some(format!(
        "{LEAVES_A_MANAGER}{}{RESTORE}",
        if loses { quorum.as_str() } else { "" }
    ))
}
