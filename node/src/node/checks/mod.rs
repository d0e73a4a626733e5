//! Checks of this node, for the warnings of `info` and for `wsw doctor`.
//!
//! Owns: the problems that no part of the node reports by itself in its description. `machine` reads
//! local facts for each request; `probes` sends packets, and only on demand.
//! Never: repairs anything.

mod machine;
mod probes;

pub(crate) use probes::{Probes, retry};

use crate::node::Node;
use std::fmt::Display;
use wsw_dockerapi::backend::SwarmState;

/// Formats a problem as `info` lists it; `wsw doctor` prints the fix on a line of its own.
fn warning(problem: impl Display, fix: impl Display) -> String {
    format!("WARNING: {problem}. Fix: {fix}")
}

/// Adds the fix to a problem that the worker reports to the leader: one of a port or of its disk.
pub(crate) fn of_worker(problem: &str) -> String {
    if problem.starts_with("port ") {
        warning(problem, "free the port (ss -tulp), or publish another one")
    } else {
        warning(problem, "check the disk of the data root")
    }
}

/// Returns the current problems. With `probe`, the other nodes and the DNS servers are asked first.
pub(crate) async fn warnings(node: &Node, probe: bool) -> Vec<String> {
    if probe {
        node.probes.run(node, false).await;
    }
    let (kernel, paths) = (node.host.kernel_version.clone(), node.paths.clone());
    let description = node.description();
    let local = tokio::task::spawn_blocking(move || machine::check(&kernel, &paths, &description));
    let mut all = local.await.unwrap_or_default();
    all.extend(membership(node));
    all.extend(opened_ports(node));
    all.extend(node.probes.warnings());
    let receivers = node.shipper.problems().into_iter();
    all.extend(
        receivers.map(|it| warning(it, "start the receiver; lines wait in the local files")),
    );
    all
}

/// Warns after an upgrade that may have opened ports, until the operator has decided.
fn opened_ports(node: &Node) -> Option<String> {
    let is_affected = node.flags.containers.dnat.is_none()
        && node.runtime.bridge().is_some()
        && node
            .paths
            .data_root
            .join(crate::data_root::FROM_FORMAT_1)
            .exists();
    is_affected.then(|| {
        warning(
            "since the upgrade from 0.2.0 or earlier, published ports of containers bypass the firewall's input rules",
            "set \"dnat\" in daemon.json to false, which applies the rules again, or to true, and restart the daemon",
        )
    })
}

fn membership(node: &Node) -> Option<String> {
    let problem = node.obstacle()?;
    Some(match node.swarm_state() {
        SwarmState::Locked => warning(problem, "run wsw swarm unlock"),
        SwarmState::Error { message } => warning(
            format_args!("{problem}: {}", message.trim_end_matches('.')),
            "remove this cause; the daemon's log has the details",
        ),
        _ => warning(
            problem,
            "start a majority of the managers, and let this node reach their UDP port",
        ),
    })
}
