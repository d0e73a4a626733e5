//! A deploy key and the keys of its server, for the `ssh` that git runs.
//!
//! Invariant: both are files in this process's memory. `ssh` reads no configuration and asks no agent.

use rustix::fs::{MemfdFlags, Mode, fchmod, memfd_create};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;

const OPTIONS: [&str; 10] = [
    "BatchMode=yes",
    "CheckHostIP=no",
    "ConnectTimeout=20",
    "GlobalKnownHostsFile=/dev/null",
    "HashKnownHosts=no",
    "IdentitiesOnly=yes",
    "IdentityAgent=none",
    "PreferredAuthentications=publickey",
    "ServerAliveInterval=20",
    "UpdateHostKeys=no",
];

pub(crate) struct Ssh {
    key: File,
    known_hosts: File,
}

fn in_memory(content: &str) -> io::Result<File> {
    let mut file = File::from(memfd_create("wsw-ssh", MemfdFlags::CLOEXEC)?);
    fchmod(&file, Mode::RUSR | Mode::WUSR)?;
    file.write_all(content.as_bytes())?;
    Ok(file)
}

/// `ssh` closes the descriptors that it inherits, so it opens those of the daemon.
fn path(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

impl Ssh {
    /// Without known hosts, the first key of a server is accepted.
    pub(crate) fn new(key: &str, known_hosts: &str) -> io::Result<Self> {
        Ok(Self {
            key: in_memory(key)?,
            known_hosts: in_memory(known_hosts)?,
        })
    }

    /// Value of `GIT_SSH_COMMAND`.
    pub(super) fn command(&self) -> String {
        let (key, known_hosts) = (path(&self.key), path(&self.known_hosts));
        let checking = if self.known_hosts().is_empty() {
            "accept-new"
        } else {
            "yes"
        };
        format!(
            "ssh -F /dev/null -i {key} -o UserKnownHostsFile={known_hosts} -o StrictHostKeyChecking={checking} -o {}",
            OPTIONS.join(" -o ")
        )
    }

    pub(crate) fn known_hosts(&self) -> String {
        std::fs::read_to_string(path(&self.known_hosts)).unwrap_or_default()
    }
}

/// Finds the reason of a failure in the messages of `ssh`, for which git has only general words.
pub(super) fn reason(errors: &str) -> Option<&str> {
    let causes = [
        (
            "Host key verification failed",
            "the server's key is not the one in the source's known hosts",
        ),
        (
            "Load key",
            "the deploy key cannot be read; it must have no passphrase",
        ),
        (
            "Permission denied (",
            "the server does not accept the deploy key",
        ),
        (
            "ssh: not found",
            "the program ssh is not installed on this node",
        ),
        (
            "ssh: command not found",
            "the program ssh is not installed on this node",
        ),
    ];
    let known = causes.into_iter().find(|(sign, _)| errors.contains(sign));
    let own = || errors.lines().find(|line| line.starts_with("ssh: "));
    known.map(|(_, reason)| reason).or_else(own)
}
