//! Derives the progress lines of a service: overall counts, and a line for each slot or node.

use std::collections::{BTreeMap, BTreeSet};

use wsw_engine_types::{node::Node, service::Service, task::Task};

use super::display::{Display, Line};
use crate::{errors::Error, format::short_id};

/// Task states in the order in which a task passes them.
const STATES: [&str; 13] = [
    "new",
    "allocated",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "starting",
    "running",
    "complete",
    "shutdown",
    "failed",
    "rejected",
];
const RUNNING: usize = 9;
const COMPLETE: usize = 10;
/// Maximum number of tasks with a line of their own.
const MOST_LINES: u64 = 20;
/// Length of the longest displayed state, which aligns the bars.
const STATE_WIDTH: usize = 9;

/// Progress of one service, by its mode.
pub enum Updater {
    Replicated {
        slots: BTreeMap<u64, u64>,
        started: bool,
        done: bool,
    },
    Global {
        started: bool,
        done: bool,
    },
    ReplicatedJob {
        started: bool,
    },
    GlobalJob {
        nodes: Option<BTreeSet<String>>,
    },
}

/// Returns the position of a state in the order; 0 for an unknown state.
fn state_rank(state: &str) -> usize {
    STATES
        .iter()
        .position(|name| *name == state)
        .map_or(0, |at| at + 1)
}

fn is_running(task: &Task) -> bool {
    state_rank(task.desired()) <= RUNNING && state_rank(task.status().state()) == RUNNING
}

/// Progress at one time.
#[derive(Debug, PartialEq, Eq)]
pub struct Progress {
    /// Running tasks, or completed ones of a job.
    pub done: usize,
    pub has_converged: bool,
}

/// Result while the planner has not created the tasks yet.
const WAITING: Progress = Progress {
    done: 0,
    has_converged: false,
};

impl Progress {
    fn of(done: usize, total: u64) -> Progress {
        Progress {
            done,
            has_converged: done as u64 == total,
        }
    }
}

impl Updater {
    pub fn of(service: &Service) -> Result<Updater, Error> {
        let mode = service.spec().mode();
        if mode.replicated().replicas.is_some() {
            return Ok(Updater::Replicated {
                slots: BTreeMap::new(),
                started: false,
                done: false,
            });
        }
        if mode.global.is_some() {
            return Ok(Updater::Global {
                started: false,
                done: false,
            });
        }
        if mode.replicated_job.is_some() {
            return Ok(Updater::ReplicatedJob { started: false });
        }
        if mode.global_job.is_some() {
            return Ok(Updater::GlobalJob { nodes: None });
        }
        Err(Error::plain("unrecognized service mode"))
    }

    /// Shows the current state.
    pub fn update(
        &mut self,
        service: &Service,
        tasks: &[Task],
        nodes: &[Node],
        rollback: bool,
        display: &mut Display,
    ) -> Result<Progress, Error> {
        let active: BTreeSet<&str> = nodes
            .iter()
            .filter(|node| node.status().state() != "down")
            .map(|node| node.id())
            .collect();
        let mode = service.spec().mode();
        match self {
            Updater::Replicated {
                slots,
                started,
                done,
            } => {
                // A service that follows its load may have another number than its specification.
                let in_force = service.scale_status().replicas;
                let replicas = in_force
                    .or(mode.replicated().replicas)
                    .ok_or_else(|| Error::plain("no replica count"))?;
                replicated(
                    slots,
                    started,
                    done,
                    replicas,
                    &by_slot(tasks, &active),
                    rollback,
                    display,
                )
            }
            Updater::Global { started, done } => {
                global(started, done, tasks, &active, rollback, display)
            }
            Updater::ReplicatedJob { started } => {
                let iteration = service.job_status().iteration().index();
                let job = mode.replicated_job();
                replicated_job(
                    started,
                    job.total_completions.unwrap_or(1),
                    job.max_concurrent.unwrap_or(1),
                    &of_iteration(tasks, iteration),
                    display,
                )
            }
            Updater::GlobalJob { nodes } => global_job(
                nodes,
                &of_iteration(tasks, service.job_status().iteration().index()),
                tasks.is_empty() && !active.is_empty(),
                display,
            ),
        }
    }
}

fn overall(done: usize, total: u64, rollback: bool, display: &mut Display) -> Result<(), Error> {
    let prefix = if rollback {
        "rolling back update: "
    } else {
        ""
    };
    display.show(Line::action(
        "overall progress",
        format!("{prefix}{done} out of {total} tasks"),
    ))
}

