//! One slot: its state, and the next step towards its goal.
//!
//! Owns: replacing tasks (restart, update, node problems) and starting successors.
//! Invariants: S1 after a step at most one task of a slot is wanted, except for the old task of a
//! `start-first` update or drain, or of a move (`rebalance.rs`), which runs until its successor
//! does; S2 any other successor starts when its predecessor has terminated, is unreachable
//! or overdue; S3 a task that runs is replaced for its template only as far as the update's budget allows.
//! ```text
//!   wanted ──ends──────────> shutdown + successor (ready, after the delay) ──> running
//!   wanted ──old template──> shutdown + successor (ready, when it is over)  ──> running
//!                       └──> successor (running at once) ──runs──> shutdown    (start-first)
//!   wanted ──node is down──> shutdown + successor (running at once), unless a claimed volume is there
//!                            or the service keeps its tasks offline
//! ```

use super::filter::Pipeline;
use super::nodes::Verdict;
use super::restart::{self, After, Cause};
use super::work::{Create, Judgement, Work};
use super::{drain, history, overlap::Overlap, rebalance, update::Rollout};
use std::cmp::Reverse;
use std::sync::Arc;
use wsw_api::id::{NodeId, TaskId};
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::time::{Nanos, SECOND};

/// Interval at which an update looks again whether a node has what its new tasks need.
const LACK_INTERVAL: Nanos = 5 * SECOND;

/// State of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// It has a wanted task.
    Wanted,
    /// Occupied without a wanted task: the policy allows no successor of its newest task, or its
    /// part of a job is complete.
    Settled,
    /// It has only history.
    Empty,
}

/// Determines the state of the slot.
pub(super) fn kind(work: &mut Work<'_>, tasks: &[&Arc<Task>]) -> Kind {
    if is_done(work, tasks) {
        return Kind::Settled;
    }
    if tasks.iter().any(|task| task.desired.wants_run()) {
        return Kind::Wanted;
    }
    let newest = tasks
        .iter()
        .filter(|task| task.desired != DesiredState::Remove)
        .max_by_key(|task| (task.meta.created_at, task.id));
    let Some(task) = newest else {
        return Kind::Empty;
    };
    // A slot that the stages have not reached has the restart policy of its own version.
    let is_kept = work.earlier.is_some() && work.is_stale(task);
    let restarts = |work: &Work<'_>| restart::should_restart(work, tasks, task, Cause::of(task));
    let kept = is_kept.then(|| work.kept().map(|kept| restarts(kept)));
    match kept.flatten().unwrap_or_else(|| restarts(work)) {
        true => Kind::Empty,
        false => Kind::Settled,
    }
}

/// True when the slot's part of a job is complete.
fn is_done(work: &Work<'_>, tasks: &[&Arc<Task>]) -> bool {
    work.job.is_some()
        && tasks
            .iter()
            .any(|task| task.status.state == TaskState::Complete)
}

/// Decision about the wanted task.
enum Next {
    Stays,
    Replaced(Create),
    /// Stays until its successor runs.
    Joined(Create),
    /// Removed without a successor.
    Goes,
}

/// Occupant of a slot after a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occupant {
    /// No task that runs or is to run.
    Nothing,
    /// The previous task.
    Kept,
    /// A new task.
    Renewed,
}

