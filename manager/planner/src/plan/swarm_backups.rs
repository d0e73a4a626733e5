//! Beginnings of the backups of the swarm's state, and of the checks of its repository.
//!
//! Invariant: one of the two runs at a time. The leader does the work as long as the state asks for it, so
//! a new one begins it again. The periodic sweep finds what is due.

use super::backups::{RETRY_DELAY, Times, backup};
use crate::{Mint, Store, backups};
use std::sync::Arc;
use wsw_api::automation::Schedule;
use wsw_api::entry::Change;
use wsw_api::id::JobId;
use wsw_api::time::{HOUR, MINUTE, Nanos, Time};
use wsw_api::volume::settings::check_schedule;
use wsw_api::volume::{Backups, SwarmBackups};

/// Pause before a check is tried again. It reads all data, which may cost money.
const CHECK_RETRY_DELAY: Nanos = 6 * HOUR;
/// Least time between two backups for changes of claims.
const CHANGE_DELAY: Nanos = MINUTE;

pub(crate) fn begin(
    view: &Store,
    own: &mut SwarmBackups,
    is_check: bool,
    wall: Time,
    mint: &mut Mint<'_>,
) {
    let (id, repository) = (JobId::from_bytes(mint()), own.repository.clone());
    let work = if is_check {
        &mut own.checks
    } else {
        &mut own.saves
    };
    work.running = Some(backup(view, id, wall, repository, &view.backup_settings()));
    own.is_requested = false;
    if !is_check {
        own.homes = backups::homes(view);
    }
}

/// True if a volume has got another home since the last backup, from which a restore would take an older copy.
fn is_outdated(view: &Store, own: &SwarmBackups, wall: Time) -> bool {
    let is_past = |at: Time, delay| at.0.abs_diff(wall.0) >= delay;
    match (&own.saves.failure, &own.saves.last) {
        (Some(failure), _) => is_past(failure.at, RETRY_DELAY),
        (None, Some((_, last))) => {
            is_past(last.at, CHANGE_DELAY) && own.homes != backups::homes(view)
        }
        (None, None) => true,
    }
}

/// Brings `since` and `is_overdue` up to date, and returns true if the next run is due.
fn follow(work: &mut Backups, schedule: Option<&Schedule>, retry: Nanos, wall: Time) -> bool {
    work.since = Some(work.since.unwrap_or(wall).min(wall));
    let times = schedule.and_then(|schedule| Times::of(schedule, work, retry, wall));
    work.is_overdue = times.as_ref().is_some_and(|it| it.overdue <= wall);
    times.is_some_and(|it| it.attempt <= wall)
}

fn next(view: &Store, wall: Time, is_sweep: bool, mint: &mut Mint<'_>) -> Option<SwarmBackups> {
    let (settings, repository) = (view.backup_settings(), backups::state_repository(view)?);
    let known = view
        .swarm_backups()
        .filter(|it| it.repository == repository);
    let mut own = known.cloned().unwrap_or_else(|| SwarmBackups {
        repository,
        saves: Backups::default(),
        checks: Backups::default(),
        is_requested: false,
        homes: 0,
    });
    let schedule = settings.schedule.as_ref();
    let checks = check_schedule(&view.cluster()?.spec.annotations.labels)
        .ok()
        .flatten();
    let checks = checks.filter(|_| schedule.is_some() && own.saves.last.is_some());
    // The first backup does not wait for its time: it shows whether the settings work.
    let is_urgent = schedule.is_some()
        && (is_sweep || own.saves.last.is_none())
        && is_outdated(view, &own, wall);
    let saves = follow(&mut own.saves, schedule, RETRY_DELAY, wall) || is_urgent;
    let checks = follow(&mut own.checks, checks.as_ref(), CHECK_RETRY_DELAY, wall);
    if (saves || checks) && own.saves.running.is_none() && own.checks.running.is_none() {
        begin(view, &mut own, !saves, wall, mint);
    }
    Some(own)
}

/// Returns the change of the record, if there is one. Only a sweep looks at all claims.
pub(super) fn change(
    view: &Store,
    wall: Time,
    is_sweep: bool,
    mint: &mut Mint<'_>,
) -> Option<Change> {
    let new = next(view, wall, is_sweep, mint);
    (new.as_ref() != view.swarm_backups()).then(|| Change::SetSwarmBackups(new.map(Arc::new)))
}
