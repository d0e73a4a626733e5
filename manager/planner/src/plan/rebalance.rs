//! Rebalancing (label `wsw.rebalance`): tasks of a replicated service move when nodes return or
//! join.
//!
//! Owns: the choice of tasks and nodes, and the state of a move. A move is a second task in the
//! slot, on another node, that names the first one as its predecessor; the first one stops when the
//! second one runs.
//! Invariants: the number of ready replicas never falls because of a move, whatever the order of
//! updates; at most the update's parallelism moves at a time, with its delay in between; a move
//! passes all filters of the scheduler. It evens out the branches of the placement preferences, or
//! the nodes of one branch, by more than one task, so a series of moves ends. A node on which the
//! service failed recently gets none. Updates and tasks that do not run yet come first.

use super::addresses::Addresses;
use super::nodes::{Table, Verdict, takes_tasks};
use super::restart;
use super::schedule::{Batch, label};
use super::update::SlotTasks;
use super::work::Work;
use crate::Store;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::id::{NodeId, ServiceId, TaskId};
use wsw_api::labels::REBALANCE;
use wsw_api::object::Service;
use wsw_api::task::{Task, TaskState};

/// Moves that one plan begins, whatever the parallelism: each one is a search through all nodes. The
/// next ones follow when these tasks run.
const MOVES_PER_PLAN: usize = 100;

/// Tasks of a service that may move now.
#[derive(Default)]
pub(super) struct Moves<'a> {
    /// Number of moves that may begin.
    pub(super) free: usize,
    /// Running tasks, each with its group.
    tasks: Vec<(u32, &'a Arc<Task>)>,
    /// Nodes of tasks whose successors are starting elsewhere: they do not count there any more.
    left: Vec<NodeId>,
}

/// Services that may move tasks when a node changes.
pub(super) fn services(view: &Store) -> impl Iterator<Item = ServiceId> + '_ {
    let has_label = |service: &&Arc<Service>| {
        let labels = &service.spec.annotations.labels;
        labels.contains_key(REBALANCE)
    };
    view.services().filter(has_label).map(|service| service.id)
}

/// Returns the successor that is starting on another node while `wanted`, the tasks of one slot by
/// rank, contains its predecessor. Once it can take over, it gets the first rank instead.
pub(super) fn successor(work: &mut Work<'_>, wanted: &mut [&Arc<Task>]) -> Option<TaskId> {
    if !work.automation.rebalance || work.service.spec.mode.is_global() {
        return None;
    }
    let at = wanted.iter().position(|new| {
        let mut others = wanted.iter();
        others.any(|old| new.replaces == Some(old.id))
    })?;
    let new: &Arc<Task> = wanted.get(at)?;
    let old: &Arc<Task> = wanted.iter().find(|old| new.replaces == Some(old.id))?;
    let is_sound = new.status.state.is_live() && work.verdict_of(new) == Some(Verdict::Fine);
    if !is_sound || work.is_stale(new) || work.is_stale(old) {
        return None;
    }
    let serves = old.status.state == TaskState::Running;
    if serves && work.verdict_of(old) == Some(Verdict::Fine) && !is_running(new) {
        return Some(new.id);
    }
    if let Some(first) = wanted.get_mut(..=at) {
        first.rotate_right(1);
    }
    None
}

/// Finds the tasks that may move. `slots` are the occupied ones; the steps of this plan are known.
pub(super) fn prepare<'a>(work: &mut Work<'a>, slots: &[SlotTasks<'_, 'a>]) {
    let is_incomplete = !work.creates.is_empty() || !work.waiting.is_empty();
    if !work.automation.rebalance || work.is_updating() || is_incomplete {
        return;
    }
    let config = work.service.spec.update.unwrap_or_default();
    let mut busy = 0;
    let mut moves = Moves::default();
    for slot in slots {
        let wanted = slot.tasks.iter().filter(|task| task.is_runnable());
        let (running, starting): (Vec<&'a Arc<Task>>, Vec<&'a Arc<Task>>) =
            wanted.copied().partition(|task| is_running(task));
        let newest = running
            .iter()
            .max_by_key(|task| (task.meta.created_at, task.id));
        let Some(task) = newest.copied() else {
            if starting.is_empty() {
                // The restart policy allows no successor.
                continue;
            }
            return;
        };
        if work.is_stale(task) {
            // An update replaces it, or was paused by a failure.
            return;
        }
        if !starting.is_empty() {
            busy += 1;
            moves.left.extend(task.node);
            continue;
        }
        let rests_until = task.running_at.unwrap_or(task.meta.updated_at);
        let rests_until = rests_until.after(config.delay);
        if task.replaces.is_some() && task.restart_at.is_none() && rests_until > work.now {
            busy += 1;
            work.wake_at(rests_until);
        }
        if !work.is_anchored(task) && !work.is_tied(task) {
            moves.tasks.push((slot.group, task));
        }
    }
    let parallelism = match config.parallelism {
        0 => usize::MAX,
        parallelism => usize::try_from(parallelism).unwrap_or(usize::MAX),
    };
    moves.free = parallelism.saturating_sub(busy).min(MOVES_PER_PLAN);
    work.moves = moves;
}

