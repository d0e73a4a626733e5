//! Problems of claimed volumes, and of backups.

use super::Problem;
use crate::{Store, backups, strays, volumes};
use std::cell::LazyCell;
use wsw_api::ability::Ability;
use wsw_api::problem::{Kind, Object};
use wsw_api::spec::Availability;
use wsw_api::time::{HOUR, Nanos};
use wsw_api::volume::{Backups, CANCELLED, ClaimState, Kinship, VolumeClaim};

/// Delay for a lost volume while another one is restored: its turn may be next.
const RESTORE_DELAY: Nanos = HOUR;

/// True if a person has to say where the volume's data is.
pub(super) fn is_lost(view: &Store, claim: &VolumeClaim) -> bool {
    let is_outdated = matches!(strays::best(view, claim), Some((_, Kinship::Newer)));
    let is_gone = claim.state == ClaimState::Lost || view.node(&claim.node).is_none();
    claim.binds() && claim.moving.is_none() && (is_gone || is_outdated)
}

/// Returns the advice and the command for a volume on which no task can start. They prefer a current copy
/// to a backup, and any copy or backup to an empty volume.
pub(super) fn remedy(view: &Store, claim: &VolumeClaim) -> (String, String) {
    let (name, home) = (&claim.name, view.node(&claim.node));
    let is_lost = is_lost(view, claim);
    let is_closed = home.is_some_and(|it| it.spec.availability != Availability::Active);
    let has_backups = claim.backups.last.is_some() || claim.backups.since.is_some();
    let standby = view.standby_with_copy(claim);
    let left = claim.replication.promotion.as_ref().map(|it| it.from);
    let is_old_home_down = left.is_some_and(|it| claim.moved_from == Some(it) && view.is_down(&it));
    let best = strays::best(view, claim);
    let back = match best {
        // The age of a copy's data is not known.
        Some((node, Kinship::Older)) => format!(
            "choose the more recent of the last backup and the old copy that wsw volume ls --cluster lists. Just after a move that is the copy: use it with `wsw volume claim {name} {node}`. To go back to the backup"
        ),
        _ => "go back to the last backup".into(),
    };
    let (advice, fix) = match best {
        _ if !is_lost && is_closed && view.answers(&claim.node) => {
            let fix = format!("wsw node update --availability active {}", claim.node);
            return ("Let the volume's node take tasks again".into(), fix);
        }
        best if best.is_none_or(|(_, kinship)| kinship < Kinship::Same) && standby.is_some() => (
            match standby.is_some_and(|node| view.is_down(&node)) {
                true => "start its standby and use that copy",
                false => "use the copy of its standby",
            },
            format!("wsw volume promote {name}"),
        ),
        Some((node, kinship)) if kinship >= Kinship::Same || !has_backups => (
            "use the copy that wsw volume ls --cluster lists",
            format!("wsw volume claim {name} {node}"),
        ),
        _ if has_backups => (&*back, format!("wsw volume restore --node NODE {name}")),
        _ if is_old_home_down => (
            "start the node that it had before its failover, and look for the old copy",
            "wsw volume ls --cluster".into(),
        ),
        _ => (
            "begin with an empty volume, as it has no backup",
            format!("wsw volume claim {name} NODE"),
        ),
    };
    let first = match is_lost {
        true => "Put its files back, or",
        false => "Start the volume's node. Only if that is gone for good,",
    };
    (format!("{first} {advice}"), fix)
}

/// Returns the kind and the reason of a problem with backups.
fn trouble(backups: &Backups) -> Option<(Kind, String)> {
    let failure = backups.failure.as_ref().map(|it| it.reason.clone());
    let unremoved = |why| format!("old snapshots were not removed: {why}");
    match failure.filter(|reason| reason != CANCELLED) {
        Some(reason) if backups.is_overdue => Some((Kind::BackupOverdue, reason)),
        None if backups.is_overdue => Some((Kind::BackupOverdue, "none has ended in time".into())),
        failure => {
            let reason = failure.or_else(|| backups.warning.as_ref().map(unremoved))?;
            Some((Kind::BackupFailed, reason))
        }
    }
}

/// Returns the advice for a failure of restic.
fn repair(reason: &str) -> &'static str {
    match reason.contains("already locked") {
        true => {
            "If no other program uses the repository, run restic unlock --remove-all on it. Then"
        }
        false => "Remove the cause and try again; a failure prints its reason",
    }
}

pub(super) fn problems(view: &Store) -> Vec<Problem> {
    let mut uses = volumes::Uses::new(view);
    let configured = LazyCell::new(|| backups::configured(view));
    let is_restoring = LazyCell::new(|| {
        let mut moves = view.volume_claims().filter_map(|it| it.moving.as_ref());
        moves.any(|it| it.restore.is_some())
    });
    let mut all = Vec::new();
    for claim in view.volume_claims() {
        let name = claim.name.as_str();
        let mut users = || Vec::from_iter(uses.of(name).services.iter().copied());
        let is_lost = is_lost(view, claim);
        if let Some(reason) = is_lost.then(|| volumes::obstacle(view, claim)).flatten() {
            let (advice, fix) = match users().first() {
                Some(_) => remedy(view, claim),
                None => (
                    "No service uses it. Restore it, or forget it".into(),
                    format!("wsw volume release {name}"),
                ),
            };
            let mut found = Problem {
                services: users(),
                ..Problem::new(Object::Volume.with(name), Kind::VolumeLost, reason)
            };
            if *is_restoring {
                found.delay = Some(RESTORE_DELAY);
            }
            all.push(found.fixed_by(advice, fix));
        }
        let is_wanted = || configured.get(name).is_some_and(|it| !it.settings.is_off);
        if let Some((kind, reason)) = trouble(&claim.backups).filter(|_| is_wanted()) {
            let advice = repair(&reason);
            let found = Problem {
                services: users(),
                cause: Some(match is_lost {
                    true => Object::Volume.with(name),
                    false => Object::Node.with(claim.node),
                }),
                ..Problem::new(Object::Backup.with(name), kind, reason)
            };
            all.push(found.fixed_by(advice, format!("wsw volume backup {name}")));
        } else if let Some(home) = view.node(&claim.node)
            && let Some(why) = home.description.lacks(Ability::Backups)
            && (configured.get(name)).is_some_and(|it| it.settings.schedule.is_some())
        {
            let reason = format!("node {} cannot make it: {why}", home.description.hostname);
            let found = Problem {
                services: users(),
                ..Problem::new(Object::Backup.with(name), Kind::BackupFailed, reason)
            };
            all.push(found.fixed_by(
                "Install restic there. Then",
                format!("wsw volume backup {name}"),
            ));
        }
    }
    let Some(own) = view.swarm_backups() else {
        return all;
    };
    let of_swarm = |object: Object, kind, reason: String, fix| Problem {
        name: "swarm".into(),
        ..Problem::new(object.with(""), kind, &reason).fixed_by(repair(&reason), fix)
    };
    if let Some((kind, reason)) = trouble(&own.saves) {
        all.push(of_swarm(Object::Backup, kind, reason, "wsw swarm backup"));
    }
    if let Some(failure) = &own.checks.failure {
        let (reason, fix) = (failure.reason.clone(), "wsw swarm backup --check");
        all.push(of_swarm(Object::Repository, Kind::CheckFailed, reason, fix));
    }
    all
}
