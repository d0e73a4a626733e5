//! Runs of jobs with a schedule (label `wsw.cron`): a due time begins a new iteration.
//!
//! Owns: the decision whether a run begins, is skipped or waits. `job.rs` and `global.rs` handle
//! its tasks.
//! Invariants: the next run is the first one after the last change of the service, so a new leader
//! decides as the old one would have. However many runs were missed, one makes up for them. A run
//! that is skipped is noted in the update status, which counts as a change. Creating or updating
//! such a job does not run it, unless the update is forced. Schedules follow the leader's wall clock,
//! since cluster time never returns from a clock that was wrong. Each run and each note contains the
//! time by that clock: cluster time does not reveal what it showed before it was set.

use super::loops::Input;
use super::nodes::Verdict;
use super::work::Work;
use super::{Piece, job};
use crate::{Mint, Store};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::automation::Schedule;
use wsw_api::entry::{Change, Guard};
use wsw_api::object::{JobStatus, Service, UpdateState, UpdateStatus};
use wsw_api::outside::Outside;
use wsw_api::spec::ServiceMode;
use wsw_api::task::{DesiredState, Task};
use wsw_api::time::Time;

/// Maximum runs of a job side by side (`wsw.cron.overlap`): runs that never end would fill the
/// nodes.
const MAX_RUNS: usize = 10;

/// Message after a write that does not run the job. Clients that wait for a job return when its
/// update is completed.
const SCHEDULED: &str = "runs by its schedule";

/// Decision about the next run.
enum Next {
    Waits,
    Begins,
    /// No run begins, and the message becomes the update status.
    Noted(String),
}

/// Sets the iteration of a job that is created or updated; `old` is the service before.
pub(crate) fn write(view: &Store, old: Option<&Arc<Service>>, service: &mut Service, now: Time) {
    if !service.spec.mode.is_job() {
        service.job = None;
        return;
    }
    let last = old.and_then(|old| old.job);
    let forced = service.spec.task.force_update;
    let is_forced = old.is_some_and(|old| old.spec.task.force_update != forced);
    // A run that is due now would be lost: the schedule counts from this write on.
    let is_due = || old.is_some_and(|old| matches!(decide(view, old, now), Next::Begins));
    let shown = view.by_wall_clock(now);
    if schedule(view, service).is_none() || is_forced || is_due() {
        service.job = Some(following(last, shown));
        return;
    }
    service.job = Some(last.unwrap_or_default());
    service
        .update_status
        .get_or_insert_with(|| note(shown, SCHEDULED));
}

/// Returns the beginnings of all runs that are due, and the notes about skipped ones.
pub(super) fn pieces(input: Input<'_>, _: &mut Mint<'_>) -> Vec<Piece> {
    let Input {
        view, scope, now, ..
    } = input;
    scope
        .keys()
        .filter_map(|id| piece(view, view.service(id)?, now))
        .collect()
}

fn piece(view: &Store, service: &Arc<Service>, now: Time) -> Option<Piece> {
    let shown = view.by_wall_clock(now);
    let change = match decide(view, service, now) {
        Next::Waits => return None,
        Next::Begins => Change::PutService(Box::new(Service {
            job: Some(following(service.job, shown)),
            update_status: None,
            ..(**service).clone()
        })),
        Next::Noted(message) => Change::ServiceUpdateStatus {
            id: service.id,
            status: Some(note(shown, &message)),
        },
    };
    let guards = vec![
        Guard::ServiceExists(service.id),
        Guard::ServiceVersion(service.id, service.meta.version),
    ];
    Some(Piece {
        guards,
        changes: vec![change],
    })
}

fn decide(view: &Store, service: &Arc<Service>, now: Time) -> Next {
    let Some(schedule) = schedule(view, service).filter(|_| !service.pending_delete) else {
        return Next::Waits;
    };
    if changed_at(view, service) > view.by_wall_clock(now) {
        // The clock was set back. The schedule counts from a note of its time.
        return Next::Noted(SCHEDULED.to_owned());
    }
    let next = next_run(view, &schedule, service);
    if next.is_none_or(|at| at > now) {
        return Next::Waits;
    }
    match runs_in_progress(view, service, now) {
        0 => Next::Begins,
        _ if !schedule.overlap => {
            Next::Noted("run skipped: the previous one has not ended".to_owned())
        }
        runs if runs < MAX_RUNS => Next::Begins,
        runs => Next::Noted(format!("run skipped: {runs} earlier ones have not ended")),
    }
}

/// Cluster time of the first run after the last change of the service.
fn next_run(view: &Store, schedule: &Schedule, service: &Service) -> Option<Time> {
    let next = next_by_wall_clock(view, schedule, service)?;
    let behind = view.wall_ahead().saturating_neg();
    Some(Time(next.0.saturating_add_signed(behind)))
}

