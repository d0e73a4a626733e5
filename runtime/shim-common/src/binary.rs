//! Starts this binary again as a helper process, with another user and its own session.
//!
//! Owns: the environment of such a process: argv[0], no variables, its own session, no new
//! privileges, no core dumps. The file is opened once, so a shim always runs the daemon's own build
//! even if the file is replaced, and the other user needs no access to the directories above it.

#![allow(unsafe_code)]

use crate::users::User;
use rustix::process::{Resource, Rlimit};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use wsw_api::runtime::{Error, Result};

/// The daemon's own binary.
#[derive(Debug)]
pub struct Binary {
    /// Path to execute: the opened file by its descriptor.
    path: PathBuf,
    _file: Option<File>,
}

impl Binary {
    /// Opens the file at `path`.
    pub fn open(path: &Path) -> Result<Self> {
        let file =
            File::open(path).map_err(|e| Error::io(format_args!("open {}", path.display()), &e))?;
        Ok(Self {
            path: PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd())),
            _file: Some(file),
        })
    }

    /// Uses the path itself: for scripts, whose interpreter has to open them again.
    pub fn script(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            _file: None,
        }
    }

    /// Text that differs for another file, such as that of an upgrade.
    pub fn identity(&self) -> String {
        let text = |file: std::fs::Metadata| {
            format!(
                "{}-{}-{}.{}",
                file.ino(),
                file.len(),
                file.mtime(),
                file.mtime_nsec()
            )
        };
        self.path.metadata().map(text).unwrap_or_default()
    }

    /// Builds a command for one of the hidden subcommands. Its streams are closed until the caller
    /// sets them; it can write at most `max_file` bytes to a file.
    pub fn command(&self, subcommand: &str, user: Option<User>, max_file: Option<u64>) -> Command {
        let mut command = Command::new(&self.path);
        command
            .arg0("wsw")
            .arg(subcommand)
            .env_clear()
            .current_dir("/");
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        if let Some(user) = user {
            // The standard library drops supplementary groups along with root.
            command.uid(user.uid).gid(user.gid);
        }
        let prepare = move || {
            rustix::process::setsid()?;
            rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
            rustix::thread::set_no_new_privs(true)?;
            rustix::process::setrlimit(
                Resource::Core,
                Rlimit {
                    current: Some(0),
                    maximum: Some(0),
                },
            )?;
            if max_file.is_some() {
                rustix::process::setrlimit(
                    Resource::Fsize,
                    Rlimit {
                        current: max_file,
                        maximum: max_file,
                    },
                )?;
            }
            Ok(())
        };
        // SAFETY: between fork and exec the closure only makes system calls: no allocation, no
        // locks, no destructors.
        unsafe { command.pre_exec(prepare) };
        command
    }
}
