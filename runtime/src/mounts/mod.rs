//! Mounts of a Wasm task: finds the sources, makes them safe, and mounts them below its shim's own
//! directory.
//!
//! With root each source becomes a detached copy (`kernel`) with mapped owners (`owners`), which is
//! then mounted at `<bundle>/m/<i>`: the shim's sandbox only allows its own directory, and its user
//! sees the service's files as its own. Without root nothing can be mounted, and the shim opens
//! volumes and binds in place. Secrets and configs (`payloads`) are read-only directories of their own.
//!
//! Invariants: a source is looked up once and held by descriptor from then on; all mounts are
//! nosuid, nodev and noexec; read-only is enforced by the mount, not only by the guest; mounts are
//! removed with the bundle.
//! Never: removes what a source contains.

mod image;
mod layout;
pub(crate) mod node_paths;
mod owners;
pub(crate) mod source;
#[cfg(test)]
mod tests;
mod trees;

use crate::executor::TaskRequest;
use crate::kernel;
use crate::payloads::{PayloadDirectory, Payloads, Readers};
use crate::volumes::{Kind, Volumes};
pub(crate) use layout::GuestDirectory;
pub(crate) use node_paths::NodePaths;
use owners::Owners;
use source::Source;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
pub(crate) use trees::Roots;
use wsw_api::TaskId;
use wsw_api::mount::{DEFAULT_TMPFS_BYTES, DEFAULT_TMPFS_MODE};
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::{Mount, MountKind};
use wsw_archive::files;
use wsw_shim_common::users::User;

/// Directory of a bundle that contains its task's mounts.
pub(crate) const DIRECTORY: &str = "m";

/// Directory outside its own that a shim may open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DirectoryAccess {
    pub path: PathBuf,
    pub read_only: bool,
}

/// Mount whose source was found.
pub(crate) struct ResolvedMount {
    target: String,
    read_only: bool,
    what: MountSource,
}

enum MountSource {
    /// To be mounted: a directory or a file.
    Tree { tree: OwnedFd, is_file: bool },
    /// To be opened in place.
    Path(PathBuf),
}

/// Shared state for the mounts of all tasks.
#[derive(Clone)]
pub(crate) struct Mounts {
    volumes: Volumes,
    payloads: Payloads,
    /// User of the shims. None without root: nothing is mounted then.
    shim: Option<User>,
    owners: Arc<Owners>,
    roots: Roots,
    paths: NodePaths,
}

impl Mounts {
    pub(crate) fn new(
        volumes: Volumes,
        paths: NodePaths,
        payloads: Payloads,
        shim: Option<User>,
    ) -> Self {
        Self {
            volumes,
            payloads,
            shim,
            owners: Arc::default(),
            roots: Roots::default(),
            paths,
        }
    }

    /// Keeps the mounts of tasks in these roots out of bind mounts.
    pub(crate) fn with_roots(self, roots: Roots) -> Self {
        Self { roots, ..self }
    }

    /// Finds all sources, and writes the task's secrets and configs. Missing or invalid sources are
    /// refused before anything runs. From now on the volumes are marked as used by the task. `image`
    /// is the directory with the files of its image.
    pub(crate) async fn find(
        &self,
        request: &TaskRequest,
        image: Option<PathBuf>,
    ) -> Result<Vec<ResolvedMount>> {
        let container = &request.spec.container;
        // An unknown user is refused even if no mount depends on it.
        let user = User::of_service(&container.user)?;
        if container.mounts.is_empty() && container.payloads.is_empty() && image.is_none() {
            return Ok(Vec::new());
        }
        let this = self.clone();
        let request = request.clone();
        files::blocking(move || {
            let found = this.find_all(&request, user, image.as_deref());
            if found.is_err() {
                this.abandon(request.task)?;
            }
            found
        })
        .await?
    }

    fn find_all(
        &self,
        request: &TaskRequest,
        user: User,
        image: Option<&Path>,
    ) -> Result<Vec<ResolvedMount>> {
        let mounts = &request.spec.container.mounts;
        let mut found = mounts
            .iter()
            .map(|mount| self.find_one(request, mount, user))
            .collect::<Result<Vec<_>>>()?;
        for directory in self.payloads.write(request, Readers::Shim(self.shim))? {
            if let Some(image) = image {
                image::fill(image, &directory.target, &directory.source)?;
            }
            found.push(self.payload_directory(directory, mounts)?);
        }
        if let Some(image) = image {
            self.add_image(&mut found, image)?;
        }
        Ok(found)
    }

