//! Invariants of any state that the planner produces, as plain checks.
//!
//! Owns: the checks. The histories that they run on are in `properties/history.rs` and in the
//! simulation (`tests/sim`). A failed check panics with its finding: this file is built for tests
//! only (feature `checks`).

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use crate::constraint::Constraint;
use crate::plan::is_current;
use crate::store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::Task;
use wsw_api::generic::GenericResource;
use wsw_api::id::{NodeId, ServiceId, TaskId};
use wsw_api::object::{Node, NodeState, Service, UpdateState};
use wsw_api::spec::{
    Availability, PublishMode, RestartCondition, ServiceMode, UpdateConfig, UpdateOrder,
};
use wsw_api::task::{DesiredState, TaskState};

/// Checks that a slot has at most one runnable task, or a node of a global service. The old task of a
/// `start-first` update or drain is the exception.
pub fn check_slots(store: &Store) {
    let mut seen: BTreeMap<(ServiceId, u32, Option<NodeId>), TaskId> = BTreeMap::new();
    for task in store.tasks().filter(|task| task.is_runnable()) {
        let service = store.service(&task.service);
        let global = service.is_some_and(|service| service.spec.mode.is_global());
        // A new label of its node can make the old task current again before the next plan.
        let is_old = |service: &Service| {
            let mut slot = store.tasks_of_slot(&task.service, task.slot);
            !is_current(store, service, task)
                || (task.template != service.template
                    && slot.any(|other| other.replaces == Some(task.id)))
        };
        let is_overlapping =
            service.is_some_and(|service| starts_first(service) && is_old(service));
        let is_handed_over = service.is_some_and(|it| {
            let mut slot = store.tasks_of_slot(&task.service, task.slot);
            it.spec
                .update
                .is_some_and(|it| it.order == UpdateOrder::StartFirst)
                && slot.any(|other| other.replaces == Some(task.id) && other.node != task.node)
        });
        if is_overlapping || is_handed_over {
            continue;
        }
        let other = seen.insert(
            (task.service, task.slot, task.node.filter(|_| global)),
            task.id,
        );
        assert_eq!(
            other, None,
            "two runnable tasks in slot {} of {}",
            task.slot, task.service
        );
    }
}

/// Settings that the current or last update of the service follows.
fn update_config(service: &Service) -> UpdateConfig {
    let status = service.update_status.as_ref();
    let is_rollback = status.is_some_and(|status| {
        matches!(
            status.state,
            UpdateState::RollbackStarted | UpdateState::RollbackPaused
        )
    });
    let config = if is_rollback {
        service.spec.rollback
    } else {
        service.spec.update
    };
    config.unwrap_or_default()
}

fn starts_first(service: &Service) -> bool {
    update_config(service).order == UpdateOrder::StartFirst
}

/// True if a network of the service has no free address.
fn is_network_full(store: &Store, service: &Service) -> bool {
    let networks = service.spec.task.networks.iter();
    let networks = networks.filter_map(|attachment| store.network(&attachment.network));
    networks
        .filter_map(|network| network.allocation.as_ref())
        .any(|allocation| store.free_addresses(allocation).next().is_none())
}

