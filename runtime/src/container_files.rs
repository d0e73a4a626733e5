//! The files of a container (`docker cp`): status of a path, archives out of it and into it.
//!
//! Owns: finding the root of a running container (`/proc/<pid>/root`, held by descriptor), and the
//! limit on concurrent copies.
//! Invariants: the process is verified to be the container's before its root is used; a slow client
//! slows the copy down, and a disconnected one aborts it.

use crate::kernel;
use bytes::Bytes;
use rustix::fs::{Mode, OFlags};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::io::AsyncRead;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio_util::io::SyncIoBridge;
use wsw_api::TaskId;
use wsw_api::files::{Extract, PathStat};
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::names::container_id;
use wsw_archive::forwarded::Backslash;
use wsw_archive::{
    ChunkWriter, CopyError, Decompressor, Owner, Packer, Renames, Root, UnpackOptions, path, unpack,
};

/// Concurrent copies on this node. Each one holds a thread until its client is done.
const MAX_COPIES: usize = 64;
static PERMITS: Semaphore = Semaphore::const_new(MAX_COPIES);
/// Size of `/proc/<pid>/cgroup`, which has a line for each hierarchy.
const MAX_CGROUP_FILE: u64 = 64 << 10;
/// Chunks of an archive that wait for a slow client.
const MAX_QUEUED_CHUNKS: usize = 4;

/// An archive in chunks. An error is the last item and means that the archive is incomplete.
pub type ArchiveChunks = mpsc::Receiver<io::Result<Bytes>>;

/// The files of one container, running or exited.
#[derive(Debug)]
pub struct ContainerFiles {
    root: Root,
    /// Uid and gid of the container's user, if it has one.
    user: Option<(u32, u32)>,
    /// Keeps the root of an exited container mounted.
    _mounted: Option<RootMount>,
}

/// Mounted root; unmounted when dropped.
#[derive(Debug)]
pub(crate) struct RootMount(pub PathBuf);

impl Drop for RootMount {
    fn drop(&mut self) {
        for point in kernel::mounted_below(&self.0) {
            if let Err(error) = kernel::detach(&point) {
                tracing::warn!(path = %point.display(), %error, "cannot unmount root of exited container");
            }
        }
        let _ = std::fs::remove_dir(&self.0);
    }
}

/// Names that the cgroup of a task has, in this version and in earlier ones.
pub(crate) fn cgroup_names(task: TaskId) -> [String; 2] {
    [container_id(task), task.to_string()]
}

/// Opens a file below `/proc/<pid>` of a process that has to be in the cgroup of a task. Blocking.
pub(crate) fn open_of_process(
    pid: u32,
    task: TaskId,
    file: &str,
    flags: OFlags,
) -> Result<OwnedFd> {
    let not_running = || Error::Conflict("the container is not running".into());
    // This descriptor stays bound to the process: if the pid is reused, opening anything through
    // it fails.
    let directory = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let process = rustix::fs::open(format!("/proc/{pid}"), directory, Mode::empty())
        .map_err(|_| not_running())?;
    let open = |file, flags| {
        rustix::fs::openat(&process, file, flags | OFlags::CLOEXEC, Mode::empty())
            .map_err(|_| not_running())
    };
    let mut text = String::new();
    std::fs::File::from(open("cgroup", OFlags::RDONLY)?)
        .take(MAX_CGROUP_FILE)
        .read_to_string(&mut text)
        .map_err(|_| not_running())?;
    let names = cgroup_names(task);
    let is_in_group = |line: &str| {
        line.split('/')
            .any(|part| names.iter().any(|it| it == part))
    };
    if !text.lines().any(is_in_group) {
        return Err(not_running());
    }
    open(file, flags)
}

impl ContainerFiles {
    /// Opens the root of a process that has to be in the cgroup of a task. Blocking.
    pub(crate) fn of_running(pid: u32, task: TaskId, user: Option<(u32, u32)>) -> Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let root = open_of_process(pid, task, "root", flags)?;
        Ok(Self {
            root: Root::untrusted(root),
            user,
            _mounted: None,
        })
    }

    /// The mounted root of an exited container.
    pub(crate) fn of_exited(root: OwnedFd, user: Option<(u32, u32)>, mounted: RootMount) -> Self {
        Self {
            root: Root::untrusted(root),
            user,
            _mounted: Some(mounted),
        }
    }

    /// Returns the status of a path.
    pub async fn stat(self: Arc<Self>, path: &str) -> wsw_api::Result<PathStat> {
        let permit = permit()?;
        let path = path::absolute(path);
        blocking(move || {
            let _permit = permit;
            self.root.stat(&path).map(|(_, stat)| stat)
        })
        .await
    }

    /// Packs a file or directory while the chunks are received.
    pub async fn archive(
        self: Arc<Self>,
        path: &str,
    ) -> wsw_api::Result<(PathStat, ArchiveChunks)> {
        let permit = permit()?;
        let path = path::absolute(path);
        let files = Arc::clone(&self);
        let (path, node, stat) = blocking(move || {
            let (node, stat) = self.root.stat(&path)?;
            Ok((path, node, stat))
        })
        .await?;
        let chunks = write_archive(permit, move |out| {
            let mut packer = Packer::new(&files.root, out);
            packer.pack(node, name_in_archive(&path).as_bytes())?;
            packer.finish().map(drop)
        });
        Ok((stat, chunks))
    }

    /// Unpacks an archive, compressed or not, in a directory.
    pub async fn extract(
        self: Arc<Self>,
        path: &str,
        options: Extract,
        body: impl AsyncRead + Send + Unpin + 'static,
    ) -> wsw_api::Result<()> {
        let permit = permit()?;
        let path = path::absolute(path);
        let body = SyncIoBridge::new(body);
        blocking(move || {
            let _permit = permit;
            let reader = Decompressor::Oci.open(body);
            let mut reader = reader.map_err(|error| CopyError::Invalid(error.to_string()))?;
            let owner = match self.user {
                Some((uid, gid)) if options.for_user => Owner::Fixed(uid, gid),
                _ => Owner::Archive,
            };
            let directory = match path.trim_end_matches("/.") {
                "" => "/",
                directory => directory,
            };
            let options = UnpackOptions {
                directory,
                shown_directory: directory,
                owner,
                keeps_kinds: options.keeps_kinds,
            };
            unpack(&self.root, options, &Renames::default(), &mut reader)?;
            // Read the bytes after the archive's end, too: the client waits until all are sent.
            io::copy(&mut reader, &mut io::sink())
                .map(drop)
                .map_err(|error| CopyError::Disconnected(error.to_string()))
        })
        .await
    }
}

