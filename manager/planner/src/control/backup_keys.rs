//! Writes with which the leader records the keys that it has added to repositories.

use super::{Decision, change_cluster};
use crate::{Store, backup_keys};
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::entry::{Change, Outcome};
use wsw_api::id::JobId;
use wsw_api::object::BackupKeys;
use wsw_api::payload::PayloadData;
use wsw_api::volume::MoveProgress;

fn done(changes: impl IntoIterator<Item = Change>) -> Decision {
    Decision {
        guards: Vec::new(),
        changes: changes.into_iter().collect(),
        outcome: Outcome::Done,
    }
}

/// Hands a job to its node, without the volumes that have failed.
pub(super) fn hand_over(view: &Store, id: JobId, failures: &BTreeMap<String, String>) -> Decision {
    let volumes = backup_keys::awaited(view).remove(&id).unwrap_or_default();
    done(volumes.into_iter().map(|volume| {
        let mut claim = volume.claim.clone();
        let restore = claim.moving.as_mut().filter(|_| volume.is_restore);
        match (failures.get(&claim.name), restore) {
            // The node does not hear of the restore, and the planner ends it.
            (Some(reason), Some(restore)) => restore.progress = MoveProgress::failed(reason),
            (Some(reason), None) => claim.backups.abort(reason),
            (None, _) => claim.backups.key = volume.key(view),
        }
        Change::PutVolumeClaim(Arc::new(claim))
    }))
}

/// Records the first seed. Another one would unbind every repository.
pub(super) fn set_seed(
    view: &Store,
    seed: &PayloadData,
    postponed: &BTreeMap<String, String>,
) -> Decision {
    change_keys(view, |keys| {
        if keys.seed.is_none() {
            keys.seed = Some(seed.clone());
            keys.postponed.clone_from(postponed);
        }
    })
}

/// Ends the time in which a snapshot stands in for the binding of a repository.
pub(super) fn confirm_binding(view: &Store, url: &str) -> Decision {
    change_keys(view, |keys| keys.postponed.retain(|it, _| it != url))
}

fn change_keys(view: &Store, change: impl FnOnce(&mut BackupKeys)) -> Decision {
    change_cluster(view, |cluster| change(&mut cluster.backup_keys))
}