/// Checks an update between two states: when it begins to replace a task that serves, no more slots
/// than its parallelism are in progress; with `start-first`, it stops a task only while another one
/// of the slot serves.
pub fn check_updates(before: &Store, after: &Store) {
    for service in after.services() {
        let is_replicated = matches!(service.spec.mode, ServiceMode::Replicated { .. });
        let Some(status) = service
            .update_status
            .as_ref()
            .filter(|status| is_replicated && status.completed_at.is_none())
        else {
            continue;
        };
        let tasks: Vec<&Arc<Task>> = after.tasks_of_service(&service.id).collect();
        let was_serving = |task: &Task| {
            before.task(&task.id).is_some_and(|old| {
                old.desired.wants_run() && old.status.state == TaskState::Running
            })
        };
        let has_healthy_node = |task: &Task| {
            let node = task.node.and_then(|id| after.node(&id));
            node.is_some_and(|node| {
                node.status.state != NodeState::Down
                    && node.spec.availability != Availability::Drain
            })
        };
        // Other tasks are replaced whatever the budget says.
        let needs_budget = |task: &Task| {
            was_serving(task)
                && task.status.state == TaskState::Running
                && !is_current(after, service, task)
                && has_healthy_node(task)
                && !crate::volumes::is_displaced(after, task)
        };
        let begins = (tasks.iter())
            .filter(|task| before.task(&task.id).is_none())
            .filter_map(|task| after.task(&task.replaces?))
            .any(|old| needs_budget(old));
        let stopped = (tasks.iter())
            .filter(|task| task.desired == DesiredState::Shutdown && needs_budget(task));
        let config = update_config(service);
        // The update goes on without the slots that an offline node keeps.
        let is_offline = |slot: u32| {
            let mut tasks = after.tasks_of_slot(&service.id, slot);
            tasks.any(|task| task.desired.wants_run() && after.is_kept_offline(task))
        };
        let started = tasks.iter().filter(|task| {
            task.desired.wants_run()
                && !is_offline(task.slot)
                && task.status.state < TaskState::Running
                && task.meta.created_at >= status.started_at
                && task.replaces.is_some()
                && task.attempts == 0
                && task.restart_at.is_none()
        });
        let started = u64::try_from(started.count()).unwrap();
        assert!(
            !begins || config.parallelism == 0 || started <= config.parallelism,
            "{started} slots are in progress, the parallelism is {}",
            config.parallelism
        );
        let has_limit = service.spec.task.placement.max_replicas > 0;
        let has_ports = service
            .ports
            .iter()
            .any(|port| port.mode == PublishMode::Host);
        // In a full network, the new task gets the address of the old one.
        let lacks_addresses = is_network_full(before, service) || is_network_full(after, service);
        let mut mounts = service.spec.task.container.mounts.iter();
        let has_volume = mounts.any(|it| it.is_plain_volume() && !it.read_only);
        let has_obstacle = has_ports || has_limit || lacks_addresses || has_volume;
        if config.order == UpdateOrder::StopFirst || has_obstacle {
            continue;
        }
        for old in stopped {
            let serves = |task: &&Arc<Task>| {
                task.slot == old.slot
                    && task.desired.wants_run()
                    && task.status.state == TaskState::Running
            };
            assert!(
                tasks.iter().any(serves),
                "slot {} stopped before its successor ran",
                old.slot
            );
        }
    }
}

/// Checks that tasks which were placed between two states are on nodes that pass all filters.
pub fn check_placements(before: &Store, after: &Store) {
    let is_there = |task: &Task| task.is_placed() && task.status.state.is_live();
    for task in after
        .tasks()
        .filter(|task| is_there(task) && before.task(&task.id).is_none_or(|old| !old.is_placed()))
    {
        let node = after
            .node(&task.node.unwrap())
            .expect("placed on a node that exists");
        assert_eq!(
            (node.status.state, node.spec.availability),
            (NodeState::Ready, Availability::Active),
            "placed on a node that takes no tasks"
        );
        let template = after.template(&task.service, task.template).unwrap();
        let constraints = Constraint::parse_all(&template.spec.placement.constraints).unwrap();
        assert!(
            constraints
                .iter()
                .all(|constraint| constraint.matches(node)),
            "placed against a constraint"
        );
        let max = template.spec.placement.max_replicas;
        let active = after
            .placed(&task.service)
            .find(|(id, _)| *id == node.id)
            .map_or(0, |(_, placed)| placed.active);
        assert!(
            max == 0 || u64::from(active) <= max,
            "more than {max} replicas on a node"
        );
    }
    for node in after.nodes() {
        let (reserved, had) = (
            after.load(&node.id).memory_bytes,
            before.load(&node.id).memory_bytes,
        );
        assert!(
            reserved <= node.description.resources.memory_bytes.max(had),
            "more reserved than there is"
        );
        let held = after
            .tasks_on_node(&node.id)
            .filter(|task| task.is_placed() && task.status.state.is_live());
        check_claims(before, after, node);
        let mut ports = BTreeSet::new();
        let published = held.flat_map(|task| {
            &after
                .template(&task.service, task.template)
                .unwrap()
                .endpoint
                .ports
        });
        for port in published.filter(|port| port.mode == PublishMode::Host) {
            assert!(
                ports.insert(port.published),
                "one host port twice on a node"
            );
        }
    }
}

