//! Starts the net shim's process.
//!
//! Owns: its directory, its arguments, and the wait until it listens.

use super::client::Control;
use crate::kernel::namespace;
use std::path::PathBuf;
use std::time::Duration;
use wsw_api::overlay::shim::{SOCKET, SUBCOMMAND};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::HANDOVER_SUFFIX;
use wsw_archive::files;
use wsw_shim_common::binary::Binary;
use wsw_shim_common::shim_process::{Process, connect_soon, log_tail, open_log};
use wsw_shim_common::users::User;

/// Time limit for a new process to listen.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Files of the net shim.
#[derive(Debug, Clone)]
pub(super) struct ShimPaths {
    /// `<exec root>/net`
    pub directory: PathBuf,
    /// Path of the router namespace.
    pub router: Option<PathBuf>,
}

impl ShimPaths {
    pub(super) fn socket(&self) -> PathBuf {
        self.directory.join(SOCKET)
    }

    pub(super) fn handover(&self) -> PathBuf {
        self.directory.join(format!("{SOCKET}{HANDOVER_SUFFIX}"))
    }

    fn log(&self) -> PathBuf {
        self.directory.join("shim.log")
    }

    /// Last lines of the log, for an error text.
    pub(super) fn log_tail(&self) -> String {
        log_tail(&self.log())
    }

    pub(super) fn remove_sockets(&self) {
        for path in [self.socket(), self.handover()] {
            let _ = files::remove(&path);
        }
    }
}

/// Starts the process as root, whose rights it drops itself, and connects to it. If it exits before, the
/// error says how and quotes its log.
pub(super) async fn start(
    binary: &Binary,
    user: Option<User>,
    paths: &ShimPaths,
) -> Result<(Control, Process)> {
    let own = paths.clone();
    files::blocking(move || -> Result<()> {
        files::directory(&own.directory, 0o700)?;
        own.remove_sockets();
        let _ = files::remove(&own.log());
        (own.router.as_deref())
            .map_or(Ok(()), namespace::ensure)
            .map_err(|e| Error::io("make the network between containers", &e))
    })
    .await??;
    let mut process = spawn(binary, user, paths)?;
    let socket = paths.socket();
    let connected = tokio::select! {
        connected = tokio::time::timeout(START_TIMEOUT, connect_soon(|| Control::connect(&socket))) => {
            connected.map_err(|_| format!("it did not listen within {} s", START_TIMEOUT.as_secs()))
        }
        how = process.exited() => Err(how),
    };
    match connected {
        Ok(control) => Ok((control, process)),
        Err(how) => {
            process.terminate().await;
            paths.remove_sockets();
            let tail = paths.log_tail();
            let colon = if tail.is_empty() { "" } else { ": " };
            Err(Error::Temporary(format!(
                "the net shim did not start: {how}{colon}{tail}"
            )))
        }
    }
}

fn spawn(binary: &Binary, user: Option<User>, paths: &ShimPaths) -> Result<Process> {
    let path = paths.log();
    let log = open_log(&path, true)
        .map_err(|e| Error::io(format_args!("write {}", path.display()), &e))?;
    let mut command = binary.command(SUBCOMMAND, None, None);
    command.arg("--folder").arg(&paths.directory);
    if let Some(router) = &paths.router {
        command.arg("--router").arg(router);
    }
    if let Some(User { uid, gid }) = user {
        command.arg("--user").arg(format!("{uid}:{gid}"));
    }
    command.stderr(log);
    let child = tokio::process::Command::from(command)
        .spawn()
        .map_err(|e| Error::io("start the net shim", &e))?;
    Ok(Process::Child(Box::new(child)))
}