fn replicated(
    slots: &mut BTreeMap<u64, u64>,
    started: &mut bool,
    done: &mut bool,
    replicas: u64,
    tasks: &BTreeMap<u64, &Task>,
    rollback: bool,
    display: &mut Display,
) -> Result<Progress, Error> {
    if !*started {
        overall(0, replicas, rollback, display)?;
        if replicas <= MOST_LINES {
            for slot in 1..=replicas {
                display.show(Line::action(format!("{slot}/{replicas}"), " "))?;
            }
        }
        *started = true;
    }
    *done = *done
        && tasks
            .values()
            .all(|task| state_rank(task.status().state()) == RUNNING);
    for (slot, task) in tasks {
        let next = slots.len() as u64 + 1;
        let line = *slots.entry(*slot).or_insert(next);
        if !*done && replicas <= MOST_LINES && line <= replicas {
            task_line(format!("{line}/{replicas}"), task, RUNNING, display)?;
        }
    }
    let running = tasks.values().filter(|task| is_running(task)).count();
    if !*done {
        overall(running, replicas, rollback, display)?;
        *done = running as u64 == replicas;
    }
    Ok(Progress::of(running, replicas))
}

/// Shows one task: its error, or its state with a bar.
fn task_line(name: String, task: &Task, full: usize, display: &mut Display) -> Result<(), Error> {
    let error = task.status().err();
    if !error.is_empty() {
        // Keep it on one line; the display truncates it.
        return display.show(Line::action(name, error.replace('\n', " ")));
    }
    let state = state_rank(task.status().state());
    if full == RUNNING && (state_rank(task.desired()) > RUNNING || state > RUNNING) {
        return Ok(());
    }
    let action = format!("{:<STATE_WIDTH$}", task.status().state());
    display.show(Line {
        name,
        action,
        done: (state as u64, full as u64),
        units: "",
    })
}

/// Selects one task per slot: the one with the earliest desired state, then the earliest state.
fn by_slot<'a>(tasks: &'a [Task], active: &BTreeSet<&str>) -> BTreeMap<u64, &'a Task> {
    let mut chosen: BTreeMap<u64, &Task> = BTreeMap::new();
    for task in tasks {
        let node = task.node();
        if !is_known(task) || (!node.is_empty() && !active.contains(node)) {
            continue;
        }
        prefer(&mut chosen, task.slot().into(), task);
    }
    chosen
}

fn is_known(task: &Task) -> bool {
    state_rank(task.desired()) > 0 && state_rank(task.status().state()) > 0
}

fn prefer<'a, K: Ord>(chosen: &mut BTreeMap<K, &'a Task>, key: K, task: &'a Task) {
    let rank = |task: &Task| {
        (
            state_rank(task.desired()),
            state_rank(task.status().state()),
        )
    };
    match chosen.entry(key) {
        std::collections::btree_map::Entry::Vacant(entry) => {
            entry.insert(task);
        }
        std::collections::btree_map::Entry::Occupied(mut entry) => {
            if rank(task) < rank(entry.get()) {
                entry.insert(task);
            }
        }
    }
}

fn global(
    started: &mut bool,
    done: &mut bool,
    tasks: &[Task],
    active: &BTreeSet<&str>,
    rollback: bool,
    display: &mut Display,
) -> Result<Progress, Error> {
    let mut by_node: BTreeMap<&str, &Task> = BTreeMap::new();
    for task in tasks.iter().filter(|task| is_known(task)) {
        prefer(&mut by_node, task.node(), task);
    }
    let count = by_node.len() as u64;
    if !*started {
        if count == 0 {
            display.show(Line::action("overall progress", "waiting for new tasks"))?;
            return Ok(WAITING);
        }
        overall(0, count, rollback, display)?;
        *started = true;
    }
    *done = *done
        && by_node
            .values()
            .all(|task| state_rank(task.status().state()) == RUNNING);
    let mut running = 0;
    for (node, task) in by_node.iter().filter(|(node, _)| active.contains(*node)) {
        running += usize::from(is_running(task));
        if !*done && count <= MOST_LINES {
            task_line(short_id(node).to_owned(), task, RUNNING, display)?;
        }
    }
    if !*done {
        overall(running, count, rollback, display)?;
        *done = running as u64 == count;
    }
    Ok(Progress::of(running, count))
}

fn of_iteration(tasks: &[Task], iteration: u64) -> Vec<&Task> {
    tasks
        .iter()
        .filter(|task| {
            is_known(task)
                && task.job_iteration.is_some()
                && task.job_iteration().index() == iteration
        })
        .collect()
}

