//! Directories of a run, and everything that its processes leave behind.
//!
//! Owns: their creation and removal.
//! Invariants: a directory is new, so nothing that others made is removed. Shims outlive their daemon by
//! design; they are found by the paths in their arguments and killed by process id.

use crate::progress::say;
use anyhow::{Context, Result};
use rustix::mount::{UnmountFlags, unmount};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Directory in memory on most machines. A thousand nodes have a thousand disks; one disk for all of their
/// stores would be the only thing that is measured.
const MEMORY: &str = "/dev/shm";
/// Room that a node needs in it for its identity and assignments, and a task for its files.
const ROOM_OF_NODE: u64 = 512 << 10;
const ROOM_OF_TASK: u64 = 64 << 10;
/// Name with which daemons start their helper processes, and the commands of those that a swarm without
/// containers has.
const HELPER: &str = "wsw";
const HELPERS: [&str; 2] = ["wasm-shim", "wasm-compile"];
/// Attempts to kill all processes and to remove a cgroup, and the pause between them. The kernel
/// needs a moment for processes that were killed.
const ATTEMPTS: u32 = 200;
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// New directory, removed on drop.
#[derive(Debug)]
pub struct Directory(PathBuf);

impl Directory {
    /// Creates a directory for the managers: the one that the user named, or one for temporary files.
    pub fn create(named: Option<&Path>) -> Result<Self> {
        let path = match named {
            Some(path) => std::path::absolute(path).context("--folder")?,
            None => std::env::temp_dir().join(name()),
        };
        Self::new(path)
    }

    /// Creates a directory for so many nodes: in memory if the machine has such a file system, with room
    /// for them.
    pub fn in_memory(nodes: u32, tasks: u32) -> Result<Self> {
        let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
        let free = rustix::fs::statvfs(MEMORY)
            .map_or(0, |about| about.f_bavail.saturating_mul(about.f_frsize));
        let has_room = free >= u64::from(nodes) * ROOM_OF_NODE + u64::from(tasks) * ROOM_OF_TASK;
        let parent = if has_room && is_in_memory(&mounts) {
            PathBuf::from(MEMORY)
        } else {
            std::env::temp_dir()
        };
        Self::new(parent.join(format!("{}-nodes", name())))
    }

    fn new(path: PathBuf) -> Result<Self> {
        fs::create_dir(&path)
            .with_context(|| format!("cannot create the new directory {}", path.display()))?;
        let directory = Self(path);
        // Shims may run as another user, who must be able to enter the directory.
        fs::set_permissions(&directory.0, fs::Permissions::from_mode(0o755))?;
        Ok(directory)
    }

    /// Path of the directory.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        end_helpers(&self.0);
        for member in subdirectories(&self.0) {
            remove_cgroups(&member);
        }
        unmount_below(&self.0);
        if let Err(error) = remove(&self.0) {
            let directory = self.0.display();
            say(&format!("wsw-bench: cannot remove {directory}: {error}"));
        }
    }
}

/// Checks the table of mounts. Compiled code cannot be loaded from a file system without `exec`, which
/// the one in containers often is.
fn is_in_memory(mounts: &str) -> bool {
    let mut options = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        let is_memory = words.next() == Some(MEMORY) && words.next() == Some("tmpfs");
        words.next().filter(|_| is_memory)
    });
    // A later mount hides the earlier ones.
    let newest = options.next_back();
    newest.is_some_and(|options| options.split(',').all(|option| option != "noexec"))
}

/// Removes a directory. Processes that were killed a moment ago may still be writing to it.
fn remove(directory: &Path) -> io::Result<()> {
    for _ in 0..ATTEMPTS {
        match fs::remove_dir_all(directory) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {
                std::thread::sleep(RETRY_DELAY);
            }
            done => return done,
        }
    }
    fs::remove_dir_all(directory)
}

fn name() -> String {
    format!("wsw-bench-{}", std::process::id())
}

fn subdirectories(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    paths.filter(|path| path.is_dir()).collect()
}

