//! Log reversion: a manager that returns with an older data root, from a backup or a machine
//! snapshot.
//!
//! It may have lost entries that it acknowledged. If it voted as usual, a leader without these entries
//! could be elected. So it stands for no election until it has them again, and votes only for a
//! candidate that has them. It keeps its Raft id, so this needs no change of members and also works
//! with two managers.
//!
//! Owns: the entry that it has to have. A heartbeat names the last one that this manager has
//! acknowledged to the leader. A copy (`origin`) does not vote at all before it has learned the entry,
//! from a leader or from the logs of all other voters.
//!
//! Nothing shows that a machine was reset to a snapshot, so every start is in [`Doubt`]: the manager
//! lets the longest log win, and waits for the voters that may have it.
//! Invariants: no entries are accepted before a heartbeat was compared with the log. The missing
//! entry is recorded on disk before the leader is answered, so a restart does not forget it.
//! Never: waits for a silent voter beyond [`DOUBT_TIMEOUT`], or a power cut that ends one manager would
//! end the swarm. `divergence` handles what may follow.

use super::disk::Directory;
use super::ordered::Ordered;
use super::origin;
use super::stored::{self, StoredId, StoredVote};
use parking_lot::Mutex;
use std::io;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// File with the id of the missing entry.
const FILE: &str = "reverted";
/// Longest wait for a leader's first heartbeat, also with the slow timing.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest wait after a start for a voter that may have the longest log. A stall of the longest election
/// time-out fits into it.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(20);
/// Reasons for not voting, which clients of this manager receive too.
const REVERTED: &str = "this manager's data is older than what it had before: a backup or a snapshot of the machine was restored. It takes part again once the leader has sent the rest";
const STARTED: &str = "this manager has just started, and waits up to 20 seconds for another one that may have newer changes";
const COPIED: &str = "this manager's data is a copy, which may lack acknowledged changes. It votes again once a leader or all other managers have answered. If the others are lost for good, run \"wsw swarm init --force-new-cluster\". If the copy is known to be current, delete raft/origin in the data root and restart the daemon";

/// Reversion state of this manager's log.
#[derive(Default)]
pub struct Reversion {
    lack: Mutex<Lack>,
    /// Set once a heartbeat was compared with the log after it was opened.
    compared: Ordered<bool>,
}

/// What the log lacks.
#[derive(Clone, Copy, Default)]
struct Lack {
    /// The log is a copy, and what it lacks is not known yet.
    is_unknown: bool,
    missing: Option<StoredId>,
    doubt: Option<Doubt>,
}

/// The time after a start in which no leader has been heard. It is not stored: the longest log may end
/// with entries that nobody has acknowledged.
#[derive(Clone, Copy)]
struct Doubt {
    until: Instant,
    /// End of the longest log, once the voters have answered.
    longest: Option<StoredId>,
}

impl Doubt {
    fn refuses(self, last: Option<StoredId>) -> bool {
        Instant::now() < self.until && (self.longest.is_none() || last < self.longest)
    }
}

impl Lack {
    /// Records that the log needs the entry `missing`, and no later one.
    fn settle(&mut self, directory: &Directory, missing: Option<StoredId>) {
        // Blocks for a few bytes, a few times per restored backup: not worth another thread.
        let written = (missing != self.missing).then(|| write(directory, missing));
        if let Some(Err(err)) = written {
            warn!(%err, "recording the restored state failed; do not restart this manager before it has caught up");
        } else if self.is_unknown {
            origin::adopt(directory);
        }
        if missing.is_none() && (self.is_unknown || self.missing.is_some()) {
            info!("restored manager has caught up");
        }
        (self.is_unknown, self.missing) = (false, missing);
    }
}

impl Reversion {
    /// Loads what was recorded before the last close, and checks whether the directory is a copy.
    pub fn load(&self, directory: &Directory) -> io::Result<()> {
        let named =
            |err| io::Error::other(format!("{}: {err}", directory.path.join(FILE).display()));
        let missing = (directory.read_small(FILE)?)
            .map(|bytes| stored::read(&bytes).map_err(named))
            .transpose()?;
        let is_unknown = origin::is_copy(directory)?;
        if is_unknown {
            info!("{COPIED}");
        }
        *self.lack.lock() = Lack {
            is_unknown,
            missing,
            doubt: Some(Doubt {
                until: Instant::now() + DOUBT_TIMEOUT,
                longest: None,
            }),
        };
        self.compared.set(false);
        Ok(())
    }

    /// Reports whether this manager may lack entries that it has acknowledged.
    pub fn is_behind(&self) -> bool {
        self.reason().is_some()
    }

