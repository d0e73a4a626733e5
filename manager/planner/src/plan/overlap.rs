//! Overlap: with `start-first`, the new task of a slot starts while the old one runs.
//!
//! Owns: the decision whether a node has room for both. Host-mode ports, the maximum number of
//! replicas per node, a full network and the memory of a stack can rule that out for ever; then the old
//! task stops first, if that makes room. It also stops first if both would write to its volume.

use super::addresses::full_networks;
use super::nodes::takes_tasks;
use super::work::Work;
use crate::access::Budgets;
use crate::anonymous;
use crate::volumes::{Mounted, slot_name};
use std::sync::Arc;
use wsw_api::id::{NetworkId, NodeId};
use wsw_api::labels::WRITERS;
use wsw_api::spec::{PortConfig, PublishMode};
use wsw_api::task::{Task, TaskState};
use wsw_api::volume::settings;

/// Possibility to start a task while its predecessor runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Overlap {
    Possible,
    /// Another slot of the service will make room.
    Later,
    Impossible(Obstacle),
}

/// Room for second tasks of the slots of one service.
#[derive(Debug, Default)]
pub(super) struct Room {
    /// True while a task of the service is about to start or to stop.
    is_changing: bool,
    /// Decision for the slots of a replicated service: they all have the same nodes.
    of_slots: Option<Overlap>,
    /// True if new tasks can only have the addresses of those that they replace.
    needs_old_addresses: Option<bool>,
    /// The same for the memory that the stack is granted.
    needs_old_memory: Option<bool>,
    /// Reason why tasks stop before their successors start.
    pub(super) obstacle: Option<Obstacle>,
}

impl Room {
    /// Considers the tasks of a slot.
    pub(super) fn add(&mut self, work: &mut Work<'_>, tasks: &[&Arc<Task>]) {
        self.is_changing = self.is_changing || tasks.iter().any(|task| is_changing(work, task));
    }

    /// Decides whether the successor of a running task can start beside it. `home` is the node of a
    /// global service's task.
    pub(super) fn overlap(
        &mut self,
        work: &mut Work<'_>,
        old: &Task,
        home: Option<NodeId>,
    ) -> Overlap {
        if keeps_volume(work, old) {
            self.obstacle = Some(Obstacle::Volume);
            return Overlap::Impossible(Obstacle::Volume);
        }
        let stays = || work.is_anchored(old) || work.is_tied(old);
        let home = home.or(old.node.filter(|_| stays()));
        let found = self.find_for_slot(work, home);
        if let Overlap::Impossible(obstacle) = found {
            if !obstacle.ends_with(work, old) {
                // The successor waits for a node while the old task serves.
                return Overlap::Possible;
            }
            self.obstacle = Some(obstacle);
        }
        found
    }

    /// `home` is the only node that the slot can have: in a global service, or with a claimed volume.
    fn find_for_slot(&mut self, work: &mut Work<'_>, home: Option<NodeId>) -> Overlap {
        if let Some(home) = home {
            return self.find(work, &[home], false);
        }
        if let Some(known) = self.of_slots {
            return known;
        }
        let nodes = work.view.nodes().filter(|node| takes_tasks(node));
        let nodes: Vec<NodeId> = nodes.map(|node| node.id).collect();
        let found = self.find(work, &nodes, self.is_changing);
        self.of_slots = Some(found);
        found
    }

    fn find(&mut self, work: &mut Work<'_>, nodes: &[NodeId], is_changing: bool) -> Overlap {
        let needs_old_addresses = *self
            .needs_old_addresses
            .get_or_insert_with(|| needs_old_addresses(work));
        let needs_old_memory = *self.needs_old_memory.get_or_insert_with(|| {
            (work.template).is_some_and(|template| Budgets::is_exhausted(work.view, template))
        });
        let shortage = (needs_old_addresses.then_some(Obstacle::Addresses))
            .or(needs_old_memory.then_some(Obstacle::Memory));
        let mut obstacle = None;
        for node in nodes {
            if !work.fits(node) {
                continue;
            }
            match Obstacle::on(work, node).or(shortage) {
                Some(found) => obstacle = Some(found),
                None => return Overlap::Possible,
            }
        }
        match obstacle {
            // No node is suitable: stopping the old task would not help.
            None => Overlap::Possible,
            Some(_) if is_changing => Overlap::Later,
            Some(obstacle) => Overlap::Impossible(obstacle),
        }
    }
}

