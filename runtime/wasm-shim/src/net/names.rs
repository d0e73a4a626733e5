//! Addresses that a task's DNS queries returned, by name. Rules for names apply to later connections
//! to these addresses.
//!
//! Owns: the records of one task.
//! Invariants: a record comes only from the shim's own look-up of an allowed name. The number is
//! limited, the oldest is removed first, and records older than [`RECORD_TTL`] are ignored.

use std::{
    collections::VecDeque,
    net::IpAddr,
    time::{Duration, Instant},
};

/// Records per task: dozens of names with a dozen addresses each.
const MAX_PAIRS: usize = 1_024;
/// Lifetime of a record: longer than clients keep an address without a new look-up, short enough
/// that an address does not stay allowed after its owner has released it.
const RECORD_TTL: Duration = Duration::from_secs(3_600);

struct Pair {
    name: String,
    address: IpAddr,
    at: Instant,
}

/// Records, oldest first.
#[derive(Default)]
pub struct Names(VecDeque<Pair>);

impl Names {
    pub fn remember(&mut self, name: &str, addresses: &[IpAddr], now: Instant) {
        for address in addresses.iter().map(IpAddr::to_canonical) {
            self.0
                .retain(|pair| pair.address != address || pair.name != name);
            self.0.push_back(Pair {
                name: name.to_owned(),
                address,
                at: now,
            });
        }
        let excess = self.0.len().saturating_sub(MAX_PAIRS);
        drop(self.0.drain(..excess));
    }

    /// Returns the names that were resolved to this address.
    pub fn of(&self, address: IpAddr, now: Instant) -> Vec<String> {
        let address = address.to_canonical();
        let fresh =
            |pair: &&Pair| pair.address == address && now.duration_since(pair.at) < RECORD_TTL;
        self.0
            .iter()
            .filter(fresh)
            .map(|pair| pair.name.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_expire_and_are_limited() {
        let (mut names, start) = (Names::default(), Instant::now());
        let ip = |n: u32| IpAddr::from(n.to_be_bytes());
        names.remember("a.example", &[ip(1), ip(2)], start);
        names.remember("b.example", &[ip(1)], start);
        assert_eq!(names.of(ip(1), start), ["a.example", "b.example"]);
        assert_eq!(
            names.of("::ffff:0.0.0.2".parse().unwrap(), start),
            ["a.example"]
        );
        let later = start + RECORD_TTL;
        assert!(names.of(ip(1), later).is_empty());
        names.remember("a.example", &[ip(1)], later);
        assert_eq!(names.of(ip(1), later), ["a.example"]);
        for n in 0..2_000 {
            names.remember("many.example", &[ip(1_000 + n)], later);
        }
        assert_eq!(names.0.len(), MAX_PAIRS);
        assert!(names.of(ip(1), later).is_empty() && !names.of(ip(2_999), later).is_empty());
    }
}
