//! What a home knows about one standby, and the progress that it reports for it.

use super::Refusal;
use super::parting::Farewell;
use parking_lot::Condvar;
use std::sync::Arc;
use wsw_api::Time;
use wsw_api::time::{Nanos, SECOND};
use wsw_api::volume::lease::{Health, Lease};
use wsw_api::volume::{Standby, StandbyProgress};

/// A standby is behind when its snapshot is older than this many intervals, and [`BEHIND_DELAY`].
const BEHIND_INTERVALS: u64 = 3;
const BEHIND_DELAY: Nanos = 30 * SECOND;
/// Least time between two reasons of one state: each is a write to the Raft log.
const REASON_INTERVAL: Nanos = 30 * SECOND;

/// What the home knows about one standby.
pub(super) struct Shipping {
    pub standby: Standby,
    pub lease: Lease,
    /// Reason why the last request for a lease was not granted.
    pub refusal: Option<Refusal>,
    pub farewell: Farewell,
    /// A fence has failed or commits have stalled, at this time.
    pub setback: Option<(Time, String)>,
    /// The standby is being promoted, and is to get what tasks wrote until their fences closed.
    pub is_revoked: bool,
    /// Number of the connection that sends; 0 before the first.
    pub session: u64,
    pub is_connected: bool,
    /// Time at which that connection has replaced an earlier one.
    pub reconnected: Option<Time>,
    /// Wakes the idle thread of that connection, and none of another standby.
    pub wake: Arc<Condvar>,
    /// Reason why the last attempt has failed, and the number of such failures.
    pub error: Option<String>,
    pub failures: u64,
    /// No snapshot is taken before, unless one is asked for: pauses have a budget.
    pub earliest: Time,
    /// Its pauses read the files.
    pub copies_in_pause: bool,
    /// Number of methods for snapshots that have turned out not to suit its files.
    pub unsuited_methods: u8,
    /// Last tickets: of any request, of one for a snapshot, of one that was tried, and of those that the
    /// standby has confirmed.
    pub asked: u64,
    pub snapshot_asked: u64,
    pub snapshot_tried: u64,
    pub done: u64,
    /// Time since which a ticket waits.
    pub waiting_since: Option<Time>,
    /// Ticket for the commits that were made before the fences stood.
    pub first_ticket: Option<u64>,
    begun: Time,
    reported: Option<(Time, StandbyProgress)>,
}

impl Shipping {
    pub(super) fn new(standby: Standby, now: Time) -> Self {
        Self {
            standby,
            lease: Lease::default(),
            refusal: None,
            farewell: Farewell::default(),
            setback: None,
            is_revoked: false,
            session: 0,
            is_connected: false,
            reconnected: None,
            wake: Arc::default(),
            error: None,
            failures: 0,
            earliest: now,
            copies_in_pause: false,
            asked: 0,
            snapshot_asked: 0,
            snapshot_tried: 0,
            unsuited_methods: 0,
            done: 0,
            waiting_since: None,
            first_ticket: None,
            begun: now,
            reported: None,
        }
    }

    pub(super) fn health(&self, window: Nanos, now: Time) -> Health {
        match self.lease.health(window, now) {
            _ if self.setback.is_some() || self.farewell.is_releasing => Health::Ending,
            health if self.error.is_some() => health.min(Health::Sound),
            health => health,
        }
    }

    /// Age of a snapshot above which the standby is behind.
    const fn limit(&self) -> Nanos {
        (self.standby.interval.saturating_mul(BEHIND_INTERVALS)).saturating_add(BEHIND_DELAY)
    }

    /// Returns the reason for a late snapshot.
    fn delay(&self, now: Time) -> String {
        if (self.reconnected).is_some_and(|at| now.since(at) <= self.limit()) {
            return "it is catching up after an interruption".into();
        }
        let advice = match self.copies_in_pause {
            true => "; on Btrfs or XFS they need no copy during the pause",
            false => "",
        };
        format!("its snapshots take too long{advice}")
    }

    /// Returns the state of the standby's copy; none if this process does not know it yet.
    fn progress(&self, unfenceable: Option<&str>, now: Time) -> Option<StandbyProgress> {
        let behind = match (&self.error, self.lease.snapshot) {
            (Some(error), _) => Some(error.clone()),
            (None, None) if self.is_connected || now.since(self.begun) < BEHIND_DELAY => {
                return None;
            }
            (None, None) => Some("it does not connect to the home".to_owned()),
            (None, Some(last)) => (now.since(last) > self.limit()).then(|| self.delay(now)),
        };
        let unfenced = |window| {
            let setback = self.setback.as_ref().map(|(_, why)| why.as_str());
            let is_late =
                self.lease.requested.is_some() && self.lease.health(window, now) != Health::Steady;
            let why = unfenceable.or(setback).map(str::to_owned);
            why.or_else(|| self.refusal.as_ref().map(Refusal::to_string))
                .or_else(|| is_late.then(|| self.delay(now)))
        };
        Some(match (behind, self.standby.window.and_then(unfenced)) {
            (Some(why), _) => StandbyProgress::Behind(why),
            (None, Some(why)) => StandbyProgress::Unfenced(why),
            (None, None) => StandbyProgress::Current,
        })
    }

    pub(super) fn report(
        &mut self,
        unfenceable: Option<&str>,
        now: Time,
    ) -> Option<StandbyProgress> {
        let new = self.progress(unfenceable, now)?;
        let holds = |(at, old): &(Time, StandbyProgress)| {
            let is_same_state = std::mem::discriminant(old) == std::mem::discriminant(&new);
            *old == new || (is_same_state && now.since(*at) < REASON_INTERVAL)
        };
        if !self.reported.as_ref().is_some_and(holds) {
            self.reported = Some((now, new));
        }
        self.reported.clone().map(|(_, progress)| progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::id::JobId;

    #[test]
    fn snapshots_are_blamed_only_when_the_standby_has_had_time_to_catch_up() {
        let standby = Standby {
            id: JobId::default(),
            node: wsw_api::NodeId::default(),
            volumes: Vec::new(),
            interval: SECOND,
            pause: SECOND,
            window: None,
            templates: 0,
            knows_partings: true,
        };
        let at = |seconds| Time::default().after(seconds * SECOND);
        let mut own = Shipping::new(standby, at(0));
        own.lease.confirm(at(0), at(0));
        own.reconnected = Some(at(100));
        for (seconds, reason) in [
            (101, "it is catching up after an interruption"),
            (200, "its snapshots take too long"),
        ] {
            let behind = StandbyProgress::Behind(reason.into());
            assert_eq!(own.progress(None, at(seconds)), Some(behind));
        }
    }
}
