//! Writes with which the leader records the keys that it has added to repositories.

use super::Decision;
use crate::{Store, backup_keys};
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::entry::{Change, Outcome};
use wsw_api::id::JobId;
use wsw_api::payload::PayloadData;
use wsw_api::volume::keys::RepositoryKey;
use wsw_api::volume::{MoveProgress, SwarmBackups};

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
            (None, _) if backup_keys::is_withheld(view, &volume.node, volume.repository) => {
                claim.backups.key = RepositoryKey::Derived;
            }
            (None, _) => claim.backups.key = RepositoryKey::Secret,
        }
        Change::PutVolumeClaim(Arc::new(claim))
    }))
}

/// Records the managers' key, if that is for the current repository of the state and the first one.
pub(super) fn set_state_key(view: &Store, url: &str, key: &PayloadData) -> Decision {
    let own = backup_keys::state_without_key(view).filter(|it| it.repository.url == url);
    done(own.map(|own| {
        Change::SetSwarmBackups(Some(Arc::new(SwarmBackups {
            key: Some(key.clone()),
            ..own.clone()
        })))
    }))
}
