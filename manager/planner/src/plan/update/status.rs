//! Progress of an update as users see it (`UpdateStatus`), the failure ratio and its action.
//! ```text
//!   (none) ──slots differ──> updating ──all replaced and monitored──> completed
//!                               └─too many failures─> paused, or rollback_started ──> rollback_completed
//!                                                                      └──> rollback_paused
//! ```

use super::requests::Evidence;
use super::{Rollout, stages};
use crate::plan::work::Work;
use crate::revision;
use crate::volumes::node_name;
use wsw_api::entry::Change;
use wsw_api::feature::Feature;
use wsw_api::gateway::requests::failure_in;
use wsw_api::object::{UpdateProgress, UpdateState, UpdateStatus};
use wsw_api::spec::FailureAction;

const PARTS_PER_MILLION: u128 = 1_000_000;
/// Beginning of the message while tasks wait for a dependency.
const HELD: &str = "update in progress; it ";

impl Rollout {
    /// Number of slots that differ from the spec.
    fn outdated(&self) -> u64 {
        let beyond = self.staging.as_ref().map_or(0, |staging| staging.outdated);
        self.backlog.outdated.len() as u64 + beyond
    }

    pub(super) fn change_status(&mut self, work: &mut Work<'_>) {
        let Some(status) = work.service.update_status.clone() else {
            self.start(work, false);
            return;
        };
        match status.state {
            UpdateState::Updating | UpdateState::RollbackStarted => self.proceed(work, &status),
            UpdateState::Completed | UpdateState::RollbackCompleted if self.outdated() > 0 => {
                self.start(work, true);
            }
            UpdateState::Paused
            | UpdateState::Completed
            | UpdateState::RollbackPaused
            | UpdateState::RollbackCompleted => {}
        }
    }

    /// An update that has only offline slots begins too, so that it is late when they return.
    fn start(&self, work: &mut Work<'_>, is_late: bool) {
        if self.outdated() == 0 && self.offline == 0 && self.staging.is_none() {
            return;
        }
        let is_late = is_late && work.view.knows(Feature::FetchAhead);
        let mut progress = self.progress_since(work, None);
        if let Some(progress) = progress.as_mut().filter(|_| is_late) {
            (progress.is_late, progress.stage) = (true, stages::of_late_update(work));
        }
        let status = UpdateStatus {
            state: UpdateState::Updating,
            started_at: work.now,
            completed_at: None,
            message: self.message("update in progress"),
            progress,
        };
        put(work, status);
    }

    /// Continues an update in progress: fails, completes or counts.
    fn proceed(&mut self, work: &mut Work<'_>, status: &UpdateStatus) {
        let mut progress = self.progress_since(work, status.progress);
        let evidence = Evidence::of(work);
        if let Some(cause) = self.failure(work, progress, &evidence)
            && self.fail(work, status, progress, &cause)
        {
            return;
        }
        if !work.ops.is_empty() {
            // The steps of this plan may have ended the update, or made room in its budget.
            self.backlog.wake = Some(work.now);
        }
        let mut place = String::new();
        if let Some((staging, progress)) = self.staging.as_ref().zip(progress.as_mut()) {
            let stage;
            (stage, place) = staging.advance(work, self, &evidence);
            progress.stage = Some(stage);
        }
        let next = if self.finished && self.staging.is_none() && evidence.permits(work) {
            let (state, message) = self.completion(status, evidence);
            UpdateStatus {
                state,
                started_at: status.started_at,
                completed_at: Some(work.now),
                message,
                progress,
            }
        } else {
            let has_news = self.room.obstacle.is_some()
                || self.hold.is_some()
                || status.message.starts_with(HELD)
                || progress.is_some_and(|it| it.stage.is_some());
            let message = if has_news && !self.is_rollback {
                self.message(&format!("update in progress{place}{}", evidence.remark()))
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

    /// Returns the last state, with what the requests have shown.
    fn completion(&self, status: &UpdateStatus, evidence: Evidence) -> (UpdateState, String) {
        let (state, text, requests) = match evidence {
            _ if self.is_rollback => {
                let cause = failure_in(&status.message).map(str::to_owned);
                (UpdateState::RollbackCompleted, "rollback completed", cause)
            }
            Evidence::Passed(numbers) => (UpdateState::Completed, "update completed", numbers),
            Evidence::Failed(cause) | Evidence::Suspect(cause) => {
                (UpdateState::Completed, "update completed", Some(cause))
            }
            Evidence::Undecided(_) => (UpdateState::Completed, "update completed", None),
        };
        (
            state,
            requests.map_or_else(|| text.to_owned(), |requests| format!("{text}; {requests}")),
        )
    }

    /// Returns the cause, if the update has failed.
    fn failure(
        &self,
        work: &Work<'_>,
        progress: Option<UpdateProgress>,
        evidence: &Evidence,
    ) -> Option<String> {
        let mut counted = progress.unwrap_or(UpdateProgress {
            slots: self.outdated().max(1),
            failures: self.failures,
            ..UpdateProgress::default()
        });
        let silent = self.staging.as_ref().map_or(&[][..], |it| &it.silent);
        counted.failures = counted.failures.saturating_add(silent.len() as u64);
        let cause = match (self.failed, silent.first()) {
            _ if !self.is_over_ratio(counted) => None,
            (Some(task), _) => Some(format!("failure or early termination of task {task}")),
            (_, node) => node.map(|node| {
                format!(
                    "the silence of {} after its update",
                    node_name(work.view, node)
                )
            }),
        };
        // No other node waits for a late one, which tries again.
        let cause = cause.or(self.images.failure.clone().filter(|_| !counted.is_late));
        match evidence {
            Evidence::Failed(requests) => cause.or_else(|| Some(requests.clone())),
            _ => cause,
        }
    }

    /// Counters including this plan; none while a manager could not read them.
    fn progress_since(
        &self,
        work: &Work<'_>,
        before: Option<UpdateProgress>,
    ) -> Option<UpdateProgress> {
        let before = before.unwrap_or_else(|| UpdateProgress {
            slots: self.outdated(),
            stage: stages::stage(work.view, work.service, work.now),
            ..UpdateProgress::default()
        });
        work.view
            .knows(Feature::UpdateProgress)
            .then(|| UpdateProgress {
                failures: before.failures.saturating_add(self.failures),
                is_fetching: self.images.is_fetching() && work.view.knows(Feature::FetchAhead),
                ..before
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
        mut progress: Option<UpdateProgress>,
        cause: &str,
    ) -> bool {
        let cause = format!("due to {cause}");
        let action = self.config.failure_action;
        if action == FailureAction::Continue {
            return false;
        }
        let mut message = format!("update paused {cause}");
        if let Some(late) = progress.as_mut().filter(|it| it.is_late)
            && let Some((template, remark)) = self.way_back(work)
        {
            late.way_back = Some(template);
            message = format!("{message}; {remark}");
            work.wake_at(work.now);
        } else if action == FailureAction::Rollback && !self.is_rollback {
            // A rollback that fails pauses: there is no older spec to go back to.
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
