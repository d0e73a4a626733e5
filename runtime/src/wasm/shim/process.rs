//! Starts a Wasm shim's process.
//!
//! Owns: sockets, directories and arguments of a shim.

use super::cgroup::Cgroup;
use crate::mounts::DirectoryAccess;
use rustix::mount::{self, MountPropagationFlags, UnmountFlags};
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{HANDOVER_SUFFIX, Network};
use wsw_archive::files;
use wsw_shim_common::binary::Binary;
use wsw_shim_common::confine::landlock::has_landlock;
use wsw_shim_common::shim_process::{Process, log_tail, open_log};
use wsw_shim_common::users::User;

/// Directories below `<exec root>/wasm`: the sockets, and the shims' own directories.
pub(crate) const SOCKETS: &str = "s";
pub(crate) const HOMES: &str = "x";

/// Files of one shim.
#[derive(Debug, Clone)]
pub(crate) struct ShimPaths {
    pub socket: PathBuf,
    pub log: PathBuf,
    /// Directory that contains everything its tasks may access, directly or as mounts.
    pub home: PathBuf,
    /// Logs of its tasks; kept after its exit while they are needed.
    pub logs: PathBuf,
    /// Empty without root.
    pub cgroup: Cgroup,
}

impl ShimPaths {
    /// `directory` is `<exec root>/wasm`, `logs` the directory of all tasks' logs.
    pub(crate) fn new(directory: &Path, logs: &Path, number: u32) -> Self {
        let file = |ending| directory.join(SOCKETS).join(format!("{number}.{ending}"));
        Self {
            socket: file("sock"),
            log: file("log"),
            home: directory.join(HOMES).join(number.to_string()),
            logs: logs.join(number.to_string()),
            cgroup: Cgroup::default(),
        }
    }

    /// Creates the directories. The shim may create files in that of its logs, and read its own.
    pub(crate) fn make(&self, user: Option<User>) -> Result<()> {
        files::directory(&self.home, if user.is_some() { 0o750 } else { 0o700 })?;
        files::directory(&self.logs, 0o700)?;
        let Some(user) = user else { return Ok(()) };
        let own = |path: &Path, uid| {
            std::os::unix::fs::chown(path, uid, Some(user.gid))
                .map_err(|e| Error::io(format_args!("chown {}", path.display()), &e))
        };
        own(&self.home, None)?;
        own(&self.logs, Some(user.uid))
    }

    /// Makes the home a shared mount, so that the mounts of later tasks show in the shim's mount namespace.
    fn share_home(&self) -> std::io::Result<()> {
        mount::mount_bind(&self.home, &self.home)?;
        // As a peer of the mount below it, it would repeat each mount there.
        mount::mount_change(&self.home, MountPropagationFlags::PRIVATE)?;
        Ok(mount::mount_change(
            &self.home,
            MountPropagationFlags::SHARED,
        )?)
    }

    /// Removes the directories of a shim that is gone, once they are empty.
    pub(crate) fn remove_empty(&self) {
        if std::fs::read_dir(&self.home).is_ok_and(|mut entries| entries.next().is_none()) {
            // It is a mount only on a kernel without Landlock.
            let _ = mount::unmount(&self.home, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
        }
        for path in [&self.home, &self.logs] {
            let _ = std::fs::remove_dir(path);
        }
        self.cgroup.remove();
    }

    pub(crate) fn handover(&self) -> PathBuf {
        let mut path = self.socket.clone().into_os_string();
        path.push(HANDOVER_SUFFIX);
        path.into()
    }

    /// Removes the sockets. The log stays until the number is used again or the exec root is
    /// removed.
    pub(crate) fn remove_sockets(&self) {
        for path in [&self.socket, &self.handover()] {
            let _ = files::remove(path);
        }
    }

    /// Last lines of the log, for an error text.
    pub(crate) fn log_tail(&self) -> String {
        log_tail(&self.log)
    }
}

/// Arguments for a new shim besides its files.
pub(crate) struct ShimArgs<'a> {
    /// Directory of compiled code.
    pub code: &'a Path,
    pub network: Network,
    pub capacity: u32,
    pub directories: &'a [DirectoryAccess],
}

/// Returns the command of a shim. Without Landlock it becomes its user by itself, because it needs root's
/// rights for a mount namespace.
pub(super) fn command(binary: &Binary, user: Option<User>) -> std::process::Command {
    match user {
        Some(User { uid, gid }) if !has_landlock() => {
            let mut command = binary.command("wasm-shim", None, None);
            command.arg("--user").arg(format!("{uid}:{gid}"));
            command
        }
        _ => binary.command("wasm-shim", user, None),
    }
}

/// Starts a shim that will listen on `paths`.
pub(crate) fn start(
    binary: &Binary,
    user: Option<User>,
    paths: &ShimPaths,
    args: &ShimArgs<'_>,
) -> Result<Process> {
    paths.remove_sockets();
    paths.make(user)?;
    if user.is_some() && !has_landlock() {
        let shared = paths.share_home();
        shared.map_err(|e| Error::io(format_args!("mount {}", paths.home.display()), &e))?;
    }
    let _ = files::remove(&paths.log);
    let log = open_log(&paths.log, true)
        .map_err(|e| Error::io(format_args!("write {}", paths.log.display()), &e))?;
    let second = log
        .try_clone()
        .map_err(|e| Error::io("duplicate a descriptor", &e))?;
    let mut command = command(binary, user);
    command
        .arg("--socket")
        .arg(&paths.socket)
        .arg("--tasks")
        .arg(&paths.home)
        .arg("--logs")
        .arg(&paths.logs)
        .arg("--code")
        .arg(args.code);
    command
        .arg("--network")
        .arg(args.network.as_str())
        .arg("--capacity")
        .arg(args.capacity.to_string());
    for DirectoryAccess { path, read_only } in args.directories {
        command
            .arg(if *read_only { "--read" } else { "--write" })
            .arg(path);
    }
    // Guests trust the same authorities as the daemon.
    for name in ["SSL_CERT_FILE", "SSL_CERT_DIR"] {
        command.envs(std::env::var_os(name).map(|value| (name, value)));
    }
    command.stdout(second).stderr(log);
    let child = tokio::process::Command::from(command)
        .spawn()
        .map_err(|e| Error::io("start a Wasm shim", &e))?;
    // In time, since the shim does not run a guest without a request: all its memory is counted
    // in the group.
    child
        .id()
        .into_iter()
        .for_each(|pid| paths.cgroup.enter(pid));
    Ok(Process::Child(Box::new(child)))
}