    /// Prepares a directory with secrets or configs. A guest gets whole directories, so it cannot share one
    /// with a mount.
    fn payload_directory(
        &self,
        directory: PayloadDirectory,
        mounts: &[Mount],
    ) -> Result<ResolvedMount> {
        let PayloadDirectory { target, source, .. } = directory;
        if let Some(mount) = mounts
            .iter()
            .find(|mount| layout::clean(&mount.target) == target)
        {
            return Err(Error::Unsupported(format!(
                "a Wasm task cannot have secrets or configs in {}, which is a mount; use another target",
                mount.target
            )));
        }
        self.own_directory(&target, source)
    }

    /// Prepares a directory of the daemon, which the guest may read.
    fn own_directory(&self, target: &Path, source: PathBuf) -> Result<ResolvedMount> {
        let what = if self.shim.is_none() {
            MountSource::Path(source)
        } else {
            let tree = kernel::open_source(&source)
                .and_then(|opened| kernel::clone_tree(opened.as_fd(), false))
                .and_then(|tree| kernel::restrict(tree.as_fd(), true, true).map(|()| tree))
                .map_err(|e| Error::io(format_args!("mount {}", source.display()), &e))?;
            MountSource::Tree {
                tree,
                is_file: false,
            }
        };
        Ok(ResolvedMount {
            target: target.to_string_lossy().into_owned(),
            read_only: true,
            what,
        })
    }

    /// Frees what [`Self::find`] made for a task that did not start. Blocking.
    pub(crate) fn abandon(&self, task: TaskId) -> Result<()> {
        self.payloads.remove(task)?;
        self.volumes.abandon(task)
    }

    fn find_one(&self, request: &TaskRequest, mount: &Mount, user: User) -> Result<ResolvedMount> {
        match mount.kind {
            MountKind::Bind => {
                let options = mount.bind.unwrap_or_default();
                if !options.propagation.is_private() {
                    return Err(no_propagation(options.propagation.as_str()));
                }
                let path = Path::new(&mount.source);
                let source = self.of_node(request, mount, path, options.create_mountpoint)?;
                let deep = !options.read_only_non_recursive;
                self.show(
                    mount,
                    user,
                    ("bind source", path),
                    source,
                    MountAccess {
                        read_only: mount.read_only,
                        deep,
                        recursive: !options.non_recursive,
                    },
                )
            }
            MountKind::Volume => self.find_volume(request, mount, user),
            MountKind::Tmpfs => self.find_tmpfs(mount, user),
        }
    }

    /// Opens a path of the node.
    fn of_node(
        &self,
        request: &TaskRequest,
        mount: &Mount,
        path: &Path,
        create: bool,
    ) -> Result<Source> {
        self.paths.keeping_data(request, path, || {
        let guarded = source::guarded(path, self.paths.take(request, mount, path))?;
        match (guarded, self.shim) {
            (None, _) => source::bind(path, create),
            (Some(opened), Some(_)) => source::for_guest(path, opened),
            // The shim would look the path up again, when it may lead somewhere else.
            (Some(_), None) => Err(source::invalid(
                "bind",
                format_args!(
                    "{}: this daemon does not run as root, so it cannot mount a granted path, or one that other tasks can replace; use a volume",
                    path.display()
                ),
            )),
        }
})
    }

