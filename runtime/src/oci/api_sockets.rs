//! Mounts of the daemon's [API sockets](wsw_api::api_socket) and directories in place of Docker's.
//!
//! Owns: the test for Docker, and the repair of these mounts. A mount shows the socket of one daemon
//! process, so the next one replaces it in each running container. This needs no help from the net shim,
//! which may have exited or be of an earlier version.

use crate::container_files::open_of_process;
use crate::executor::TaskRequest;
use crate::kernel;
use crate::oci::bundle::Record;
use rustix::fs::{AtFlags, CWD, FileType, OFlags};
use rustix::mount::UnmountFlags;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt};
use std::path::{Path, PathBuf};
use wsw_api::api_socket::{self, DOCKER_PATHS};
use wsw_api::spec::{Mount, MountKind};

/// Where packages, Docker's archives and snap put its daemon.
const DOCKERD: [&str; 4] = [
    "/usr/bin/dockerd",
    "/usr/sbin/dockerd",
    "/usr/local/bin/dockerd",
    "/snap/docker",
];

/// Directories of Docker that tools and plugins mount, and those in the data root that stand for them.
const DOCKER_DIRECTORIES: [(&str, &str); 2] = [
    ("/var/lib/docker/volumes", "volumes"),
    ("/var/lib/docker/plugins", "plugin-state"),
];

pub(super) struct ApiSockets {
    /// Directory of the sockets.
    pub directory: PathBuf,
    pub data_root: PathBuf,
}

/// Points binds of Docker's directories at wsw's, unless the node has Docker or files of it there.
fn redirect_directories(data_root: &Path, mounts: &mut [Mount]) {
    for mount in mounts
        .iter_mut()
        .filter(|mount| mount.kind == MountKind::Bind)
    {
        let source = Path::new(&mount.source);
        let is_empty = || {
            source.read_dir().map_or_else(
                |e| e.kind() == io::ErrorKind::NotFound,
                |mut files| files.next().is_none(),
            )
        };
        if let Some((_, own)) = DOCKER_DIRECTORIES
            .iter()
            .find(|(path, _)| Path::new(path) == source)
            && !has_docker()
            && is_empty()
        {
            let own = data_root.join(own);
            // If this fails, the mount reports that its source is missing.
            let _ = std::fs::DirBuilder::new().mode(0o700).create(&own);
            mount.source = own.to_string_lossy().into_owned();
        }
    }
}

/// True if something listens at Docker's path, or will: its daemon may start after this one.
fn has_docker() -> bool {
    let is_socket = |path| std::fs::metadata(path).is_ok_and(|it| it.file_type().is_socket());
    DOCKER_PATHS.into_iter().any(is_socket) || DOCKERD.iter().any(|it| Path::new(it).exists())
}

impl ApiSockets {
    /// Points a container's mounts at the sockets. Returns the source and target of each such mount.
    pub(super) fn redirect(
        &self,
        request: &TaskRequest,
        mounts: &mut Vec<Mount>,
    ) -> Vec<(String, String)> {
        redirect_directories(&self.data_root, mounts);
        api_socket::redirect(&request.spec.container, mounts, &self.directory, has_docker);
        let is_ours = |it: &&Mount| {
            it.kind == MountKind::Bind && Path::new(&it.source).parent() == Some(&self.directory)
        };
        let ours = mounts.iter().filter(is_ours);
        ours.map(|it| (it.source.clone(), it.target.clone()))
            .collect()
    }
}

/// Gives a running container the sockets of this process. Blocking.
pub(super) fn repair(record: &Record, pid: u32) {
    for (source, target) in &record.api_sockets {
        let repaired = (|| {
            let namespace = open_of_process(pid, record.task, "ns/mnt", OFlags::RDONLY);
            let namespace = namespace.map_err(io::Error::other)?;
            let socket = kernel::clone_of(Path::new(source))?;
            if kernel::has_recursive_read_only() {
                kernel::make_read_only(socket.as_fd(), false)?;
            }
            kernel::in_mount_namespace(namespace.as_fd(), || replace(&socket, Path::new(target)))
        })();
        if let Err(error) = repaired {
            tracing::warn!(task = %record.task, %error, "container has lost its API socket; restart it");
        }
    }
}

/// Replaces the mount at `target`. Runs in the container's mount namespace.
fn replace(socket: &OwnedFd, target: &Path) -> io::Result<()> {
    let (directory, name) = target
        .parent()
        .zip(target.file_name())
        .ok_or(io::ErrorKind::InvalidInput)?;
    // The container can change where the path leads, but it cannot rename a mount point. So only a
    // socket is ever unmounted, and never a mount that confines it.
    rustix::process::chdir(directory)?;
    let found = rustix::fs::statat(CWD, name, AtFlags::SYMLINK_NOFOLLOW)?;
    if FileType::from_raw_mode(found.st_mode) == FileType::Socket {
        rustix::mount::unmount(name, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
    }
    kernel::attach(socket.as_fd(), Path::new(name))
}
