//! Raft's clock, which runs slower while machine, disk or network are slow, and in a large swarm.
//!
//! openraft's time-outs are fixed when it starts. It reads the time from this clock (`runtime`), so
//! one factor stretches all of them: elections, the leader's lease, the wait for an answer.
//!
//! Owns: the measured delays and the factor. There is one clock for the process, because openraft
//! asks for the time without a context; in a simulation the factor stays 1.
//! Invariants: the clock never goes back. Only liveness depends on its speed: no read uses a lease.

use parking_lot::{Mutex, MutexGuard};
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use wsw_api::time::Time;
use wsw_planner::delay::Delay;

/// Longest election time-out in heartbeat intervals, including the leader's lease.
const ELECTION_INTERVALS: u32 = 12;
/// Longest election time-out, whatever the delays are.
const MAX_ELECTION_TIMEOUT: Duration = Duration::from_secs(12);
/// Round trips that fit into a heartbeat interval, within which openraft expects the answer.
const ROUND_TRIPS: u32 = 4;
/// Nodes for each step of the factor. After an election all of them need a new session, which takes much
/// longer than the election.
const NODES_OF_STEP: usize = 1_000;

static CLOCK: LazyLock<Mutex<Clock>> = LazyLock::new(|| Mutex::new(Clock::new(Instant::now())));

/// Source of a measured delay. One stall shows in several, so each has its own estimate.
#[derive(Debug, Clone, Copy)]
pub enum Source {
    /// A timer was late.
    Cpu,
    /// A sync of the log.
    Disk,
    /// A heartbeat or its answer was late.
    Heartbeat,
}

struct Clock {
    start: Instant,
    /// Real time of the last change of the factor, and what this clock showed then.
    changed: (Instant, Instant),
    factor: u32,
    /// Factor without any delays.
    least: u32,
    /// Heartbeat interval of the configured timing.
    interval: Duration,
    delays: [Delay; 3],
    /// Term and time of the last heartbeat or answer to one.
    contact: Option<(u64, Instant)>,
}

impl Clock {
    fn new(start: Instant) -> Self {
        Self {
            start,
            changed: (start, start),
            factor: 1,
            least: 1,
            interval: Duration::ZERO,
            delays: Default::default(),
            contact: None,
        }
    }

    fn shows(&self, real: Instant) -> Instant {
        self.changed.1 + (real - self.changed.0) / self.factor
    }

    fn election(&self) -> Duration {
        self.interval * ELECTION_INTERVALS * self.factor
    }

    fn record(&mut self, source: Source, delay: Duration, real: Instant) {
        self.delays[source as usize].record(nanos(delay), Time(nanos(real - self.start)));
    }

    fn contact(&mut self, term: u64, real: Instant) {
        // A silence that ends in another term, or lasts for two elections, was an outage.
        if let Some((before, at)) = self.contact.replace((term, real))
            && before == term
            && real - at < 2 * self.election()
        {
            self.record(
                Source::Heartbeat,
                (real - at).saturating_sub(self.interval),
                real,
            );
        }
    }

    fn adapt(&mut self, interval: Duration, round_trip: Duration, real: Instant) {
        let now = Time(nanos(real - self.start));
        let delays = self.delays.iter().map(|delay| delay.get(now));
        let delay = delays.fold(nanos(round_trip * ROUND_TRIPS), u64::max);
        let factor =
            delay.min(nanos(MAX_ELECTION_TIMEOUT / ELECTION_INTERVALS)) / nanos(interval).max(1);
        self.changed = (real, self.shows(real));
        self.factor = u32::try_from(factor).unwrap_or(1).max(self.least);
        self.interval = interval;
    }
}

/// Converts a duration to nanoseconds.
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn clock() -> MutexGuard<'static, Clock> {
    CLOCK.lock()
}

/// Returns the time of Raft's clock.
pub fn now() -> Instant {
    clock().shows(Instant::now())
}

/// Converts a duration of Raft's clock to real time.
pub fn real(duration: Duration) -> Duration {
    duration.saturating_mul(clock().factor)
}

/// Returns by how much an election is longer than configured. Time-outs outside of openraft add it.
pub fn slack() -> Duration {
    let clock = clock();
    clock.election() - clock.interval * ELECTION_INTERVALS
}

/// Returns the part of [`slack`] that delays have caused.
pub fn lateness() -> Duration {
    let clock = clock();
    clock.interval * ELECTION_INTERVALS * clock.factor.saturating_sub(clock.least)
}

/// Returns the least factor for a swarm of this size.
pub fn least_factor(interval: Duration, nodes: usize) -> u32 {
    let most = nanos(MAX_ELECTION_TIMEOUT / ELECTION_INTERVALS) / nanos(interval).max(1);
    let steps = u64::try_from(nodes.div_ceil(NODES_OF_STEP)).unwrap_or(most);
    u32::try_from(steps.min(most)).unwrap_or(1).max(1)
}

/// Adds a measured delay.
pub fn record(source: Source, delay: Duration) {
    clock().record(source, delay, Instant::now());
}

/// Records a message of the leader of this term or, on the leader, an answer to one.
pub fn contact(term: u64) {
    clock().contact(term, Instant::now());
}

/// Records a new connection from another manager: the silence before it was an outage, not a delay.
pub fn reconnected() {
    clock().contact = None;
}

/// Sets the clock's speed from the recent delays, the longest round trip to another manager, and the
/// [`least_factor`].
pub fn adapt(interval: Duration, round_trip: Duration, least: u32) {
    let mut clock = clock();
    clock.least = least;
    clock.adapt(interval, round_trip, Instant::now());
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn slows_down_with_delays_and_recovers() {
        let start = Instant::now();
        let mut clock = Clock::new(start);
        for (at, delay, round_trip, shown, election) in [
            (0, 70, 1, 0, 480),
            (1_000, 5_000, 1, 1_000, 480),
            (2_000, 400, 1, 2_000, 4_800),
            (3_000, 9_000, 1, 2_100, 12_000),
            (53_000, 0, 1, 4_100, 480),
            (54_000, 0, 100, 5_100, 4_800),
        ] {
            let real = start + ms(at);
            clock.record(Source::Cpu, ms(delay), real);
            clock.adapt(ms(40), ms(round_trip), real);
            assert_eq!(clock.shows(real), start + ms(shown), "at {at} ms");
            assert_eq!(clock.election(), ms(election), "at {at} ms");
        }
    }

    #[test]
    fn large_swarms_have_longer_elections() {
        for (interval, nodes, election) in [
            (40, 0, 480),
            (40, 1_000, 480),
            (40, 1_003, 960),
            (40, 10_003, 5_280),
            (250, 10_003, 12_000),
        ] {
            let start = Instant::now();
            let mut clock = Clock::new(start);
            clock.least = least_factor(ms(interval), nodes);
            clock.adapt(ms(interval), Duration::ZERO, start);
            assert_eq!(clock.election(), ms(election), "{nodes} nodes");
        }
    }

    #[test]
    fn failovers_and_outages_are_no_delays() {
        for (terms, silence, factor) in [([1, 2, 3], 440, 1), ([1; 3], 3_000, 1), ([1; 3], 440, 10)]
        {
            let mut real = Instant::now();
            let mut clock = Clock::new(real);
            for term in terms {
                real += ms(silence);
                clock.contact(term, real);
                clock.adapt(ms(40), Duration::ZERO, real);
            }
            assert_eq!(clock.factor, factor, "{terms:?} {silence}");
        }
    }
}
