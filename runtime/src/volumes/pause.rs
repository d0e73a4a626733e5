//! Pauses of tasks while their volumes are copied.
//!
//! Owns: the freezing, its record on disk, and the process `wsw end-pause`.
//! Invariant: no task stays frozen. That process ends a pause at its limit and when the daemon dies;
//! should it die too, the next daemon does.

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, io};
use wsw_archive::files;

/// Internal subcommand that runs [`main`].
pub const SUBCOMMAND: &str = "end-pause";
/// Record in the directory of volumes. A node has one pause at a time.
const RECORD: &str = ".paused";
/// Size of the record, at 200 bytes for each task.
const MAX_RECORD: u64 = 16 << 20;
/// Interval of checks whether the tasks have stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Means to stop a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Freezer {
    /// Directory of a container's cgroup in the unified hierarchy.
    Unified(PathBuf),
    /// The same in the hierarchy `freezer` of cgroup v1.
    Legacy(PathBuf),
    /// Process id of a Wasm shim. All its guests stop.
    Shim(u32),
}

impl Freezer {
    fn set(&self, frozen: bool) -> io::Result<()> {
        use rustix::process::{Pid, Signal, kill_process};
        match self {
            Self::Unified(group) => {
                fs::write(group.join("cgroup.freeze"), if frozen { "1" } else { "0" })
            }
            Self::Legacy(group) => fs::write(
                group.join("freezer.state"),
                if frozen { "FROZEN" } else { "THAWED" },
            ),
            Self::Shim(pid) => {
                let pid = i32::try_from(*pid).ok().and_then(Pid::from_raw);
                let signal = if frozen { Signal::STOP } else { Signal::CONT };
                Ok(kill_process(
                    pid.ok_or(io::ErrorKind::InvalidInput)?,
                    signal,
                )?)
            }
        }
    }

    /// True if none of its threads runs or is within a system call.
    fn is_frozen(&self) -> io::Result<bool> {
        match self {
            Self::Unified(group) => {
                Ok(fs::read_to_string(group.join("cgroup.events"))?.contains("frozen 1"))
            }
            Self::Legacy(group) => {
                Ok(fs::read_to_string(group.join("freezer.state"))?.trim() == "FROZEN")
            }
            Self::Shim(pid) => {
                let runs = |thread: fs::DirEntry| {
                    let status = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
                    let state = status.rsplit_once(") ").map(|(_, rest)| rest);
                    state.is_some_and(|state| !state.starts_with(['T', 'Z', 'X']))
                };
                Ok(!fs::read_dir(format!("/proc/{pid}/task"))?
                    .flatten()
                    .any(runs))
            }
        }
    }
}

/// Keeps commands, restarts and other pauses away from a task until it is dropped.
#[derive(Default)]
pub struct Hold<'a> {
    /// None if it does not run, or is paused already.
    pub(crate) freezer: Option<Freezer>,
    pub(crate) _locks: Option<Box<dyn Send + Sync + 'a>>,
}

/// Tasks that are frozen until it is dropped.
pub(super) struct Pause {
    freezers: Vec<Freezer>,
    directory: PathBuf,
    /// With the label that sets it.
    limit: (Duration, &'static str),
    end: Instant,
    watchdog: Child,
}

impl Pause {
    /// Freezes tasks, and waits until they have stopped. Blocking.
    pub(super) fn begin(
        directory: &Path,
        freezers: Vec<Freezer>,
        limit: (Duration, &'static str),
    ) -> io::Result<Self> {
        files::write_unsynced(&directory.join(RECORD), &serde_json::to_vec(&freezers)?)?;
        let mut command = Command::new("/proc/self/exe");
        command
            .arg(SUBCOMMAND)
            .arg(directory)
            .arg(limit.0.as_millis().to_string());
        // A signal for the daemon's process group is not meant for it.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut watchdog = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        // Its start is no part of the pause.
        let started = watchdog
            .stdout
            .take()
            .map(|mut out| io::Read::read_exact(&mut out, &mut [0]));
        let pause = Self {
            freezers,
            directory: directory.to_owned(),
            limit,
            end: Instant::now() + limit.0,
            watchdog,
        };
        started.transpose()?;
        while !pause.is_frozen()? {
            pause.check()?;
            // cgroup v1 needs the repetition for processes that were forking.
            pause
                .freezers
                .iter()
                .try_for_each(|freezer| freezer.set(true))?;
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(pause)
    }

    fn is_frozen(&self) -> io::Result<bool> {
        self.freezers
            .iter()
            .try_fold(true, |all, freezer| Ok(all && freezer.is_frozen()?))
    }

    fn too_long(&self) -> io::Error {
        let (limit, label) = self.limit;
        let why =
            format!("the tasks would be paused for more than {limit:?}; raise the label {label}");
        io::Error::new(io::ErrorKind::TimedOut, why)
    }

    /// Fails after the limit.
    pub(super) fn check(&self) -> io::Result<()> {
        (Instant::now() < self.end)
            .then_some(())
            .ok_or_else(|| self.too_long())
    }

    /// Ends the pause. Fails if something else has done so before.
    pub(super) fn end(self) -> io::Result<()> {
        self.is_frozen()?
            .then_some(())
            .ok_or_else(|| self.too_long())
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        resume(&self.directory);
        // Closes its input first.
        let _ = self.watchdog.wait();
    }
}

fn recorded(directory: &Path) -> Vec<Freezer> {
    let record = files::read_bounded(&directory.join(RECORD), MAX_RECORD);
    serde_json::from_slice(&record.unwrap_or_default()).unwrap_or_default()
}

fn thaw(freezers: &[Freezer]) {
    // Fails for a task that has exited.
    freezers.iter().for_each(|freezer| drop(freezer.set(false)));
}

/// Ends the recorded pause, if there is one.
pub(super) fn resume(directory: &Path) {
    thaw(&recorded(directory));
    let _ = files::remove(&directory.join(RECORD));
}

/// Ends the recorded pause after its limit, and again when standard input closes. The arguments are the
/// directory of volumes and milliseconds.
pub fn main(arguments: &[String]) -> ExitCode {
    let [directory, limit] = arguments else {
        return ExitCode::FAILURE;
    };
    let freezers = recorded(Path::new(directory));
    let (open, closed) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        let _open = open;
        io::copy(&mut io::stdin(), &mut io::sink())
    });
    let _ = io::Write::write_all(&mut io::stdout(), b"\n");
    let _ = closed.recv_timeout(Duration::from_millis(limit.parse().unwrap_or(0)));
    thaw(&freezers);
    let _ = closed.recv();
    thaw(&freezers);
    ExitCode::SUCCESS
}
