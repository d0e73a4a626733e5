//! Global services and jobs: one task on each eligible node.
//!
//! Owns: the choice of nodes. A node is the slot: its task is replaced there or not at all. A job's
//! task is not started again once it is complete there. Tasks of earlier iterations are deleted;
//! with a schedule they are its history. Paused nodes keep their task and get no new one; a node
//! that is down, drained or no longer fits loses it.

use super::nodes::{Verdict, takes_tasks};
use super::slot::{self, Kind};
use super::update::{Rollout, SlotTasks};
use super::work::Work;
use super::{cron, job};
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::id::NodeId;
use wsw_api::task::{DesiredState, Task};

/// Slot number of global tasks.
const SLOT: u32 = 0;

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
    let occupied = nodes.iter().filter(|node| node.kind != Kind::Empty);
    let slots: Vec<SlotTasks<'_, '_>> = occupied.map(Home::slot_tasks).collect();
    let mut rollout = if cron::is_scheduled(work) {
        // An update applies from the next run on.
        Rollout::of_job()
    } else {
        Rollout::begin(work, &slots)
    };
    for node in &nodes {
        work.group = node.group;
        step(work, node, &mut rollout);
    }
    rollout.conclude(work);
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
