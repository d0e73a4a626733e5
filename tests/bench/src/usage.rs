//! CPU time and memory of a process, from `/proc`.
//!
//! Invariant: reads only files that are open to all users: a daemon hides the others, even from its own
//! user.

use anyhow::{Context, Result};
use std::fs::read_to_string;

/// Resources that a process has used until now.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Usage {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
}

impl Usage {
    /// Reads the current values of a process.
    pub fn of(pid: u32) -> Result<Self> {
        let read = |name: &str| {
            read_to_string(format!("/proc/{pid}/{name}"))
                .with_context(|| format!("process {pid} cannot be measured"))
        };
        let (stat, status) = (read("stat")?, read("status")?);
        let ticks = cpu_ticks(&stat).context("/proc/PID/stat has no processor time")?;
        let per_second = rustix::param::clock_ticks_per_second();
        Ok(Self {
            cpu_seconds: ticks as f64 / per_second as f64,
            resident_bytes: field(&status, "VmRSS:").unwrap_or(0) << 10,
        })
    }

    /// Adds the values of another process.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds + other.cpu_seconds,
            resident_bytes: self.resident_bytes + other.resident_bytes,
        }
    }
}

/// User and system time. The second field, the program's name, may contain spaces and parentheses.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut times = after_name.split_whitespace().skip(11);
    let user: u64 = times.next()?.parse().ok()?;
    let system: u64 = times.next()?.parse().ok()?;
    Some(user + system)
}

fn field(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_time_behind_any_name() {
        let stat = "12 (a) b) S 1 12 12 0 -1 4194560 100 0 0 0 70 30 0 0 20 0 9 0 1 2 3";
        assert_eq!(cpu_ticks(stat), Some(100));
        assert_eq!(cpu_ticks("12 (a) S 1"), None);
    }

    #[test]
    fn measures_this_process() {
        let usage = Usage::of(std::process::id()).unwrap();
        assert!(usage.resident_bytes > 0);
    }
}