/// Plans the next step of a slot. `home` is the node of a global service's task.
pub(super) fn step<'a>(
    work: &mut Work<'a>,
    tasks: &[&'a Arc<Task>],
    home: Option<NodeId>,
    rollout: &mut Rollout,
) -> Occupant {
    let mut wanted: Vec<&'a Arc<Task>> = tasks
        .iter()
        .copied()
        .filter(|task| task.desired.wants_run())
        .collect();
    if is_done(work, tasks) {
        // An unreachable node returned and reported completion: other tasks of the slot are not
        // needed.
        wanted
            .iter()
            .filter(|task| task.status.state.is_live())
            .for_each(|task| work.desire(task, DesiredState::Shutdown));
        clean(work, tasks);
        return Occupant::Nothing;
    }
    wanted.sort_by_cached_key(|task| rank(work, task));
    let draining = drain::successor(work, &mut wanted);
    let moving = draining.or_else(|| rebalance::successor(work, &mut wanted));
    let mut held = Occupant::Nothing;
    if let Some((current, extra)) = wanted.split_first() {
        let overlapping = moving.or_else(|| overlapping(work, current, extra, home, rollout));
        for task in extra {
            if overlapping == Some(task.id) {
                continue;
            }
            if task.status.state.is_live() && work.verdict_of(task) == Some(Verdict::Unfit) {
                work.judge(task, Judgement::Unfit);
            }
            work.desire(task, DesiredState::Shutdown);
        }
        // The successor does not wait for the end of a task that serves in the meantime.
        let others: Vec<&'a Arc<Task>> = tasks
            .iter()
            .copied()
            .filter(|task| overlapping != Some(task.id))
            .collect();
        let next = match draining {
            Some(_) => Next::Stays,
            None => advance(work, &others, current, home, rollout),
        };
        match next {
            Next::Stays => held = Occupant::Kept,
            Next::Goes => {}
            Next::Replaced(create) | Next::Joined(create) => {
                held = Occupant::Renewed;
                work.create(Create {
                    node: home,
                    ..create
                });
            }
        }
    }
    clean(work, tasks);
    held
}

/// Returns the old task of a `start-first` update that continues to serve: the slot's new task does
/// not run yet, has to leave its node already, or has not been judged while no other old one runs.
fn overlapping(
    work: &mut Work<'_>,
    current: &Task,
    extra: &[&Arc<Task>],
    home: Option<NodeId>,
    rollout: &mut Rollout,
) -> Option<TaskId> {
    if !rollout.starts_first() || work.is_stale(current) {
        return None;
    }
    let has_to_leave = (work.verdict_of(current)).is_some_and(|it| it != Verdict::Fine);
    let serves = |task: &&&Arc<Task>| task.status.state == TaskState::Running;
    let old = extra.iter().find(serves)?;
    let has_taken_over = current.status.state == TaskState::Running && !has_to_leave;
    if has_taken_over && !rollout.is_on_trial(work, current) && !rollout.is_last_good(work, old) {
        return None;
    }
    if work.verdict_of(old) != Some(Verdict::Fine) {
        return None;
    }
    // Without a node, the new task may be waiting for the room of the old one.
    let is_blocked = !current.is_placed()
        && matches!(
            rollout.room.overlap(work, old, home),
            Overlap::Impossible(_)
        );
    (!is_blocked).then_some(old.id)
}

/// Creates a task in a slot that has only history.
pub(super) fn refill(work: &mut Work<'_>, tasks: &[&Arc<Task>], slot: u32, home: Option<NodeId>) {
    let create = restart::first(work, tasks, slot);
    work.create(Create {
        node: home,
        ..create
    });
    clean(work, tasks);
}

/// True if new tasks can be created: for a global service its node must accept them.
fn takes_tasks(work: &Work<'_>, home: Option<NodeId>) -> bool {
    home.is_none_or(|home| {
        work.view
            .node(&home)
            .is_some_and(|node| super::nodes::takes_tasks(node))
    })
}

/// Order in which one of several wanted tasks is kept: current template, alive, placed, most
/// advanced state, oldest.
fn rank(work: &mut Work<'_>, task: &Task) -> impl Ord + use<> {
    let stale = work.is_stale(task);
    (
        stale,
        !task.status.state.is_live(),
        !task.is_placed(),
        Reverse(task.status.state),
        task.meta.created_at,
        task.id,
    )
}

