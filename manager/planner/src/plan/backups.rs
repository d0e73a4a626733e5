//! Beginnings of backups, by schedule and on request.
//!
//! Owns: the times at which a backup is due, is tried again and is overdue.
//! Invariants: they follow from the claim and the leader's wall clock, so a new leader decides as the old
//! one would have. However many backups were missed, one makes up for them.

use super::backup_hooks;
use super::emit::Piece;
use super::groups::check_version;
use super::loops::Input;
use super::moves::{home_trouble, piece, put};
use super::work::Work;
use crate::backups::{self, Configured};
use crate::{Mint, Store, access, backup_keys};
use std::collections::BTreeMap;
use wsw_api::automation::Schedule;
use wsw_api::entry::Change;
use wsw_api::feature::Feature;
use wsw_api::id::{JobId, ServiceId};
use wsw_api::time::{Nanos, SECOND, Time};
use wsw_api::volume::settings::BackupSettings;
use wsw_api::volume::{Backup, Backups, ClaimState, Failure, Repository, VolumeClaim};

/// Pause before a scheduled backup is tried again.
pub(super) const RETRY_DELAY: Nanos = 600 * SECOND;
/// Limit of a pause that no label limits: time to copy some ten gigabytes.
const LONGEST_PAUSE: Nanos = 128 * SECOND;
/// A backup is overdue this long after its time, or when the next one is due.
const GRACE: Nanos = 6 * 3_600 * SECOND;

/// Times of the next backup.
pub(super) struct Times {
    pub(super) attempt: Time,
    pub(super) overdue: Time,
}

impl Times {
    /// Times after `wall` come from a clock that was set back since, and do not count.
    pub(super) fn of(
        schedule: &Schedule,
        backups: &Backups,
        retry: Nanos,
        wall: Time,
    ) -> Option<Self> {
        let last = backups.last.as_ref().map(|(_, last)| last.at);
        let from = backups.since.max(last.filter(|at| *at <= wall))?;
        let due = schedule.next_after(from)?;
        let failed = backups.failure.as_ref().map(|failure| failure.at);
        let again = |at: Time, delay| Some(schedule.next_after(at)?.min(at.after(delay)));
        Some(Self {
            attempt: match failed.filter(|at| (due..=wall).contains(at)) {
                Some(at) => again(at, retry)?,
                None => due,
            },
            overdue: again(due, GRACE)?,
        })
    }
}

/// Reason why no backup of the volume can begin now.
fn obstacle(view: &Store, claim: &VolumeClaim) -> Option<String> {
    match claim {
        _ if claim.backups.running.is_some() => Some("a backup is in progress".into()),
        _ if claim.moving.is_some() => Some("it is moving".into()),
        _ if claim.state != ClaimState::Confirmed || view.is_outdated(claim) => {
            Some("it is not ready; see `wsw volume ls --cluster`".into())
        }
        _ => home_trouble(view, &claim.node),
    }
}

pub(super) fn backup(
    view: &Store,
    id: JobId,
    at: Time,
    repository: Repository,
    settings: &BackupSettings<'_>,
) -> Backup {
    let may_grow = settings.may_pause_longer && view.knows(Feature::SafeBackups);
    Backup {
        id,
        at,
        repository,
        keep: settings.keep.clone(),
        before: settings.before.map(str::to_owned),
        pause: settings.pause,
        sent: 0,
        owner: None,
        hooks: Vec::new(),
        longest_pause: if may_grow { LONGEST_PAUSE } else { 0 },
    }
}

/// Gives the backup of a volume its owner. A home of version 0.4.0 writes no tags, and would remove the snapshots
/// of any owner. The repository may have those of an earlier volume, so that home removes none.
fn owned(view: &Store, claim: &VolumeClaim, mut backup: Backup) -> Backup {
    backup.owner = access::snapshot_owner(view, &claim.name);
    if backup.owner.is_some() && check_version(view, &claim.node, Feature::Owners).is_err() {
        backup.keep.clear();
    }
    backup
}

fn begin(view: &Store, volume: &Configured<'_>, id: JobId, at: Time) -> Result<Backup, String> {
    let repository = volume.repository(view)?;
    backups::secret(view, &repository)?;
    backups::check_writable(view, &volume.claim.name, &repository)?;
    let backup = backup_hooks::add(
        view,
        volume,
        backup(view, id, at, repository, &volume.settings),
    )?;
    Ok(owned(view, volume.claim, backup))
}

