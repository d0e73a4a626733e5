//! CPU time, memory and disk space of the whole machine.

use std::path::Path;
use wsw_api::usage::MachineUsage;

/// Counters of one moment. Those that cannot be read are zero.
#[derive(Debug, Clone, Copy, Default)]
pub struct Machine {
    /// Busy and all ticks of the CPUs.
    ticks: [u64; 2],
    memory: [u64; 2],
    disk: [u64; 2],
}

impl Machine {
    /// Blocking.
    pub fn read(data_root: &Path) -> Self {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let disk = rustix::fs::statvfs(data_root).map(|it| {
            // Blocks that only root may use count as neither used nor available, as with `df`.
            let used = it.f_blocks.saturating_sub(it.f_bfree);
            [used, used.saturating_add(it.f_bavail)]
                .map(|blocks| blocks.saturating_mul(it.f_frsize))
        });
        Self {
            ticks: ticks(&read("/proc/stat")),
            memory: memory(&read("/proc/meminfo")),
            disk: disk.unwrap_or_default(),
        }
    }

    pub fn since(&self, earlier: &Self) -> MachineUsage {
        let [busy, all] = [0, 1].map(|at| self.ticks[at].saturating_sub(earlier.ticks[at]));
        MachineUsage {
            cpu: busy as f32 / all.max(1) as f32,
            memory: self.memory,
            disk: self.disk,
        }
    }
}

fn ticks(stat: &str) -> [u64; 2] {
    // User, nice, system, idle, I/O wait, two kinds of interrupts, stolen. The rest is part of them.
    let fields = stat.split_whitespace().skip(1).take(8);
    let fields: Vec<u64> = fields.map_while(|it| it.parse().ok()).collect();
    let all: u64 = fields.iter().sum();
    [all - fields.iter().skip(3).take(2).sum::<u64>(), all]
}

fn memory(meminfo: &str) -> [u64; 2] {
    let bytes = |name| {
        let rest = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        Some(rest.split_whitespace().next()?.parse::<u64>().ok()? << 10)
    };
    let [total, available] = ["MemTotal:", "MemAvailable:"].map(|it| bytes(it).unwrap_or(0));
    [total.saturating_sub(available), total]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_and_caches_are_not_used() {
        assert_eq!(ticks("cpu  10 1 4 70 10 2 2 1 5 0\ncpu0 9"), [20, 100]);
        assert_eq!(
            memory("MemTotal: 8 kB\nMemFree: 1 kB\nMemAvailable: 6 kB"),
            [2_048, 8_192]
        );
        assert_eq!((ticks(""), memory("")), ([0, 0], [0, 0]));
    }
}
