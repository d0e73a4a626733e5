//! What the absence of a node means for its tasks.
//!
//! Invariant: a task that is known to run on keeps its slot, so that no second one does its work.

use super::Store;
use wsw_api::TaskState;
use wsw_api::gateway::labels::has_routes;
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::{NodeState, Service};
use wsw_api::offline::Offline;
use wsw_api::presence::{Goodbye, Presence};
use wsw_api::spec::{Availability, MountKind, Platform};
use wsw_api::task::Task;

/// The daemon has stopped, and the machine still runs the tasks.
const RUNS_ON: Presence = Presence::SignedOff(Goodbye::Restarting);

impl Store {
    /// None for a node that was removed.
    pub fn presence(&self, id: &NodeId) -> Option<Presence> {
        self.node(id).map(|node| node.status.presence())
    }

    /// True if the leader has a session with the node, so that the statuses of its tasks are current.
    pub fn answers(&self, id: &NodeId) -> bool {
        (self.node(id)).is_some_and(|node| node.status.state == NodeState::Ready)
    }

    /// True if the leader has given up waiting for the node's daemon.
    pub fn is_down(&self, id: &NodeId) -> bool {
        (self.node(id)).is_some_and(|node| node.status.state == NodeState::Down)
    }

    /// True if the node's containers get traffic, which needs no daemon.
    pub fn carries_packets(&self, id: &NodeId) -> bool {
        !self.is_down(id) || self.presence(id) == Some(RUNS_ON)
    }

    /// True if the tasks of a service on a node get traffic.
    pub fn is_reachable(&self, service: &ServiceId, node: &NodeId) -> bool {
        let is_container = || self.service(service).is_some_and(|it| !is_wasm(it));
        !self.is_down(node) || (self.carries_packets(node) && is_container())
    }

    /// What happens to the tasks of a service on a node that has failed.
    pub fn offline(&self, service: &ServiceId) -> Offline {
        let swarm = self.cluster().map(|it| &it.spec.annotations.labels);
        (self.service(service)).map_or_else(Offline::default, |own| Offline::of(&own.spec, swarm))
    }

    /// True for a task that its node may be running on its own. A node that is drained or has left the
    /// swarm keeps none, and neither does one that never confirmed the task.
    pub fn is_kept_offline(&self, task: &Task) -> bool {
        let node = task.node.filter(|id| self.is_down(id));
        let node = node.and_then(|id| self.node(&id));
        let Some(node) = node.filter(|it| it.spec.availability != Availability::Drain) else {
            return false;
        };
        let works_on = || {
            task.status.state >= TaskState::Starting
                && self
                    .service(&task.service)
                    .is_some_and(|it| !needs_daemon(it))
        };
        match node.status.presence() {
            Presence::SignedOff(Goodbye::Leaving) => false,
            RUNS_ON if works_on() => true,
            _ => {
                task.status.state > TaskState::Assigned && !self.offline(&task.service).is_replace()
            }
        }
    }
}

fn is_wasm(service: &Service) -> bool {
    let mut platforms = service.spec.task.placement.platforms.iter();
    platforms.any(Platform::is_wasm)
}

/// True for a WebAssembly server that writes no files. Its clients come through the daemon, so without that it does
/// nothing, and a successor takes nothing from it.
fn needs_daemon(service: &Service) -> bool {
    let spec = &service.spec;
    let mut mounts = spec.task.container.mounts.iter();
    let writes = mounts.any(|it| !it.read_only && it.kind != MountKind::Tmpfs);
    let serves = !service.ports.is_empty()
        || !spec.task.networks.is_empty()
        || has_routes(&spec.annotations.labels);
    is_wasm(service) && serves && !writes
}