/// Begins the backup that a user asks for. One to the volume's own repository includes the other
/// volumes of its task; one to another repository removes no snapshots.
pub(crate) fn request(
    view: &Store,
    claim: &VolumeClaim,
    repository: &Repository,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Vec<Change>, String> {
    obstacle(view, claim).map_or(Ok(()), Err)?;
    backups::secret(view, repository)?;
    backups::check_writable(view, &claim.name, repository)?;
    let (id, at) = (JobId::from_bytes(mint()), view.by_wall_clock(now));
    let (all, _) = backups::configured_around(view, vec![&claim.name]);
    let (own, unscheduled) = (
        all.get(claim.name.as_str()),
        backups::unscheduled(view, claim),
    );
    let volume = own.unwrap_or(&unscheduled);
    let single = backup(view, id, at, repository.clone(), &volume.settings);
    let single = backup_hooks::add(view, volume, single)?;
    let start = |claim, backup| {
        put(claim, |claim| {
            claim.backups.running = Some(backup);
            claim.backups.key = backup_keys::at_beginning(view);
        })
    };
    if let Some(own) = own.filter(|own| own.repository(view).as_ref() == Ok(repository)) {
        let group = all.values().filter(|other| {
            let is_mate = own.slot.is_some() && other.slot == own.slot && !other.settings.is_off;
            (is_mate || other.claim.name == claim.name) && obstacle(view, other.claim).is_none()
        });
        let begun = |volume: &Configured<'_>| begin(view, volume, id, at).ok();
        return Ok(group
            .filter_map(|volume| Some(start(volume.claim, begun(volume)?)))
            .collect());
    }
    let backup = Backup {
        keep: Vec::new(),
        ..single
    };
    Ok(vec![start(claim, owned(view, claim, backup))])
}

/// Begins the backups that are due, and marks those that are overdue.
pub(super) fn pieces(input: Input<'_>, mint: &mut Mint<'_>) -> Vec<Piece> {
    let Input {
        view,
        dirty,
        scope,
        now,
    } = input;
    let is_concerned = |id: &&ServiceId| {
        let service = view.service(id);
        dirty.services.contains(id) || service.is_some_and(|own| backups::concern(view, own))
    };
    let (all, claims) = if dirty.all {
        (backups::configured(view), view.volume_claims().collect())
    } else {
        let services = scope.keys().filter(is_concerned);
        let named = services.flat_map(|id| view.claims_named_by(*id));
        let names = Vec::from_iter(named.chain(dirty.claims.iter().map(String::as_str)));
        if names.is_empty() {
            return Vec::new();
        }
        backups::configured_around(view, names)
    };
    let wall = view.by_wall_clock(now);
    // The volumes of one task begin in one entry.
    let mut tasks: BTreeMap<_, (Option<JobId>, Vec<Change>)> = BTreeMap::new();
    for claim in claims {
        let volume = all.get(claim.name.as_str());
        let scheduled =
            volume.and_then(|volume| Some((volume, volume.settings.schedule.as_ref()?)));
        if scheduled.is_none() && claim.backups.since.is_none() {
            continue;
        }
        let task = scheduled.and_then(|(volume, _)| volume.slot);
        let key = task.ok_or(&claim.name);
        let (id, changes) = tasks.entry(key).or_default();
        let mut new = claim.backups.clone();
        new.since = scheduled.map(|_| new.since.unwrap_or(wall).min(wall));
        new.is_overdue = false;
        if let Some((volume, schedule)) = scheduled
            && let Some(times) = Times::of(schedule, &new, RETRY_DELAY, wall)
        {
            new.is_overdue = times.overdue <= wall;
            if times.attempt <= wall && obstacle(view, claim).is_none() {
                let id = *id.get_or_insert_with(|| JobId::from_bytes(mint()));
                match begin(view, volume, id, wall) {
                    Ok(backup) => {
                        new.running = Some(backup);
                        new.key = backup_keys::at_beginning(view);
                    }
                    Err(reason) => new.failure = Some(Failure { reason, at: wall }),
                }
            }
        }
        if new != claim.backups {
            changes.push(put(claim, |claim| claim.backups = new));
        }
    }
    let changes = tasks.into_values().map(|(_, changes)| changes);
    changes
        .chain(super::swarm_backups::change(view, wall, dirty.all, mint).map(|it| vec![it]))
        .filter(|changes| !changes.is_empty())
        .map(piece)
        .collect()
}

/// Next time at which [`pieces`] may have something to do for the volumes of a service.
pub(super) fn next_check(work: &Work<'_>) -> Option<Time> {
    let (view, now) = (work.view, work.now);
    let mounted = work
        .mounted
        .filter(|_| backups::concern(view, work.service))?;
    let wall = view.by_wall_clock(now);
    let volumes = mounted
        .slots()
        .into_iter()
        .flat_map(|slot| mounted.backups(slot));
    let times = volumes
        .filter_map(|(claim, own)| Times::of(&own.schedule?, &claim.backups, RETRY_DELAY, wall));
    let next = times
        .flat_map(|times| [times.attempt, times.overdue])
        .filter(|at| *at > wall)
        .min()?;
    Some(now.after(next.0 - wall.0))
}
