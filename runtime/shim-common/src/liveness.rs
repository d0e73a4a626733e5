//! Tells a shim that hangs from one that is slow, by what the kernel knows of its process.
//!
//! Owns: that decision, for all kinds of shim. A missing answer alone proves nothing: the machine may
//! be short of CPU, the disk slow, or the shim waiting for runc.
//! Invariant: a process that could go on by itself never counts as hung, however long it takes.
//! Never: kills a process.

use rustix::process::{Pid, Signal};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use wsw_archive::files;

/// Pause between two looks at a process.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Looks in a row that have to find a process idle: half a minute.
const IDLE_LOOKS: u32 = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Activity {
    /// It runs, or waits for a CPU, a disk, a debugger or a program that it has started.
    Busy,
    /// Stopped by a signal.
    Stopped,
    /// All its threads sleep.
    Idle,
}

/// Returns once a process that owes an answer has been idle for so long that none will come. A
/// stopped process is continued, because its tasks cannot be managed without it.
pub async fn hung(pid: u32) {
    let mut idle = 0;
    while idle < IDLE_LOOKS {
        tokio::time::sleep(CHECK_INTERVAL).await;
        idle = match files::blocking(move || activity(pid)).await {
            Ok(Activity::Idle) => idle + 1,
            Ok(Activity::Stopped) => {
                tracing::warn!(pid, "continuing a shim that was stopped by a signal");
                if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
                    // The next look shows whether it has worked.
                    let _ = rustix::process::kill_process(pid, Signal::CONT);
                }
                0
            }
            Ok(Activity::Busy) | Err(_) => 0,
        };
    }
}

fn activity(pid: u32) -> Activity {
    let threads = entries(&format!("/proc/{pid}/task"));
    let states: Vec<char> = threads.filter_map(|it| Some(status(&it)?.0)).collect();
    if states.contains(&'T') {
        Activity::Stopped
    } else if states.iter().any(|state| "RDt".contains(*state)) || has_helper(pid) {
        Activity::Busy
    } else {
        Activity::Idle
    }
}

/// Returns true if a child such as runc is at work. Containers are children too, but have cgroups of
/// their own. Mount namespaces do not tell them apart: crun may run in one.
fn has_helper(pid: u32) -> bool {
    let cgroups = |process: &Path| fs::read(process.join("cgroup")).ok();
    let own = cgroups(Path::new(&format!("/proc/{pid}")));
    let is_child = |process: &PathBuf| {
        status(process).is_some_and(|(state, parent)| parent == pid && state != 'Z')
    };
    own.is_some() && (entries("/proc").filter(is_child)).any(|child| cgroups(&child) == own)
}

fn entries(directory: &str) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// State and parent of a process or thread, by its directory in `/proc`.
fn status(directory: &Path) -> Option<(char, u32)> {
    let stat = fs::read_to_string(directory.join("stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::process::{Command, Stdio};

    /// Returns true if a shell that runs this script is found to hang.
    async fn is_hung(script: &str) -> bool {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("echo; {script}")]);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = command.spawn().unwrap();
        shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let pid = shell.id();
        // The clock is virtual, so the looks would not wait for the shell to fall asleep.
        while script == "read line" && activity(pid) != Activity::Idle {
            std::thread::yield_now();
        }
        let hung = tokio::time::timeout(CHECK_INTERVAL * IDLE_LOOKS * 3, hung(pid)).await;
        shell.kill().unwrap();
        shell.wait().unwrap();
        hung.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_process_that_waits_for_nothing_is_hung() {
        assert!(is_hung("read line").await);
        assert!(!is_hung("while :; do :; done").await, "it needs the CPU");
        assert!(!is_hung("cat; exit").await, "it waits for a program");
        if rustix::process::geteuid().is_root() {
            assert!(!is_hung("unshare --mount cat; exit").await, "as for crun");
        }
    }
}
