//! Images, volumes, secrets and directories that all executors of a node share.
//!
//! Owns: opening them, the layout below the data root and the exec root, directory modes, and the
//! users that shims and the compiler run as.

use crate::compiler::Compiler;
use crate::config::Config;
use crate::mounts::{NodePaths, Roots};
use crate::payloads::Payloads;
use crate::volumes::Volumes;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;
use wsw_images::{Compile, Images, Insecure, Mirrors, RetryPolicy, Trust};
use wsw_shim_common::binary::Binary;
use wsw_shim_common::users::{self, User, Users};

/// Length limit of a Unix socket's path in bytes (`sun_path` without its final zero).
const MAX_SOCKET_PATH: usize = 107;
/// Longest socket name below the exec root: a shim's number has at most ten digits.
const LONGEST_SOCKET: &str = "wasm/s/4294967295.sock.fd";

/// Place of a node's gateway. The directories are made for its first process.
#[derive(Debug, Clone)]
pub struct GatewayHome {
    pub binary: Arc<Binary>,
    pub user: Option<User>,
    pub sockets: PathBuf,
    pub logs: PathBuf,
}

/// Opened stores of a node.
pub(crate) struct Stores {
    pub images: Arc<Images>,
    pub volumes: Volumes,
    pub roots: Roots,
    pub paths: NodePaths,
    pub payloads: Payloads,
    pub binary: Arc<Binary>,
    pub users: Users,
    pub gateway: GatewayHome,
    /// Directory of compiled Wasm code.
    pub code: PathBuf,
    /// Directory of the tasks' logs.
    pub logs: PathBuf,
    /// `<exec root>/wasm`
    pub wasm: PathBuf,
    /// Identifies the data root in names on the machine, so that two daemons do not conflict.
    pub id: String,
}

impl Stores {
    /// Makes missing directories and opens the stores. `engines_in_use` lists the engines of the shims in a
    /// directory, whose compiled code stays. Blocking.
    pub(crate) fn open(
        config: &Config,
        engines_in_use: fn(&Path) -> BTreeSet<String>,
    ) -> Result<Self> {
        check_socket_room(&config.exec_root)?;
        let trust = Trust {
            insecure: Insecure::parse(&config.insecure_registries)?,
            mirrors: Mirrors::parse(&config.registry_mirrors)?,
            certs: config.registry_certs.clone(),
            transfers: config.transfers,
        };
        let data_root = &config.data_root;
        let is_root = rustix::process::geteuid().is_root();
        // Others may pass these directories but not read them. Without root everything belongs to one
        // user and stays closed to others.
        let passable = if is_root { 0o711 } else { 0o700 };
        for directory in [data_root, &config.exec_root] {
            if !is_root && directory.is_dir() {
                continue;
            }
            files::directory(directory, passable)?;
        }
        let roots = Roots::new([data_root, &config.exec_root]);
        roots.release_copies();
        let users = Users::choose(data_root)?;
        let images = data_root.join("images");
        let logs = data_root.join("logs");
        let wasm = config.exec_root.join("wasm");
        users::check_reachable("exec root", &wasm, users.shim)?;
        users::check_reachable("data root", &images, users.shim)?;
        for directory in [&images, &logs, &wasm] {
            open_to_shims(directory, users.shim)?;
        }
        let code = images.join("compiled");
        let binary = Arc::new(Binary::open(&config.exe)?);
        let compiler: Arc<dyn Compile> = Arc::new(Compiler::open(
            binary.clone(),
            users.compiler,
            code.clone(),
            config.engine.clone(),
            &engines_in_use(&wasm),
        )?);
        let volumes = Volumes::open(data_root.join("volumes"), 0o700)?;
        let images = Images::open(&images, compiler, trust, RetryPolicy::default())?;
        let id = hex::encode(Sha256::digest(data_root.as_os_str().as_bytes()))
            .chars()
            .take(12)
            .collect();
        Ok(Self {
            images: Arc::new(images),
            paths: NodePaths::new(data_root, &volumes),
            volumes,
            roots,
            payloads: Payloads::new(&config.exec_root),
            gateway: GatewayHome {
                binary: binary.clone(),
                user: users.gateway,
                sockets: config.exec_root.join("gateway"),
                logs: logs.join("gateway"),
            },
            binary,
            users,
            code,
            logs,
            wasm,
            id,
        })
    }
}

/// Makes a directory that the user of the Wasm shims may traverse, and no other user.
fn open_to_shims(directory: &Path, shim: Option<User>) -> Result<()> {
    let Some(shim) = shim else {
        return files::directory(directory, 0o700);
    };
    // In this order, so that running shims never lose their access.
    std::fs::create_dir_all(directory)
        .and_then(|()| std::os::unix::fs::chown(directory, Some(0), Some(shim.gid)))
        .map_err(|e| Error::io(format_args!("make {}", directory.display()), &e))?;
    files::directory(directory, 0o710)
}

fn check_socket_room(exec_root: &Path) -> Result<()> {
    let length = exec_root.as_os_str().as_bytes().len() + 1 + LONGEST_SOCKET.len();
    if length > MAX_SOCKET_PATH {
        let root = exec_root.display();
        let room = MAX_SOCKET_PATH - 1 - LONGEST_SOCKET.len();
        return Err(Error::Invalid(format!(
            "exec root {root}: too long for the names of Unix sockets; use a path of at most {room} bytes (--exec-root)"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_an_exec_root_too_long_for_sockets() {
        assert!(check_socket_room(Path::new(&format!("/{}", "a".repeat(80)))).is_ok());
        let error = check_socket_room(Path::new(&format!("/{}", "a".repeat(81)))).unwrap_err();
        assert!(error.to_string().contains("at most 81 bytes"), "{error}");
    }
}
