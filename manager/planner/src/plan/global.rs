//! Global services and jobs: one task on each eligible node.
//!
//! Owns: the choice of nodes. A node is the slot: its task is replaced there or not at all. A job's
//! task is not started again once it is complete there. Tasks of earlier iterations are deleted;
//! with a schedule they are its history. Paused nodes keep their task and get no new one; a node
//! that is down, drained or no longer fits loses it.

use super::backlog::Backlog;
use super::nodes::{Verdict, takes_tasks};
use super::slot::{self, Kind};
use super::update::{Rollout, SlotTasks};
use super::work::Work;
use super::{Dirty, cron, job};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::id::NodeId;
use wsw_api::task::{DesiredState, Task};

/// Slot number of global tasks.
pub(super) const SLOT: u32 = 0;
/// Most nodes that are planned without the others. Finding a node's task looks at all tasks there.
const MAX_SINGLE_NODES: usize = 512;

pub(super) fn reconcile(work: &mut Work<'_>) {
    let view = work.view;
    let mut by_node: BTreeMap<Option<NodeId>, Vec<&Arc<Task>>> = BTreeMap::new();
    for task in view.tasks_of_service(&work.service.id) {
        by_node.entry(task.node).or_default().push(task);
    }
    for task in by_node.remove(&None).unwrap_or_default() {
        work.desire(task, DesiredState::Remove);
    }
    for node in view.nodes() {
        by_node.entry(Some(node.id)).or_default();
    }
    let nodes: Vec<Home<'_>> = (0..)
        .zip(by_node)
        .filter_map(|(group, (home, tasks))| Some(Home::new(work, group, home?, tasks)))
        .collect();
    let mut rollout = if cron::is_scheduled(work) {
        // An update applies from the next run on.
        Rollout::without_budget()
    } else {
        let free = nodes.iter().filter(|home| home.kind == Kind::Empty);
        Rollout::begin_in_stage(work, &occupied(&nodes), free.map(Home::slot_tasks))
    };
    rollout.backlog.homes = nodes.iter().map(|home| home.node).collect();
    step_all(work, &nodes, &mut rollout);
    rollout.conclude(work);
}

/// Plans the nodes that have changed, whose task has, or whose task waits for room. Returns false if the
/// whole service must be planned instead, because an update begins or ends.
pub(super) fn reconcile_nodes(
    work: &mut Work<'_>,
    dirty: &Dirty,
    backlog: Option<&Backlog>,
) -> bool {
    let waiting = work.view.waiting_tasks(work.service.id);
    let changed = dirty.homes.iter().chain(&dirty.nodes).copied().map(Some);
    let nodes = changed.chain(waiting.map(|task| task.node));
    let Some(nodes) = nodes.collect::<Option<BTreeSet<NodeId>>>() else {
        return false;
    };
    if work.is_updating() {
        return backlog.is_some_and(|backlog| continue_update(work, &nodes, backlog).is_some());
    }
    let Some(homes) = single_homes(work, (0..).zip(nodes).collect()) else {
        return false;
    };
    let mut rollout = Rollout::begin(work, &occupied(&homes));
    if !rollout.backlog.outdated.is_empty() {
        return false;
    }
    step_all(work, &homes, &mut rollout);
    true
}

/// Plans these nodes, those that are due in the backlog, and the next ones that the budget allows.
fn continue_update<'a>(
    work: &mut Work<'a>,
    nodes: &BTreeSet<NodeId>,
    backlog: &Backlog,
) -> Option<()> {
    let mut groups: BTreeSet<u32> = backlog.due(work.now).collect();
    for node in nodes {
        groups.insert(u32::try_from(backlog.homes.binary_search(node).ok()?).ok()?);
    }
    let homes_of = |work: &mut Work<'a>, groups: &BTreeSet<u32>| {
        let node = |group: &u32| Some((*group, *backlog.homes.get(usize::try_from(*group).ok()?)?));
        single_homes(work, groups.iter().map(node).collect::<Option<_>>()?)
    };
    let mut homes = homes_of(work, &groups)?;
    let mut rest = backlog.clone();
    groups.iter().for_each(|group| rest.remove(*group));
    let mut rollout = Rollout::resume(work, &occupied(&homes), rest);
    if rollout.backlog.is_empty() || work.hold.is_some() {
        return None;
    }
    homes.extend(homes_of(work, &(&rollout.allowed - &groups))?);
    homes.sort_by_key(|home| home.group);
    step_all(work, &homes, &mut rollout);
    (rollout.room.obstacle.is_none()).then(|| rollout.conclude(work))
}

/// Finds the tasks on these nodes, each with its group; none if the nodes are too many.
fn single_homes<'a>(work: &mut Work<'a>, nodes: Vec<(u32, NodeId)>) -> Option<Vec<Home<'a>>> {
    let (view, service, is_few) = (work.view, work.service.id, nodes.len() <= MAX_SINGLE_NODES);
    let home = |(group, node)| {
        let tasks = view.tasks_on_node(&node);
        let own = tasks.filter(|task| task.service == service).collect();
        Home::new(work, group, node, own)
    };
    is_few.then(|| nodes.into_iter().map(home).collect())
}

fn occupied<'t, 'a>(homes: &'t [Home<'a>]) -> Vec<SlotTasks<'t, 'a>> {
    let occupied = homes.iter().filter(|home| home.kind != Kind::Empty);
    occupied.map(Home::slot_tasks).collect()
}

fn step_all<'a>(work: &mut Work<'a>, homes: &[Home<'a>], rollout: &mut Rollout) {
    for home in homes {
        rollout.visit(work, home.group, |work, rollout| step(work, home, rollout));
    }
}

/// Tasks of the service on one node.
struct Home<'a> {
    group: u32,
    node: NodeId,
    /// Tasks of a job's earlier iterations.
    past: Vec<&'a Arc<Task>>,
    tasks: Vec<&'a Arc<Task>>,
    kind: Kind,
}

impl<'a> Home<'a> {
    fn new(work: &mut Work<'_>, group: u32, node: NodeId, tasks: Vec<&'a Arc<Task>>) -> Self {
        let (past, tasks): (Vec<_>, Vec<_>) =
            tasks.into_iter().partition(|task| work.is_past(task));
        let kind = slot::kind(work, &tasks);
        Self {
            group,
            node,
            past,
            tasks,
            kind,
        }
    }

    fn slot_tasks(&self) -> SlotTasks<'_, 'a> {
        SlotTasks {
            group: self.group,
            tasks: &self.tasks,
            home: Some(self.node),
        }
    }
}

fn step<'a>(work: &mut Work<'a>, home: &Home<'a>, rollout: &mut Rollout) {
    let tasks = home.tasks.as_slice();
    let node = work.view.node(&home.node);
    if cron::is_scheduled(work) && node.is_some() {
        job::retire_past(work, &home.past, tasks.len());
    } else {
        slot::drop_all(work, &home.past);
    }
    let is_free = home.kind == Kind::Empty;
    let is_finished = home.kind == Kind::Settled && rollout.allows(home.group);
    // A terminated task that waits for its delay is not needed if its node was removed.
    let is_over = || tasks.iter().all(|task| !task.status.state.is_live());
    if node.is_none() && (is_free || is_over()) {
        slot::drop_all(work, tasks);
    } else if (is_free || is_finished)
        && node.is_some_and(|node| takes_tasks(node))
        && work.verdict(&home.node) == Verdict::Fine
    {
        slot::refill(work, tasks, SLOT, Some(home.node));
    } else {
        slot::step(work, tasks, Some(home.node), rollout);
    }
}
