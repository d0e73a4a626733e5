//! Cost of a part of the run: time, the managers' CPU time, and traffic between nodes.
//!
//! Invariant: all nodes have loopback addresses, so the traffic of the whole swarm passes the loopback
//! interface. That of other programs counts, too.

use crate::figures::Figures;
use crate::managers::Managers;
use anyhow::{Context, Result};
use std::time::Instant;

/// Interface of the swarm's traffic in `/proc/net/dev`.
const LOOPBACK: &str = "lo:";
/// Position of the sent bytes after the interface's name.
const SENT: usize = 8;

/// Counters at the beginning of a part.
pub struct Meter {
    begun: Instant,
    cpu_seconds: f64,
    sent_bytes: u64,
}

/// Cost of a part.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    seconds: f64,
    cpu_seconds: f64,
    megabytes: f64,
}

impl Meter {
    /// Begins a measurement.
    pub fn start(managers: &Managers) -> Result<Self> {
        Ok(Self {
            begun: Instant::now(),
            cpu_seconds: managers.usage()?.cpu_seconds,
            sent_bytes: sent_bytes()?,
        })
    }

    /// Returns the cost since the beginning.
    pub fn cost(&self, managers: &Managers) -> Result<Cost> {
        let seconds = self.begun.elapsed().as_secs_f64();
        let sent = sent_bytes()?.saturating_sub(self.sent_bytes);
        Ok(Cost {
            seconds,
            cpu_seconds: managers.usage()?.cpu_seconds - self.cpu_seconds,
            megabytes: sent as f64 / 1e6,
        })
    }
}

impl Cost {
    /// Adds three figures: time, CPU time, traffic.
    pub fn add_to(self, figures: &mut Figures, names: [&'static str; 3], what: String) {
        let [time, cpu, traffic] = names;
        figures.add(time, what, "s", self.seconds);
        figures.add(
            cpu,
            "the same, processor time of all managers",
            "s",
            self.cpu_seconds,
        );
        figures.add(
            traffic,
            "the same, traffic between all nodes",
            "MB",
            self.megabytes,
        );
    }
}

fn sent_bytes() -> Result<u64> {
    let table = std::fs::read_to_string("/proc/net/dev").context("cannot read /proc/net/dev")?;
    sent(&table).context("/proc/net/dev has no loopback interface")
}

fn sent(table: &str) -> Option<u64> {
    let mut lines = table.lines();
    let counters = lines.find_map(|line| line.trim_start().strip_prefix(LOOPBACK))?;
    counters.split_whitespace().nth(SENT)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_sent_bytes_of_loopback() {
        let table = "Inter-|   Receive\n face |bytes packets\n  eth0: 1 2 3 4 5 6 7 8 9 10\n    lo:11 12 13 14 15 16 17 18 19 20\n";
        assert_eq!(sent(table), Some(19));
        assert_eq!(sent("eth0: 1 2"), None);
    }
}