/// Passes on the archive that another node has made of a path, and ends it at any other file. `client` is the
/// request's user agent.
pub fn forward_archive(
    path: &str,
    client: &str,
    body: impl AsyncRead + Send + Unpin + 'static,
) -> wsw_api::Result<ArchiveChunks> {
    // With `cp -L` the other node chooses the path, as the target of a link. For this one Docker's client expects the
    // name `..`, renames no entry, and so unpacks them all beside the copy.
    if path::split(path).1 == ".." {
        let text = format!("path {path:?} has no name; use an absolute path");
        return Err(wsw_api::Error::invalid(text));
    }
    let (path, body) = (path::absolute(path), SyncIoBridge::new(body));
    let backslash = backslash_of(client);
    Ok(write_archive(permit()?, move |out| {
        wsw_archive::forwarded::copy_tree(body, name_in_archive(&path), backslash, out)
            .inspect_err(|error| tracing::warn!(path, %error, "a copy from another node has ended"))
    }))
}

/// Docker's client names its system, and wsw's does not run on Windows.
fn backslash_of(client: &str) -> Backslash {
    let is_unix = client.starts_with("wsw/")
        || ["(linux)", "(darwin)"]
            .iter()
            .any(|it| client.ends_with(it));
    match is_unix {
        true => Backslash::Character,
        false => Backslash::MayBeSeparator,
    }
}

/// The root has no name of its own: its entries are `/etc`, not `//etc`.
fn name_in_archive(path: &str) -> &str {
    match path::base(path) {
        "/" => "",
        name => name,
    }
}

/// Writes an archive in a thread of its own, while the chunks are received.
pub(crate) fn write_archive(
    permit: SemaphorePermit<'static>,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> ArchiveChunks {
    let (send, chunks) = mpsc::channel(MAX_QUEUED_CHUNKS);
    tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let mut out = ChunkWriter::new(|chunk| {
            let sent = send.blocking_send(Ok(Bytes::from(chunk)));
            sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
        });
        if let Err(error) = write(&mut out).and_then(|()| out.flush()) {
            // Fails only if the receiver is gone, which needs no error then.
            let _ = send.blocking_send(Err(error));
        }
    });
    chunks
}

fn permit() -> wsw_api::Result<SemaphorePermit<'static>> {
    PERMITS.try_acquire().map_err(|_| {
        wsw_api::Error::unavailable(format!(
            "{MAX_COPIES} copies are under way on this node; try again when one is done"
        ))
    })
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CopyError> + Send + 'static,
) -> wsw_api::Result<T> {
    let done = wsw_archive::files::blocking(work)
        .await
        .map_err(wsw_api::Error::from)?;
    done.map_err(|error| {
        let text = error.to_string();
        match error {
            CopyError::NotFound => wsw_api::Error::not_found(text),
            CopyError::Invalid(_) | CopyError::Disconnected(_) => wsw_api::Error::invalid(text),
            CopyError::ReadOnly(_) => wsw_api::Error::forbidden(text),
            CopyError::Failed(_) => wsw_api::Error::internal(text),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn forwards_no_archive_that_a_client_cannot_rename() {
        for path in ["..", "../", "../..", "a/../.."] {
            assert!(
                forward_archive(path, "", tokio::io::empty()).is_err(),
                "{path}"
            );
        }
        for path in ["a", "../a", "/..", "/a/b/..", "../."] {
            assert!(
                forward_archive(path, "", tokio::io::empty()).is_ok(),
                "{path}"
            );
        }
    }

    #[test]
    fn a_backslash_passes_only_to_a_client_on_unix() {
        for (client, expected) in [
            ("wsw/0.5.0", Backslash::Character),
            ("Docker-Client/28.2.2 (linux)", Backslash::Character),
            ("Docker-Client/28.2.2 (windows)", Backslash::MayBeSeparator),
            ("", Backslash::MayBeSeparator),
        ] {
            assert_eq!(backslash_of(client), expected, "{client}");
        }
    }
}
