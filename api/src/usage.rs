//! Resource usage of a task, as its shim measures it.
//!
//! Owns: the shape, on its way from a shim to `docker stats` and to the reports of a service's load;
//! the arithmetic of requests in flight. Never: reads a clock.

use crate::time::{Nanos, SECOND};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One measurement.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Nanoseconds of CPU time since the task was started.
    pub cpu_nanos: u64,
    /// The part of it in the kernel.
    pub kernel_nanos: u64,
    pub throttling: Throttling,
    /// Memory without a file, and all contents of files.
    pub anonymous_bytes: u64,
    pub file_bytes: u64,
    /// Without [`Self::cache_bytes`].
    pub memory_bytes: u64,
    /// Contents of files that the kernel keeps in memory until it needs the space.
    pub cache_bytes: u64,
    /// None when only the shim has a limit.
    pub memory_limit: Option<u64>,
    /// Running instances of a Wasm task; processes and threads of a container.
    pub pids: u64,
    /// Bytes read from and written to devices.
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// None for a task without a network of its own.
    pub traffic: Option<Traffic>,
    /// Requests and connections of a Wasm task. Those of containers are counted by service.
    pub served: ServedCount,
}

/// Effect of a CPU limit since the task was started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Throttling {
    /// Periods in which the task has run, and those of them in which it has used up its quota.
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_nanos: u64,
}

/// Requests or connections since a counter was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServedCount {
    /// Number of those that have begun.
    pub begun: u64,
    /// Sum of their durations until now. Its growth in a period, divided by the period, is the
    /// average number in flight, however short they are.
    pub busy: Nanos,
}

impl ServedCount {
    /// Growth since an earlier measurement. A counter that was created again begins at zero.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        if self.begun < earlier.begun || self.busy < earlier.busy {
            return self;
        }
        Self {
            begun: self.begun - earlier.begun,
            busy: self.busy - earlier.busy,
        }
    }

    /// Sum of two counters.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            begun: self.begun.saturating_add(other.begun),
            busy: self.busy.saturating_add(other.busy),
        }
    }
}

/// Counter of requests or connections. The caller supplies the time, as nanoseconds of any monotonic
/// clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    served: ServedCount,
    in_flight: u64,
    /// Time until which the durations are counted.
    until: Nanos,
}

impl Activity {
    /// Counts one that begins.
    pub fn begin(&mut self, now: Nanos) {
        self.advance(now);
        self.in_flight = self.in_flight.saturating_add(1);
        self.served.begun = self.served.begun.saturating_add(1);
    }

    /// Counts the end of one.
    pub fn end(&mut self, now: Nanos) {
        self.advance(now);
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// Returns the counts, with the durations of those in flight until now.
    pub fn served(&mut self, now: Nanos) -> ServedCount {
        self.advance(now);
        self.served
    }

    /// Callers on several threads may read the clock in another order than they get here.
    fn advance(&mut self, now: Nanos) {
        let elapsed = now.saturating_sub(self.until);
        let busy = elapsed.saturating_mul(self.in_flight);
        self.served.busy = self.served.busy.saturating_add(busy);
        self.until = self.until.max(now);
    }
}

/// Traffic of a container's interface, as seen from the container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    pub received: Counts,
    pub sent: Counts,
}

/// Traffic in one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

/// Period that one point of a history stands for, and the number of points: an hour.
pub const HISTORY_STEP: Nanos = 20 * SECOND;
pub const HISTORY_POINTS: usize = 180;

/// Average usage in a period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rates {
    /// Number of busy CPUs.
    pub cpu: f32,
    /// In bytes.
    pub memory: f32,
    /// Requests or connections per second.
    pub requests: f32,
    /// Responses of the gateway with a status of 500 and above, per second.
    pub errors: f32,
}

impl Rates {
    /// Adds a multiple of other rates.
    pub fn add(&mut self, other: Self, factor: f32) {
        self.cpu += other.cpu * factor;
        self.memory += other.memory * factor;
        self.requests += other.requests * factor;
        self.errors += other.errors * factor;
    }
}

/// What one node uses now.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeUsage {
    pub machine: MachineUsage,
    /// By the names of services.
    pub services: BTreeMap<String, Rates>,
    /// The tasks of the service that was asked for, by their ids.
    pub tasks: BTreeMap<String, Rates>,
    /// [`HISTORY_POINTS`] of that service, the oldest first; none where nothing was measured.
    pub history: Vec<Option<Rates>>,
}

/// Used and total amounts of a machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineUsage {
    /// Share of all CPUs, from 0 to 1.
    pub cpu: f32,
    pub memory: [u64; 2],
    /// The file system of the data root.
    pub disk: [u64; 2],
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_time_covers_overlapping_requests() {
        let mut activity = Activity::default();
        activity.begin(100);
        activity.begin(150);
        activity.end(200);
        let first = activity.served(300);
        assert_eq!((first.begun, first.busy), (2, 50 + 2 * 50 + 100));
        activity.end(400);
        let second = activity.served(1_000).since(first);
        assert_eq!((second.begun, second.busy), (0, 100));
    }

    #[test]
    fn new_counter_counts_from_zero() {
        let old = ServedCount { begun: 9, busy: 90 };
        let new = ServedCount { begun: 2, busy: 95 };
        assert_eq!(new.since(old), new);
        assert_eq!(old.since(new), old);
    }
}
