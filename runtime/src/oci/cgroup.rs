//! Cgroups of containers, as far as the shim does not handle them.
//!
//! Owns: detecting a kill for lack of memory, removing groups that a crash left, and removing the
//! parents of all groups with the last one.
//! It also lifts limits.
//! Never: sets a limit (the runtime does).

use crate::oci::bundle::Record;
use crate::oci::bundle::resources::KernelLimits;
use crate::oci::host::tools::Tools;
use crate::volumes::pause::Freezer;
use oci_spec::runtime::{LinuxCpu, LinuxResources};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use wsw_api::cgroup::MissingLimits;
use wsw_api::standalone::names::container_id;

const ROOT: &str = "/sys/fs/cgroup";

/// Cgroup of a container. Tools such as cAdvisor find it by the container's id in its name.
pub(super) fn task_path(tools: &Tools, record: &Record) -> String {
    let name = match record.cgroup_has_id {
        true => container_id(record.task),
        false => record.task.to_string(),
    };
    match record.cgroup_parent.trim_matches('/') {
        "" => format!("{}/{name}", tools.cgroups),
        parent => format!("/{parent}/{name}"),
    }
}

/// True if a process in the group was killed because its memory limit was reached.
pub(super) fn killed_for_memory(tools: &Tools, group: &str) -> bool {
    let file = if tools.cgroup2 {
        format!("{ROOT}{group}/memory.events")
    } else {
        format!("{ROOT}/memory{group}/memory.oom_control")
    };
    oom_kills(&fs::read_to_string(file).unwrap_or_default()) > 0
}

/// Removes the limit of processes and the CPU quota, unless `resources` has them. Runtimes have no common
/// value for that: crun 1.8 refuses -1, and with cgroup v2 every crun ignores it as a quota.
pub(super) fn lift_limits(
    tools: &Tools,
    group: &str,
    resources: &LinuxResources,
) -> std::io::Result<()> {
    let missing = kernel_limits(tools).missing;
    let write = |controller: &str, file: &str, value: &str| {
        let hierarchy = if tools.cgroup2 { "" } else { controller };
        fs::write(format!("{ROOT}/{hierarchy}{group}/{file}"), value)
    };
    if resources.pids().is_none() && !missing.pids {
        write("pids", "pids.max", "max")?;
    }
    let has_quota = resources.cpu().as_ref().and_then(LinuxCpu::quota).is_some();
    if has_quota || missing.cpu_quota {
        Ok(())
    } else if tools.cgroup2 {
        // The period stays.
        write("cpu", "cpu.max", "max")
    } else {
        write("cpu", "cpu.cfs_quota_us", "-1")
    }
}

pub(super) fn freezer(tools: &Tools, group: &str) -> Freezer {
    if tools.cgroup2 {
        Freezer::Unified(format!("{ROOT}{group}").into())
    } else {
        Freezer::Legacy(format!("{ROOT}/freezer{group}").into())
    }
}

/// Returns the limits that the kernel supports.
pub(super) fn kernel_limits(tools: &Tools) -> KernelLimits {
    static MISSING: LazyLock<MissingLimits> = LazyLock::new(|| missing_limits(Path::new(ROOT)));
    KernelLimits {
        cgroup2: tools.cgroup2,
        missing: *MISSING,
    }
}

impl super::Containers {
    /// Limits that containers of this node cannot have.
    pub(crate) fn missing_limits(&self) -> MissingLimits {
        kernel_limits(&self.tools).missing
    }
}

