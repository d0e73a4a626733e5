//! Binding of the Engine API's sockets.
//!
//! Owns: the listeners, and removing the socket files that this process has created.
//! Invariants: a socket of the service manager remains when the daemon stops, so containers that
//! mount it keep access to the API. [`Transport`] decides which addresses TCP may use.

use super::listen_address::{FIRST_FD, ListenAddress};
use super::tcp::Transport;
use anyhow::{Context, Result, bail};
use listenfd::ListenFd;
use rustix::fs::{Gid, Mode, chmod, chown};
use std::path::{Path, PathBuf};
use tokio::net::{TcpListener, UnixListener};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};
use wsw_api::api_socket;

/// Group whose members may use the daemon of root; dockerd uses `docker`.
const SOCKET_GROUP: &str = "wsw";
/// Connections waiting to be accepted; the kernel limits the number further.
const BACKLOG: i32 = 4_096;

/// Bound sockets with their files and forwarding tasks.
pub struct Listeners {
    unix: Vec<UnixListener>,
    files: Vec<PathBuf>,
    forwarding: Vec<AbortOnDropHandle<()>>,
    transport: Transport,
}

impl Listeners {
    /// Binds all sockets; the error names the one that failed. `passed` has the sockets of the
    /// service manager. Connections over TCP are forwarded to Unix sockets in `directory`.
    pub fn bind(
        addresses: &[ListenAddress],
        mut passed: ListenFd,
        directory: &Path,
        transport: Transport,
    ) -> Result<Self> {
        let mut all = Self {
            unix: Vec::new(),
            files: Vec::new(),
            forwarding: Vec::new(),
            transport,
        };
        for listen_address in addresses {
            match listen_address {
                ListenAddress::Unix(path) => all.bind_unix(path)?,
                ListenAddress::Tcp(address) => {
                    let listener = std::net::TcpListener::bind(address)
                        .with_context(|| format!("-H tcp://{address}: cannot listen there"))?;
                    all.forward(listener, directory)?;
                }
                ListenAddress::Inherited(Some(at)) => {
                    if !all.inherit(&mut passed, *at, directory)? {
                        bail!(
                            "-H fd://{}: no such socket was passed by the service manager",
                            at + FIRST_FD
                        );
                    }
                }
                ListenAddress::Inherited(None) => {
                    let mut found = false;
                    for at in 0..passed.len() {
                        found |= all.inherit(&mut passed, at, directory)?;
                    }
                    if !found {
                        // Error text of dockerd.
                        bail!(
                            "-H fd://: no sockets found via socket activation: make sure the service was started by systemd"
                        );
                    }
                }
            }
        }
        Ok(all)
    }

    /// Adds a socket for another server of this process.
    pub fn add(&mut self, path: &Path) -> Result<()> {
        self.bind_unix(path)
    }

    /// Binds the [sockets that containers mount](api_socket). Returns the one for tools, which is not
    /// served like the others.
    pub fn add_for_containers(&mut self, exec_root: &Path) -> Result<UnixListener> {
        let directory = exec_root.join(api_socket::DIRECTORY);
        wsw_archive::files::directory(&directory, 0o700)?;
        let mut bind = |name: &str| -> Result<(UnixListener, PathBuf)> {
            let path = directory.join(name);
            let _ = std::fs::remove_file(&path);
            let listener = UnixListener::bind(&path)?;
            self.files.push(path.clone());
            Ok((listener, path))
        };
        let (discovery, path) = bind(api_socket::DISCOVERY_FILE)?;
        // For every user of a container that has it.
        chmod(path, Mode::from_raw_mode(0o666))?;
        let (full, path) = bind(api_socket::FULL_FILE)?;
        restrict_socket(&path)?;
        self.unix.push(full);
        Ok(discovery)
    }

    /// Returns the listeners to be served.
    pub fn take(&mut self) -> Vec<UnixListener> {
        std::mem::take(&mut self.unix)
    }