/// Decides about the wanted task.
fn advance<'a>(
    work: &mut Work<'a>,
    tasks: &[&'a Arc<Task>],
    task: &'a Arc<Task>,
    home: Option<NodeId>,
    rollout: &mut Rollout,
) -> Next {
    let replaced = |create: Option<Create>| create.map_or(Next::Goes, Next::Replaced);
    // A task without a node never ran: replacing it needs no budget.
    let is_due = work.is_stale(task) && (rollout.allows(work.group) || !task.is_placed());
    if !task.status.state.is_live() {
        if let Some(at) = restart::rests_until(work, task).filter(|_| !is_due) {
            work.wake_at(at);
            return Next::Stays;
        }
        if !work.is_stale(task) {
            rollout.record_exit(work, task);
        }
        work.desire(task, DesiredState::Shutdown);
        return replaced(after_end(work, tasks, task, home, is_due));
    }
    match work.verdict_of(task) {
        // A global service's task on a paused or unknown node cannot be replaced there, and
        // continues unchanged.
        Some(Verdict::Fine) | None if is_due && takes_tasks(work, home) => {
            update(work, tasks, task, home, rollout)
        }
        // New constraints of the service remove a global task from a paused node too; new labels of
        // the node do not.
        Some(Verdict::Fine) if home.is_some() && work.is_misplaced(task) => {
            work.desire(task, DesiredState::Shutdown);
            Next::Goes
        }
        Some(Verdict::Fine) | None => {
            stay(work, tasks, task);
            Next::Stays
        }
        Some(_) if drain::starts_first(work, task) => {
            // No event follows if the successor finds no node.
            work.wake_at(work.now);
            Next::Joined(restart::beside(work, task))
        }
        Some(trouble) => replaced(leave(work, tasks, task, trouble, home)),
    }
}

/// Replaces a task of an old template, in the order that the update asks for.
fn update<'a>(
    work: &mut Work<'a>,
    tasks: &[&'a Arc<Task>],
    task: &'a Arc<Task>,
    home: Option<NodeId>,
    rollout: &mut Rollout,
) -> Next {
    if rollout.starts_first() && task.status.state == TaskState::Running {
        match rollout.room.overlap(work, task, home) {
            Overlap::Possible => return Next::Joined(restart::beside(work, task)),
            Overlap::Later => {
                stay(work, tasks, task);
                return Next::Stays;
            }
            Overlap::Impossible(_) => {}
        }
    }
    if let Some(lack) = lack_of_successor(work, task, home) {
        rollout.hold_for(format!("waits for a node, for lack of {lack}"));
        work.wake_at(work.now.after(LACK_INTERVAL));
        stay(work, tasks, task);
        return Next::Stays;
    }
    if rollout.is_last_good(work, task) || rollout.awaits_images(work, task) {
        stay(work, tasks, task);
        return Next::Stays;
    }
    work.desire(task, DesiredState::Shutdown);
    Next::Replaced(restart::successor(work, tasks, task, After::Stop))
}

/// Returns what all nodes lack on which the successor of a running task could start.
fn lack_of_successor(work: &Work<'_>, task: &Task, home: Option<NodeId>) -> Option<String> {
    let is_running = task.status.state == TaskState::Running;
    let (view, template) = (work.view, work.template.filter(|_| is_running)?);
    let pipeline = Pipeline::new(view, template);
    match home.or(task.node.filter(|_| work.is_anchored(task))) {
        Some(only) => pipeline.common_lack(view.node(&only).into_iter()),
        None => pipeline.common_lack(view.nodes()),
    }
}

