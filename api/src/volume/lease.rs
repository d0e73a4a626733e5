//! The lease that lets a standby take over without a second node answering for the volume.
//!
//! ```text
//!                 the home is fenced           the home is down        the standby has waited
//!   Unprotected ───────────────────> Protected ───────────> Promoting ───────────────────> Expired
//!        ↑                               │                      │                             │
//!        └─── the home asks for it ──────┘                      │        the standby is the home now,
//!        └──────────────────────────────────────────────────────┴─────────── or the home is back
//! ```
//! An *armed* home lets its tasks send only until the end of its lease, which the standby renews. A *barred*
//! standby renews nothing. A planned absence of either is on record at the standby, as a [`Parting`].
//!
//! Owns: the decisions of home and standby, and the effect of their requests on the claim.
//! Invariants: every change of the phase begins a new *round*, and a request counts only in the round in which
//! it was made. Each node syncs its round to disk before it asks for anything, and gives it up only for a
//! later one. So neither a late message, nor a restart, nor an outdated claim undoes a promise.
//! Never: compares the clocks of two nodes.

use crate::time::{Nanos, SECOND, Time};
use serde::{Deserialize, Serialize};

/// Length of a lease, from the moment at which the home has sent its request.
pub const LEASE_PERIOD: Nanos = 10 * SECOND;
/// Wait of a standby after its last grant. Its clock may run a tenth faster than the home's.
pub const PROMOTION_DELAY: Nanos = 11 * SECOND;
/// Interval of the home's requests.
pub const RENEWAL_INTERVAL: Nanos = 2 * SECOND;
/// Rest of a lease at which the home gives up the protection: time for the leader to answer.
pub const LEASE_MARGIN: Nanos = 5 * SECOND;

/// See the module's documentation.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Phase {
    #[default]
    Unprotected,
    Protected,
    Promoting,
    /// The last lease is over. The time is that of the standby's snapshot, by its wall clock.
    Expired(Time),
}

/// What the claim says about the lease.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Protection {
    pub round: u64,
    pub phase: Phase,
}

/// Request of a node to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Request {
    /// Of the home: all its tasks are fenced.
    Protect,
    /// Of either node: ends the protection, in a round after this one. A restored swarm is behind its nodes.
    Release(u64),
    /// Of the standby, with the time of its snapshot.
    Expire(Time),
    /// Of the standby: it has no whole copy.
    Decline,
    /// Of the standby: a failover would lose what was written before a planned absence.
    Refuse,
    /// As [`Self::Expire`], with all changes of a home that has signed off.
    Inherit(Time),
}

/// Planned absence of the home or of the standby. The standby has it on disk until it grants the next lease to a home
/// that stays, so that it counts without a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Parting {
    /// The home may have changes that the standby lacks.
    Announced,
    /// The standby has the last changes, and waits this long for the return of the home.
    Completed(Nanos),
}

impl Parting {
    /// Changes the step that [`Protection::at_standby`] has decided for a failover.
    pub fn amend(self, step: Step, quiet: Nanos) -> Step {
        match (step, self) {
            (Step::Ask(Request::Expire(_)), Self::Announced) => Step::Ask(Request::Refuse),
            (Step::Ask(Request::Expire(_)), Self::Completed(wait)) if quiet < wait => Step::Wait,
            (Step::Ask(Request::Expire(at)), Self::Completed(_)) => Step::Ask(Request::Inherit(at)),
            _ => step,
        }
    }
}

/// What a node does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Wait,
    /// It syncs the claim's round to disk, and is armed or barred from then on.
    Promise,
    /// It is no longer armed or barred.
    Forget,
    Ask(Request),
}

impl Protection {
    /// Begins the next round.
    #[must_use]
    pub const fn enter(self, phase: Phase) -> Self {
        let round = self.round.saturating_add(1);
        Self { round, phase }
    }

    pub const fn is_promoting(self) -> bool {
        matches!(self.phase, Phase::Promoting | Phase::Expired(_))
    }

