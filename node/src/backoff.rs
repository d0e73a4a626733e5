//! Pauses between a node's attempts to open a session with the leader, and the time limits of the
//! attempts.
//!
//! Owns: both sequences.
//! Invariants: pauses and limits grow to a maximum. The first ones are short, because an election takes
//! less than a second. Nodes that lose the leader at the same moment do not dial it at the same
//! moments: a pause depends on the node's id. A pause and an attempt together are shorter than the time
//! for which a new leader waits for its nodes, so a cluster whose managers return replaces no tasks.
//! Never: sleeps or reads a clock; knows the size of the swarm, by which [`crate::link`] stretches both.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;
use wsw_api::NodeId;

/// Longest first pause. Sessions end when Raft reopens its storage, or another manager becomes the
/// leader.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
/// Longest pause: a manager that restarts is found within it.
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// Longest pause of a node that was refused (removed from the cluster).
const REFUSED_BACKOFF: Duration = Duration::from_secs(5);
/// Ratio of the longest to the shortest pause after the same number of rounds.
const SPREAD: u32 = 4;
/// Time limit of the first attempts: a handshake and the permission to open a stream take two round
/// trips.
const FIRST_DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Addition to the limit with each further failed round. Handshakes take longer on a slow link, and
/// with a manager that a thousand nodes dial at once: none would succeed if all were cancelled
/// early.
const EXTRA_DIAL_TIMEOUT: Duration = Duration::from_millis(750);
/// Largest limit. With a round trip of 300 ms and 128 kbit/s an attempt takes more than a second, and
/// a lost packet about another one.
const MAX_DIAL_TIMEOUT: Duration = Duration::from_millis(2_500);
/// One in this many rounds dials all managers even if the last known leader is at its limit of
/// handshakes, because it may have lost the leadership.
const CROWDED_ROUNDS: u32 = 8;
/// Longest pause before a spare connection is dialled: at first, and after many failures. All workers
/// dial a new or restarted manager, and none is in a hurry.
const SPARE_BACKOFF: (Duration, Duration) = (Duration::from_secs(8), Duration::from_secs(60));

/// Failed rounds of a node's attempts, each over all managers.
#[derive(Debug)]
pub struct Backoff {
    node: NodeId,
    /// Number of failed rounds since the last session.
    rounds: u32,
}

impl Backoff {
    /// Starts before the first round.
    pub fn new(node: NodeId) -> Self {
        Self { node, rounds: 0 }
    }

    /// Time limit of an attempt in the current round.
    pub fn dial_limit(&self) -> Duration {
        let failed = self.rounds.saturating_sub(1);
        FIRST_DIAL_TIMEOUT
            .saturating_add(EXTRA_DIAL_TIMEOUT.saturating_mul(failed))
            .min(MAX_DIAL_TIMEOUT)
    }

    /// Reports whether the current round relies on a crowded leader, or on the call of a new one.
    pub fn waits_for_leader(&self) -> bool {
        self.rounds % CROWDED_ROUNDS != CROWDED_ROUNDS - 1
    }

    /// Returns the pause after a session that the leader had welcomed. It does not count as a failed
    /// round.
    pub fn after_session(&mut self) -> Duration {
        self.rounds = 0;
        self.pause((FIRST_BACKOFF, MAX_BACKOFF))
    }

    /// Returns the pause after a round without a session; `refused` if a manager refused the node.
    pub fn after_failure(&mut self, refused: bool) -> Duration {
        let limit = if refused {
            REFUSED_BACKOFF
        } else {
            MAX_BACKOFF
        };
        let pause = self.pause((FIRST_BACKOFF, limit));
        self.rounds = self.rounds.saturating_add(1);
        pause
    }

    /// Returns the pause before a spare connection is dialled.
    pub fn before_spare(&self) -> Duration {
        self.pause(SPARE_BACKOFF)
    }

    /// Counts the end of a spare connection as a failure, unless it has lasted.
    pub fn after_spare(&mut self, lasted: Duration) {
        let has_failed = lasted < SPARE_BACKOFF.1;
        self.rounds = if has_failed {
            self.rounds.saturating_add(1)
        } else {
            0
        };
    }

    fn pause(&self, (first, limit): (Duration, Duration)) -> Duration {
        let longest = first
            .saturating_mul(2_u32.saturating_pow(self.rounds))
            .min(limit);
        let shortest = longest / SPREAD;
        shortest + self.share(longest - shortest)
    }

    /// Part of a duration, evenly distributed over the nodes and rounds.
    fn share(&self, whole: Duration) -> Duration {
        let mut hasher = DefaultHasher::new();
        (self.node, self.rounds).hash(&mut hasher);
        // The upper half of the hash as a fraction of 2^32.
        let fraction = u128::from(hasher.finish() >> 32);
        let nanos = (whole.as_nanos() * fraction) >> 32;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u16) -> NodeId {
        NodeId::from_bytes(u128::from(number).to_be_bytes())
    }

    fn pauses(node: NodeId, refused: bool) -> Vec<Duration> {
        let mut backoff = Backoff::new(node);
        (0..40).map(|_| backoff.after_failure(refused)).collect()
    }

    #[test]
    fn pauses_grow_to_a_limit() {
        for number in 0..100 {
            for (refused, limit) in [(false, MAX_BACKOFF), (true, REFUSED_BACKOFF)] {
                let mut longest = FIRST_BACKOFF;
                for pause in pauses(node(number), refused) {
                    assert!((longest / SPREAD..=longest).contains(&pause), "{pause:?}");
                    longest = (longest * 2).min(limit);
                }
            }
        }
    }

    #[test]
    fn nodes_dial_at_different_moments() {
        // Start of the twentieth round of 1,000 nodes that lost the leader together, in intervals
        // of 100 ms.
        let mut starts = std::collections::BTreeMap::<u128, u32>::new();
        for number in 0..1_000 {
            let start: Duration = pauses(node(number), false).iter().take(20).sum();
            *starts.entry(start.as_millis() / 100).or_default() += 1;
        }
        let most = starts.values().max().copied().unwrap_or_default();
        assert!(most < 100, "{starts:?}");
        assert_eq!(pauses(node(7), false), pauses(node(7), false));
    }

    #[test]
    fn session_resets_pause_and_dial_limit() {
        let mut backoff = Backoff::new(node(1));
        assert_eq!(backoff.dial_limit(), FIRST_DIAL_TIMEOUT);
        let first = backoff.after_failure(false);
        assert_eq!(backoff.dial_limit(), FIRST_DIAL_TIMEOUT);
        for _ in 0..40 {
            backoff.after_failure(false);
        }
        assert_eq!(backoff.dial_limit(), MAX_DIAL_TIMEOUT);
        assert_eq!(backoff.after_session(), first);
        assert_eq!(backoff.dial_limit(), FIRST_DIAL_TIMEOUT);
        assert_eq!(
            backoff.after_failure(false),
            first,
            "a session is no failure"
        );
    }
}
