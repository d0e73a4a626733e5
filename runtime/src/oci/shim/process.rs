//! A shim's process, identified by its id and start time.
//!
//! Owns: finding the process and stopping it.
//! Invariants: another process that reuses the id is never signalled, nor one whose working
//! directory is not the shim's directory, whatever the shim reports; stopping takes at most
//! [`KILL_TIMEOUT`].
//! Never: calls the shim.

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;
use tokio::io::Interest;
use wsw_shim_common::reactor::register;

/// Time limit for a killed process to disappear: it does so at once unless the kernel blocks it.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// Index of the start time in `/proc/<pid>/stat`, after the program's name.
const START_TIME: usize = 19;

/// Identity of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    pub(super) pid: u32,
    /// In clock ticks since the machine's boot.
    began: u64,
}

impl Process {
    /// Identifies the process with this id if its working directory is `directory`, as a shim's is.
    pub(crate) fn of(pid: u32, directory: &Path) -> Option<Self> {
        let works = std::fs::read_link(format!("/proc/{pid}/cwd")).ok()?;
        let ours = std::fs::canonicalize(directory).ok()? == works;
        Some(Self {
            pid,
            began: began(pid)?,
        })
        .filter(|_| ours)
    }

    /// Finds all processes that work in a directory.
    pub(crate) fn all_in(directory: &Path) -> Vec<Self> {
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.filter_map(|pid| Self::of(pid, directory)).collect()
    }

    /// Kills the process; returns true once it is gone.
    pub(crate) async fn end(self) -> bool {
        let opened = i32::try_from(self.pid)
            .ok()
            .and_then(Pid::from_raw)
            .map(|pid| pidfd_open(pid, PidfdFlags::NONBLOCK));
        let Some(Ok(fd)) = opened else {
            return began(self.pid) != Some(self.began);
        };
        // Checked after the descriptor was opened: the descriptor refers to the process that had
        // the id at that time.
        if began(self.pid) != Some(self.began) {
            return true;
        }
        let _ = pidfd_send_signal(&fd, Signal::KILL);
        let Ok(fd) = register(fd, Interest::READABLE) else {
            return false;
        };
        tokio::time::timeout(KILL_TIMEOUT, fd.readable())
            .await
            .is_ok()
    }
}

fn began(pid: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?
        .1
        .split(' ')
        .nth(START_TIME)?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    #[tokio::test]
    async fn never_kills_a_process_with_a_reused_id() {
        let dir = tempfile::tempdir().unwrap();
        let mut child = Command::new("sleep")
            .arg("600")
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        let process = Process::of(child.id(), dir.path()).unwrap();
        assert_eq!(
            Process::of(child.id(), Path::new("/")),
            None,
            "it works elsewhere"
        );
        assert_eq!(Process::of(1 << 30, dir.path()), None);
        // Simulates another process that reuses the id.
        assert!(
            Process {
                began: process.began + 1,
                ..process
            }
            .end()
            .await
        );
        assert!(child.try_wait().unwrap().is_none(), "it was not meant");
        assert!(process.end().await);
        child.wait().unwrap();
        assert!(process.end().await, "it is gone already");
    }
}