/// Decides about the successor of a terminated task. `is_due`: the update replaces it now, whatever the
/// restart policy says.
fn after_end(
    work: &mut Work<'_>,
    tasks: &[&Arc<Task>],
    task: &Task,
    home: Option<NodeId>,
    is_due: bool,
) -> Option<Create> {
    if !takes_tasks(work, home) || home.is_some_and(|home| work.verdict(&home) != Verdict::Fine) {
        return None;
    }
    if is_due {
        return Some(restart::successor(work, tasks, task, After::End));
    }
    let cause = Cause::of(task);
    if !restart::should_restart(work, tasks, task, cause) {
        return None;
    }
    // A wanted task that shut down without a request counts no attempt, but its successor waits for
    // the delay.
    let after = match cause {
        Cause::Task => After::Delay { counts: true },
        Cause::Node if restart::has_followed(work, task) => After::End,
        Cause::Node if task.status.state == TaskState::Shutdown => After::Delay { counts: false },
        Cause::Node => After::End,
    };
    Some(restart::successor(work, tasks, task, after))
}

/// Keeps the task, which may still wait for a node or for its start time.
fn stay<'a>(work: &mut Work<'a>, tasks: &[&Arc<Task>], task: &'a Arc<Task>) {
    if !task.is_placed() {
        work.waiting.push((work.group, task));
    }
    if task.desired == DesiredState::Ready {
        match restart::waits_until(work, tasks, task) {
            Some(at) => work.wake_at(at),
            None => work.desire(task, work.goal()),
        }
    }
}

/// Replaces a task because of its node. The node is the slot of a global service, so its task
/// gets a successor only if it stops for lack of a volume.
fn leave(
    work: &mut Work<'_>,
    tasks: &[&Arc<Task>],
    task: &Task,
    trouble: Verdict,
    home: Option<NodeId>,
) -> Option<Create> {
    let judgement = match trouble {
        Verdict::Unfit => Some(Judgement::Unfit),
        _ => history::lost(work, task),
    };
    if let Some(judgement) = judgement {
        work.judge(task, judgement);
    }
    work.desire(task, DesiredState::Shutdown);
    // Neither an update nor a move ends a service, whatever its restart policy.
    let is_asked_for = work.is_stale(task) || work.is_displaced(task);
    let loses_slot = home.is_some() && !crate::anonymous::lacks_volumes(work.view, task);
    if loses_slot || !(is_asked_for || restart::should_restart(work, tasks, task, Cause::Node)) {
        return None;
    }
    // A task with a judgement has terminated. On a drained node it has to stop first.
    Some(restart::successor(
        work,
        tasks,
        task,
        if judgement.is_none() {
            After::Stop
        } else {
            After::End
        },
    ))
}

/// Cleans up the history: removes terminated tasks that are to be removed, sets the status of those
/// whose node will never report it, and applies the history limit.
pub(super) fn clean(work: &mut Work<'_>, tasks: &[&Arc<Task>]) {
    for task in tasks.iter().filter(|task| !task.desired.wants_run()) {
        match history::lost(work, task) {
            Some(judgement) if task.desired != DesiredState::Remove => work.judge(task, judgement),
            Some(_) => work.reap(task),
            None if task.desired == DesiredState::Remove => work.desire(task, DesiredState::Remove),
            None => {}
        }
    }
    history::trim(work, tasks);
}

/// Removes all tasks of a slot that is not wanted any more.
pub(super) fn drop_all(work: &mut Work<'_>, tasks: &[&Arc<Task>]) {
    let record = record_of_wake(work, tasks);
    for task in tasks {
        if record == Some(task.id) {
            work.retire(task);
        } else if history::lost(work, task).is_some() {
            work.reap(task);
        } else {
            work.desire(task, DesiredState::Remove);
        }
    }
}

/// Returns the task that shows in `service ps` why a service sleeps although it was woken: the last
/// one that terminated, if possible with an error. It is deleted when the service wakes.
fn record_of_wake(work: &Work<'_>, tasks: &[&Arc<Task>]) -> Option<TaskId> {
    work.view.wake_failure(work.service)?;
    let exited = tasks
        .iter()
        .filter(|task| task.is_placed() && !task.status.state.is_live());
    let last = exited.max_by_key(|task| {
        let has_error = !task.status.err.is_empty();
        (has_error, task.meta.created_at, task.id)
    });
    last.map(|task| task.id)
}