/// Checks that no generic resource is assigned twice, and no more of them than the node offers.
pub fn check_claims(before: &Store, after: &Store, node: &Node) {
    let live = || {
        after
            .tasks_on_node(&node.id)
            .filter(|task| task.is_placed() && task.status.state.is_live())
    };
    let fresh = |id: &TaskId| before.task(id).is_none_or(|old| !old.is_placed());
    let (mut names, mut total, mut given) = (BTreeSet::new(), 0, false);
    for (task, resource) in live().flat_map(|task| {
        task.claims
            .iter()
            .flat_map(|claim| claim.iter())
            .map(move |resource| (task, resource))
    }) {
        given |= fresh(&task.id);
        match resource {
            GenericResource::Discrete { value, .. } => total += value,
            GenericResource::Named { name, .. } => {
                assert!(names.insert(name), "{name} is given twice")
            }
        }
        assert!(
            !fresh(&task.id)
                || node
                    .description
                    .generic
                    .iter()
                    .any(|has| has.kind() == resource.kind()),
            "given what is not there"
        );
    }
    for has in node
        .description
        .generic
        .iter()
        .filter(|_| given && names.is_empty())
    {
        assert!(
            !matches!(has, GenericResource::Discrete { value, .. } if *value < total),
            "more is given than there is: {total} of {has:?}"
        );
    }
    for task in live().filter(|task| fresh(&task.id)) {
        let wanted: u64 = after
            .template(&task.service, task.template)
            .unwrap()
            .spec
            .resources
            .generic
            .iter()
            .map(|want| want.value)
            .sum();
        let got: u64 = task
            .claims
            .iter()
            .flat_map(|claim| claim.iter())
            .map(|one| {
                if let GenericResource::Discrete { value, .. } = one {
                    *value
                } else {
                    1
                }
            })
            .sum();
        assert_eq!(got, wanted, "a task is given what it reserves");
    }
}

/// Checks the limits of jobs: concurrent tasks, completions, no repeated slot, no wanted task of an
/// earlier iteration. `is_planned` selects the jobs.
pub fn check_jobs(store: &Store, is_planned: impl Fn(&Service) -> bool) {
    for service in store
        .services()
        .filter(|service| service.spec.mode.is_job() && is_planned(service))
    {
        let iteration = service.job.expect("a job has a status").iteration;
        let (current, past): (Vec<_>, Vec<_>) = store
            .tasks_of_service(&service.id)
            .partition(|task| task.job_iteration == iteration);
        assert!(
            !past.iter().any(|task| task.is_runnable()),
            "a task of an earlier iteration is wanted"
        );
        let slot_of = |task: &&Arc<Task>| {
            (
                task.slot,
                task.node.filter(|_| service.spec.mode.is_global()),
            )
        };
        let done: BTreeSet<_> = current
            .iter()
            .copied()
            .filter(|task| task.status.state == TaskState::Complete)
            .map(|task| slot_of(&task))
            .collect();
        let up: Vec<_> = current
            .iter()
            .copied()
            .filter(|task| task.is_runnable())
            .collect();
        assert!(
            !up.iter().any(|task| done.contains(&slot_of(task))),
            "run again although it is complete"
        );
        if let ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } = service.spec.mode
        {
            let count = |n: usize| u64::try_from(n).unwrap();
            assert!(
                count(up.len()) <= max_concurrent,
                "{} at a time, {max_concurrent} allowed",
                up.len()
            );
            assert!(count(up.len() + done.len()) <= total_completions);
            assert!(
                current
                    .iter()
                    .all(|task| u64::from(task.slot) < total_completions)
            );
        }
    }
}

