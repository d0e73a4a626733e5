//! Parts of the node or of a running container that another container uses: namespaces,
//! `/dev/shm`, the files of a shared network.
//!
//! ```text
//! <bundle>/shm/        memory of a container that others may join (`--ipc shareable`)
//! <bundle>/ns-<kind>   namespace of another container, mounted here until the run ends
//! ```
//! Owns: finding them, Docker's error texts.
//! Invariant: a namespace is held before its process is verified to be the container's, so a process id
//! that is used again leads to no other one.

use crate::ContainerFiles;
use crate::executor::TaskRequest;
use crate::kernel;
use crate::oci::Containers;
use crate::oci::bundle::entries;
use crate::oci::bundle::rootfs;
use crate::oci::bundle::spec::SHM_BYTES;
use oci_spec::runtime::Mount;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::TaskId;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{HostOptions, Namespace, NetworkMode, container};
use wsw_archive::files;

const SHM: &str = "shm";
/// Files in the bundle that containers with one network share.
const NETWORK_FILES: [&str; 3] = ["hosts", "hostname", "resolv.conf"];
/// The node's own shared memory.
const NODE_SHM: &str = "/dev/shm";

/// Finds a running container and its first process. `what` is the part of it that is wanted.
fn running(oci: &Containers, id: &str, what: &str) -> Result<(TaskId, u32)> {
    let task = container(id).filter(|task| oci.writable.join(task.to_string()).exists());
    // Error texts of moby.
    let task = task.ok_or_else(|| {
        Error::Invalid(format!(
            "joining {what} namespace of container: No such container: {id}"
        ))
    })?;
    let pid = oci.bundles.pid(task);
    match ContainerFiles::of_running(pid, task, None) {
        Ok(_) => Ok((task, pid)),
        Err(_) => Err(Error::Conflict(format!(
            "cannot join {what} namespace of a non running container: container {id} is not running"
        ))),
    }
}

/// Returns the container that an id names, and the file of its namespace in the bundle. `what` is the
/// namespace's name in messages, `kind` that of the kernel. Blocking.
fn join(
    oci: &Containers,
    id: &str,
    (what, kind): (&str, &str),
    bundle: &Path,
) -> Result<(TaskId, PathBuf)> {
    let found = running(oci, id, what)?;
    let held = hold(found.1, kind, bundle);
    // Also if the namespace is missing: the container has just exited then.
    if running(oci, id, what)? != found {
        return Err(Error::Temporary(format!(
            "joining {what} namespace of container: container {id} was restarted meanwhile"
        )));
    }
    let mount_point =
        held.map_err(|e| Error::io(format_args!("join the {what} namespace of {id}"), &e))?;
    Ok((found.0, mount_point))
}

/// Mounts a namespace of a process in the bundle; it is removed with the bundle's other mounts.
fn hold(pid: u32, kind: &str, bundle: &Path) -> io::Result<PathBuf> {
    let mount_point = bundle.join(format!("ns-{kind}"));
    File::create_new(&mount_point)?;
    rustix::mount::mount_bind(format!("/proc/{pid}/ns/{kind}"), &mount_point)?;
    Ok(mount_point)
}

/// Returns the network namespace of the container that the settings name, if they name one, and gives
/// the bundle that container's files. Blocking.
pub(super) fn network(
    oci: &Containers,
    request: &TaskRequest,
    bundle: &Path,
) -> Result<Option<PathBuf>> {
    let Some(NetworkMode::Container(id)) = request.network_mode() else {
        return Ok(None);
    };
    let (task, namespace) = join(oci, id, ("network", "net"), bundle)?;
    let others = oci.bundles.path(task);
    for name in NETWORK_FILES {
        // Links, because the files change in place with the networks, and may be needed for longer than
        // the other container runs.
        std::fs::hard_link(others.join(name), bundle.join(name))
            .map_err(|e| Error::io(format_args!("share the file {name} of a container"), &e))?;
    }
    Ok(Some(namespace))
}