fn missing_limits(root: &Path) -> MissingLimits {
    let Ok(controllers) = fs::read_to_string(root.join("cgroup.controllers")) else {
        let lacks = |file: &str| !root.join(file).exists();
        return MissingLimits {
            memory: lacks("memory/memory.limit_in_bytes"),
            swap: lacks("memory/memory.memsw.limit_in_bytes"),
            memory_tuning: lacks("memory/memory.oom_control"),
            cpu_shares: lacks("cpu/cpu.shares"),
            cpu_quota: lacks("cpu/cpu.cfs_quota_us"),
            cpuset: lacks("cpuset/cgroup.procs"),
            pids: lacks("pids/cgroup.procs"),
            block_weight: lacks("blkio/blkio.weight") && lacks("blkio/blkio.bfq.weight"),
            block_rates: lacks("blkio/blkio.throttle.read_bps_device"),
        };
    };
    let lacks = |name: &str| !controllers.split_whitespace().any(|one| one == name);
    // The root has no files for limits, its children do.
    let shows = |file: &str| {
        let mut children = fs::read_dir(root).into_iter().flatten().flatten();
        children.any(|child| child.path().join(file).exists())
    };
    // `sign` is a file that every cgroup has in which the controller is enabled.
    let lacks_file = |name, sign, file| lacks(name) || (shows(sign) && !shows(file));
    MissingLimits {
        memory: lacks("memory"),
        swap: lacks_file("memory", "memory.max", "memory.swap.max"),
        memory_tuning: true,
        cpu_shares: lacks("cpu"),
        cpu_quota: lacks_file("cpu", "cpu.weight", "cpu.max"),
        cpuset: lacks("cpuset"),
        pids: lacks("pids"),
        block_weight: lacks_file("io", "io.stat", "io.weight") && !shows("io.bfq.weight"),
        block_rates: lacks_file("io", "io.stat", "io.max"),
    }
}

/// Parses `oom_kill N`, which both versions have.
fn oom_kills(text: &str) -> u64 {
    text.lines()
        .find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok())
        .unwrap_or(0)
}

/// Removes the groups of tasks that are not kept, which have no processes any more, and then the
/// parents if nothing is left in them.
pub(super) fn sweep(tools: &Tools, keeps: impl Fn(&str) -> bool, is_other: impl Fn(&Path) -> bool) {
    for base in bases(tools) {
        for entry in fs::read_dir(&base).into_iter().flatten().flatten() {
            let name = entry.file_name();
            if entry.path().is_dir() && name.to_str().is_some_and(|name| !keeps(name)) {
                remove(&entry.path());
            }
        }
        let _ = fs::remove_dir(&base);
        // The parent may also contain the groups of Wasm shims.
        if let Some(parent) = base.parent().filter(|parent| !is_other(parent)) {
            let _ = fs::remove_dir(parent);
        }
    }
}

fn bases(tools: &Tools) -> Vec<PathBuf> {
    let below = tools.cgroups.trim_start_matches('/');
    if tools.cgroup2 {
        return vec![Path::new(ROOT).join(below)];
    }
    let hierarchies = fs::read_dir(ROOT)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path().join(below));
    hierarchies.filter(|path| path.is_dir()).collect()
}

fn remove(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove(&entry.path());
        }
    }
    let _ = fs::remove_dir(directory);
}

#[cfg(test)]
mod tests {
    #[test]
    fn finds_missing_controllers_and_files_of_version_2() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("init.scope")).unwrap();
        std::fs::write(root.path().join("init.scope/cpu.weight"), "").unwrap();
        std::fs::write(
            root.path().join("cgroup.controllers"),
            "cpuset cpu io pids\n",
        )
        .unwrap();
        let expected = super::MissingLimits {
            memory: true,
            swap: true,
            memory_tuning: true,
            cpu_quota: true,
            ..Default::default()
        };
        assert_eq!(super::missing_limits(root.path()), expected);
    }

    #[test]
    fn counts_oom_kills_of_both_cgroup_versions() {
        assert_eq!(
            super::oom_kills("oom_kill_disable 0\nunder_oom 0\noom_kill 2\n"),
            2
        );
        assert_eq!(
            super::oom_kills("low 0\nhigh 0\nmax 5\noom 1\noom_kill 1\noom_group_kill 0\n"),
            1
        );
        assert_eq!(super::oom_kills(""), 0);
    }
}