pub fn check_forward(before: &Store, after: &Store) {
    for old in before.tasks() {
        if let Some(new) = after.task(&old.id) {
            assert!(
                new.desired >= old.desired && new.status.state >= old.status.state,
                "a task moved back: {new:?} after {old:?}"
            );
            assert!(
                old.node.is_none() || new.node == old.node,
                "a task moved to another node"
            );
        }
    }
}

/// Checks that a slot keeps only its history, one wanted task and tasks that are stopping.
pub fn check_history(store: &Store) {
    let limit = store
        .cluster()
        .map_or(5, |cluster| cluster.spec.task_history_limit);
    for service in store.services() {
        let attempts = service.spec.task.restart.max_attempts;
        let keeps = if attempts > 0 {
            i64::try_from(attempts).unwrap() + 1
        } else {
            limit
        };
        let Ok(keeps) = usize::try_from(keeps) else {
            continue;
        };
        let global = service.spec.mode.is_global();
        let mut slots: BTreeMap<(u32, Option<NodeId>), (usize, usize)> = BTreeMap::new();
        for task in store.tasks_of_service(&service.id) {
            let (all, live) = slots
                .entry((task.slot, task.node.filter(|_| global)))
                .or_default();
            *all += 1;
            // The newest task of a slot stays if the restart policy allows no replacement.
            *live += usize::from(
                task.status.state.is_live()
                    || (task.status.state == TaskState::Complete
                        && task.desired == DesiredState::Complete),
            );
        }
        for ((slot, node), (all, live)) in slots {
            let records = if service.spec.task.restart.window > 0 {
                usize::try_from(attempts).unwrap()
            } else {
                0
            };
            // Stopping tasks of earlier iterations do not count in a job's history; elsewhere the
            // newest task stays although others are stopping.
            let limit = if service.spec.mode.is_job() {
                keeps + live + 1
            } else {
                keeps.max(live + records + 1)
            };
            assert!(
                all <= limit,
                "slot {slot} {node:?} of {} keeps {all} tasks, {live} of them live, with a limit of {keeps}",
                service.name()
            );
        }
    }
}

/// Checks that the attempts of tasks with the current template stay within the restart policy,
/// whatever drains and updates happened.
pub fn check_attempts(store: &Store) {
    for service in store.services() {
        let policy = &service.spec.task.restart;
        let tasks = || {
            store
                .tasks_of_service(&service.id)
                .filter(|task| task.template == service.template)
        };
        if policy.max_attempts > 0 && policy.window == 0 {
            let most = tasks()
                .map(|task| u64::from(task.attempts))
                .max()
                .unwrap_or(0);
            assert!(
                most <= policy.max_attempts,
                "{most} attempts of {}",
                service.name()
            );
        }
        for task in tasks() {
            assert_eq!(
                task.ended_at.is_some(),
                !task.status.state.is_live(),
                "{task:?}"
            );
        }
    }
}

/// Checks that a job is complete, except for slots without further attempts and tasks that fit
/// nowhere.
pub fn check_completed(store: &Store, service: &Service, total: u64) {
    let iteration = service.job.expect("a job has a status").iteration;
    let current = || {
        store
            .tasks_of_service(&service.id)
            .filter(|task| task.job_iteration == iteration)
    };
    let done: BTreeSet<u32> = current()
        .filter(|task| task.status.state == TaskState::Complete)
        .map(|task| task.slot)
        .collect();
    let policy = &service.spec.task.restart;
    let waits = current()
        .any(|task| task.is_runnable() && !task.is_placed() && !task.status.err.is_empty());
    if policy.condition != RestartCondition::None && policy.max_attempts == 0 && !waits {
        assert_eq!(
            u64::try_from(done.len()).unwrap(),
            total,
            "{}: complete are {done:?}",
            service.name()
        );
    }
}