    fn find_volume(
        &self,
        request: &TaskRequest,
        mount: &Mount,
        user: User,
    ) -> Result<ResolvedMount> {
        let options = mount.volume.clone().unwrap_or_default();
        let driver = options.driver.clone().unwrap_or_default();
        if self.shim.is_none()
            && driver
                .options
                .get("type")
                .is_some_and(|kind| kind == "tmpfs")
        {
            return Err(no_tmpfs(&mount.target));
        }
        let (volume, kind) = crate::task_volume::take(&self.volumes, request, mount)?;
        let name = volume.name.as_str();
        let data = volume.mountpoint.as_path();
        let access = MountAccess {
            read_only: mount.read_only || kind.is_read_only(),
            deep: true,
            recursive: false,
        };
        let mut opened = None;
        let (what, directory, access) = match &kind {
            Kind::Bind {
                device, recursive, ..
            } => {
                opened = Some(self.of_node(request, mount, device, false)?.fd);
                let access = MountAccess {
                    recursive: *recursive,
                    ..access
                };
                (format!("device of volume {name}"), device.as_path(), access)
            }
            Kind::Plain | Kind::Tmpfs { .. } | Kind::External(_) | Kind::Plugin(_) => {
                (format!("volume {name}"), data, access)
            }
        };
        self.volumes
            .activate(&volume, &kind.bounded(), request.standalone.is_some())?;
        if self.shim.is_some() && kind == Kind::Plain {
            Volumes::set_initial_owner(data, user.uid, user.gid)
                .map_err(|e| Error::io(format_args!("chown volume {name}"), &e))?;
        }
        if opened.is_none() && !name.ends_with(wsw_archive::mirror::ONE_FILE) {
            source::create_subpath(directory, &options);
        }
        let opened = opened.map_or_else(|| kernel::open_source(directory), Ok);
        let source = source::in_volume(name, (directory, opened), &options.subpath)?;
        if !source.is_directory() && !source.is_file() {
            let why = format!(
                "{what}: {} is no directory and no regular file",
                options.subpath
            );
            return Err(source::invalid("volume", why));
        }
        let path = directory.join(&options.subpath);
        self.show(
            mount,
            user,
            (&what, path.components().as_path()),
            source,
            access,
        )
    }

    /// Prepares a source for the guest: copied, restricted, owners mapped. Refused if the guest's
    /// user has no access.
    fn show(
        &self,
        mount: &Mount,
        user: User,
        (what, path): (&str, &Path),
        source: Source,
        access: MountAccess,
    ) -> Result<ResolvedMount> {
        let found = |what| ResolvedMount {
            target: mount.target.clone(),
            read_only: access.read_only,
            what,
        };
        let Some(shim) = self.shim else {
            if source.is_file() {
                return Err(source::invalid(
                    "bind",
                    format_args!(
                        "{what} {} is a file: without root a task can have directories only",
                        path.display()
                    ),
                ));
            }
            let own = User {
                uid: rustix::process::geteuid().as_raw(),
                gid: rustix::process::getegid().as_raw(),
            };
            source::check_entry(what, path, &source.status, own, own.uid)?;
            return Ok(found(MountSource::Path(path.to_owned())));
        };
        let failed = |error: std::io::Error| {
            source::invalid(
                mount.kind.as_str(),
                format_args!("{what} {} cannot be mounted: {error}", path.display()),
            )
        };
        let copied = |recursive| self.roots.clone_tree(source.fd.as_fd(), recursive);
        let mut tree = copied(access.recursive).map_err(failed)?;
        let mapped = self
            .owners
            .swapped(user, shim)
            .and_then(|namespace| kernel::map_owners(tree.as_fd(), namespace.as_fd()));
        match &mapped {
            Ok(()) => source::check_entry(what, path, &source.status, user, user.uid)?,
            Err(error) => {
                tracing::debug!(path = %path.display(), %error, "owners cannot be mapped here: files keep theirs");
                // A new volume gets an owner that can use it then. A task may have changed what its path means.
                let opened = Path::new(&wsw_archive::proc_path(source.fd.as_fd())).join(".");
                if mount.kind == MountKind::Volume
                    && Volumes::set_initial_owner(&opened, shim.uid, shim.gid).is_ok()
                {
                    let status = kernel::status(source.fd.as_fd()).map_err(failed)?;
                    source::check_entry(what, path, &status, shim, shim.uid)?;
                } else {
                    source::check_entry(what, path, &source.status, shim, shim.uid)?;
                }
                // A partially applied mapping is discarded.
                tree = copied(access.recursive).map_err(failed)?;
            }
        }
        kernel::restrict(tree.as_fd(), access.read_only, access.deep).map_err(failed)?;
        Ok(found(MountSource::Tree {
            tree,
            is_file: source.is_file(),
        }))
    }

    fn find_tmpfs(&self, mount: &Mount, _: User) -> Result<ResolvedMount> {
        let Some(shim) = self.shim else {
            return Err(no_tmpfs(&mount.target));
        };
        let options = mount.tmpfs.unwrap_or_default();
        let or = |given, default| if given == 0 { default } else { given };
        let size = or(options.size_bytes, DEFAULT_TMPFS_BYTES);
        let mode = if options.mode == 0 {
            DEFAULT_TMPFS_MODE
        } else {
            options.mode
        };
        let tree = kernel::tmpfs(
            &kernel::Tmpfs {
                size,
                mode,
                uid: shim.uid,
                gid: shim.gid,
                files: 0,
            },
            mount.read_only,
        );
        let tree =
            tree.map_err(|e| source::invalid("tmpfs", format_args!("{}: {e}", mount.target)))?;
        Ok(ResolvedMount {
            target: mount.target.clone(),
            read_only: mount.read_only,
            what: MountSource::Tree {
                tree,
                is_file: false,
            },
        })
    }

