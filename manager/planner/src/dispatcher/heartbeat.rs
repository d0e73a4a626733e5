//! Timing of heartbeats: the cluster's setting, stretched in a large swarm.
//!
//! Invariant: up to 3,500 nodes the leader gets at most 700 heartbeats a second. Beyond that the period
//! stays, so that a failed node is still noticed within 15 s.

use wsw_api::time::{MILLISECOND, Nanos, SECOND};

/// Period without a setting.
const DEFAULT_PERIOD: Nanos = SECOND;
/// Periods of the setting after which a silent node is down.
const SILENT_PERIODS: u64 = 3;
/// Nodes for each second of the period. Each heartbeat takes the leader about 0.1 ms.
const NODES_PER_SECOND: usize = 350;
/// Longest period that the size of a swarm causes.
const MAX_STRETCHED_PERIOD: Nanos = 10 * SECOND;
/// Heartbeats that a node misses before it is down, however far the period is stretched.
const MISSED: u64 = 3;
/// Time that a daemon has to return after a crash, however far the period is stretched.
const RETURN_TIMEOUT: Nanos = 2_500 * MILLISECOND;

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
        let least = (interval * MISSED).max(interval + RETURN_TIMEOUT);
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
            (100, 350, 100, 100, 300),
            (0, 351, 2_000, 1_250, 3_500),
            (0, 1_003, 3_000, 1_750, 4_500),
            (2_000, 1_003, 3_000, 2_000, 6_000),
            (5_000, 1_003, 5_000, 5_000, 15_000),
            (0, 5_000, 10_000, 5_250, 15_000),
            (0, usize::MAX, 10_000, 5_250, 15_000),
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