/// Property of a service that keeps a second task of a slot off a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// A task has this host-mode port.
    Port(u16),
    /// The node has the maximum number of replicas.
    Replicas,
    /// A network of the service has no free address, on any node.
    Addresses,
    /// The tasks of the stack have all the memory that it is granted.
    Memory,
    /// Both tasks would write to one claimed volume.
    Volume,
}

impl Obstacle {
    fn on(work: &Work<'_>, node: &NodeId) -> Option<Self> {
        let ports = work.service.ports.iter();
        let mut ports = ports.filter(|port| port.mode == PublishMode::Host && port.published != 0);
        let held = |port: &&PortConfig| {
            work.view
                .holds_host_port(node, port.protocol, port.published)
        };
        if let Some(port) = ports.find(held) {
            return Some(Self::Port(port.published));
        }
        let max = work.service.spec.task.placement.max_replicas;
        if max == 0 {
            return None;
        }
        let mut placed = work.view.placed(&work.service.id);
        let active = placed.find(|(id, _)| id == node);
        let active = active.map_or(0, |(_, placed)| u64::from(placed.active));
        (active >= max).then_some(Self::Replicas)
    }

    /// True if stopping the task makes room for its successor. A port or a replica becomes free only on
    /// the task's own node, which may be paused.
    fn ends_with(self, work: &Work<'_>, task: &Task) -> bool {
        let node = task.node.and_then(|node| work.view.node(&node));
        matches!(self, Self::Addresses | Self::Memory) || node.is_some_and(|node| takes_tasks(node))
    }
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Port(port) => write!(f, "host-mode port {port} is in use on all suitable nodes"),
            Self::Replicas => {
                f.write_str("the maximum of replicas is reached on all suitable nodes")
            }
            Self::Addresses => f.write_str("a network has no free address"),
            Self::Volume => write!(
                f,
                "both would write to a volume without the label {WRITERS}=many"
            ),
            Self::Memory => f.write_str("the stack has no memory left for a second task"),
        }
    }
}

/// True if a task writes to a claimed volume, or to the data of a single replica, that its successor would mount too.
pub(super) fn keeps_volume(work: &Work<'_>, task: &Task) -> bool {
    let (view, spec) = (work.view, &work.service.spec);
    let is_slots_own = anonymous::of_task(view, task).next().is_some()
        || (view.replicas(work.service) <= 1 && work.is_tied(task));
    if is_slots_own && !settings::has_many_writers([&spec.annotations.labels]) {
        return true;
    }
    let Some(old) = Mounted::of_task(view, task) else {
        return false;
    };
    let mut mounts = spec
        .task
        .container
        .mounts
        .iter()
        .filter(|it| !it.read_only && it.is_plain_volume());
    mounts.any(|mount| {
        let own = slot_name(work.service.id, &spec.annotations, &mount.source, task.slot);
        let places = mount.labels().into_iter().chain([&spec.annotations.labels]);
        !settings::has_many_writers(places)
            && old
                .claims(task.slot)
                .any(|claim| Some(&claim.name) == own.as_ref())
    })
}

/// True if networks of the service are full, and the end of an old task frees an address in each of
/// them. Otherwise stopping it would not help: the new task waits while the old one serves.
fn needs_old_addresses(work: &mut Work<'_>) -> bool {
    let (view, service) = (work.view, work.service);
    let full = full_networks(view, &service.spec.task.networks);
    if full.is_empty() {
        return false;
    }
    let mut tasks = view.tasks_of_service(&service.id);
    tasks.any(|task| {
        let owned = view.addresses(&task.id);
        let is_in = |network: &NetworkId| owned.iter().any(|own| own.network == *network);
        task.desired.wants_run() && full.iter().all(is_in) && work.is_stale(task)
    })
}

/// True for a placed task that is about to run, or about to end. One that starts again and again, or
/// whose node is unreachable, may never do so: waiting for it could block an update.
fn is_changing(work: &mut Work<'_>, task: &Task) -> bool {
    if !task.is_placed() || !task.status.state.is_live() {
        return false;
    }
    let is_starting = task.status.state != TaskState::Running && task.attempts == 0;
    (is_starting || !task.desired.wants_run())
        && work
            .verdict_of(task)
            .is_some_and(|verdict| !verdict.is_out_of_reach())
}
