//! Cleanup after a killed node, whose shims and mounts persist by design. Processes are found by
//! the node's directory and killed by process ID.

use super::registry::digest;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// IDs of the processes whose command line contains a path below `directory`.
pub fn processes_below(directory: &Path) -> Vec<i32> {
    let wanted = directory.to_string_lossy().into_owned();
    let mut pids: Vec<i32> = std::fs::read_dir("/proc")
        .expect("procfs is there")
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid: &i32| *pid != std::process::id() as i32)
        .filter(|pid| {
            std::fs::read(format!("/proc/{pid}/cmdline"))
                .is_ok_and(|line| String::from_utf8_lossy(&line).contains(&wanted))
        })
        .collect();
    pids.sort_unstable();
    pids
}

/// Wasm shims among these processes.
pub fn shims_below(directory: &Path) -> Vec<i32> {
    let is_shim = |pid: &i32| {
        std::fs::read(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| String::from_utf8_lossy(&line).contains("wasm-shim"))
    };
    processes_below(directory)
        .into_iter()
        .filter(is_shim)
        .collect()
}

/// Kills these processes, including those that they start in the meantime.
pub fn kill_below(directory: &Path) {
    for _ in 0..200 {
        let pids = processes_below(directory);
        if pids.is_empty() {
            return;
        }
        pids.into_iter().for_each(|pid| kill(pid, Signal::KILL));
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Sends a signal to a process, which may have exited.
pub fn kill(pid: i32, signal: Signal) {
    let _ = kill_process(Pid::from_raw(pid).expect("a pid is positive"), signal);
}

/// Kills a process and waits until it has exited. Returns false if it had exited by itself.
///
/// A killed thread exits when it is next scheduled, and may accept a connection until then.
pub fn kill_and_wait(pid: i32) -> bool {
    let pid = Pid::from_raw(pid).expect("a pid is positive");
    let Ok(process) = pidfd_open(pid, PidfdFlags::empty()) else {
        return false;
    };
    if pidfd_send_signal(&process, Signal::KILL).is_err() {
        return false;
    }
    poll(&mut [PollFd::new(&process, PollFlags::IN)], None)
        .expect("a process that was killed ends");
    true
}

/// Directories in memory for the secrets and configs of a node's tasks. The second one is used if the
/// exec root is on a disk.
pub fn payload_directories(exec_root: &Path) -> [PathBuf; 2] {
    let hash = digest(exec_root.as_os_str().as_encoded_bytes());
    let digits: String = hash
        .trim_start_matches("sha256:")
        .chars()
        .take(16)
        .collect();
    [
        exec_root.join("payloads"),
        Path::new("/dev/shm").join(format!("wsw-{digits}")),
    ]
}

/// Removes the cgroups that a stopped node recorded below its exec root.
pub fn remove_groups(exec_root: &Path) {
    let note = std::fs::read_to_string(exec_root.join("wasm/cgroups")).unwrap_or_default();
    for base in note
        .lines()
        .filter_map(|line| line.split_once(' '))
        .map(|(_, path)| Path::new(path))
    {
        let inner = std::fs::read_dir(base)
            .into_iter()
            .flatten()
            .flatten()
            .filter(|entry| entry.path().is_dir());
        inner.for_each(|entry| remove_group(&entry.path()));
        remove_group(base);
    }
}

/// Removes a cgroup, once the kernel has released the processes killed in it.
pub fn remove_group(group: &Path) {
    for _ in 0..200 {
        match std::fs::remove_dir(group) {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::BUSY.raw_os_error()) => {
                std::thread::sleep(Duration::from_millis(5))
            }
            _ => return,
        }
    }
}

/// Unmounts everything below `directory`, innermost first.
pub fn unmount_below(directory: &Path) {
    let table = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let mut points: Vec<&str> = table
        .lines()
        .filter_map(|line| line.split(' ').nth(4))
        .filter(|point| Path::new(point).starts_with(directory))
        .collect();
    points.sort_unstable();
    for point in points.into_iter().rev() {
        let _ = rustix::mount::unmount(point, rustix::mount::UnmountFlags::DETACH);
    }
}
