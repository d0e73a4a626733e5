//! Working state of one service during planning: the decisions so far, as small steps with their
//! slot.
//!
//! Owns: the steps ([`Op`]) and the rules for each of them (a desired state only moves forward, a
//! task that never had a node leaves no history).

use super::after::{self, Hold};
use super::backlog::Backlog;
use super::generic::Claim;
use super::nodes::{self, Verdict};
use super::rebalance::Moves;
use super::stale::Difference;
use super::together;
use super::update::Reports;
use crate::constraint::Constraint;
use crate::fetches::{Asked, Fetched};
use crate::volumes::{self, Mounted};
use crate::{Store, joins};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::automation::Automation;
use wsw_api::entry::{Change, Guard};
use wsw_api::id::{NodeId, ServiceId, TaskId};
use wsw_api::network::NetworkAddress;
use wsw_api::object::{Service, Template};
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::time::Time;
use wsw_api::volume::VolumeClaim;

/// Statuses that the planner sets. The texts are SwarmKit's where it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Judgement {
    /// The node no longer satisfies the constraints.
    Unfit,
    /// The node was removed.
    Deleted,
    /// The node has been down for too long.
    Lost,
}

impl Judgement {
    /// Error in `service ps` of a task that lost its node.
    pub(super) const UNFIT: &'static str = "assigned node no longer meets constraints";

    pub(super) fn state(self) -> TaskState {
        if self == Self::Unfit {
            TaskState::Rejected
        } else {
            TaskState::Orphaned
        }
    }

    /// Message and error of the status.
    pub(super) fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Unfit => ("task rejected by constraint enforcer", Self::UNFIT),
            Self::Deleted => ("Task belonged to a node that has been deleted", ""),
            Self::Lost => ("node has been down for too long", ""),
        }
    }
}

/// One step for one task.
#[derive(Debug, Clone)]
pub(super) enum Op {
    Judge(TaskId, Judgement),
    Desired(TaskId, DesiredState),
    Reap(TaskId),
    /// Index into [`Work::creates`].
    Create(u32),
    Assign(TaskId, NodeId),
    /// Assigns generic resources to a task that is placed in this plan.
    Claim(TaskId, Claim),
    /// Gives an address to a task that is placed in this plan.
    Attach(TaskId, NetworkAddress),
    Explain(TaskId, Arc<str>),
    /// Claims a volume for a task that is placed in this plan.
    Reserve(Arc<VolumeClaim>),
}

/// A task to be created from the service's template.
#[derive(Debug, Clone)]
pub(super) struct Create {
    pub(super) slot: u32,
    pub(super) desired: DesiredState,
    pub(super) restart_at: Option<Time>,
    pub(super) replaces: Option<TaskId>,
    /// Attempts of the restart policy that led to it.
    pub(super) attempts: u32,
    pub(super) node: Option<NodeId>,
    /// Generic resources of its node that are assigned to it.
    pub(super) claim: Option<Claim>,
    /// Its addresses, if it is placed.
    pub(super) addresses: Vec<NetworkAddress>,
    /// Reason why it waits: it has no node, or does not fit on the node that it must run on (global
    /// services).
    pub(super) reason: Option<Arc<str>>,
}

/// Decisions about one service.
pub(super) struct Work<'a> {
    pub(super) view: &'a Store,
    pub(super) now: Time,
    pub(super) service: &'a Arc<Service>,
    pub(super) template: Option<&'a Arc<Template>>,
    /// Volumes of its new tasks, if claims can bind them.
    pub(super) mounted: Option<Mounted<'a>>,
    /// It joins another service, or another one joins it.
    pub(super) is_joined: bool,
    /// Settings from the labels of the service; none if one of them is not valid.
    pub(super) automation: Cow<'a, Automation>,
    /// Dependency that its new tasks wait for.
    pub(super) hold: Option<Hold>,
    /// True when only some of the service's slots are checked.
    pub(super) partial: bool,
    /// Current iteration, for jobs.
    pub(super) job: Option<u64>,
    /// Slot (for global services: node) that new steps belong to. A plan is split between groups
    /// only.
    pub(super) group: u32,
    /// Steps with their groups; sorted by group before the split into pieces.
    pub(super) ops: Vec<(u32, Op)>,
    pub(super) creates: Vec<Create>,
    /// Wanted tasks without a node, each with its group.
    pub(super) waiting: Vec<(u32, &'a Arc<Task>)>,
    /// Number of tasks by node that this plan stops: they no longer count as active there.
    pub(super) retired: BTreeMap<NodeId, u32>,
    /// Running tasks that may move to other nodes.
    pub(super) moves: Moves<'a>,
    /// New VIPs of the service; set before all steps.
    pub(super) vips: Option<Change>,
    /// Changes of the service itself, after all steps, and their guards.
    pub(super) tail: Vec<Change>,
    pub(super) guards: Vec<Guard>,
    pub(super) wake: Option<Time>,
    /// Rest of an update in progress, which has a wake-up time of its own.
    pub(super) backlog: Option<Backlog>,
    /// The service with its previous template while it has slots beyond a stage, and the decisions about those.
    pub(super) earlier: Option<&'a Arc<Service>>,
    pub(super) kept: Option<Box<Work<'a>>>,
    pub(super) reports: Option<&'a Reports>,
    pub(super) fetched: Option<&'a Fetched>,
    /// Images that nodes are to fetch, and the nodes whose tasks this plan stops because they have them.
    pub(super) fetches: Asked,
    pub(super) prepared: BTreeSet<NodeId>,
    constraints: Option<Vec<Constraint>>,
    seen: BTreeMap<NodeId, NodeFacts>,
    differences: BTreeMap<u64, Difference>,
}

