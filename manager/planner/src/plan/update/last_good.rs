//! The last task of the old version, which runs until the first new one has been judged.
//!
//! It concerns services of projects, and those whose requests are judged. Others follow Swarm.

use super::requests::{Evidence, tolerance};
use super::{Rollout, running_since};
use crate::plan::work::Work;
use std::sync::Arc;
use wsw_api::gateway::requests::failure_in;
use wsw_api::id::TaskId;
use wsw_api::object::UpdateState;
use wsw_api::service_labels::is_compose;
use wsw_api::spec::FailureAction;
use wsw_api::task::{Task, TaskState};

impl Rollout {
    /// True for the old task that has to stay for now.
    pub(in crate::plan) fn is_last_good(&mut self, work: &mut Work<'_>, task: &Task) -> bool {
        // Finding it looks at all tasks, so that waits until the update nears its end.
        if self.last_good.is_none() && self.backlog.outdated.len() <= self.allowed.len() {
            self.last_good = Some(self.find_last_good(work));
        }
        self.last_good == Some(Some(task.id))
    }

    fn find_last_good(&self, work: &mut Work<'_>) -> Option<TaskId> {
        let (view, service) = (work.view, work.service);
        let status = service.update_status.as_ref();
        let is_condemned = status.is_some_and(|it| {
            it.state == UpdateState::Paused
                && service.way_back().is_none()
                && failure_in(&it.message).is_some()
        });
        let is_updating = match status.map(|it| it.state) {
            // This plan begins the update.
            None | Some(UpdateState::Completed | UpdateState::RollbackCompleted) => {
                self.backlog.outdated.len() > 1
            }
            Some(state) => state == UpdateState::Updating || is_condemned,
        };
        let is_guarded = is_compose(&service.spec.annotations.labels)
            || tolerance(view, &service.spec).is_some();
        let can_fail = self.config.failure_action != FailureAction::Continue;
        if !is_updating || !is_guarded || !can_fail || work.earlier.is_some() {
            return None;
        }

        let is_reached = |it: &&Arc<Task>| {
            it.is_runnable() && it.is_placed() && it.node.is_some_and(|node| !view.is_down(&node))
        };
        let tasks = view.tasks_of_service(&service.id).filter(is_reached);
        let (mut old, mut new): (Vec<_>, Vec<_>) = tasks.partition(|it| work.is_stale(it));
        new.retain(|it| self.is_since_start(work, it));
        let runs = |it: &&Arc<Task>| it.status.state == TaskState::Running;
        old.retain(runs);
        let last = old.iter().max_by_key(|it| (it.slot, it.node));
        // A single replica that has to stop first cannot wait.
        let has_other =
            !new.is_empty() || self.backlog.outdated.len() + self.backlog.busy.len() > 1;
        let last = last.filter(|_| has_other)?.id;

        let first = new
            .into_iter()
            .filter(runs)
            .map(|it| running_since(it))
            .min();
        match first.map(|since| since.after(self.monitor())) {
            _ if is_condemned => Some(last),
            Some(until) if until <= work.now => {
                let evidence = Evidence::of(work);
                (matches!(evidence, Evidence::Failed(_)) || !evidence.permits(work)).then_some(last)
            }
            until => {
                until.into_iter().for_each(|at| work.wake_at(at));
                Some(last)
            }
        }
    }
}
