//! Paths of a daemon, with the defaults that client and daemon share.
//!
//! Owns: the default directories for root and for a user. Never: creates anything.

use anyhow::{Context, Result, bail};
use std::path::PathBuf;

/// Longest path of a Unix socket (`sun_path` without its final zero).
pub const MAX_SOCKET_PATH: usize = 107;
/// Bytes that socket names need below the exec root: `/wasm/s/<10 digits>.sock.fd`.
const SOCKET_NAME_ROOM: usize = 28;

/// Absolute paths of one daemon.
#[derive(Debug, Clone)]
pub struct Paths {
    pub socket: PathBuf,
    pub data_root: PathBuf,
    pub exec_root: PathBuf,
    pub pidfile: PathBuf,
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns `$XDG_RUNTIME_DIR/wsw`, or a directory of the user below `/tmp` when the variable is not
/// set.
fn user_runtime_dir() -> PathBuf {
    match std::env::var_os("XDG_RUNTIME_DIR").filter(|dir| !dir.is_empty()) {
        Some(dir) => PathBuf::from(dir).join("wsw"),
        None => std::env::temp_dir().join(format!("wsw-{}", rustix::process::geteuid().as_raw())),
    }
}

/// Returns `/run/wsw` for root, else the directory of the user.
pub fn default_exec_root() -> PathBuf {
    if is_root() {
        PathBuf::from("/run/wsw")
    } else {
        user_runtime_dir()
    }
}

/// Returns `/var/lib/wsw` for root, else `$XDG_DATA_HOME/wsw` (`~/.local/share/wsw`).
pub fn default_data_root() -> Result<PathBuf> {
    if is_root() {
        return Ok(PathBuf::from("/var/lib/wsw"));
    }
    if let Some(dir) = std::env::var_os("XDG_DATA_HOME").filter(|dir| !dir.is_empty()) {
        return Ok(PathBuf::from(dir).join("wsw"));
    }
    let home = std::env::var_os("HOME").context(
        "neither XDG_DATA_HOME nor HOME is set: say where to keep state with --data-root",
    )?;
    Ok(PathBuf::from(home).join(".local/share/wsw"))
}

/// Returns dockerd's directory for the certificates of registries; empty for a user without a home.
pub fn registry_certs() -> PathBuf {
    if is_root() {
        return PathBuf::from("/etc/docker/certs.d");
    }
    let certs = user_config_dir().map(|config| config.join("docker/certs.d"));
    certs.unwrap_or_default()
}

/// Returns the daemon's configuration file; none for a user without a home.
pub(crate) fn default_config_file() -> Option<PathBuf> {
    if is_root() {
        return Some(PathBuf::from("/etc/wsw/daemon.json"));
    }
    user_config_dir().map(|config| config.join("wsw/daemon.json"))
}

/// Returns the key file of stored secrets, beside the configuration file; empty for a user without a home.
pub fn offline_key() -> PathBuf {
    let config = default_config_file();
    config
        .map(|file| file.with_file_name("offline.key"))
        .unwrap_or_default()
}

fn user_config_dir() -> Option<PathBuf> {
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".config"));
    std::env::var_os("XDG_CONFIG_HOME")
        .filter(|dir| !dir.is_empty())
        .map(PathBuf::from)
        .or_else(home)
}

/// Returns the default path of the API socket, for daemon and client.
pub fn default_socket() -> PathBuf {
    default_exec_root().join("wsw.sock")
}

/// Parses the path in `unix:///path/to.sock`.
pub fn socket_path(text: &str) -> Result<PathBuf> {
    match text.strip_prefix("unix://") {
        Some(path) if path.len() > MAX_SOCKET_PATH => {
            bail!("-H {text}: a socket path has at most {MAX_SOCKET_PATH} bytes")
        }
        Some(path) if path.starts_with('/') => Ok(PathBuf::from(path)),
        Some(_) => {
            bail!("-H {text}: the path of a unix socket must be absolute: unix:///path/to.sock")
        }
        None => bail!("-H {text}: must be a unix socket: unix:///path/to.sock"),
    }
}

impl Paths {
    /// Adds the defaults, and rejects paths that cannot work.
    pub fn resolve(
        host: Option<&str>,
        data_root: Option<PathBuf>,
        exec_root: Option<PathBuf>,
        pidfile: Option<PathBuf>,
    ) -> Result<Self> {
        let socket = match host {
            None => default_socket(),
            Some(text) => socket_path(text)?,
        };
        let absolute = |path: PathBuf| {
            std::path::absolute(&path).with_context(|| format!("cannot resolve {}", path.display()))
        };
        let exec_root = absolute(exec_root.unwrap_or_else(default_exec_root))?;
        let paths = Self {
            data_root: absolute(data_root.map_or_else(default_data_root, Ok)?)?,
            pidfile: absolute(pidfile.unwrap_or_else(|| exec_root.join("wsw.pid")))?,
            socket,
            exec_root,
        };
        if paths.exec_root.as_os_str().len() + SOCKET_NAME_ROOM > MAX_SOCKET_PATH {
            bail!(
                "--exec-root {}: too long ({} bytes): sockets below it need paths of at most {MAX_SOCKET_PATH} bytes; use one of at most {} bytes",
                paths.exec_root.display(),
                paths.exec_root.as_os_str().len(),
                MAX_SOCKET_PATH - SOCKET_NAME_ROOM
            );
        }
        Ok(paths)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_invalid_flag() {
        let resolve = |host: Option<&str>, exec: Option<String>| {
            Paths::resolve(host, Some("/d".into()), exec.map(PathBuf::from), None)
        };
        assert!(resolve(Some("unix:///s"), Some("/e".into())).is_ok());
        assert!(
            resolve(Some("unix://s"), None)
                .unwrap_err()
                .to_string()
                .contains("-H unix://s")
        );
        assert!(
            resolve(Some("tcp://127.0.0.1:1"), None)
                .unwrap_err()
                .to_string()
                .contains("-H tcp://")
        );
        assert!(
            resolve(None, Some(format!("/{}", "x".repeat(100))))
                .unwrap_err()
                .to_string()
                .contains("--exec-root")
        );
    }
}