/// Cached facts about a node.
struct NodeFacts {
    verdict: Verdict,
    /// True if it satisfies the service's constraints, whatever its state.
    fits: bool,
    /// True if its record changed after the last write of the service.
    is_newer: bool,
    /// Tasks that it has no room for any more.
    overfull: BTreeSet<TaskId>,
}

impl<'a> Work<'a> {
    pub(super) fn new(view: &'a Store, service: &'a Arc<Service>, now: Time) -> Self {
        let template = view.template(&service.id, service.template);
        // Constraints were validated on writing. A text that cannot be parsed matches no node; the
        // scheduler reports that.
        let constraints = template
            .and_then(|template| Constraint::parse_all(&template.spec.placement.constraints).ok());
        let mut work = Self {
            view,
            now,
            service,
            template,
            mounted: Mounted::of_service(view, service),
            is_joined: joins::is_joined(view, service),
            automation: view.automation(service),
            hold: None,
            partial: false,
            job: service
                .spec
                .mode
                .is_job()
                .then(|| service.job.map_or(0, |job| job.iteration)),
            group: 0,
            ops: Vec::new(),
            creates: Vec::new(),
            waiting: Vec::new(),
            retired: BTreeMap::new(),
            moves: Moves::default(),
            vips: None,
            tail: Vec::new(),
            guards: Vec::new(),
            wake: None,
            backlog: None,
            earlier: None,
            kept: None,
            reports: None,
            fetched: None,
            fetches: Asked::new(),
            prepared: BTreeSet::new(),
            constraints,
            seen: BTreeMap::new(),
            differences: BTreeMap::new(),
        };
        if work.is_joined {
            work.automation.to_mut().rebalance = false;
        }
        work.hold = after::hold(&work);
        work
    }

    /// The service whose changes concern this one; inside, none if it does not exist.
    pub(super) fn awaited(&self) -> Option<Option<ServiceId>> {
        let partner = joins::partner(&self.service.spec.task);
        let partner = partner.map(|name| Some(self.view.service_by_name(name)?.id));
        self.hold.as_ref().map(|hold| hold.on).or(partner)
    }

    /// Desired state of a task that may start.
    pub(super) fn goal(&self) -> DesiredState {
        if self.job.is_some() {
            DesiredState::Complete
        } else {
            DesiredState::Running
        }
    }

    /// True while an update or a rollback is in progress.
    pub(super) fn is_updating(&self) -> bool {
        let status = self.service.update_status.as_ref();
        status.is_some_and(|status| status.state.is_in_progress())
    }

    /// Returns the work on the slots beyond the stage, if the service has such slots.
    pub(super) fn kept(&mut self) -> Option<&mut Self> {
        let (view, earlier, now) = (self.view, self.earlier?, self.now);
        Some((self.kept).get_or_insert_with(|| Box::new(Self::new(view, earlier, now))))
    }

    /// True for tasks of a job's earlier iterations.
    pub(super) fn is_past(&self, task: &Task) -> bool {
        self.job
            .is_some_and(|iteration| task.job_iteration != iteration)
    }

    /// Schedules a check at `at`, or keeps an earlier one.
    pub(super) fn wake_at(&mut self, at: Time) {
        self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
    }

    /// State of the node for tasks of this service.
    pub(super) fn verdict(&mut self, node: &NodeId) -> Verdict {
        self.see(node).verdict
    }

    /// True if the node satisfies the service's constraints.
    pub(super) fn fits(&mut self, node: &NodeId) -> bool {
        self.see(node).fits
    }

    /// State of the task's node for this task; none if it has no node. If new constraints of the
    /// service exclude the node, its tasks stay until the update replaces them; if the node has
    /// changed, they leave at once.
    pub(super) fn verdict_of(&mut self, task: &Task) -> Option<Verdict> {
        let is_stale = task.template != self.service.template;
        let has_update = is_stale && !self.service.spec.mode.is_global();
        let seen = self.see(&task.node?);
        let verdict = match seen.verdict {
            Verdict::Fine | Verdict::Unfit if seen.overfull.contains(&task.id) => Verdict::Unfit,
            Verdict::Unfit if has_update && !seen.is_newer => Verdict::Fine,
            verdict => verdict,
        };
        Some(match verdict {
            // It probably still runs, and no other node could take over.
            Verdict::Down if self.is_anchored(task) => Verdict::Fine,
            Verdict::Down if self.view.is_kept_offline(task) && !self.is_displaced(task) => {
                Verdict::Fine
            }
            Verdict::Fine | Verdict::Drained if self.is_displaced(task) => Verdict::Drained,
            Verdict::Drained if self.mounted.is_some() && volumes::awaits_move(self.view, task) => {
                Verdict::Fine
            }
            verdict => verdict,
        })
    }

