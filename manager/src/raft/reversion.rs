//! Log reversion: a manager that returns with an older data root, from a backup or a machine
//! snapshot.
//!
//! It has lost entries that it acknowledged. If it voted, a leader without these entries could be
//! elected. So it neither votes nor stands for election until the leader has sent them again. It
//! keeps its Raft id, so this needs no change of members and also works with two managers.
//!
//! Owns: the detection (a heartbeat names the last entry that this manager has acknowledged to the
//! leader), and the entry that has to be in the log before it votes.
//! Invariants: no entries are accepted before a heartbeat was compared with the log. The missing
//! entry is recorded on disk before the leader is answered, so a restart does not forget it.
//! Never: detects a loss that no living leader knows of. Such a manager counts as one that was
//! offline.

use super::disk::Directory;
use super::ordered::Ordered;
use super::stored::{self, StoredId};
use crate::files;
use parking_lot::Mutex;
use std::io;
use std::time::Duration;
use tracing::{info, warn};

/// File with the id of the missing entry.
const FILE: &str = "reverted";
/// Longest wait for a leader's first heartbeat, also with the slow timing.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// Reason for not voting, which clients of this manager receive too.
pub const REVERTED: &str = "this manager's data is older than what it had before: a backup or a snapshot of the machine was restored. It takes part again once the leader has sent the rest";

/// Reversion state of this manager's log.
#[derive(Default)]
pub struct Reversion {
    missing: Mutex<Option<StoredId>>,
    /// Set once a heartbeat was compared with the log after it was opened.
    compared: Ordered<bool>,
}

impl Reversion {
    /// Loads the missing entry that was recorded before the last close.
    pub fn load(&self, directory: &Directory) -> io::Result<()> {
        let missing = match directory.disk.open(&directory.path.join(FILE)) {
            Ok(file) => {
                let mut bytes = vec![0; usize::try_from(file.length()?).unwrap_or_default()];
                file.read_at(&mut bytes, 0)?;
                let named = |err| format!("{}: {err}", directory.path.join(FILE).display());
                Some(
                    stored::read(&bytes)
                        .map_err(named)
                        .map_err(io::Error::other)?,
                )
            }
            Err(err) if err.kind() == io::ErrorKind::NotFound => None,
            Err(err) => return Err(err),
        };
        *self.missing() = missing;
        self.compared.set(false);
        Ok(())
    }

    /// Reports whether this manager must not vote.
    pub fn is_behind(&self) -> bool {
        self.missing().is_some()
    }

    /// Waits until a heartbeat was compared with the log. Returns false if none arrives in time.
    pub async fn compared(&self) -> bool {
        let compared = self.compared.wait_for(|compared| compared);
        tokio::time::timeout(HEARTBEAT_TIMEOUT, compared)
            .await
            .is_ok()
    }

    /// Handles a heartbeat of the current leader. `known` is the last entry that this manager has
    /// acknowledged to it, and `has` whether the log contains that entry.
    pub fn heartbeat(&self, directory: &Directory, known: Option<StoredId>, has: bool) {
        let mut missing = self.missing();
        let changed = match (*missing, known) {
            (None, Some(known)) if !has => {
                warn!(missing = known.index(), "{REVERTED}");
                Some(known)
            }
            (Some(before), Some(known)) if has && known >= before => {
                info!("restored manager has caught up");
                None
            }
            _ => *missing,
        };
        if changed != *missing {
            // Blocks for a few bytes, at most twice per restored backup: not worth another thread.
            if let Err(err) = write(directory, changed) {
                warn!(%err, "recording the restored state failed; do not restart this manager before it has caught up");
            }
            *missing = changed;
        }
        self.compared.set(true);
    }

    fn missing(&self) -> parking_lot::MutexGuard<'_, Option<StoredId>> {
        self.missing.lock()
    }
}

fn write(directory: &Directory, missing: Option<StoredId>) -> io::Result<()> {
    let path = directory.path.join(FILE);
    let Some(missing) = missing else {
        directory.disk.remove(&path)?;
        return directory.disk.sync_directory(&directory.path);
    };
    let mut bytes = Vec::new();
    stored::write(&mut bytes, &missing)?;
    let temporary = files::temporary(&path);
    let file = directory.disk.create(&temporary)?;
    file.write_at(&bytes, 0)?;
    file.sync()?;
    directory.publish(&temporary, &path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::crypto::DataKey;

    #[tokio::test]
    async fn restored_manager_votes_after_catching_up() {
        let directory = tempfile::tempdir().unwrap();
        let at = Directory::of_machine(directory.path().to_owned(), DataKey::generate(1).unwrap());
        let reversion = Reversion::default();
        reversion.load(&at).unwrap();
        // A new leader has not received an acknowledgement yet; with the next heartbeat it has.
        reversion.heartbeat(&at, None, true);
        assert!(reversion.compared().await && !reversion.is_behind());
        reversion.heartbeat(&at, Some(StoredId(3, 1, 90)), true);
        assert!(!reversion.is_behind());

        reversion.heartbeat(&at, Some(StoredId(3, 1, 90)), false);
        assert!(reversion.is_behind());
        let restarted = Reversion::default();
        restarted.load(&at).unwrap();
        assert!(restarted.is_behind(), "a restart does not forget it");
        for (known, behind) in [
            (None, true),
            (Some(StoredId(3, 1, 40)), true),
            (Some(StoredId(4, 2, 88)), false),
        ] {
            restarted.heartbeat(&at, known, true);
            assert_eq!(restarted.is_behind(), behind, "{known:?}");
        }
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
