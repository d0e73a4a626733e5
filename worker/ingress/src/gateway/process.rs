//! Processes of the gateway: starting, finding, calling and retiring them.
//!
//! Invariant: the socket of the newest process has the highest number.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;
use wsw_api::gateway::shim::{Answer, Command, SUBCOMMAND};
use wsw_api::{NodeId, TaskId};
use wsw_archive::files;
use wsw_runtime::GatewayHome;
use wsw_shim_common::liveness;
use wsw_shim_common::seqpacket::Seqpacket;
use wsw_shim_common::shim_process::{Process, connect_soon, log_tail, open_log};
use wsw_shim_common::users::User;

/// Time for which the access log of a host without a route is kept: the route may come back.
const LOG_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// Connection to a process.
pub(super) struct Running {
    pub number: u32,
    socket: Seqpacket,
    process: Process,
}

fn socket_path(home: &GatewayHome, number: u32) -> PathBuf {
    home.sockets.join(format!("{number}.sock"))
}

/// Numbers of the sockets, the highest first.
fn numbers(home: &GatewayHome) -> Vec<u32> {
    let entries = home.sockets.read_dir().into_iter().flatten().flatten();
    let number = |name: &str| name.strip_suffix(".sock")?.parse().ok();
    let mut numbers: Vec<u32> = entries
        .filter_map(|entry| number(entry.file_name().to_str()?))
        .collect();
    numbers.sort_unstable_by(|a, b| b.cmp(a));
    numbers
}

/// Text that differs for a process that this daemon would not have started.
pub(super) fn build(home: &GatewayHome, node: NodeId) -> String {
    format!("{node}-{}", home.binary.identity())
}

/// Lets all processes but one exit after their last requests.
pub async fn retire_all(home: &GatewayHome, except: Option<u32>) {
    for number in numbers(home).into_iter().filter(|it| Some(*it) != except) {
        if let Some(running) = Running::connect(home, number)
            && running.call(&Command::Retire, &[]).await.is_err()
        {
            running.terminate().await;
        }
        let _ = files::remove(&socket_path(home, number));
    }
}

impl Running {
    fn connect(home: &GatewayHome, number: u32) -> Option<Self> {
        let socket = Seqpacket::connect(&socket_path(home, number)).ok()?;
        Some(Self {
            number,
            process: socket.peer().map_or(Process::None, Process::adopt),
            socket,
        })
    }

    /// Connects to all processes that are not retired, the newest first.
    pub(super) fn all(home: &GatewayHome) -> Vec<Self> {
        let numbers = numbers(home).into_iter();
        numbers.filter_map(|it| Self::connect(home, it)).collect()
    }

    /// Starts a process as the daemon's user, whose rights it drops itself.
    pub(super) async fn start(home: &GatewayHome, node: NodeId) -> io::Result<Self> {
        let (log, own) = (home.sockets.join("shim.log"), home.clone());
        tokio::task::spawn_blocking(move || prepare(&own)).await??;
        let number = numbers(home)
            .first()
            .map_or(1, |last| last.saturating_add(1));
        let path = socket_path(home, number);
        let _ = files::remove(&log);
        let mut command = home.binary.command(SUBCOMMAND, None, None);
        command
            .args([&path, &home.logs])
            .args([node.to_string(), build(home, node)])
            .args(home.user.map(|User { uid, gid }| format!("{uid}:{gid}")))
            .stderr(open_log(&log, true)?);
        let child = tokio::process::Command::from(command).spawn()?;
        let mut process = Process::Child(Box::new(child));
        let socket = tokio::select! {
            socket = connect_soon(|| Seqpacket::connect(&path)) => socket,
            how = process.exited() => return Err(io::Error::other(format!("{how}: {}", log_tail(&log)))),
        };
        Ok(Self {
            number,
            socket,
            process,
        })
    }

    /// Sends a command, and waits for its answer for as long as the process works. After an error the
    /// connection is useless.
    pub(super) async fn call(
        &self,
        command: &Command,
        descriptors: &[BorrowedFd<'_>],
    ) -> io::Result<(Answer, Vec<OwnedFd>)> {
        let exchange = async {
            self.socket.send_value(command, descriptors).await?;
            let answer = self.socket.receive_value().await?;
            answer.ok_or_else(|| io::Error::other("it has exited"))
        };
        tokio::select! {
            biased;
            answer = exchange => answer,
            () = liveness::hung(self.socket.peer().unwrap_or_default()) => Err(io::Error::other("it does not answer")),
        }
    }

    /// Returns when the process has closed the connection.
    pub(super) async fn closed(&self) {
        // It sends nothing but answers.
        let _ = self.socket.receive(&mut [0]).await;
    }

    /// Kills the process unless it exits by itself; returns how it ended.
    pub(super) async fn terminate(self) -> String {
        self.process.terminate().await
    }
}

/// Makes the directories.
fn prepare(home: &GatewayHome) -> io::Result<()> {
    for directory in [&home.sockets, &home.logs] {
        files::directory(directory, 0o700).map_err(io::Error::other)?;
    }
    if let Some(User { uid, gid }) = home.user {
        std::os::unix::fs::lchown(&home.logs, Some(uid), Some(gid))?;
    }
    Ok(())
}

/// Removes the old access logs, except for those that routes use. Blocking.
pub(super) fn expire_logs(directory: &Path, used: &[TaskId]) {
    let kept: BTreeSet<String> = used.iter().map(ToString::to_string).collect();
    let age = |path: &Path| {
        path.symlink_metadata()
            .ok()?
            .modified()
            .ok()?
            .elapsed()
            .ok()
    };
    for entry in directory.read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name();
        let id = name.to_str().and_then(|name| name.split('.').next());
        if !id.is_some_and(|id| kept.contains(id))
            && age(&entry.path()).is_some_and(|age| age > LOG_RETENTION)
        {
            // The next round tries again.
            let _ = files::remove(&entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::gateway::log_id;

    #[test]
    fn only_old_logs_of_removed_hosts_expire() {
        let directory = tempfile::tempdir().unwrap();
        let files = [
            ("a.org", "log", 2),
            ("b.org", "log", 0),
            ("b.org", "log.1", 2),
        ]
        .map(|(host, end, days)| {
            let path = directory.path().join(format!("{}.{end}", log_id(host)));
            let written = std::time::SystemTime::now() - LOG_RETENTION * days;
            std::fs::File::create(&path)
                .unwrap()
                .set_modified(written)
                .unwrap();
            path
        });
        expire_logs(directory.path(), &[log_id("a.org")]);
        assert_eq!(files.map(|path| path.exists()), [true, true, false]);
    }
}
