//! Nodes as the planner sees them: the effect of their state on existing tasks, and their free
//! resources for new ones.
//!
//! Owns: [`Verdict`] and the scheduler's table, which is built once per plan and updated with its
//! placements.

use super::generic::{Claim, Free};
use crate::Store;
use crate::access::Budgets;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::generic::GenericReservation;
use wsw_api::id::{NodeId, TaskId};
use wsw_api::object::{Node, NodeState};
use wsw_api::spec::{Availability, Protocol, Resources};
use wsw_api::task::Task;

/// Weight of a container in a node's capacity, which counts Wasm tasks of 64 KiB: its share of a
/// shim, its interfaces and mounts (0.7 MiB) and the smallest process.
const CONTAINER: u64 = 32;
/// Maximum number of containers on a node: its bridge has 1,024 ports, and a stopping container
/// keeps its port until it has terminated.
const MAX_CONTAINERS: u32 = 1_000;

/// Effect of a node's state on its tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The task stays.
    Fine,
    /// The node was removed from the cluster.
    Gone,
    Down,
    /// The node is drained, or a volume of the task has left it.
    Drained,
    /// The node no longer satisfies the constraints, or no longer has what its tasks reserve.
    Unfit,
}

impl Verdict {
    /// Evaluates a node; `fits` is true if it satisfies the constraints. A paused node keeps its
    /// tasks (SwarmKit's constraint enforcer).
    pub(super) fn of(node: Option<&Arc<Node>>, fits: bool) -> Self {
        let Some(node) = node else { return Self::Gone };
        if node.status.state == NodeState::Down {
            Self::Down
        } else if node.spec.availability == Availability::Drain {
            Self::Drained
        } else if !fits && node.spec.availability == Availability::Active {
            Self::Unfit
        } else {
            Self::Fine
        }
    }

    /// True when a successor need not wait for a task on such a node to end.
    pub(super) fn is_out_of_reach(self) -> bool {
        matches!(self, Self::Gone | Self::Down)
    }
}

/// True if the node accepts new tasks.
pub(super) fn takes_tasks(node: &Node) -> bool {
    node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
}

/// Tasks that an active node has no room for any more, because it reports less than before: the
/// youngest.
pub(super) fn overfull(view: &Store, node: &Node) -> BTreeSet<TaskId> {
    let (has, load) = (&node.description.resources, view.load(&node.id));
    let roomy = load.nano_cpus <= has.nano_cpus && load.memory_bytes <= has.memory_bytes;
    if node.spec.availability != Availability::Active || (roomy && load.claiming == 0) {
        return BTreeSet::new();
    }
    let mut tasks: Vec<&Arc<Task>> = view
        .tasks_on_node(&node.id)
        .filter(|task| task.is_placed() && task.is_runnable())
        .collect();
    tasks.sort_by_key(|task| (task.meta.created_at, task.id));
    let (mut free, mut generic) = (*has, Free::all(node));
    let mut keeps = |task: &Task| {
        let Some(template) = view.template(&task.service, task.template) else {
            return true;
        };
        let wants = &template.spec.resources.reservations;
        let given = task.claims.as_ref().is_none_or(|claim| generic.take(claim));
        let fits =
            given && wants.nano_cpus <= free.nano_cpus && wants.memory_bytes <= free.memory_bytes;
        if fits {
            free.nano_cpus -= wants.nano_cpus;
            free.memory_bytes -= wants.memory_bytes;
        }
        fits
    };
    tasks
        .into_iter()
        .filter(|task| !keeps(task))
        .map(|task| task.id)
        .collect()
}

/// One node and its free resources.
pub(super) struct Row<'a> {
    pub(super) node: &'a Arc<Node>,
    /// Tasks of all services that run or are to run.
    pub(super) active: u32,
    /// Containers among them.
    containers: u32,
    pub(super) free: Resources,
    /// Maximum number of tasks; none if the node does not report it.
    holds: Option<u64>,
    /// Host ports that tasks of this plan use.
    ports: BTreeSet<(Protocol, u16)>,
    /// Free generic resources, counted on demand.
    generic: Option<Free<'a>>,
}

