//! The end of every restore: the [suspensions](wsw_planner::control::suspensions) in the first entry of the new
//! incarnation.
//!
//! Owns: the file `raft/copied`, by which `--force-new-cluster` tells a restored data root from a manager that
//! has outlived the others. `raft/origin` forgets that as soon as an only manager has started.

use crate::config::Config;
use crate::identity::{Identity, token};
use crate::raft::crypto::random;
use crate::raft::disk::Directory;
use crate::raft::origin;
use std::io;
use std::path::{Path, PathBuf};
use wsw_api::entry::Entry;
use wsw_api::feature::announced;
use wsw_api::id::NodeId;
use wsw_planner::Store;
use wsw_planner::control::suspensions;

const COPIED: &str = "copied";

fn marker(raft: &Path) -> PathBuf {
    raft.join(COPIED)
}

/// Completes the first entry that follows the state of a backup.
pub(crate) fn suspend(
    entry: &mut Entry,
    backup: &Store,
    node: NodeId,
    config: &Config,
) -> io::Result<()> {
    let mut restored = backup.clone();
    restored.apply(backup.index() + 1, entry);
    let token = |root: &str| random().map(|secret| token::make(root, secret));
    let changes = suspensions::suspend(&restored, node, announced(&config.description), token)?;
    entry.changes.extend(changes);
    Ok(())
}

/// Notes that Raft's directory is a copy, if it is one, before its manager starts. Returns whether it is.
pub(crate) fn note_copy(raft: &Path, identity: &Identity) -> bool {
    let directory = Directory::of_machine(raft.to_owned(), identity.data_key.clone());
    // The start reports a directory that cannot be read.
    let is_copy = origin::is_copy(&directory).unwrap_or(true);
    let path = marker(raft);
    if is_copy
        && let Err(err) =
            std::fs::File::create(&path).and_then(|_| crate::files::sync_parent(&path))
    {
        tracing::warn!(%err, "noting that the data root is a copy failed");
    }
    is_copy
}

/// Forgets a copy that other managers have brought up to date.
pub(crate) fn forget_copy(raft: &Path) {
    // It is usually not there.
    let _ = std::fs::remove_file(marker(raft));
}

pub(crate) fn is_copy(raft: &Path) -> io::Result<bool> {
    marker(raft).try_exists()
}
