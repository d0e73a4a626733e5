//! Memory available to tasks: that of the machine, or the limit of the container that the daemon
//! runs in.
//!
//! Owns: reading `/proc/meminfo` and the limit of the outermost visible cgroup, and the
//! daemon's [`Budget`] that follows from them.
//! Never: decides whether a task may start.

use parking_lot::Mutex;
use std::path::Path;
use std::time::{Duration, Instant};
use wsw_api::budget::Budget;

/// Time for which values are used again. Otherwise each of thousands of tasks that start together
/// would read several files, twice.
const CACHE_TTL: Duration = Duration::from_millis(10);

/// Last values that this process has read.
static LAST: Mutex<Reading> = Mutex::new(Reading(None));

/// Memory of the node, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    pub total: u64,
    /// Memory that new processes can use without swapping out others, plus free swap space.
    pub free: u64,
}

/// Values with the time at which they were read.
struct Reading(Option<(Instant, Option<Memory>)>);

impl Reading {
    fn get(&mut self, now: Instant, read: impl FnOnce() -> Option<Memory>) -> Option<Memory> {
        if let Some((at, known)) = self.0
            && now.saturating_duration_since(at) < CACHE_TTL
        {
            return known;
        }
        let current = read();
        self.0 = Some((now, current));
        current
    }
}

/// Returns the limits of the daemon's buffers and threads.
pub fn budget() -> Budget {
    Budget::of(Memory::read().map_or(0, |memory| memory.total), usize::BITS)
}

impl Memory {
    /// Reads the current values; none where the system does not provide them.
    pub fn read() -> Option<Self> {
        let machine = Self::of_machine(&std::fs::read_to_string("/proc/meminfo").ok()?)?;
        Some(machine.within(Path::new("/sys/fs/cgroup")))
    }

    /// Returns the values of at most a moment ago; see [`Self::read`].
    pub fn recent() -> Option<Self> {
        let mut last = LAST.lock();
        last.get(Instant::now(), Self::read)
    }

    fn of_machine(text: &str) -> Option<Self> {
        let field = |name: &str| {
            let line = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
            line.trim()
                .strip_suffix(" kB")?
                .parse::<u64>()
                .ok()
                .map(|kib| kib << 10)
        };
        Some(Self {
            total: field("MemTotal")?,
            free: field("MemAvailable")?.saturating_add(field("SwapFree").unwrap_or(0)),
        })
    }

    /// Applies the cgroup's limit, if there is a lower one. File names differ between
    /// versions 1 and 2; the root group of a machine has no limit file or an unlimited value.
    fn within(self, root: &Path) -> Self {
        let versions = [
            ("", "memory.max", "memory.current", "inactive_file "),
            (
                "memory",
                "memory.limit_in_bytes",
                "memory.usage_in_bytes",
                "total_inactive_file ",
            ),
        ];
        let limited = versions
            .into_iter()
            .find_map(|(directory, limit, usage, cache)| {
                let read =
                    |name: &str| std::fs::read_to_string(root.join(directory).join(name)).ok();
                let limit = read(limit)?
                    .trim()
                    .parse::<u64>()
                    .ok()
                    .filter(|limit| *limit < self.total)?;
                let used = read(usage)?.trim().parse::<u64>().ok()?;
                let cache = read("memory.stat")?
                    .lines()
                    .find_map(|line| line.strip_prefix(cache)?.parse::<u64>().ok())
                    .unwrap_or(0);
                Some(Self {
                    total: limit,
                    free: self
                        .free
                        .min(limit.saturating_sub(used.saturating_sub(cache))),
                })
            });
        limited.unwrap_or(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn tasks_that_start_together_share_a_reading() {
        let memory = |free: u64| Some(Memory { total: MIB, free });
        let (mut reading, start) = (Reading(None), Instant::now());
        assert_eq!(reading.get(start, || memory(3)), memory(3));
        let soon = start + CACHE_TTL / 2;
        assert_eq!(reading.get(soon, || memory(2)), memory(3));
        let later = start + CACHE_TTL;
        assert_eq!(reading.get(later, || memory(1)), memory(1));
    }

    #[test]
    fn applies_the_limit_of_the_cgroup() {
        let machine = Memory::of_machine(
            "MemTotal:  4194304 kB\nMemFree: 12 kB\nMemAvailable: 2097152 kB\nSwapFree: 1024 kB\n",
        )
        .unwrap();
        assert_eq!(
            machine,
            Memory {
                total: 4_096 * MIB,
                free: 2_049 * MIB
            }
        );
        assert_eq!(Memory::of_machine("MemTotal: 12 kB\n"), None);
        let directory = tempfile::tempdir().unwrap();
        let write =
            |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
        assert_eq!(machine.within(directory.path()), machine);
        write("memory.max", "max\n");
        write("memory.current", &(300 * MIB).to_string());
        write(
            "memory.stat",
            &format!("anon 1\ninactive_file {}\n", 100 * MIB),
        );
        assert_eq!(machine.within(directory.path()), machine);
        write("memory.max", &(512 * MIB).to_string());
        assert_eq!(
            machine.within(directory.path()),
            Memory {
                total: 512 * MIB,
                free: 312 * MIB
            }
        );
    }
}
