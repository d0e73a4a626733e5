//! Processes of shims, which are independent of the daemon: each has its own session and is not
//! killed when a handle is dropped.
//!
//! Owns: observing their exit, killing them, their logs.

use crate::reactor::register;
use rustix::process::{Pid, PidfdFlags, Signal};
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::process::Child;

/// Time limit for a shim to exit after its connection was closed; then it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);
/// First and last pause between two attempts to connect to a new process; the pause doubles.
const CONNECT_BACKOFF: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));
/// Length of the quoted tail of its log if it fails to start.
const LOG_TAIL: u64 = 2_048;

/// Opens a shim's log without following links, because the directory belongs to the shims' user.
pub fn open_log(path: &Path, create: bool) -> std::io::Result<File> {
    let flags = (rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK).bits();
    OpenOptions::new()
        .read(true)
        .append(create)
        .create(create)
        .mode(0o600)
        .custom_flags(flags as i32)
        .open(path)
}

/// Last lines of the log, for an error text.
pub fn log_tail(path: &Path) -> String {
    let read = || -> std::io::Result<String> {
        let mut file = open_log(path, false)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL)))?;
        let mut bytes = Vec::new();
        file.take(LOG_TAIL).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes)
            .trim()
            .lines()
            .rev()
            .take(3)
            .collect::<Vec<_>>()
            .into_iter()
            .rev()
            .collect::<Vec<_>>()
            .join("; "))
    };
    read().unwrap_or_default()
}

/// Connects to a new process as soon as it listens.
pub async fn connect_soon<T, E>(connect: impl Fn() -> Result<T, E>) -> T {
    let mut pause = CONNECT_BACKOFF.0;
    loop {
        if let Ok(connection) = connect() {
            return connection;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(CONNECT_BACKOFF.1);
    }
}

/// Handle of a shim's process.
pub enum Process {
    /// Started by this daemon process.
    Child(Box<Child>),
    /// Started by a previous one.
    Adopted(AsyncFd<OwnedFd>),
    /// Process that cannot be killed: in tests, and on kernels without pidfds.
    None,
}

impl Process {
    /// Opens a process that is not our child, by the id that the kernel reports for its socket.
    pub fn adopt(pid: u32) -> Self {
        let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
        let fd = pid.and_then(|pid| rustix::process::pidfd_open(pid, PidfdFlags::NONBLOCK).ok());
        fd.and_then(|fd| register(fd, Interest::READABLE).ok())
            .map_or(Self::None, Self::Adopted)
    }

    /// Returns how the process exited, once it has.
    pub async fn exited(&mut self) -> String {
        match self {
            Self::Child(child) => match child.wait().await {
                Ok(status) => status.to_string(),
                Err(error) => error.to_string(),
            },
            Self::Adopted(pidfd) => {
                let _ = pidfd.readable().await;
                "it is gone".into()
            }
            Self::None => "its connection was closed".into(),
        }
    }

    /// Kills the process unless it exits in time, and returns how it exited. A shim that cannot be
    /// reached must not keep running tasks.
    pub async fn terminate(mut self) -> String {
        if let Ok(how) = tokio::time::timeout(EXIT_TIMEOUT, self.exited()).await {
            return how;
        }
        self.kill();
        match tokio::time::timeout(EXIT_TIMEOUT, self.exited()).await {
            Ok(_) => "its connection was closed; it was killed".into(),
            Err(_) => "its connection was closed; it cannot be killed".into(),
        }
    }

    fn kill(&mut self) {
        match self {
            Self::Child(child) => drop(child.start_kill()),
            Self::Adopted(pidfd) => drop(rustix::process::pidfd_send_signal(
                pidfd.get_ref(),
                Signal::KILL,
            )),
            Self::None => {}
        }
    }
}
