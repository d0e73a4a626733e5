//! Services that were woken and do not become ready: they go back to sleep, and the next request
//! wakes them again.
//!
//! Owns: the time for which each of them has had no usable task. A new leader starts to count again.
//! Never: stops a service that runs, one that waits for a node or a dependency, or one whose number
//! of replicas was not set by its load.

use super::decision;
use crate::Store;
use crate::store::NOT_READY;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::automation::Scale;
use wsw_api::id::ServiceId;
use wsw_api::object::Service;
use wsw_api::task::{Task, TaskState};
use wsw_api::time::{Nanos, SECOND, Time};

/// Minutes in which a task has to become ready: a node may have to pull a large image first.
const MAX_MINUTES: u64 = 5;
/// Time for which a task has to run: one that fails right after each start serves nobody.
const MIN_RUN: Nanos = 10 * SECOND;
/// Interval of the checks.
const PERIOD: Nanos = 5 * SECOND;

/// Services without a usable task.
#[derive(Debug, Clone, Default)]
pub(super) struct Unready {
    since: BTreeMap<ServiceId, Time>,
    checked: Time,
}

impl Unready {
    /// Returns the services that go back to sleep now.
    pub(super) fn decide(&mut self, view: &Store, now: Time) -> Vec<(ServiceId, Scale)> {
        if now < self.checked.after(PERIOD) {
            return Vec::new();
        }
        self.checked = now;
        let known = std::mem::take(&mut self.since);
        let mut decisions = Vec::new();
        for (id, scale) in view.scales() {
            let is_awake = !scale.is_manual && scale.replicas > 0;
            let service = view.service(id).filter(|_| is_awake);
            if service.is_none_or(|service| !is_unready(view, service, now)) {
                continue;
            }
            let since = known.get(id).copied().unwrap_or(now).max(scale.since);
            if now.since(since) < MAX_MINUTES * 60 * SECOND {
                self.since.insert(*id, since);
            } else {
                decisions.push((*id, decision(0, now, &reason(view, id))));
            }
        }
        decisions
    }
}

/// True if the service may sleep and has no usable task, although its tasks find nodes.
fn is_unready(view: &Store, service: &Service, now: Time) -> bool {
    let rule = view.scale_rule(service);
    let may_sleep = rule.is_some_and(|rule| rule.min == 0) && view.can_wake(service);
    let status = service.update_status.as_ref();
    let is_updating = status.is_some_and(|status| status.state.is_in_progress());
    if !may_sleep || is_updating || service.pending_delete {
        return false;
    }
    let tasks = view.tasks_of_service(&service.id);
    let wanted: Vec<&Arc<Task>> = tasks.filter(|task| task.is_runnable()).collect();
    // A task without a node costs nothing, and `service ps` says what it waits for.
    let is_waiting = !wanted.is_empty() && !wanted.iter().any(|task| task.is_placed());
    !is_waiting && !wanted.iter().any(|task| is_usable(task, now))
}

fn is_usable(task: &Task, now: Time) -> bool {
    let has_run = |since: Time| now.since(since) >= MIN_RUN;
    task.status.state == TaskState::Running && task.running_at.is_none_or(has_run)
}

/// Text with the last error of a task.
fn reason(view: &Store, service: &ServiceId) -> String {
    let tasks = view.tasks_of_service(service);
    let failed = tasks.filter(|task| !task.status.err.is_empty());
    let last = failed.max_by_key(|task| (task.meta.created_at, task.id));
    let text = format!("{NOT_READY} within {MAX_MINUTES} minutes");
    match last {
        Some(task) => format!("{text}: {}", task.status.err),
        None => text,
    }
}