/// Begins the moves that even out the service.
pub(super) fn begin<'a>(
    view: &'a Store,
    work: &mut Work<'a>,
    table: &mut Table<'a>,
    addresses: &mut Addresses<'a>,
) {
    let mut moves = std::mem::take(&mut work.moves);
    let Some(template) = work.template else {
        return;
    };
    if !template.spec.resources.generic.is_empty() {
        table.count_generic(view);
    }
    let mut batch = Batch::new(view, work, template, table);
    for node in &moves.left {
        batch.leave(*node, table);
    }
    for _ in 0..moves.free {
        let Some((from, to)) = Balance::new(&batch, table, &moves).best() else {
            return;
        };
        let on_node = |(_, task): &(u32, &Arc<Task>)| task.node == Some(from);
        let Some(at) = moves.tasks.iter().position(on_node) else {
            return;
        };
        let Ok(spot) = batch.fit(to, table, addresses) else {
            return;
        };
        let (group, task) = moves.tasks.remove(at);
        let mut create = restart::beside(work, task);
        create.attempts = task.attempts;
        spot.fill(&mut create);
        work.group = group;
        work.create(create);
        batch.leave(from, table);
    }
}

fn is_running(task: &Task) -> bool {
    task.status.state == TaskState::Running
}

/// One node in the search for a move.
struct Site<'t> {
    node: NodeId,
    /// Values of the labels in the placement preferences.
    values: Vec<Cow<'t, str>>,
    /// Tasks of the service.
    copies: u32,
    /// A task may leave it.
    gives: bool,
    /// It takes another task.
    takes: bool,
}

/// Distribution of a service's tasks over all nodes.
struct Balance<'t> {
    sites: Vec<Site<'t>>,
}

impl<'t> Balance<'t> {
    fn new(batch: &Batch<'t>, table: &Table<'t>, moves: &Moves<'_>) -> Self {
        let movable: BTreeSet<NodeId> = moves
            .tasks
            .iter()
            .filter_map(|(_, task)| task.node)
            .collect();
        let sites = table.rows.iter().enumerate().map(|(at, row)| {
            let spread = &batch.template.spec.placement.spread;
            Site {
                node: row.node.id,
                values: spread.iter().map(|name| label(row.node, name)).collect(),
                copies: batch.copies_at(at),
                gives: movable.contains(&row.node.id) && takes_tasks(row.node),
                takes: batch.accepts(at, row),
            }
        });
        Self {
            sites: sites.collect(),
        }
    }

    /// Node to take a task from, and node to start its successor on.
    fn best(&self) -> Option<(NodeId, NodeId)> {
        find(&self.sites.iter().collect::<Vec<_>>(), 0)
    }
}

/// Compares the branches of one level of the preferences, then the nodes within each branch: a move
/// never makes a higher level less even.
fn find(sites: &[&Site<'_>], level: usize) -> Option<(NodeId, NodeId)> {
    let mut branches: BTreeMap<&str, Vec<&Site<'_>>> = BTreeMap::new();
    for site in sites {
        let Some(value) = site.values.get(level) else {
            return between(sites.iter().map(std::slice::from_ref));
        };
        branches.entry(value).or_default().push(site);
    }
    between(branches.values().map(Vec::as_slice)).or_else(|| {
        let mut branches = branches.values();
        branches.find_map(|branch| find(branch, level + 1))
    })
}

/// Move from the fullest group to the emptiest one, if they differ by more than one task.
fn between<'s, 't: 's>(
    groups: impl Iterator<Item = &'s [&'s Site<'t>]> + Clone,
) -> Option<(NodeId, NodeId)> {
    let copies = |group: &&[&Site<'_>]| group.iter().map(|site| site.copies).sum::<u32>();
    let givers = groups.clone();
    let fullest = givers
        .filter(|group| group.iter().any(|site| site.gives))
        .max_by_key(copies)?;
    let emptiest = groups
        .filter(|group| group.iter().any(|site| site.takes))
        .min_by_key(copies)?;
    if copies(&fullest) <= copies(&emptiest) + 1 {
        return None;
    }
    let from = fullest.iter().filter(|site| site.gives);
    let to = emptiest.iter().filter(|site| site.takes);
    let from = from.max_by_key(|site| site.copies)?;
    let to = to.min_by_key(|site| site.copies)?;
    Some((from.node, to.node))
}