/// Next run of a job with a schedule, as the leader's wall clock shows it.
pub fn next_run_by_wall_clock(view: &Store, service: &Service) -> Option<Time> {
    next_by_wall_clock(view, &schedule(view, service)?, service)
}

/// A clock that was set back does not repeat the last run. If it repeats the times of several, the job runs so often,
/// or the clock was so far ahead, that waiting would be worse.
fn next_by_wall_clock(view: &Store, schedule: &Schedule, service: &Service) -> Option<Time> {
    if !view.allows(Outside::Schedules) {
        return None;
    }
    let (last, wall) = (
        service.job.unwrap_or_default().last_execution,
        view.by_wall_clock(view.time()),
    );
    let next = schedule.next_after(changed_at(view, service))?;
    let has_run =
        next <= last && (last <= wall || schedule.next_after(next).is_none_or(|it| it > last));
    match has_run {
        true => schedule.next_after(last),
        false => Some(next),
    }
}

/// Wall clock time from which the schedule counts: that of the last change, as recorded then.
/// Converted from cluster time, it would be too late if the clock was set forward since. It would be
/// too early if an earlier leader's was: cluster time catches up with the clock at each election.
fn changed_at(view: &Store, service: &Service) -> Time {
    let converted = view.by_wall_clock(service.meta.updated_at);
    let recorded = match &service.update_status {
        None => service.job.unwrap_or_default().last_execution,
        Some(status) if is_note(status) => status.started_at,
        // Updates and rollbacks are recorded in cluster time.
        Some(_) => return converted,
    };
    if recorded == Time::default() {
        return converted;
    }
    // A clock behind cluster time was set back, or is another manager's.
    if view.wall_ahead() < 0 {
        recorded.min(converted)
    } else {
        recorded
    }
}

fn schedule(view: &Store, service: &Service) -> Option<Schedule> {
    let automation = service.spec.mode.is_job().then(|| view.automation(service));
    automation?.schedule.clone()
}

pub(crate) fn has_schedule(view: &Store, service: &Service) -> bool {
    schedule(view, service).is_some()
}

/// Number of iterations with tasks that run, are to run, or are still to be created.
fn runs_in_progress(view: &Store, service: &Arc<Service>, now: Time) -> usize {
    let tasks = view.tasks_of_service(&service.id);
    let mut runs: BTreeSet<u64> = tasks
        .filter(|task| task.is_runnable())
        .map(|task| task.job_iteration)
        .collect();
    let mut work = Work::new(view, service, now);
    if let ServiceMode::ReplicatedJob {
        max_concurrent,
        total_completions,
    } = service.spec.mode
        && !awaits_first_run(&work)
    {
        job::reconcile(&mut work, max_concurrent, total_completions);
        runs.extend(work.job.filter(|_| !work.creates.is_empty()));
    }
    runs.len()
}

/// Status of a run that begins while the wall clock shows this time.
fn following(last: Option<JobStatus>, shown: Time) -> JobStatus {
    JobStatus {
        iteration: last.map_or(0, |last| last.iteration + 1),
        last_execution: shown,
    }
}

fn note(shown: Time, message: &str) -> UpdateStatus {
    UpdateStatus {
        state: UpdateState::Completed,
        started_at: shown,
        completed_at: Some(shown),
        message: message.to_owned(),
        progress: None,
    }
}

/// True for a status that [`note`] returned.
fn is_note(status: &UpdateStatus) -> bool {
    status.state == UpdateState::Completed && status.completed_at == Some(status.started_at)
}

/// True for a scheduled job before its first run: it has no tasks.
pub(super) fn awaits_first_run(work: &Work<'_>) -> bool {
    let last = work.service.job.unwrap_or_default().last_execution;
    is_scheduled(work) && last == Time::default()
}

/// True for a job with a schedule.
pub(super) fn is_scheduled(work: &Work<'_>) -> bool {
    work.job.is_some() && work.automation.schedule.is_some()
}

/// Time of the next run.
pub(super) fn wake(work: &Work<'_>) -> Option<Time> {
    let schedule = work.automation.schedule.as_ref();
    next_run(
        work.view,
        schedule.filter(|_| work.job.is_some())?,
        work.service,
    )
}

/// True for a task of an earlier run that continues beside the current one. Only a placed task does:
/// tasks without a node would accumulate.
pub(super) fn continues(work: &mut Work<'_>, task: &Task) -> bool {
    let schedule = work.automation.schedule.as_ref();
    schedule.is_some_and(|schedule| schedule.overlap)
        && task.is_placed()
        && task.is_runnable()
        && task.desired == DesiredState::Complete
        && work.verdict_of(task) == Some(Verdict::Fine)
}
