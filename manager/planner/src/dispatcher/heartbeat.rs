//! Timing of heartbeats: the cluster's setting, stretched in a large swarm.
//!
//! Invariant: the leader gets at most 600 heartbeats a second up to 8,400 nodes, and 860 in the largest
//! swarm.

use wsw_api::time::{MILLISECOND, Nanos, SECOND};

/// Period without a setting.
const DEFAULT_PERIOD: Nanos = SECOND;
/// Periods of the setting after which a silent node is down.
const SILENT_PERIODS: u64 = 3;
/// Nodes for each second of the period.
const NODES_PER_SECOND: usize = 300;
/// Longest period that the size of a swarm causes. With a longer one, sessions would send keep-alive
/// packets in between, which cost the leader almost as much.
const MAX_STRETCHED_PERIOD: Nanos = 28 * SECOND;
/// In a large swarm a heartbeat may be late by one interval, within these limits; QUIC repeats lost
/// packets sooner. The lower limit lets a daemon return from a crash.
const MIN_LATE_TIMEOUT: Nanos = 2_500 * MILLISECOND;
const MAX_LATE_TIMEOUT: Nanos = 10 * SECOND;

/// See the module's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// Twice the time between two heartbeats of a worker.
    pub period: Nanos,
    /// Silence after which a node is late. Many late nodes are a sign of overload.
    pub overdue: Nanos,
    /// Silence after which a node is down.
    pub timeout: Nanos,
}

impl Default for Heartbeat {
    fn default() -> Self {
        Self::new(0, 1)
    }
}

impl Heartbeat {
    /// Returns the timing of a swarm of this size. `setting` is the period in its spec; zero for none.
    pub fn new(setting: Nanos, nodes: usize) -> Self {
        let setting = if setting == 0 {
            DEFAULT_PERIOD
        } else {
            setting
        };
        let usual = Self {
            period: setting,
            overdue: setting,
            timeout: setting.saturating_mul(SILENT_PERIODS),
        };
        let seconds = u64::try_from(nodes.div_ceil(NODES_PER_SECOND)).unwrap_or(u64::MAX);
        let period = seconds.saturating_mul(SECOND).min(MAX_STRETCHED_PERIOD);
        if nodes <= NODES_PER_SECOND || period <= setting {
            return usual;
        }
        let interval = period / 2;
        let least = interval + interval.clamp(MIN_LATE_TIMEOUT, MAX_LATE_TIMEOUT);
        Self {
            period,
            overdue: interval + setting / 4,
            timeout: usual.timeout.max(least),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_swarms_have_a_longer_period() {
        for (setting, nodes, period, overdue, timeout) in [
            (0, 1, 1_000, 1_000, 3_000),
            (100, 300, 100, 100, 300),
            (0, 301, 2_000, 1_250, 3_500),
            (0, 1_003, 4_000, 2_250, 4_500),
            (2_000, 1_003, 4_000, 2_500, 6_000),
            (5_000, 1_003, 5_000, 5_000, 15_000),
            (0, 5_000, 17_000, 8_750, 17_000),
            (0, usize::MAX, 28_000, 14_250, 24_000),
        ] {
            let expected = Heartbeat {
                period: period * MILLISECOND,
                overdue: overdue * MILLISECOND,
                timeout: timeout * MILLISECOND,
            };
            assert_eq!(Heartbeat::new(setting * MILLISECOND, nodes), expected);
        }
    }
}
