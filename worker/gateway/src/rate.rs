//! Rate limits: the time at which each client will have used none of its allowance (GCRA).
//!
//! Invariant: the table has a fixed size. A new client replaces one of a few, namely the one that has used
//! least, so many addresses cannot make the gateway forget a busy client. Nobody can choose which few.

use parking_lot::Mutex;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use wsw_api::gateway::route::Rate;
use wsw_api::time::Nanos;

/// Clients that are remembered, counted for each route.
const MAX_CLIENTS: usize = 65_536;
/// Places that one client may have.
const WAYS: usize = 8;

/// Hashes of clients, each with its time.
type Places = Mutex<[(u64, Nanos); WAYS]>;

pub struct Limiter {
    hasher: RandomState,
    start: Instant,
    /// Allocated at the first use.
    table: OnceLock<Box<[Places]>>,
}

impl Default for Limiter {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            start: Instant::now(),
            table: OnceLock::new(),
        }
    }
}

/// Counts a request against the time of its client; the error is the wait until one would be allowed.
pub fn spend(rested_at: &mut Nanos, rate: Rate, now: Nanos) -> Result<(), Duration> {
    let next = now.max(*rested_at).saturating_add(rate.interval);
    let allowance = rate.interval.saturating_mul(rate.burst.into());
    match (next - now).saturating_sub(allowance) {
        0 => {
            *rested_at = next;
            Ok(())
        }
        wait => Err(Duration::from_nanos(wait)),
    }
}

impl Limiter {
    /// Time since the start, for [`spend`].
    pub fn now(&self) -> Nanos {
        self.start
            .elapsed()
            .as_nanos()
            .try_into()
            .unwrap_or(Nanos::MAX)
    }

    pub fn admit(&self, client: impl Hash, rate: Rate, now: Nanos) -> Result<(), Duration> {
        let empty = || (0..MAX_CLIENTS / WAYS).map(|_| Places::default()).collect();
        let (table, key) = (
            self.table.get_or_init(empty),
            self.hasher.hash_one((client, rate)),
        );
        let mut places = table[(key % table.len() as u64) as usize].lock();
        let place = places.iter_mut().min_by_key(|(own, at)| (*own != key, *at));
        place.map_or(Ok(()), |place| {
            if place.0 != key {
                *place = (key, 0);
            }
            spend(&mut place.1, rate, now)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::time::SECOND;

    #[test]
    fn a_busy_client_is_remembered_among_any_number_of_others() {
        let (limiter, rate) = (Limiter::default(), Rate::parse("3/m").unwrap());
        let busy = |now| limiter.admit(0, rate, now).map_err(|wait| wait.as_secs());
        assert_eq!([0; 4].map(busy), [Ok(()), Ok(()), Ok(()), Err(20)]);
        for other in 1..4 * MAX_CLIENTS as i32 {
            assert_eq!(limiter.admit(other, rate, SECOND), Ok(()));
        }
        assert_eq!(
            [5 * SECOND, 20 * SECOND, 20 * SECOND].map(busy),
            [Err(15), Ok(()), Err(20)]
        );
    }
}
