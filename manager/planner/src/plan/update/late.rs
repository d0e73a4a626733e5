//! Updates of the nodes that were offline while all others were updated.
//!
//! Invariant: a failure there pauses the update and takes only the failed slots back. The other nodes have passed
//! with the new version, and keep it.

use super::{Rollout, SlotTasks, running_since};
use crate::Store;
use crate::plan::restart::Cause;
use crate::plan::work::Work;
use crate::volumes::{anchor, node_name};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::gateway::requests::failure_in;
use wsw_api::id::NodeId;
use wsw_api::object::{Service, UpdateState};
use wsw_api::service_labels::is_compose;
use wsw_api::task::{DesiredState, Task, TaskState};

/// Nodes on which a service does not have its current version, although its update has ended.
#[derive(Debug, Default)]
pub(crate) struct Behind {
    /// They are offline, or have just returned.
    pub pending: BTreeSet<NodeId>,
    /// The version has failed on one of them, for this reason.
    pub failure: Option<String>,
}

/// True for a task that an update leaves alone until its node returns: the service keeps its tasks offline, or the
/// node has the only copy of a project's volume.
pub(crate) fn waits_for_its_node(view: &Store, service: &Service, task: &Task) -> bool {
    let has_only_copy = || {
        task.node.is_some_and(|node| view.is_down(&node))
            && task.status.state == TaskState::Running
            && !service.spec.mode.is_job()
            && is_compose(&service.spec.annotations.labels)
            && !crate::plan::is_current(view, service, task)
            && anchor(view, task).is_some_and(|it| it.replication.standby.is_none())
    };
    view.is_kept_offline(task) || has_only_copy()
}

pub(crate) fn behind(view: &Store, service: &Service) -> Behind {
    let Some(status) = service.update_status.as_ref() else {
        return Behind::default();
    };
    let is_late = status.progress.is_some_and(|it| it.is_late) && status.completed_at.is_none();
    let is_behind = |task: &&Arc<Task>| {
        let is_current = crate::plan::is_current(view, service, task);
        let is_on_trial = is_late && task.meta.created_at >= status.started_at;
        task.is_runnable()
            && (is_on_trial
                || (!is_current && (is_late || waits_for_its_node(view, service, task))))
    };
    let tasks = view.tasks_of_service(&service.id).filter(is_behind);
    Behind {
        pending: tasks.filter_map(|it| it.node).collect(),
        failure: (is_late && status.state == UpdateState::Paused).then(|| status.message.clone()),
    }
}

impl Rollout {
    /// True while the new task of a node that has returned is monitored. Each such node keeps its own old task so long.
    pub(in crate::plan) fn is_on_trial(&self, work: &mut Work<'_>, new: &Task) -> bool {
        let status = work.service.update_status.as_ref();
        let progress = status
            .filter(|it| it.state == UpdateState::Updating)
            .and_then(|it| it.progress);
        let until = running_since(new).after(self.monitor());
        let is_on_trial = progress.is_some_and(|it| it.is_late) && until > work.now;
        if is_on_trial {
            work.wake_at(until);
        }
        is_on_trial
    }

    /// Returns the template to which a failed slot goes back, and what the status says of that.
    pub(super) fn way_back(&self, work: &Work<'_>) -> Option<(u64, String)> {
        let view = work.view;
        let is_late = |task: &&Arc<Task>| task.is_runnable() && self.is_since_start(work, task);
        let judged = || {
            view.tasks_of_service(&work.service.id)
                .filter(is_late)
                .min_by_key(|it| it.meta.created_at)
        };
        let failed = self.failed.and_then(|id| view.task(&id)).or_else(judged);
        let replaced = failed.and_then(|it| view.task(&it.replaces?));
        let template = replaced
            .map(|it| it.template)
            .or(work.service.previous_template)?;
        let place = match failed.and_then(|it| it.node) {
            Some(node) => node_name(view, &node),
            None => "the node that has returned".to_owned(),
        };
        Some((template, format!("{place} keeps its earlier version")))
    }
}

/// Returns the slots that are planned with the earlier version, and those of them that have to return to it.
pub(super) fn turned_back(
    work: &mut Work<'_>,
    slots: &[SlotTasks<'_, '_>],
) -> (BTreeSet<u32>, BTreeSet<u32>) {
    let (mut kept, mut returning) = (BTreeSet::new(), BTreeSet::new());
    let Some(status) = work.service.update_status.as_ref() else {
        return (kept, returning);
    };
    let (started_at, has_failed_requests) =
        (status.started_at, failure_in(&status.message).is_some());
    for slot in slots {
        let tasks = slot
            .tasks
            .iter()
            .filter(|it| it.desired != DesiredState::Remove);
        let newest = tasks
            .clone()
            .max_by_key(|it| (it.desired.wants_run(), it.meta.created_at, it.id));
        let Some(newest) = newest else { continue };
        if work.is_stale(newest) {
            kept.insert(slot.group);
            continue;
        }

        let was_late = tasks.clone().any(|it| {
            work.is_stale(it)
                && (it.desired.wants_run() || it.ended_at.is_none_or(|at| at >= started_at))
        });
        let has_exited =
            newest.status.state != TaskState::Complete && Cause::of(newest) == Cause::Task;
        // Requests do not say which task has failed them.
        let is_suspect =
            newest.meta.created_at >= started_at && newest.attempts == 0 && has_failed_requests;
        if was_late && (has_exited || newest.attempts > 0 || is_suspect) {
            kept.insert(slot.group);
            returning.insert(slot.group);
        }
    }
    (kept, returning)
}