    /// Binds a Unix socket. Replaces a leftover file, but not a socket on which another daemon
    /// answers.
    fn bind_unix(&mut self, path: &Path) -> Result<()> {
        if std::os::unix::net::UnixStream::connect(path).is_ok() {
            bail!(
                "cannot listen on {}: another daemon answers there; stop it or choose another -H",
                path.display()
            );
        }
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent).with_context(|| {
                format!(
                    "cannot create the directory of the socket {}",
                    path.display()
                )
            })?;
        }
        let _ = std::fs::remove_file(path);
        let listener = UnixListener::bind(path)
            .with_context(|| format!("cannot listen on {}", path.display()))?;
        restrict_socket(path)
            .with_context(|| format!("cannot set owner and mode of {}", path.display()))?;
        self.files.push(path.to_owned());
        self.unix.push(listener);
        info!(socket = %path.display(), "API listen on unix socket");
        Ok(())
    }

    /// Takes a socket passed by the service manager; returns false when there is none with this
    /// number.
    fn inherit(&mut self, passed: &mut ListenFd, at: usize, directory: &Path) -> Result<bool> {
        let wrong = || {
            format!(
                "-H fd://{}: not a stream socket that listens",
                at + FIRST_FD
            )
        };
        if let Ok(Some(listener)) = passed.take_unix_listener(at) {
            // Calls `listen` again, so that clients see this process as the peer instead of the
            // service manager.
            rustix::net::listen(&listener, BACKLOG).with_context(wrong)?;
            listener.set_nonblocking(true).with_context(wrong)?;
            let path = listener
                .local_addr()
                .ok()
                .and_then(|address| address.as_pathname().map(Path::to_owned));
            info!(socket = %path.unwrap_or_default().display(), "API listen on the service manager's socket");
            self.unix
                .push(UnixListener::from_std(listener).with_context(wrong)?);
            return Ok(true);
        }
        let Some(listener) = passed.take_tcp_listener(at).with_context(wrong)? else {
            return Ok(false);
        };
        self.transport.check(
            &format!("fd://{}", at + FIRST_FD),
            listener.local_addr().with_context(wrong)?,
        )?;
        self.forward(listener, directory)?;
        Ok(true)
    }

    /// Forwards the connections of a TCP socket to a separate Unix socket, which is served like the
    /// others.
    fn forward(&mut self, listener: std::net::TcpListener, directory: &Path) -> Result<()> {
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let listener = TcpListener::from_std(listener)?;
        // Two addresses may have the same port.
        let path = directory.join(format!("tcp-{address}.sock"));
        self.bind_unix(&path)?;
        if self.transport.has_tls() {
            info!(%address, "API listen on TCP with TLS");
        } else {
            warn!(%address, "API is open to every program that reaches this address, with the privileges of this daemon");
        }
        let forwarding = self.transport.clone().forward(listener, path);
        self.forwarding
            .push(AbortOnDropHandle::new(tokio::spawn(forwarding)));
        Ok(())
    }
}

impl Drop for Listeners {
    fn drop(&mut self) {
        for path in &self.files {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Restricts a socket of root to root and the group `wsw` (0660), and that of a user to the user.
fn restrict_socket(path: &Path) -> Result<()> {
    let group = rustix::process::geteuid()
        .is_root()
        .then(|| group_id(SOCKET_GROUP))
        .flatten();
    match group {
        Some(gid) => {
            chown(path, None, Some(Gid::from_raw(gid)))?;
            chmod(path, Mode::from_raw_mode(0o660))?;
        }
        None => chmod(path, Mode::from_raw_mode(0o600))?,
    }
    Ok(())
}

fn group_id(name: &str) -> Option<u32> {
    let groups = std::fs::read_to_string("/etc/group").ok()?;
    wsw_archive::accounts::find(&groups, name)?.id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_port_can_have_several_addresses() {
        let directory = tempfile::tempdir().unwrap();
        let mut all = Listeners {
            unix: Vec::new(),
            files: Vec::new(),
            forwarding: Vec::new(),
            transport: Transport::default(),
        };
        let first = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = first.local_addr().unwrap().port();
        let second = std::net::TcpListener::bind(("127.0.0.2", port)).unwrap();
        for listener in [first, second] {
            all.forward(listener, directory.path()).unwrap();
        }
        assert_eq!(all.take().len(), 2);
    }
}