fn replicated_job(
    started: &mut bool,
    total: u64,
    concurrent: u64,
    tasks: &[&Task],
    display: &mut Display,
) -> Result<Progress, Error> {
    let mut by_slot: BTreeMap<u64, &Task> = BTreeMap::new();
    for task in tasks {
        prefer(&mut by_slot, task.slot().into(), task);
    }
    let overall = |active: usize, completed: usize, display: &mut Display| -> Result<(), Error> {
        let (wide, narrow) = (total.to_string().len(), concurrent.to_string().len());
        let action = format!("{completed:>wide$} out of {total} complete");
        display.show(Line {
            name: "job progress".into(),
            action,
            done: (completed as u64, total),
            units: "",
        })?;
        let desired = total.saturating_sub(completed as u64).min(concurrent);
        display.show(Line::action(
            "active tasks",
            format!("{active:>narrow$} out of {desired:>narrow$} tasks"),
        ))
    };
    if !*started {
        overall(0, 0, display)?;
        if total <= MOST_LINES {
            for slot in 1..=total {
                display.show(Line::action(format!("{slot}/{total}"), " "))?;
            }
        }
        *started = true;
    }
    for (slot, task) in by_slot.iter().filter(|_| total <= MOST_LINES) {
        task_line(format!("{}/{total}", slot + 1), task, COMPLETE, display)?;
    }
    let active = by_slot
        .values()
        .filter(|task| state_rank(task.status().state()) < COMPLETE)
        .count();
    let completed = by_slot
        .values()
        .filter(|task| state_rank(task.status().state()) == COMPLETE)
        .count();
    overall(active, completed, display)?;
    Ok(Progress::of(completed, total))
}

fn global_job(
    nodes: &mut Option<BTreeSet<String>>,
    tasks: &[&Task],
    waiting: bool,
    display: &mut Display,
) -> Result<Progress, Error> {
    if nodes.is_none() && waiting {
        display.show(Line::action("job progress", "waiting for tasks"))?;
        return Ok(WAITING);
    }
    let first = nodes.is_none();
    let nodes =
        nodes.get_or_insert_with(|| tasks.iter().map(|task| task.node().to_owned()).collect());
    let total = nodes.len() as u64;
    let overall = |complete: u64, display: &mut Display| {
        let action = format!(
            "{complete:>wide$} out of {total} complete",
            wide = total.to_string().len()
        );
        display.show(Line {
            name: "job progress".into(),
            action,
            done: (complete, total),
            units: "",
        })
    };
    if first {
        overall(0, display)?;
    }
    let mut by_node: BTreeMap<&str, &Task> = BTreeMap::new();
    for task in tasks.iter().filter(|task| nodes.contains(task.node())) {
        prefer(&mut by_node, task.node(), task);
    }
    for (node, task) in by_node.iter().filter(|_| total <= MOST_LINES) {
        task_line((*node).to_owned(), task, COMPLETE, display)?;
    }
    let complete = by_node
        .values()
        .filter(|task| state_rank(task.status().state()) == COMPLETE)
        .count();
    overall(complete as u64, display)?;
    Ok(Progress::of(complete, total))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use wsw_engine_types::Decode;

    use super::*;

    fn task(slot: u64, node: &str, state: &str) -> Task {
        Task::decode(
            json!({"Slot": slot, "NodeID": node, "DesiredState": "running", "Status": {"State": state}}),
        )
    }

    fn counts(mode: Value, polls: &[&[Task]]) -> Vec<(usize, bool)> {
        let service = Service::decode(json!({"Spec": {"Mode": mode}}));
        let nodes =
            ["a", "b"].map(|id| Node::decode(json!({"ID": id, "Status": {"State": "ready"}})));
        let mut updater = Updater::of(&service).unwrap();
        let mut display = Display::new(true);
        let mut poll = |tasks: &[Task]| {
            let progress = updater.update(&service, tasks, &nodes, false, &mut display);
            let progress = progress.unwrap();
            (progress.done, progress.has_converged)
        };
        polls.iter().map(|tasks| poll(tasks)).collect()
    }

    #[test]
    fn replicated_services_converge_with_all_slots() {
        let both = [task(1, "a", "running"), task(2, "b", "running")];
        let failed = [task(1, "a", "running"), task(2, "b", "failed")];
        assert_eq!(
            counts(
                json!({"Replicated": {"Replicas": 2}}),
                &[&[], &both[..1], &both, &failed]
            ),
            [(0, false), (1, false), (2, true), (1, false)]
        );
    }

    #[test]
    fn waits_for_the_replicas_in_force() {
        let service = Service::decode(json!({
            "Spec": {"Mode": {"Replicated": {"Replicas": 5}}},
            "ScaleStatus": {"Replicas": 1}
        }));
        let nodes = [Node::decode(
            json!({"ID": "a", "Status": {"State": "ready"}}),
        )];
        let mut updater = Updater::of(&service).unwrap();
        let tasks = [task(1, "a", "running")];
        let mut display = Display::new(true);
        let progress = updater.update(&service, &tasks, &nodes, false, &mut display);
        assert!(progress.unwrap().has_converged);
    }

    /// Up-to-date tasks of a rolling update appear node by node.
    #[test]
    fn global_services_grow_during_an_update() {
        let tasks = [task(0, "a", "running"), task(0, "b", "preparing")];
        assert_eq!(
            counts(json!({"Global": {}}), &[&[], &tasks[..1], &tasks]),
            [(0, false), (1, true), (1, false)]
        );
    }
}
