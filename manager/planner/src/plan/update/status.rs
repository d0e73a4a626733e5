//! Progress of an update as users see it (`UpdateStatus`), the failure ratio and its action.
//! ```text
//!   (none) ──slots differ──> updating ──all replaced and monitored──> completed
//!                               └─too many failures─> paused, or rollback_started ──> rollback_completed
//!                                                                      └──> rollback_paused
//! ```

use super::Rollout;
use crate::plan::work::Work;
use crate::revision;
use wsw_api::entry::Change;
use wsw_api::feature::Feature;
use wsw_api::id::TaskId;
use wsw_api::object::{UpdateProgress, UpdateState, UpdateStatus};
use wsw_api::spec::FailureAction;

const PARTS_PER_MILLION: u128 = 1_000_000;
/// Beginning of the message while tasks wait for a dependency.
const HELD: &str = "update in progress; it ";

impl Rollout {
    /// Number of slots that differ from the spec.
    fn outdated(&self) -> u64 {
        u64::try_from(self.backlog.outdated.len()).unwrap_or(u64::MAX)
    }

    pub(super) fn change_status(&mut self, work: &mut Work<'_>) {
        let Some(status) = work.service.update_status.clone() else {
            self.start(work);
            return;
        };
        match status.state {
            UpdateState::Updating | UpdateState::RollbackStarted => self.proceed(work, &status),
            UpdateState::Completed | UpdateState::RollbackCompleted if self.outdated() > 0 => {
                self.start(work);
            }
            UpdateState::Paused
            | UpdateState::Completed
            | UpdateState::RollbackPaused
            | UpdateState::RollbackCompleted => {}
        }
    }

    fn start(&self, work: &mut Work<'_>) {
        if self.outdated() == 0 {
            return;
        }
        let status = UpdateStatus {
            state: UpdateState::Updating,
            started_at: work.now,
            completed_at: None,
            message: self.message("update in progress"),
            progress: self.progress_since(work, None),
        };
        put(work, status);
    }

    /// Continues an update in progress: fails, completes or counts.
    fn proceed(&mut self, work: &mut Work<'_>, status: &UpdateStatus) {
        let progress = self.progress_since(work, status.progress);
        let counted = progress.unwrap_or(UpdateProgress {
            slots: self.outdated().max(1),
            failures: self.failures,
        });
        let failed = self.failed.filter(|_| self.is_over_ratio(counted));
        if let Some(task) = failed
            && self.fail(work, status, progress, task)
        {
            return;
        }
        if !work.ops.is_empty() {
            // The steps of this plan may have ended the update, or made room in its budget.
            self.backlog.wake = Some(work.now);
        }
        let next = if self.finished {
            let (state, message) = if self.is_rollback {
                (UpdateState::RollbackCompleted, "rollback completed")
            } else {
                (UpdateState::Completed, "update completed")
            };
            UpdateStatus {
                state,
                started_at: status.started_at,
                completed_at: Some(work.now),
                message: message.to_owned(),
                progress,
            }
        } else {
            let has_news = self.room.obstacle.is_some()
                || self.hold.is_some()
                || status.message.starts_with(HELD);
            let message = if has_news && !self.is_rollback {
                self.message("update in progress")
            } else {
                status.message.clone()
            };
            UpdateStatus {
                message,
                progress,
                ..status.clone()
            }
        };
        if next != *status {
            put(work, next);
        }
    }

    /// Counters including this plan; none while a manager could not read them.
    fn progress_since(
        &self,
        work: &Work<'_>,
        before: Option<UpdateProgress>,
    ) -> Option<UpdateProgress> {
        let before = before.unwrap_or(UpdateProgress {
            slots: self.outdated(),
            failures: 0,
        });
        work.view
            .knows(Feature::UpdateProgress)
            .then(|| UpdateProgress {
                slots: before.slots,
                failures: before.failures.saturating_add(self.failures),
            })
    }

    fn is_over_ratio(&self, progress: UpdateProgress) -> bool {
        let ratio = u128::from(self.config.max_failure_ratio_ppm);
        u128::from(progress.failures) * PARTS_PER_MILLION > ratio * u128::from(progress.slots)
    }

    /// Carries out the failure action. Returns false if the update continues.
    fn fail(
        &self,
        work: &mut Work<'_>,
        status: &UpdateStatus,
        progress: Option<UpdateProgress>,
        task: TaskId,
    ) -> bool {
        let cause = format!("due to failure or early termination of task {task}");
        let action = self.config.failure_action;
        if action == FailureAction::Continue {
            return false;
        }
        let mut message = format!("update paused {cause}");
        // A rollback that fails pauses: there is no older spec to go back to.
        if action == FailureAction::Rollback && !self.is_rollback {
            let reason = format!("update rolled back {cause}");
            match revision::automatic_rollback(work.view, work.service, work.now, &reason) {
                Ok(Some((guards, changes))) => {
                    work.guards.extend(guards);
                    work.tail.extend(changes);
                    return true;
                }
                Ok(None) => {}
                Err(error) => message = format!("{message}; no rollback: {error}"),
            }
        }
        let state = if self.is_rollback {
            UpdateState::RollbackPaused
        } else {
            UpdateState::Paused
        };
        put(
            work,
            UpdateStatus {
                state,
                message,
                progress,
                ..status.clone()
            },
        );
        true
    }

    fn message(&self, text: &str) -> String {
        if let Some(hold) = &self.hold {
            return format!("{HELD}{hold}");
        }
        match self.room.obstacle {
            Some(obstacle) => {
                format!("{text}; tasks stop before their successors start: {obstacle}")
            }
            None => text.to_owned(),
        }
    }
}

fn put(work: &mut Work<'_>, status: UpdateStatus) {
    work.tail.push(Change::ServiceUpdateStatus {
        id: work.service.id,
        status: Some(status),
    });
}
