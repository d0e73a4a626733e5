//! Cluster time and random ids.
//!
//! Invariant: cluster time starts at the last entry's time or the wall clock, whichever is later,
//! then follows the monotonic clock. A stepped wall clock has no effect on it; only schedules of jobs
//! follow the wall clock.

use crate::raft::timing::nanos;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;
use wsw_api::time::{Nanos, SECOND, Time};

/// Smallest deviation of the wall clock that schedules of jobs follow: they have whole minutes, and the
/// clocks of managers always differ a little.
const MIN_STEP: Nanos = 60 * SECOND;
/// Random bytes fetched from the kernel at once: enough for 256 ids.
const POOL_BYTES: usize = 4_096;

/// Source of wall clock time and randomness: the machine, or a simulation's seed.
pub trait Environment: Send + Sync {
    /// Returns the wall clock time.
    fn wall(&self) -> Time;
    /// Fills `bytes` with random data, or returns the kernel's error.
    fn random(&self, bytes: &mut [u8]) -> std::io::Result<()>;
}

/// Clock and random generator of this machine.
pub struct SystemEnvironment;

impl Environment for SystemEnvironment {
    fn wall(&self) -> Time {
        wall()
    }
    fn random(&self, bytes: &mut [u8]) -> std::io::Result<()> {
        crate::raft::crypto::fill(bytes)
    }
}

/// Returns the bytes of a new random id.
pub fn id(environment: &dyn Environment) -> std::io::Result<[u8; 16]> {
    let mut bytes = [0; 16];
    environment.random(&mut bytes).map(|()| bytes)
}

/// Returns the wall clock time.
pub fn wall() -> Time {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Time(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}

/// Clock of a leader.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    base: Time,
    at: Instant,
    /// Nanoseconds that the wall clock is ahead of cluster time.
    wall_ahead: i64,
}

impl Clock {
    /// Starts the clock when a leader is elected.
    pub fn start(last: Time, wall: Time) -> Self {
        let base = last.max(wall);
        Self {
            base,
            at: Instant::now(),
            wall_ahead: deviation(0, wall, base),
        }
    }

    /// Compares cluster time with the wall clock, which may have been set.
    pub fn compare(&mut self, wall: Time) {
        self.wall_ahead = deviation(self.wall_ahead, wall, self.now());
    }

    /// Returns the nanoseconds that the wall clock is ahead of cluster time; zero for less than
    /// [`MIN_STEP`].
    pub fn wall_ahead(&self) -> i64 {
        self.wall_ahead
    }

    /// Returns the cluster time.
    pub fn now(&self) -> Time {
        self.base.after(nanos(self.at.elapsed()))
    }

    /// Converts a cluster time to a local instant.
    pub fn when(&self, time: Time) -> Instant {
        self.at + Duration::from_nanos(time.since(self.base))
    }
}

/// Deviation of the wall clock from cluster time; the known one if it is about the same.
fn deviation(known: i64, wall: Time, cluster: Time) -> i64 {
    let signed = |time: Time| i64::try_from(time.0).unwrap_or(i64::MAX);
    let ahead = signed(wall).saturating_sub(signed(cluster));
    if ahead.abs_diff(known) < MIN_STEP {
        known
    } else {
        ahead
    }
}

/// Generator of random ids.
pub struct Ids {
    environment: Arc<dyn Environment>,
    pool: Vec<u8>,
}

impl Ids {
    /// Starts with an empty pool.
    pub fn new(environment: Arc<dyn Environment>) -> Self {
        Self {
            environment,
            pool: Vec::new(),
        }
    }

    /// Returns 16 random bytes.
    pub fn mint(&mut self) -> [u8; 16] {
        loop {
            if let Some(id) = self
                .pool
                .len()
                .checked_sub(16)
                .and_then(|at| self.pool.split_off(at).try_into().ok())
            {
                return id;
            }
            // The kernel's generator cannot fail after boot; retry in any case.
            let mut pool = vec![0; POOL_BYTES];
            self.pool = self
                .environment
                .random(&mut pool)
                .map(|()| pool)
                .unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn cluster_time_never_goes_back() {
        for (last, wall, start) in [
            (Time(100), Time(50), Time(100)),
            (Time(100), Time(200), Time(200)),
        ] {
            let clock = Clock::start(last, wall);
            let (first, second) = (clock.now(), clock.now());
            assert!(start <= first && first <= second);
            assert_eq!(
                clock.when(start.after(9)),
                clock.at + Duration::from_nanos(9)
            );
            assert_eq!(clock.when(Time(0)), clock.at, "what is past is due");
        }
    }

    #[test]
    fn only_large_steps_of_the_wall_clock_count() {
        let at = |minute: u64| Time(minute * MIN_STEP);
        let minute = 60_000_000_000_i64;
        for (known, wall, cluster, ahead) in [
            (0, at(9), at(5), 4 * minute),
            (0, at(5), at(9), -4 * minute),
            (0, Time(at(9).0 - 1), at(8), 0),
            (4 * minute, Time(at(9).0 + 7), at(5), 4 * minute),
            (4 * minute, at(9), at(9), 0),
        ] {
            assert_eq!(deviation(known, wall, cluster), ahead);
        }
    }

    #[test]
    fn ids_do_not_repeat() {
        let mut ids = Ids::new(Arc::new(SystemEnvironment));
        let minted: BTreeSet<_> = (0..1_000).map(|_| ids.mint()).collect();
        assert_eq!(minted.len(), 1_000);
    }
}
