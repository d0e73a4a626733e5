//! Cgroup of each Wasm shim: limits enforced by the kernel in case the shim's own accounting
//! fails.
//!
//! ```text
//! version 2   <mount>/wsw/<id>/shim-<n>                    if it has the memory controller
//! version 1   <memory mount>/<the daemon's>/wsw/<id>/…      and the same below the pids mount
//! ```
//! Owns: locating the groups (once; a later daemon process reads the stored location), limits, OOM
//! kills, removal, and making room for them if the daemon runs in a container. Groups of version 2
//! are at the root: below a group with processes there can be none, and systemd must be able to
//! attach the restarted daemon to its own.
//! Invariants: a limit is never set below the current usage. A hierarchy that cannot be written is
//! left out: less isolation, no failure.

mod location;

use location::{make_bases, read, write};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_archive::files;

/// Memory of a shim besides its guests: the pool keeps 1,024 used slots of 0.6 MiB warm; then
/// queues, code, heap.
const OVERHEAD: u64 = 1 << 30;
/// Memory of the host for each task: buffers, streams, its stack.
const OVERHEAD_PER_TASK: u64 = 2 << 20;
/// Thread limit of a shim: workers and two bounded sets of blocking threads. Guests cannot create
/// threads.
const MAX_THREADS: u32 = 1_024;
/// File next to the shims' records that stores the location for a later daemon process.
const MEMORY: &str = "cgroups";

/// Sum of the memory limits of a shim's tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Budget {
    tasks: u32,
    /// Number of tasks without a limit.
    unlimited: u32,
    limited: u64,
}

impl Budget {
    pub(super) fn add(&mut self, limit: Option<u64>) {
        self.tasks += 1;
        match limit {
            Some(limit) => self.limited = self.limited.saturating_add(limit),
            None => self.unlimited += 1,
        }
    }

    pub(super) fn remove(&mut self, limit: Option<u64>) {
        self.tasks = self.tasks.saturating_sub(1);
        match limit {
            Some(limit) => self.limited = self.limited.saturating_sub(limit),
            None => self.unlimited = self.unlimited.saturating_sub(1),
        }
    }