    /// Returns why this manager stands for no election, if that is so.
    pub fn reason(&self) -> Option<&'static str> {
        self.refusal(None)
    }

    /// Returns why a candidate whose log ends with `last` gets no vote, if that is so.
    pub fn refusal(&self, last: Option<StoredId>) -> Option<&'static str> {
        let lack = *self.lack.lock();
        if lack.is_unknown {
            return Some(COPIED);
        }
        let is_doubted = lack.doubt.is_some_and(|doubt| doubt.refuses(last));
        ((last < lack.missing).then_some(REVERTED)).or(is_doubted.then_some(STARTED))
    }

    /// Reports whether the doubt of a start has not been settled yet, even if its time is over.
    pub fn is_in_doubt(&self) -> bool {
        self.lack.lock().doubt.is_some()
    }

    /// Ends a doubt whose time is over.
    pub fn expire(&self) {
        (self.lack.lock().doubt).take_if(|doubt| doubt.until <= Instant::now());
    }

    /// Handles the last entries of this log and of the longest one among the voters that are thought to
    /// run.
    pub fn heard(&self, own: Option<StoredId>, longest: Option<StoredId>) {
        let mut lack = self.lack.lock();
        let doubt = lack.doubt.filter(|_| own < longest);
        lack.doubt = doubt.map(|doubt| Doubt { longest, ..doubt });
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
    pub fn heartbeat(
        &self,
        directory: &Directory,
        leader: StoredVote,
        known: Option<StoredId>,
        has: bool,
    ) {
        let mut lack = self.lack.lock();
        lack.doubt = None;
        let mut missing = lack.missing;
        if !has {
            if missing.is_none() {
                warn!(missing = known.map(StoredId::index), "{REVERTED}");
            }
            missing = missing.max(known);
        }
        // An entry of the leader's own follows everything that earlier leaders have committed.
        let is_own = known.is_some_and(|known| (known.0, known.1) == (leader.0, leader.1));
        if is_own || !lack.is_unknown {
            lack.settle(directory, missing.filter(|_| !has || known < missing));
        }
        self.compared.set(true);
    }

    /// Handles the last entries of this log and of the longest one among all other voters.
    pub fn surveyed(
        &self,
        directory: &Directory,
        own: Option<StoredId>,
        longest: Option<StoredId>,
    ) {
        let mut lack = self.lack.lock();
        let missing = lack.missing.max(longest.filter(|_| lack.is_unknown));
        lack.settle(directory, missing.filter(|_| own < missing));
    }
}

fn write(directory: &Directory, missing: Option<StoredId>) -> io::Result<()> {
    let Some(missing) = missing else {
        directory.disk.remove(&directory.path.join(FILE))?;
        return directory.disk.sync_directory(&directory.path);
    };
    let mut bytes = Vec::new();
    stored::write(&mut bytes, &missing)?;
    directory.write_small(FILE, &bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::crypto::DataKey;

    const LEADER: StoredVote = StoredVote(4, 2, true);

    /// Opens the state of a directory that counts as a copy.
    fn copy() -> (tempfile::TempDir, Directory, Reversion) {
        let directory = tempfile::tempdir().unwrap();
        let at = Directory::of_machine(directory.path().to_owned(), DataKey::generate(1).unwrap());
        origin::disown(&at).unwrap();
        let reversion = Reversion::default();
        reversion.load(&at).unwrap();
        (directory, at, reversion)
    }

    #[test]
    fn copy_votes_after_the_leaders_own_entry() {
        let (_directory, at, reversion) = copy();
        for (known, refusal) in [
            (None, Some(COPIED)),
            (Some(StoredId(3, 1, 40)), Some(COPIED)),
            (Some(StoredId(4, 2, 41)), None),
        ] {
            reversion.heartbeat(&at, LEADER, known, true);
            reversion.load(&at).unwrap();
            reversion.heard(None, None);
            assert_eq!(reversion.refusal(Some(StoredId(9, 9, 99))), refusal);
        }
    }

    #[test]
    fn copy_votes_only_for_the_longest_log() {
        let (_directory, at, reversion) = copy();
        let [short, long] = [40, 41].map(|index| Some(StoredId(3, 1, index)));
        reversion.surveyed(&at, short, long);
        reversion.load(&at).unwrap();
        reversion.heard(short, short);
        assert!(reversion.is_behind());
        let refusals = [short, long].map(|last| reversion.refusal(last));
        assert_eq!(refusals, [Some(REVERTED), None]);
        reversion.surveyed(&at, long, Some(StoredId(3, 1, 50)));
        assert!(!reversion.is_behind());
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_start_the_longest_log_wins_or_the_time_runs_out() {
        let directory = tempfile::tempdir().unwrap();
        let at = Directory::of_machine(directory.path().to_owned(), DataKey::generate(1).unwrap());
        let [short, long] = [40, 41].map(|index| Some(StoredId(3, 1, index)));
        let reversion = Reversion::default();
        let refusals = || [short, long].map(|last| reversion.refusal(last));

        reversion.load(&at).unwrap();
        assert_eq!(refusals(), [Some(STARTED); 2]);
        reversion.heard(short, long);
        assert_eq!(refusals(), [Some(STARTED), None]);
        tokio::time::advance(DOUBT_TIMEOUT).await;
        assert_eq!(refusals(), [None; 2]);

        reversion.load(&at).unwrap();
        reversion.heard(long, short);
        assert!(!reversion.is_behind());
    }

    #[tokio::test]
    async fn restored_manager_votes_after_catching_up() {
        let directory = tempfile::tempdir().unwrap();
        let at = Directory::of_machine(directory.path().to_owned(), DataKey::generate(1).unwrap());
        let reversion = Reversion::default();
        reversion.load(&at).unwrap();
        // A new leader has not received an acknowledgement yet; with the next heartbeat it has.
        reversion.heartbeat(&at, LEADER, None, true);
        assert!(reversion.compared().await && !reversion.is_behind());
        reversion.heartbeat(&at, LEADER, Some(StoredId(3, 1, 90)), true);
        assert!(!reversion.is_behind());

        reversion.heartbeat(&at, LEADER, Some(StoredId(3, 1, 90)), false);
        assert!(reversion.is_behind());
        let restarted = Reversion::default();
        restarted.load(&at).unwrap();
        assert!(restarted.is_behind(), "a restart does not forget it");
        for (known, behind) in [
            (None, true),
            (Some(StoredId(3, 1, 40)), true),
            (Some(StoredId(4, 2, 88)), false),
        ] {
            restarted.heartbeat(&at, LEADER, known, true);
            assert_eq!(restarted.is_behind(), behind, "{known:?}");
        }
        assert!(!directory.path().join(FILE).exists());
    }
}
