//! Injected bugs: faults of a disk, a network, a worker or a client that a run must report.
//!
//! Owns: the bugs, and the tests that each one is found by at least one of a few seeds. To add one:
//! a variant, its effect (in `disk`, `ways`, `tasks`, `client`, `host` or `cluster`), a test below.
//! Invariant: all of them are in the models around the managers; the released code contains none.

use crate::chance;
use crate::runtime::Simulated;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_manager::raft::stored::{StoredId, StoredVote};
use wsw_manager::raft::types::{Payload, RaftEntry};
use wsw_manager::raft::wire::{Append, AppendReply, PeerRequest, Reply};

/// An injected bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A disk loses some of the writes that it has synced.
    LosesSynced,
    /// The log is acknowledged before it is synced: the last write becomes durable only with the
    /// next sync.
    AcknowledgesEarly,
    /// A disk loses some names that it has synced.
    LosesNames,
    /// Votes are written, but synced only together with the next write.
    VotesUnsynced,
    /// Votes are granted and not stored.
    VotesForgotten,
    /// A leader continues writing after it has lost the leadership, and its entries are accepted.
    HearsOldLeader,
    /// Entries change on the network.
    CorruptsEntries,
    /// The effect of an entry depends on the host.
    Drifts,
    /// A worker starts removed tasks again.
    StartsRemoved,
    /// A worker loses the statuses that were sent but not confirmed.
    LosesStatuses,
    /// A write that is retried gets a new id.
    RetriesWithNewId,
    /// Reads return the applied state without contacting the leader.
    ReadsStale,
    /// A leader is not informed that a manager lacks entries which it once acknowledged.
    RestoredUnheard,
    /// All workers make the same pauses between their attempts to reach the leader.
    DialsTogether,
    /// A manager's own snapshot replaces a newer one that came from the leader while it was
    /// written.
    OlderSnapshotWins,
    /// Volumes have no claims, as in Swarm.
    UnclaimedVolumes,
    /// A release removes services after it has started all others.
    RemovesLast,
    /// A worker starts a task while one that was told to stop still has its volume.
    StartsBeforeExit,
    /// `volume prune` spares only the volumes whose claims are assigned to the node now.
    PrunesUnassigned,
}

/// Final name of a snapshot that is discarded because the directory has a newer one.
pub fn discarded(path: &Path, others: impl Iterator<Item = PathBuf>) -> Option<PathBuf> {
    let name = path.file_name()?.to_str()?.strip_suffix(".tmp")?;
    let older = path.with_file_name(format!("{}.snapshot", name.split_once('.')?.0));
    others
        .into_iter()
        .any(|other| other.extension().is_some_and(|kind| kind == "snapshot") && other > older)
        .then_some(older)
}

/// True for a write of the log that consists of a record of Raft's state (which contains votes) and
/// nothing else. The format is the manager's (`raft/record.rs`).
pub fn is_vote(bytes: &[u8]) -> bool {
    const HEADER: usize = 48;
    let length = |bytes: &[u8]| {
        bytes
            .get(12..16)
            .and_then(|field| field.try_into().ok())
            .map_or(0, u32::from_le_bytes) as usize
    };
    bytes.starts_with(b"wswR") && bytes.get(5) == Some(&2) && bytes.len() == HEADER + length(bytes)
}

/// Applies the bug to a request; `promised` is the latest vote of the manager that receives it.
pub fn on_its_way(bug: Option<Bug>, ask: PeerRequest, promised: Option<StoredVote>) -> PeerRequest {
    match (bug, ask) {
        // The same answer, but the vote is not stored.
        (Some(Bug::VotesForgotten), PeerRequest::Vote(ballot)) => PeerRequest::PreVote(ballot),
        (Some(Bug::HearsOldLeader), PeerRequest::Append(append)) => match promised {
            Some(StoredVote(term, node, _)) if (term, node) > (append.vote.0, append.vote.1) => {
                // Without entries the request would state what the old leader knows about this log,
                // which is no longer true.
                let prev = append.prev.filter(|_| !append.entries.is_empty());
                PeerRequest::Append(Append {
                    vote: StoredVote(term, node, true),
                    prev,
                    ..append
                })
            }
            _ => PeerRequest::Append(append),
        },
        (Some(Bug::CorruptsEntries), PeerRequest::Append(append)) if chance::below(3) == 0 => {
            PeerRequest::Append(corrupted(append))
        }
        (_, ask) => ask,
    }
}

/// Applies the bug to an answer; `acknowledged` is the last entry that the manager has confirmed to
/// this leader.
pub fn on_its_way_back(
    bug: Option<Bug>,
    prev: Option<StoredId>,
    acknowledged: Option<u64>,
    reply: Reply,
) -> Reply {
    let reverted = matches!(reply, Reply::Append(AppendReply::Conflict))
        && prev.is_some_and(|prev| Some(prev.index()) <= acknowledged);
    if bug == Some(Bug::RestoredUnheard) && reverted {
        Reply::Failed("unheard".into())
    } else {
        reply
    }
}

/// The same entries, each a nanosecond later.
pub fn corrupted(append: Append) -> Append {
    let mut request = append.clone().request::<Simulated>().unwrap();
    request.entries.iter_mut().for_each(later);
    Append::of(&request).map_or(append, |(changed, _)| changed)
}