impl<'a> Row<'a> {
    pub(super) fn new(view: &Store, node: &'a Arc<Node>) -> Self {
        let (has, load) = (node.description.resources, view.load(&node.id));
        let free = Resources {
            nano_cpus: has.nano_cpus.saturating_sub(load.nano_cpus),
            memory_bytes: has.memory_bytes.saturating_sub(load.memory_bytes),
            pids: 0,
        };
        Self {
            node,
            active: load.active,
            containers: load.containers,
            free,
            holds: Some(has.pids).filter(|most| *most > 0),
            ports: BTreeSet::new(),
            generic: None,
        }
    }

    pub(super) fn is_available(&self) -> bool {
        takes_tasks(self.node)
    }

    pub(super) fn has_room(&self, wants: &Resources, container: bool) -> bool {
        self.holds_one_more(container)
            && wants.nano_cpus <= self.free.nano_cpus
            && wants.memory_bytes <= self.free.memory_bytes
    }

    /// Millionths of its CPUs and of its memory that are not reserved, added up.
    pub(super) fn room(&self) -> u32 {
        let has = &self.node.description.resources;
        let share = |free: u64, all: u64| (u128::from(free) * 1_000_000).checked_div(all.into());
        let shares = [
            share(self.free.nano_cpus, has.nano_cpus),
            share(self.free.memory_bytes, has.memory_bytes),
        ];
        u32::try_from(shares.into_iter().flatten().sum::<u128>()).unwrap_or(u32::MAX)
    }

    fn holds_one_more(&self, container: bool) -> bool {
        let taken = u64::from(self.active) + u64::from(self.containers) * (CONTAINER - 1);
        let wants = if container { CONTAINER } else { 1 };
        // The first task always fits: a node with a lower capacity runs one of either kind.
        let fits = self.active == 0 || self.holds.is_none_or(|most| taken + wants <= most);
        fits && (!container || self.containers < MAX_CONTAINERS)
    }

    pub(super) fn has_port(&self, view: &Store, port: (Protocol, u16)) -> bool {
        !self.ports.contains(&port) && !view.holds_host_port(&self.node.id, port.0, port.1)
    }

    /// True if the generic resources that a task reserves are free.
    pub(super) fn has_generic(&self, wants: &[GenericReservation]) -> bool {
        wants.is_empty() || self.generic.as_ref().is_some_and(|free| free.has(wants))
    }

    /// Adds a task and returns the generic resources that are assigned to it.
    pub(super) fn add(
        &mut self,
        wants: &Resources,
        container: bool,
        ports: &[(Protocol, u16)],
        generic: &[GenericReservation],
    ) -> Option<Claim> {
        self.active = self.active.saturating_add(1);
        self.containers = self.containers.saturating_add(u32::from(container));
        self.free.nano_cpus = self.free.nano_cpus.saturating_sub(wants.nano_cpus);
        self.free.memory_bytes = self.free.memory_bytes.saturating_sub(wants.memory_bytes);
        self.ports.extend(ports);
        self.generic.as_mut().and_then(|free| free.claim(generic))
    }
}

/// All nodes, ordered by id.
pub(super) struct Table<'a> {
    pub(super) rows: Vec<Row<'a>>,
    pub(super) budgets: Budgets<'a>,
}

impl<'a> Table<'a> {
    pub(super) fn new(view: &'a Store) -> Self {
        let rows = view.nodes().map(|node| Row::new(view, node));
        Self {
            rows: rows.collect(),
            budgets: Budgets::new(view),
        }
    }

    /// Counts the free generic resources, for the first service that reserves any.
    pub(super) fn count_generic(&mut self, view: &'a Store) {
        for row in self.rows.iter_mut().filter(|row| row.generic.is_none()) {
            row.generic = Some(Free::on(view, row.node));
        }
    }

    /// Index of the node in `rows`.
    pub(super) fn find(&self, id: &NodeId) -> Option<usize> {
        self.rows.binary_search_by(|row| row.node.id.cmp(id)).ok()
    }

    /// Subtracts tasks that the plan stops from the node's count. Their reservations remain until
    /// they have terminated.
    pub(super) fn release(&mut self, id: &NodeId, tasks: u32, containers: bool) {
        if let Some(row) = self.find(id).and_then(|at| self.rows.get_mut(at)) {
            row.active = row.active.saturating_sub(tasks);
            row.containers = row
                .containers
                .saturating_sub(if containers { tasks } else { 0 });
        }
    }
}
