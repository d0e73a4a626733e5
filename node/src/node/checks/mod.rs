//! Checks of this node, for the warnings of `info` and for `wsw doctor`.
//!
//! Owns: the problems that no part of the node reports by itself in its description. `machine` reads
//! local facts for each request; `probes` sends packets, and only on demand; `report` tells the leader.
//! Never: repairs anything.

mod machine;
mod probes;
mod report;

pub(crate) use machine::Disks;
pub(crate) use probes::{Probes, retry};
pub(crate) use report::report;

use crate::node::Node;
use futures_util::future::OptionFuture;
use wsw_api::problem::{Report, Warning};
use wsw_dockerapi::backend::SwarmState;

/// Adds the fix to a problem in the node's description. Those of [`report`] are left out: [`warnings`] has
/// them as they are now.
pub(crate) fn of_worker(problem: &str) -> Option<Warning> {
    match Report::of(problem) {
        Report::OfWorker(fix) => Some(Warning::new(problem, fix)),
        Report::Remark | Report::FailingRoutes(_) | Report::Checked(_) => None,
    }
}

/// Problems of the receivers of logs, of the audit log, of the port for users, and of the paths of tasks.
fn of_parts(node: &Node) -> impl Iterator<Item = Warning> + use<> {
    let receivers = node.shipper.problems().into_iter();
    let receivers =
        receivers.map(|it| Warning::new(it, "start the receiver; lines wait in the local files"));
    receivers
        .chain(node.audit.warning())
        .chain(node.port_problem.lock().clone())
        .chain(node.runtime.volumes().path_warnings())
}

/// Returns the current problems. With `probe`, the other nodes and the DNS servers are asked first, and the
/// network and the runtime of containers are tested.
pub(crate) async fn warnings(node: &Node, probe: bool) -> Vec<Warning> {
    if probe {
        let proved = OptionFuture::from(node.runtime.proof().map(|proof| proof.run()));
        tokio::join!(
            node.probes.run(node, false),
            proved,
            node.runtime.check_oci()
        );
    }
    let (kernel, paths) = (node.host.kernel_version.clone(), node.paths.clone());
    let (description, disks) = (node.description(), node.disks.clone());
    let check = move || machine::check(&kernel, &description, disks.check(&paths));
    let local = tokio::task::spawn_blocking(check);
    let mut all = local.await.unwrap_or_default();
    all.extend(membership(node));
    all.extend(opened_ports(node));
    all.extend(node.probes.warnings());
    all.extend(node.runtime.volumes().ended_leases());
    all.extend(of_parts(node));
    all
}

/// Warns after an upgrade that may have opened ports, until the operator has decided.
fn opened_ports(node: &Node) -> Option<Warning> {
    let is_affected = node.flags.containers.dnat.is_none()
        && node.runtime.bridge().is_some()
        && node
            .paths
            .data_root
            .join(crate::data_root::FROM_FORMAT_1)
            .exists();
    is_affected.then(|| {
        Warning::new(
            "since the upgrade from 0.2.0 or earlier, published ports of containers bypass the firewall's input rules",
            "set \"dnat\" in daemon.json to false, which applies the rules again, or to true, and restart the daemon",
        )
    })
}

fn membership(node: &Node) -> Option<Warning> {
    let problem = node.obstacle()?;
    Some(match node.swarm_state() {
        SwarmState::Locked => Warning::new(problem, "run wsw swarm unlock"),
        SwarmState::Error { message } => Warning::new(
            format_args!("{problem}: {}", message.trim_end_matches('.')),
            "remove this cause; the daemon's log has the details",
        ),
        _ => Warning::new(
            problem,
            "start a majority of the managers, and let this node reach their UDP port",
        ),
    })
}