fn later(entry: &mut RaftEntry) {
    if let Payload::Normal(command) = &mut entry.payload {
        Arc::make_mut(&mut command.entry).time.0 += 1;
    }
}

mod tests {
    use super::Bug;
    use crate::cluster::{PANICKED, run_with_bug};
    use crate::small_cluster::play;
    use crate::{links, scenarios};

    /// Largest number of seeds that are tried.
    const SEEDS: u64 = 50;

    /// Seed that is tried first, because it is known to find the bug. A change of the simulation
    /// changes that: the tests print the seed that has found each, and `WSW_SIM_FIRST` starts the
    /// search elsewhere.
    const fn first_seed(bug: Bug) -> u64 {
        match bug {
            Bug::AcknowledgesEarly | Bug::LosesSynced => 2,
            Bug::StartsRemoved => 3,
            Bug::LosesNames => 4,
            Bug::VotesUnsynced => 7,
            Bug::HearsOldLeader => 8,
            Bug::RestoredUnheard => 31,
            _ => 1,
        }
    }

    /// Runs seeds until one reports an offence that contains one of these texts.
    #[track_caller]
    fn assert_found(bug: Bug, words: &[&str]) {
        let mut others = Vec::new();
        let chosen = std::env::var("WSW_SIM_FIRST").map(|seed| seed.parse().unwrap());
        let first: u64 = chosen.unwrap_or(first_seed(bug));
        for seed in first..first + SEEDS {
            let Err(report) = run_with_bug(seed, bug) else {
                continue;
            };
            let offence = report.lines().last().unwrap_or_default();
            if words.iter().any(|word| offence.contains(word)) {
                println!(
                    "{bug:?} is found by seed {seed}: {}",
                    &offence[..offence.len().min(200)]
                );
                return;
            }
            others.push(format!("seed {seed}: {offence}"));
        }
        panic!("{bug:?} is not found; other offences: {others:#?}");
    }

    #[test]
    fn finds_a_disk_that_loses_synced_writes() {
        assert_found(
            Bug::LosesSynced,
            &["another entry", "is lost", "takes back", "not settled"],
        );
    }

    #[test]
    fn finds_a_log_acknowledged_before_its_sync() {
        assert_found(
            Bug::AcknowledgesEarly,
            &[
                "another entry",
                "is lost",
                "takes back",
                "moved back",
                "not settled",
            ],
        );
    }

    #[test]
    fn finds_a_disk_that_loses_names() {
        assert_found(
            Bug::LosesNames,
            &["another entry", "is lost", "takes back", "not settled"],
        );
    }

    #[test]
    fn finds_votes_that_are_not_synced() {
        // Either the vote is granted again, or the log reports that synced data is missing and its
        // manager stays away.
        assert_found(
            Bug::VotesUnsynced,
            &["takes back", "another entry", "not settled"],
        );
    }

    #[test]
    fn finds_votes_that_are_not_stored() {
        assert_found(Bug::VotesForgotten, &["takes back", "another entry"]);
    }

    #[test]
    fn finds_a_deposed_leader_that_writes() {
        assert_found(Bug::HearsOldLeader, &["takes back", "another entry"]);
    }

    #[test]
    fn finds_entries_that_change_on_the_network() {
        assert_found(Bug::CorruptsEntries, &["another entry"]);
    }

    #[test]
    fn finds_a_state_that_depends_on_its_host() {
        assert_found(Bug::Drifts, &["another state"]);
    }

    #[test]
    fn finds_a_worker_that_starts_removed_tasks() {
        assert_found(Bug::StartsRemoved, &["what runs"]);
    }

    #[test]
    fn finds_a_worker_that_loses_statuses() {
        assert_found(Bug::LosesStatuses, &["not settled"]);
    }

    #[test]
    fn finds_a_task_that_leaves_its_volume() {
        assert_found(Bug::UnclaimedVolumes, &[crate::volumes::OLDER]);
    }

    #[test]
    fn finds_a_renamed_service_beside_its_old_one() {
        crate::sequences::assert_found(Bug::RemovesLast, crate::writers::UNASKED);
    }

    #[test]
    fn finds_a_start_beside_a_slow_exit() {
        crate::sequences::assert_found(Bug::StartsBeforeExit, crate::writers::STOPPING);
    }

    #[test]
    fn finds_a_prune_of_the_only_copy() {
        crate::sequences::assert_found(Bug::PrunesUnassigned, crate::volumes::LOST);
    }

    #[test]
    fn finds_stale_reads() {
        assert_found(Bug::ReadsStale, &["does not see"]);
    }

    #[test]
    fn finds_a_restored_manager_without_its_entries() {
        assert_found(Bug::RestoredUnheard, &["not settled", PANICKED]);
    }

    #[test]
    fn finds_older_snapshot_that_replaces_a_newer_one() {
        let scenario = scenarios::overtake_a_snapshot(Some(Bug::OlderSnapshotWins));
        let report = play(scenario).unwrap_err();
        assert!(report.contains("not settled"), "{report}");
    }

    #[test]
    fn finds_workers_that_dial_together() {
        let report = links::return_together(Some(Bug::DialsTogether)).unwrap_err();
        assert!(report.contains(links::STORM), "{report}");
    }

    #[test]
    fn finds_a_retry_under_another_id() {
        assert_found(Bug::RetriesWithNewId, &["was refused"]);
    }
}
