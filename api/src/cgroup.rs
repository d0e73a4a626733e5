//! Limits of containers that a node's kernel lacks.
//!
//! Owns: discarding them from settings, and the warnings, which begin as Docker's do. A container
//! runs without such a limit; the runtime would refuse to start it. As in Docker, only `--cpus` is refused.

use crate::error::{Error, Result};
use crate::problem::Warning;
use crate::spec::Resources;
use crate::standalone::{DeviceLimitKind, HostOptions, ResourceUpdate};

/// cgroup controllers, and parts of them, that are not available.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MissingLimits {
    pub memory: bool,
    pub swap: bool,
    /// Swappiness and disabling the OOM killer, which only cgroup v1 has.
    pub memory_tuning: bool,
    pub cpu_shares: bool,
    pub cpu_quota: bool,
    pub cpuset: bool,
    pub pids: bool,
    pub block_weight: bool,
    /// Rates of single block devices.
    pub block_rates: bool,
}

/// Warnings about discarded limits.
#[derive(Default)]
struct Discarded(Vec<String>);

impl Discarded {
    fn reset<T: Default + PartialEq>(&mut self, is_missing: bool, name: &str, limit: &mut T) {
        if is_missing && std::mem::take(limit) != T::default() {
            self.0.push(format!(
                "Your kernel does not support {name} capabilities or the cgroup is not mounted. Limitation discarded."
            ));
            self.0.dedup();
        }
    }
}

impl MissingLimits {
    /// Refuses a number of CPUs that the kernel cannot keep a container to.
    pub fn check_cpus(self, nano_cpus: u64) -> Result<()> {
        match self.cpu_quota && nano_cpus > 0 {
            // Error text of moby.
            true => Err(Error::invalid(
                "NanoCPUs can not be set, as your kernel does not support CPU CFS scheduler or the cgroup is not mounted",
            )),
            false => Ok(()),
        }
    }

    /// Removes the missing limits from a container's settings. Returns a warning for each.
    pub fn discard(self, limits: &mut Resources, host: &mut HostOptions) -> Vec<String> {
        let mut all = Discarded::default();
        all.reset(self.memory, "memory limit", &mut limits.memory_bytes);
        let has_swap_limit = limits.memory_bytes > 0 && host.memory_swap > 0;
        all.reset(
            self.swap && has_swap_limit,
            "swap limit",
            &mut host.memory_swap,
        );
        all.reset(
            self.memory,
            "memory soft limit",
            &mut host.memory_reservation,
        );
        all.reset(
            self.memory_tuning,
            "memory swappiness",
            &mut host.memory_swappiness,
        );
        all.reset(
            self.memory_tuning,
            "OomKillDisable",
            &mut host.is_oom_killer_disabled,
        );
        all.reset(self.pids, "PIDs limit", &mut limits.pids);
        all.reset(self.cpu_shares, "CPU shares", &mut host.cpu_shares);
        all.reset(self.cpu_quota, "CPU CFS scheduler", &mut limits.nano_cpus);
        all.reset(self.cpu_quota, "CPU CFS scheduler", &mut host.cpu_quota);
        all.reset(self.cpu_quota, "CPU CFS scheduler", &mut host.cpu_period);
        all.reset(self.cpuset, "cpuset", &mut host.cpuset_cpus);
        all.reset(self.cpuset, "cpuset", &mut host.cpuset_mems);
        all.reset(
            self.block_weight,
            "Block I/O weight",
            &mut host.block_weight,
        );
        let devices = std::mem::take(&mut host.device_limits).into_iter();
        let (mut weights, mut rates): (Vec<_>, Vec<_>) =
            devices.partition(|limit| limit.kind == DeviceLimitKind::Weight);
        all.reset(self.block_weight, "Block I/O weight", &mut weights);
        all.reset(self.block_rates, "Block I/O rate limit", &mut rates);
        host.device_limits = [weights, rates].concat();
        all.0
    }

    /// Removes the missing limits from a change. Returns a warning for each.
    pub fn discard_update(self, update: &mut ResourceUpdate) -> Vec<String> {
        let mut all = Discarded::default();
        all.reset(self.memory, "memory limit", &mut update.memory_bytes);
        all.reset(self.swap, "swap limit", &mut update.memory_swap);
        all.reset(
            self.memory,
            "memory soft limit",
            &mut update.memory_reservation,
        );
        all.reset(self.pids, "PIDs limit", &mut update.pids);
        all.reset(self.cpu_shares, "CPU shares", &mut update.cpu_shares);
        all.reset(self.cpu_quota, "CPU CFS scheduler", &mut update.nano_cpus);
        all.reset(self.cpu_quota, "CPU CFS scheduler", &mut update.cpu_quota);
        all.reset(self.cpu_quota, "CPU CFS scheduler", &mut update.cpu_period);
        all.reset(self.cpuset, "cpuset", &mut update.cpuset_cpus);
        all.reset(self.cpuset, "cpuset", &mut update.cpuset_mems);
        all.reset(
            self.block_weight,
            "Block I/O weight",
            &mut update.block_weight,
        );
        all.0
    }

    /// Warnings for `info`. Limits that most healthy machines lack have none.
    pub fn warnings(self) -> Vec<Warning> {
        let all = [
            (
                self.memory,
                "memory limit",
                "add cgroup_enable=memory to the kernel command line",
            ),
            (
                self.swap && !self.memory,
                "swap limit",
                "add swapaccount=1 to the kernel command line",
            ),
            (
                self.cpu_shares,
                "cpu shares",
                "enable the cgroup controller cpu",
            ),
            (
                self.cpu_quota,
                "cpu cfs quota",
                "enable the cgroup controller cpu, with CONFIG_CFS_BANDWIDTH",
            ),
            (self.cpuset, "cpuset", "enable the cgroup controller cpuset"),
            (self.pids, "pids limit", "enable the cgroup controller pids"),
            (
                self.block_rates,
                "block I/O rate limit",
                "enable the cgroup controller io (blkio), with CONFIG_BLK_DEV_THROTTLING",
            ),
        ];
        let missing = all.iter().filter(|(is_missing, ..)| *is_missing);
        missing
            .map(|(_, name, fix)| {
                Warning::new(format!("No {name} support: containers run without it"), fix)
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_number_of_cpus_is_refused() {
        let missing = MissingLimits {
            cpu_quota: true,
            ..MissingLimits::default()
        };
        assert!(
            missing
                .check_cpus(1)
                .unwrap_err()
                .message
                .contains("NanoCPUs")
        );
        missing.check_cpus(0).unwrap();
        MissingLimits::default().check_cpus(1).unwrap();

        let mut host = HostOptions {
            cpu_quota: 50_000,
            ..HostOptions::default()
        };
        let warnings = missing.discard(&mut Resources::default(), &mut host);
        assert_eq!((warnings.len(), host.cpu_quota), (1, 0));
    }
}
