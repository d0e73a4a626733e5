//! This node's role: promotion and demotion without a restart.
//!
//! Owns: the order of the steps. Promotion: certificate, Raft directory, manager, then the membership
//! record. Demotion: certificate, membership record, then the manager is stopped and its Raft directory
//! removed.
//! Invariants: a Raft directory is removed only after the leader has announced the role `worker` and a
//! manager has confirmed it from the state; worker and tasks are not affected.
//! Never: decides a role (the state does).

use crate::join;
use crate::seams::{Parts, Platform};
use anyhow::{Context, Result};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tracing::{info, warn};
use wsw_api::NodeId;
use wsw_api::spec::NodeRole;
use wsw_manager::AsyncRuntime;
use wsw_manager::identity::Identity;

/// Pause between two attempts to change the role.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns a function that takes the role which the leader announces, and changes this node's role
/// to it; one change runs at a time.
pub fn follow<P: Platform>(node: &Arc<P>) -> Box<dyn Fn(NodeRole) + Send + Sync> {
    let (node, busy) = (Arc::downgrade(node), Arc::new(AtomicBool::new(false)));
    Box::new(move |role| {
        let own = node.upgrade().and_then(|node| node.parts());
        let differs = own.is_some_and(|own| own.role() != role);
        if !differs || busy.swap(true, Ordering::AcqRel) {
            return;
        }
        let (node, busy) = (node.clone(), busy.clone());
        let _task = P::Runtime::spawn(async move {
            adopt(&node, role).await;
            busy.store(false, Ordering::Release);
        });
    })
}

async fn adopt<P: Platform>(node: &Weak<P>, role: NodeRole) {
    while let Some(here) = node.upgrade() {
        let changed = change(&here, role).await;
        drop(here);
        match changed {
            Ok(()) => return,
            Err(error) => warn!(
                ?role,
                error = format!("{error:#}"),
                "cannot change this node's role; retrying"
            ),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn change<P: Platform>(node: &Arc<P>, role: NodeRole) -> Result<()> {
    let _permit = node.transition().lock().await;
    let Some(parts) = node.parts().filter(|parts| parts.role() != role) else {
        return Ok(());
    };
    let identity = node.identity()?;
    let dialer = parts
        .transport
        .bulk()
        .context("this node has no identity")?;
    let (renewed, joined) = join::renew(&identity, &*dialer, &parts.record.managers()).await?;
    crate::clock::check_issued(&renewed, node.now())?;
    if joined.role != role {
        info!(?role, confirmed = ?joined.role, "this node's role has changed again");
        return Ok(());
    }
    // A worker's keys are not sealed: it could not start without an unlock key.
    let renewed = if role == NodeRole::Worker {
        Identity {
            lock: None,
            ..renewed
        }
    } else {
        renewed
    };
    node.save_identity(&renewed)?;
    match role {
        NodeRole::Manager => promote(node, &parts, &renewed, joined.manager_nodes).await,
        NodeRole::Worker => demote(node, parts, &renewed).await,
    }
}

async fn promote<P: Platform>(
    node: &Arc<P>,
    parts: &Parts<P::Runtime>,
    identity: &Identity,
    trusted: Vec<NodeId>,
) -> Result<()> {
    let manager = node.start_manager(trusted).await?;
    let changed = parts
        .record
        .set_role(NodeRole::Manager)
        .and_then(|()| node.replace_manager(identity, Some(manager.clone())));
    if let Err(error) = changed {
        parts.record.set_role(NodeRole::Worker)?;
        manager.shutdown().await;
        return Err(error);
    }
    info!("this node is a manager now");
    Ok(())
}

async fn demote<P: Platform>(
    node: &Arc<P>,
    parts: Parts<P::Runtime>,
    identity: &Identity,
) -> Result<()> {
    parts.record.set_role(NodeRole::Worker)?;
    node.replace_manager(identity, None)?;
    if let Some(manager) = parts.manager {
        manager.shutdown().await;
    }
    node.remove_raft()?;
    info!("this node is a worker now");
    Ok(())
}