    /// Paths at which `put` will mount the sources; needed for the bundle, which is written first.
    pub(crate) fn plan(found: &[ResolvedMount], bundle: &Path) -> Result<Vec<GuestDirectory>> {
        layout::plan(found, &bundle.join(DIRECTORY))
    }

    /// Directories that the shim opens in place.
    pub(crate) fn opened(found: &[ResolvedMount]) -> Vec<DirectoryAccess> {
        let opened = |one: &ResolvedMount| match &one.what {
            MountSource::Path(path) => Some(DirectoryAccess {
                path: path.clone(),
                read_only: one.read_only,
            }),
            MountSource::Tree { .. } => None,
        };
        found.iter().filter_map(opened).collect()
    }

    /// Mounts everything below the bundle. After a failure the mounts are removed with the bundle.
    pub(crate) async fn put(
        found: Vec<ResolvedMount>,
        bundle: PathBuf,
        image: Option<PathBuf>,
    ) -> Result<()> {
        if found.is_empty() {
            return Ok(());
        }
        files::blocking(move || {
            let directory = bundle.join(DIRECTORY);
            layout::put(&found, &directory)?;
            image.map_or(Ok(()), |image| {
                image::fill_around_files(&image, &found, &directory)
            })
        })
        .await?
    }

    /// Volumes that the task uses, for its record.
    pub(crate) fn volumes_of(&self, task: TaskId) -> Vec<String> {
        self.volumes.used_by(task)
    }

    /// Removes the mounts, secrets and configs of an exited task. It keeps its volumes until it is
    /// removed from the node.
    pub(crate) async fn release(&self, task: TaskId, bundle: PathBuf) -> Result<()> {
        // Most tasks have none, and ten thousand of them may exit at once.
        if self.volumes.used_by(task).is_empty()
            && !bundle.join(DIRECTORY).exists()
            && !self.payloads.has(task)
        {
            return Ok(());
        }
        let this = self.clone();
        files::blocking(move || {
            Self::clear(&bundle)?;
            this.payloads.remove(task)?;
            this.volumes.release(task)
        })
        .await?
    }

    /// Removes the mounts below a bundle.
    pub(crate) fn clear(bundle: &Path) -> Result<()> {
        layout::clear(&bundle.join(DIRECTORY))
            .map_err(|e| Error::io(format_args!("unmount below {}", bundle.display()), &e))
    }

    /// At the daemon's start: removes the mounts below `directory` of bundles that `keeps` does not
    /// know.
    pub(crate) fn sweep(directory: &Path, keeps: impl Fn(&Path) -> bool) {
        for point in kernel::mounted_below(directory) {
            let bundle = point
                .ancestors()
                .find(|path| path.file_name().is_some_and(|name| name == DIRECTORY))
                .and_then(Path::parent);
            // The directory of a shim is a mount without Landlock, and goes with the shim.
            if bundle.is_some_and(&keeps) || point.parent() == Some(directory) {
                continue;
            }
            tracing::info!(path = %point.display(), "unmounting what a dead task left");
            if let Err(error) = kernel::detach(&point) {
                tracing::warn!(path = %point.display(), %error, "it cannot be unmounted");
            }
        }
    }
}

/// Options for mounting a source.
#[derive(Clone, Copy)]
struct MountAccess {
    read_only: bool,
    /// Read-only includes everything that is mounted in it.
    deep: bool,
    /// Includes everything that is mounted in it.
    recursive: bool,
}

/// Refuses a propagation: later mounts would lack the restrictions of a guest's mounts.
pub(crate) fn no_propagation(word: &str) -> Error {
    Error::Unsupported(format!(
        "bind propagation {word}: a Wasm task does not receive later mounts; use rprivate"
    ))
}

fn no_tmpfs(target: &str) -> Error {
    source::invalid(
        "tmpfs",
        format_args!(
            "{target}: this daemon does not run as root, so nothing can be mounted; use a volume"
        ),
    )
}