/// Size of `/etc/hostname`, to which a container can write.
const MAX_HOSTNAME_FILE: u64 = 4 << 10;

/// Gives a container the host name in its files, which are those of another container. Blocking.
pub(super) fn rename(request: &TaskRequest, bundle: &Path) -> Result<TaskRequest> {
    let hostname = wsw_archive::files::read_bounded(&bundle.join("hostname"), MAX_HOSTNAME_FILE)
        .map_err(|e| Error::io("read the host name of another container", &e))?;
    let mut request = request.clone();
    Arc::make_mut(&mut request.spec).container.hostname =
        String::from_utf8_lossy(&hostname).trim().to_owned();
    Ok(request)
}

/// Returns the namespaces of other containers, by their types in the runtime spec. Blocking.
pub(super) fn namespaces(
    oci: &Containers,
    host: &HostOptions,
    bundle: &Path,
) -> Result<BTreeMap<&'static str, PathBuf>> {
    let mut found = BTreeMap::new();
    for (kind, what, asked) in [
        ("pid", "PID", &host.pid),
        ("ipc", "IPC", &host.ipc),
        ("uts", "UTS", &host.uts),
    ] {
        if let Namespace::Container(id) = asked {
            let (_, namespace) = join(oci, id, (what, kind), bundle)?;
            found.insert(kind, namespace);
        }
    }
    Ok(found)
}

/// Returns the mount of `/dev/shm` for a container that shares it; none for one with its own. Blocking.
pub(super) fn shm(oci: &Containers, host: &HostOptions, bundle: &Path) -> Result<Option<Mount>> {
    let source = match &host.ipc {
        Namespace::Private | Namespace::WithoutMemory => return Ok(None),
        Namespace::Host => PathBuf::from(NODE_SHM),
        Namespace::Container(id) => {
            let (task, _) = running(oci, id, "IPC")?;
            let shm = oci.bundles.path(task).join(SHM);
            if !rootfs::is_mounted(&shm) {
                // Error text of moby.
                return Err(Error::Invalid(format!(
                    "container {id}: non-shareable IPC (hint: use IpcMode:shareable for the donor container)"
                )));
            }
            shm
        }
        Namespace::Shareable => make_shm(host, bundle)?,
    };
    Ok(Some(entries::bind(
        "/dev/shm",
        source,
        &["rbind", "rprivate"],
    )))
}

fn make_shm(host: &HostOptions, bundle: &Path) -> Result<PathBuf> {
    let mount_point = bundle.join(SHM);
    files::directory(&mount_point, 0o755)?;
    let size = match host.shm_bytes {
        0 => SHM_BYTES,
        bytes => bytes,
    };
    let options = kernel::Tmpfs {
        size,
        mode: 0o1777,
        uid: 0,
        gid: 0,
        files: 0,
    };
    kernel::tmpfs(&options, false)
        .and_then(|tree| kernel::attach(tree.as_fd(), &mount_point))
        .map_err(|e| Error::io("make the shared memory of a container", &e))?;
    Ok(mount_point)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;
    use std::process::Command;
    use wsw_test_support::prerequisites::Prerequisite;

    #[test]
    fn held_namespaces_outlast_their_process() {
        wsw_test_support::require!(Prerequisite::Root);
        let bundle = tempfile::tempdir().unwrap();
        let mut process = Command::new("sleep").arg("600").spawn().unwrap();
        let held = hold(process.id(), "uts", bundle.path());
        process.kill().unwrap();
        process.wait().unwrap();
        let mount_point = held.unwrap();
        let inode = |path: &Path| std::fs::metadata(path).unwrap().ino();
        let found = inode(&mount_point);
        // Before the check: the directory cannot be removed with a mount in it.
        kernel::detach(&mount_point).unwrap();
        assert_eq!(found, inode(Path::new("/proc/self/ns/uts")));
    }
}