    /// True if the task has to stop because a volume or a joined task leaves its node, or because it lacks a volume.
    pub(super) fn is_displaced(&self, task: &Task) -> bool {
        (self.mounted.is_some() && volumes::is_displaced(self.view, task))
            || (self.is_joined && together::is_apart(self, task))
            || crate::anonymous::lacks_volumes(self.view, task)
    }

    /// True if a claimed volume keeps the task and its successors on their node.
    pub(super) fn is_anchored(&self, task: &Task) -> bool {
        self.mounted.is_some() && volumes::anchor(self.view, task).is_some()
    }

    /// True if the local data of its node does so.
    pub(super) fn is_tied(&self, task: &Task) -> bool {
        let homes = crate::local_data::Homes::of(self.view, self.service);
        (homes.zip(task.node)).is_some_and(|(homes, node)| homes.tying(task.slot, &node).is_some())
    }

    /// True if the task differs from what its service specifies now. A difference in placement does
    /// not count if its node satisfies the new one.
    pub(super) fn is_stale(&mut self, task: &Task) -> bool {
        if task.template == self.service.template {
            return false;
        }
        let (view, template) = (self.view, self.template);
        let difference = self.differences.entry(task.template);
        let difference = *difference.or_insert_with(|| {
            Difference::of(view.template(&task.service, task.template), template)
        });
        match (difference, task.node.filter(|_| task.is_placed())) {
            (Difference::Placement, Some(node)) => !self.see(&node).fits,
            _ => true,
        }
    }

    /// True if the service's constraints changed since the task was created, and its node does not
    /// satisfy the new ones.
    pub(super) fn is_misplaced(&mut self, task: &Task) -> bool {
        task.template != self.service.template
            && task.node.is_some_and(|node| !self.see(&node).fits)
    }

    fn see(&mut self, id: &NodeId) -> &NodeFacts {
        let (view, constraints) = (self.view, self.constraints.as_deref().unwrap_or_default());
        let written = self.service.meta.version;
        self.seen.entry(*id).or_insert_with(|| {
            let node = view.node(id);
            let fits = node.is_some_and(|node| {
                constraints
                    .iter()
                    .all(|constraint| constraint.matches(node))
            });
            let overfull = node
                .map(|node| nodes::overfull(view, node))
                .unwrap_or_default();
            NodeFacts {
                verdict: Verdict::of(node, fits),
                fits,
                is_newer: node.is_some_and(|node| node.meta.version > written),
                overfull,
            }
        })
    }

    /// Moves the desired state forward. A task that is to be removed is deleted at once if it has
    /// terminated or never had a node.
    pub(super) fn desire(&mut self, task: &Task, desired: DesiredState) {
        let stops = !desired.wants_run();
        let over = !task.status.state.is_live();
        if stops && (!task.is_placed() || (over && desired == DesiredState::Remove)) {
            self.reap(task);
        } else if desired > task.desired {
            self.ops.push((self.group, Op::Desired(task.id, desired)));
            self.release(task, stops);
        }
    }

    /// Marks a terminated task as removed, but keeps its record.
    pub(super) fn retire(&mut self, task: &Task) {
        if task.desired < DesiredState::Remove {
            let removed = Op::Desired(task.id, DesiredState::Remove);
            self.ops.push((self.group, removed));
        }
    }

    /// Deletes the task's record.
    pub(super) fn reap(&mut self, task: &Task) {
        self.ops.push((self.group, Op::Reap(task.id)));
        self.release(task, true);
    }

    /// Sets the status of a task whose worker will not report it.
    pub(super) fn judge(&mut self, task: &Task, judgement: Judgement) {
        if task.is_placed() {
            self.ops.push((self.group, Op::Judge(task.id, judgement)));
        }
    }

    /// Creates a task in the slot; the scheduler chooses its node unless it is set.
    pub(super) fn create(&mut self, create: Create) {
        self.ops.push((
            self.group,
            Op::Create(u32::try_from(self.creates.len()).unwrap_or(u32::MAX)),
        ));
        self.creates.push(create);
    }

    fn release(&mut self, task: &Task, stops: bool) {
        if let Some(node) = task
            .node
            .filter(|_| stops && task.is_placed() && task.is_runnable())
        {
            *self.retired.entry(node).or_default() += 1;
        }
    }
}

impl Create {
    /// Creates a task for the slot, without a node.
    pub(super) fn new(slot: u32, desired: DesiredState) -> Self {
        Self {
            slot,
            desired,
            restart_at: None,
            replaces: None,
            attempts: 0,
            node: None,
            claim: None,
            addresses: Vec::new(),
            reason: None,
        }
    }

    /// True until the scheduler has found a node, or a reason to wait.
    pub(super) fn needs_node(&self) -> bool {
        self.node.is_none() && self.reason.is_none()
    }
}