    /// Memory limit of the shim; none while any task has none.
    fn limit(self) -> Option<u64> {
        (self.unlimited == 0 && self.tasks > 0).then(|| {
            self.limited
                .saturating_add(OVERHEAD)
                .saturating_add(u64::from(self.tasks) * OVERHEAD_PER_TASK)
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Unified,
    Memory,
    Pids,
}

impl Kind {
    const ALL: [(Self, &str); 3] = [
        (Self::Unified, "unified"),
        (Self::Memory, "memory"),
        (Self::Pids, "pids"),
    ];

    const fn has_memory(self) -> bool {
        !matches!(self, Self::Pids)
    }
}

/// Cgroups of one data root.
#[derive(Debug)]
pub(crate) struct Cgroups {
    bases: Vec<(Kind, PathBuf)>,
    pending: Arc<Mutex<PendingLimits>>,
}

/// Limits to write; only the newest of each shim is kept.
#[derive(Debug, Default)]
struct PendingLimits {
    limits: BTreeMap<PathBuf, (Cgroup, Budget)>,
    /// Shims whose last written limit was none.
    unlimited: BTreeSet<u32>,
    running: bool,
}

impl Cgroups {
    /// Finds or creates the groups; `id` distinguishes the data roots of one machine. None if there
    /// is no usable hierarchy.
    pub(crate) fn open(directory: &Path, id: &str) -> Option<Self> {
        let memory = directory.join(MEMORY);
        let known = fs::read_to_string(&memory)
            .map(|text| read(&text))
            .unwrap_or_default();
        let kept = !known.is_empty() && known.iter().all(|(_, path)| path.is_dir());
        let bases = if kept { known } else { make_bases(id) };
        if bases.is_empty() {
            return None;
        }
        if !kept && let Err(error) = fs::write(&memory, write(&bases)) {
            tracing::warn!(path = %memory.display(), %error, "cannot store location of cgroups");
        }
        Some(Self {
            bases,
            pending: Arc::default(),
        })
    }

    pub(crate) fn has_memory(&self) -> bool {
        self.bases.iter().any(|(kind, _)| kind.has_memory())
    }

    /// Group of a shim, which may not exist yet.
    pub(super) fn at(&self, number: u32) -> Cgroup {
        Cgroup {
            directories: self
                .bases
                .iter()
                .map(|(kind, path)| (*kind, path.join(format!("shim-{number}"))))
                .collect(),
        }
    }

    /// Schedules an update of the shim's memory limit. Updates are combined: ten thousand tasks
    /// that start at once cost a few writes.
    pub(super) fn adjust(&self, number: u32, budget: Budget) {
        let unlimited = budget.limit().is_none();
        let mut pending = self.pending.lock();
        // Most tasks have no limit, and then one more changes nothing.
        if unlimited && pending.unlimited.contains(&number) {
            return;
        }
        let group = self.at(number);
        let Some((_, key)) = group.directories.first().cloned() else {
            return;
        };
        let start = {
            if unlimited {
                pending.unlimited.insert(number)
            } else {
                pending.unlimited.remove(&number)
            };
            pending.limits.insert(key, (group, budget));
            !std::mem::replace(&mut pending.running, true)
        };
        drop(pending);
        if start {
            let pending = self.pending.clone();
            tokio::task::spawn_blocking(move || write_limits(&pending));
        }
    }

    /// Removes the groups of shims that are gone.
    pub(super) fn sweep(&self, lives: impl Fn(u32) -> bool) {
        self.pending
            .lock()
            .unlimited
            .retain(|number| lives(*number));
        for (_, base) in &self.bases {
            for entry in fs::read_dir(base).into_iter().flatten().flatten() {
                let number = entry
                    .file_name()
                    .to_str()
                    .and_then(|name| name.strip_prefix("shim-")?.parse().ok());
                if number.is_some_and(|number| !lives(number)) {
                    remove(&entry.path());
                }
            }
        }
    }

    /// Directories that contain all groups, one per hierarchy.
    pub(crate) fn directories(&self) -> Vec<PathBuf> {
        self.bases.iter().map(|(_, base)| base.clone()).collect()
    }

    /// Removes empty directories before the daemon exits.
    pub(crate) fn close(&self) {
        for (_, base) in &self.bases {
            let _ = fs::remove_dir(base);
        }
    }
}

fn write_limits(pending: &Mutex<PendingLimits>) {
    loop {
        let batch = {
            let mut pending = pending.lock();
            pending.running = !pending.limits.is_empty();
            std::mem::take(&mut pending.limits)
        };
        if batch.is_empty() {
            return;
        }
        for (group, budget) in batch.into_values() {
            group.set_memory(budget.limit());
        }
    }
}

/// Group of one shim in each hierarchy.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cgroup {
    directories: Vec<(Kind, PathBuf)>,
}

impl Cgroup {
    /// Creates the group and moves the process into it, with everything that it starts.
    pub(super) fn enter(&self, pid: u32) {
        for (kind, directory) in &self.directories {
            let made = fs::create_dir(directory).or_else(|error| {
                if error.kind() == io::ErrorKind::AlreadyExists {
                    Ok(())
                } else {
                    Err(error)
                }
            });
            let limit = || {
                if *kind == Kind::Memory {
                    Ok(())
                } else {
                    fs::write(directory.join("pids.max"), MAX_THREADS.to_string())
                }
            };
            // The process is moved even if the limit cannot be set.
            let limited = limit();
            let entered =
                made.and_then(|()| fs::write(directory.join("cgroup.procs"), pid.to_string()));
            if let Err(error) = entered.and(limited) {
                tracing::warn!(path = %directory.display(), %error, "Wasm shim runs without cgroup");
            }
        }
    }

    fn memory(&self) -> impl Iterator<Item = (Kind, &Path)> {
        self.directories
            .iter()
            .filter(|(kind, _)| kind.has_memory())
            .map(|(kind, path)| (*kind, path.as_path()))
    }

    fn set_memory(&self, limit: Option<u64>) {
        for (kind, directory) in self.memory() {
            let (file, usage, none) = match kind {
                Kind::Unified => ("memory.max", "memory.current", "max"),
                _ => ("memory.limit_in_bytes", "memory.usage_in_bytes", "-1"),
            };
            let used = number(&directory.join(usage)).unwrap_or(0);
            // Below the current usage the kernel would kill. The next change of tasks tries again.
            if limit.is_some_and(|limit| limit < used) {
                continue;
            }
            if let Err(error) = fs::write(
                directory.join(file),
                limit.map_or_else(|| none.to_owned(), |limit| limit.to_string()),
            ) {
                tracing::debug!(path = %directory.display(), %error, "memory limit not set");
            }
        }
    }

    /// Reason text if the kernel killed the shim at its memory limit.
    pub(super) fn killed(&self) -> Option<String> {
        self.memory().find_map(|(kind, directory)| {
            let (events, limit) = match kind {
                Kind::Unified => ("memory.events", "memory.max"),
                _ => ("memory.oom_control", "memory.limit_in_bytes"),
            };
            let text = fs::read_to_string(directory.join(events)).ok()?;
            let kills = text
                .lines()
                .find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse::<u64>().ok())?;
            let limit = fs::read_to_string(directory.join(limit)).unwrap_or_default();
            (kills > 0).then(|| {
                format!(
                    "out of memory: its cgroup's limit is {} bytes",
                    limit.trim()
                )
            })
        })
    }

    /// Removes the group of a process that is gone.
    pub(super) fn remove(&self) {
        self.directories
            .iter()
            .for_each(|(_, directory)| remove(directory));
    }
}

fn remove(directory: &Path) {
    match fs::remove_dir(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::debug!(path = %directory.display(), %error, "cgroup not removed")
        }
        _ => {}
    }
}

fn number(path: &Path) -> Option<u64> {
    files::read_bounded(path, 4_096)
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok()?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_shim_only_if_all_tasks_are_limited() {
        let mut budget = Budget::default();
        assert_eq!(budget.limit(), None);
        budget.add(Some(100));
        budget.add(Some(50));
        assert_eq!(budget.limit(), Some(150 + OVERHEAD + 2 * OVERHEAD_PER_TASK));
        budget.add(None);
        assert_eq!(budget.limit(), None);
        budget.remove(None);
        budget.remove(Some(100));
        assert_eq!(budget.limit(), Some(50 + OVERHEAD + OVERHEAD_PER_TASK));
    }
}