/// Kills the helper processes whose arguments name a path below the directory.
pub fn end_helpers(directory: &Path) {
    for _ in 0..ATTEMPTS {
        let found = helpers(directory);
        if found.is_empty() {
            return;
        }
        for pid in found {
            // Fails for a process that has just exited.
            let _ = kill_process(pid, Signal::KILL);
        }
        std::thread::sleep(RETRY_DELAY);
    }
}

fn helpers(directory: &Path) -> Vec<Pid> {
    let below = format!("{}/", directory.display());
    let is_helper = |pid: &Pid| {
        let line = fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero()));
        line.is_ok_and(|line| is_helper_of(&String::from_utf8_lossy(&line), &below))
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| {
        let number = entry.file_name().to_str()?.parse().ok()?;
        Pid::from_raw(number)
    });
    pids.filter(is_helper).collect()
}

/// Checks a command line, whose arguments end with zero bytes.
fn is_helper_of(line: &str, below: &str) -> bool {
    let mut words = line.split('\0');
    words.next() == Some(HELPER)
        && words.next().is_some_and(|word| HELPERS.contains(&word))
        && words.any(|word| word.starts_with(below))
}

/// Removes the cgroups that a daemon recorded in its exec root, if it could make any.
fn remove_cgroups(member: &Path) {
    let exec_roots = [member.join("e"), member.join("shared/e")];
    for exec_root in exec_roots {
        let note = fs::read_to_string(exec_root.join("wasm/cgroups")).unwrap_or_default();
        let groups = note.lines().filter_map(|line| line.split_once(' '));
        for (_, group) in groups {
            let group = Path::new(group);
            subdirectories(group)
                .iter()
                .for_each(|inner| remove_group(inner));
            remove_group(group);
        }
    }
}

fn remove_group(group: &Path) {
    for _ in 0..ATTEMPTS {
        match fs::remove_dir(group) {
            Err(error) if error.kind() == ErrorKind::ResourceBusy => {
                std::thread::sleep(RETRY_DELAY);
            }
            _ => return,
        }
    }
}

/// Unmounts what a daemon of root has mounted, innermost first.
fn unmount_below(directory: &Path) {
    let table = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let points = table.lines().filter_map(|line| line.split(' ').nth(4));
    let mut points: Vec<&str> = points
        .filter(|point| Path::new(point).starts_with(directory))
        .collect();
    points.sort_unstable();
    for point in points.into_iter().rev() {
        let _ = unmount(point, UnmountFlags::DETACH);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_helpers_of_the_directory_are_ended() {
        let below = "/tmp/wsw-bench-1/";
        let shim = "wsw\0wasm-shim\0--socket\0/tmp/wsw-bench-1/n0/e/wasm/s/1.sock\0";
        assert!(is_helper_of(shim, below));
        for other in [
            "wsw\0wasm-shim\0--socket\0/tmp/wsw-bench-12/n0/e/wasm/s/1.sock\0",
            "less\0/tmp/wsw-bench-1/m0/log\0",
            "wsw\0-H\0unix:///tmp/wsw-bench-1/m0/s\0",
            "",
        ] {
            assert!(!is_helper_of(other, below), "{other:?}");
        }
    }

    #[test]
    fn memory_must_permit_compiled_code() {
        let disk = "/dev/vda / ext4 rw 0 0\n";
        assert!(!is_in_memory(disk));
        let free = format!("{disk}tmpfs /dev/shm tmpfs rw,relatime,size=64k 0 0\n");
        assert!(is_in_memory(&free));
        let hidden = format!("{free}shm /dev/shm tmpfs rw,nosuid,nodev,noexec 0 0\n");
        assert!(!is_in_memory(&hidden));
    }

    #[test]
    fn existing_directories_are_not_taken() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("run");
        let directory = Directory::create(Some(&path)).unwrap();
        let message = Directory::create(Some(&path)).unwrap_err().to_string();
        assert!(message.contains(&*path.to_string_lossy()), "{message}");
        drop(directory);
        assert!(!path.exists());
    }
}