    /// Applies a request that was made in `round`.
    #[must_use]
    pub fn after(self, round: u64, request: Request) -> Self {
        match (request, self.phase) {
            _ if round != self.round => self,
            (Request::Protect, Phase::Unprotected) => self.enter(Phase::Protected),
            (Request::Release(past), Phase::Unprotected | Phase::Protected) => {
                let round = round.max(past);
                Self { round, ..self }.enter(Phase::Unprotected)
            }
            (Request::Expire(snapshot) | Request::Inherit(snapshot), Phase::Promoting) => {
                self.enter(Phase::Expired(snapshot))
            }
            (Request::Decline | Request::Refuse, Phase::Promoting) => {
                self.enter(Phase::Unprotected)
            }
            _ => self,
        }
    }

    /// Decides for the home, which was armed in the round `armed`. It may send [`Request::Protect`] only once
    /// the fences of all its tasks stand.
    pub fn at_home(self, armed: Option<u64>, health: Health) -> Step {
        let is_sound = health >= Health::Sound;
        match (armed, self.phase) {
            (_, Phase::Promoting | Phase::Expired(_)) => Step::Wait,
            (None, Phase::Unprotected) if health == Health::Steady => Step::Promise,
            (None, Phase::Unprotected) => Step::Wait,
            (Some(own), Phase::Unprotected) if self.round > own => Step::Forget,
            (Some(own), Phase::Unprotected) if self.round == own && is_sound => {
                Step::Ask(Request::Protect)
            }
            (Some(own), Phase::Protected) if self.round > own && is_sound => Step::Wait,
            (own, _) => Step::Ask(Request::Release(own.unwrap_or_default())),
        }
    }

    /// Decides for the standby, which was barred in the round `barred`. It has granted nothing for the time
    /// `quiet`, which begins with its start at the earliest. `snapshot` is that of its copy, if that is whole.
    pub fn at_standby(self, barred: Option<u64>, quiet: Nanos, snapshot: Option<Time>) -> Step {
        match (barred, self.phase, snapshot) {
            (_, Phase::Expired(_), _) => Step::Wait,
            (_, Phase::Promoting, None) => Step::Ask(Request::Decline),
            (own, Phase::Promoting, _) if own < Some(self.round) => Step::Promise,
            (_, Phase::Promoting, Some(at)) if quiet >= PROMOTION_DELAY => {
                Step::Ask(Request::Expire(at))
            }
            (_, Phase::Promoting, _) | (None, ..) => Step::Wait,
            (Some(own), ..) if self.round > own => Step::Forget,
            (Some(own), ..) => Step::Ask(Request::Release(own)),
        }
    }
}

/// State of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// It has less than [`LEASE_MARGIN`] left.
    Ending,
    Sound,
    /// It is sound, and the last snapshot came in time, too.
    Steady,
}

/// What the home knows of its standby. Times are those of its monotonic clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Lease {
    /// Time of the last request that was granted.
    pub requested: Option<Time>,
    /// Time of the last snapshot that the standby has confirmed.
    pub snapshot: Option<Time>,
    /// Age of the snapshot before that one when it was replaced.
    cycle: Nanos,
}

impl Lease {
    pub fn grant(&mut self, requested: Time) {
        self.requested = self.requested.max(Some(requested));
    }

    pub fn confirm(&mut self, snapshot: Time, now: Time) {
        self.cycle = self.snapshot.map_or(0, |last| now.since(last));
        self.snapshot = Some(snapshot);
    }

    /// Time until which tasks may send. `window` is the time whose writes may be lost. With 0, each commit waits
    /// for the standby instead.
    pub fn end(&self, window: Nanos) -> Option<Time> {
        let (granted, snapshot) = (self.requested?.after(LEASE_PERIOD), self.snapshot?);
        Some(match window {
            0 => granted,
            _ => granted.min(snapshot.after(window)),
        })
    }

    pub fn health(&self, window: Nanos, now: Time) -> Health {
        if self.end(window) < Some(now.after(LEASE_MARGIN)) {
            Health::Ending
        } else if window > 0 && self.cycle.saturating_add(LEASE_MARGIN) > window {
            Health::Sound
        } else {
            Health::Steady
        }
    }
}
