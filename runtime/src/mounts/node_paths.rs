//! Paths of the node that tasks mount, and the links in them that are followed.
//!
//! A task of a stack with grants follows only the links of the system. Any other task follows all links, except out of
//! an *exposed* directory: a volume, a path that the leader has announced as granted for writing, or one that was
//! writable for a task with grants on this node. Not every such path has a grant: the device of a volume has none.
//! Invariants: a path is on disk as exposed before a task with grants starts with it, and stays so, because a link
//! outlasts its task and its grant. A path whose meaning a user can change is mounted by its descriptor.

use crate::executor::TaskRequest;
use crate::volumes::kept_paths::{self, KeptPaths, Writer};
use crate::volumes::{Kind, Volumes};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::TaskId;
use wsw_api::spec::{Mount, MountKind};
use wsw_archive::untrusted::{follow_system_links, open_exposed, open_granted};
use wsw_archive::{files, proc_path};

/// File in the data root that lists the exposed paths. It is read at each use, so an administrator can edit it.
const EXPOSED: &str = "exposed.json";
/// Size limit of that file, which has room for some ten thousand paths.
const MAX_EXPOSED_BYTES: u64 = 1 << 20;

/// See the module's documentation.
#[derive(Debug, Clone)]
pub(crate) struct NodePaths(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    list: PathBuf,
    /// Held while the list is changed.
    writing: Mutex<()>,
    /// Paths from the leader that are not in the list yet.
    announced: Mutex<BTreeSet<PathBuf>>,
    /// Directory of the volumes, without symbolic links.
    volumes: PathBuf,
    /// Tasks whose stacks have grants.
    granted: Mutex<BTreeSet<TaskId>>,
    kept: Arc<KeptPaths>,
}

/// Returns the source of a bind mount, or the device of a volume that stands for a path.
pub(crate) fn path_of(mount: &Mount, volumes: &Volumes) -> Option<PathBuf> {
    match mount.kind {
        MountKind::Bind => Some(PathBuf::from(&mount.source)),
        MountKind::Volume => match Kind::of(&volumes.get(&mount.source)?) {
            Ok(Kind::Bind { device, .. }) => Some(device),
            _ => None,
        },
        MountKind::Tmpfs => None,
    }
}

fn is_writable(mount: &Mount) -> bool {
    !mount.read_only || mount.bind.unwrap_or_default().read_only_non_recursive
}

impl NodePaths {
    /// Blocking.
    pub(crate) fn new(data_root: &Path, volumes: &Volumes) -> Self {
        let (kept, volumes) = (volumes.kept.clone(), volumes.directory());
        Self(Arc::new(Shared {
            list: data_root.join(EXPOSED),
            writing: Mutex::default(),
            announced: Mutex::default(),
            volumes: volumes.canonicalize().unwrap_or_else(|_| volumes.into()),
            granted: Mutex::default(),
            kept,
        }))
    }

    /// Lets a task `open` a path, unless its service has had files there and would start without them. Blocking.
    pub(crate) fn keeping_data<T>(
        &self,
        task: &TaskRequest,
        path: &Path,
        open: impl FnOnce() -> wsw_api::runtime::Result<T>,
    ) -> wsw_api::runtime::Result<T> {
        let written = kept_paths::written(&task.spec.container, &task.service_labels);
        if task.standalone.is_some() || !written.iter().any(|it| it == path) {
            let opened = open()?;
            if kept_paths::is_written(&task.spec.container, &task.service_labels, path)
                && let Err(error) = self.0.kept.open(task.task, path)
            {
                tracing::warn!(%error, "cannot note that a container writes to the paths of services");
            }
            return Ok(opened);
        }
        self.0.kept.check(task.service, path)?;
        let opened = open()?;
        self.0.kept.open(task.task, path)?;
        let writer = Writer::new(task.service, &task.service_labels);
        self.0.kept.note(writer, path).map(|()| opened)
    }

    /// Notes that the stack of a task has grants. Returns false if that was known.
    pub(crate) fn note_grants(&self, task: TaskId) -> bool {
        self.0.granted.lock().insert(task)
    }

    /// Exposes granted paths at once, without waiting for the disk.
    pub(crate) fn announce(&self, granted: &[String]) {
        let paths = granted.iter().map(PathBuf::from);
        self.0.announced.lock().extend(paths);
    }

    /// Moves the announced paths to the list. After an error they stay in memory for the next call. Blocking.
    pub(crate) fn save_announced(&self) -> io::Result<()> {
        let saved = self.0.announced.lock().clone();
        self.expose(saved.iter().cloned())?;
        self.0.announced.lock().retain(|it| !saved.contains(it));
        Ok(())
    }

    /// Forgets a task that is removed from the node.
    pub(crate) fn forget(&self, task: TaskId) {
        self.0.granted.lock().remove(&task);
    }

    /// Opens a path for a task. Returns none if the path may be mounted by its name. Blocking.
    pub(crate) fn open(
        &self,
        task: TaskId,
        path: &Path,
        create: bool,
    ) -> io::Result<Option<OwnedFd>> {
        let has_grants = self.0.granted.lock().contains(&task);
        match has_grants {
            true => open_granted(path, create).map(Some),
            false => self.open_if_exposed(path, create),
        }
    }

    /// Opens the path of a mount like [`Self::open`], for a task that is being prepared. Blocking.
    pub(crate) fn take(
        &self,
        request: &TaskRequest,
        mount: &Mount,
        path: &Path,
    ) -> io::Result<Option<OwnedFd>> {
        if request.has_grants {
            self.note_grants(request.task);
        }
        let create =
            mount.kind == MountKind::Bind && mount.bind.unwrap_or_default().create_mountpoint;
        let opened = self.open(request.task, path, create)?;
        let has_grants = self.0.granted.lock().contains(&request.task);
        if let Some(opened) = opened.as_ref().filter(|_| has_grants && is_writable(mount)) {
            self.expose([std::fs::read_link(proc_path(opened.as_fd()))?])?;
        }
        Ok(opened)
    }

    /// Exposes the paths of a task that began before its stack had grants, and so may have followed links. Blocking.
    pub(crate) fn expose_mounts(&self, mounts: &[Mount], volumes: &Volumes) -> io::Result<()> {
        let writable = mounts.iter().filter(|mount| is_writable(mount));
        for path in writable.filter_map(|mount| path_of(mount, volumes)) {
            let real = match self.open_if_exposed(&path, false) {
                Ok(Some(opened)) => std::fs::read_link(proc_path(opened.as_fd())).ok(),
                Ok(None) => path.canonicalize().ok(),
                Err(_) => None,
            };
            self.expose([real.unwrap_or(path)])?;
        }
        Ok(())
    }

    fn open_if_exposed(&self, path: &Path, create: bool) -> io::Result<Option<OwnedFd>> {
        // In this order, so that a path which is being saved is in one of the two sets.
        let mut listed = self.0.announced.lock().clone();
        listed.extend(self.read()?);
        // A grant may name its directory through links, which differ from node to node.
        let above = path.ancestors().skip(1).filter(|it| listed.contains(*it));
        let exposed: BTreeSet<PathBuf> = above
            .filter_map(|it| it.canonicalize().ok())
            .chain(listed.iter().map(|it| follow_system_links(it)))
            .collect();
        let is_volume = |directory: &Path| {
            directory.ends_with("_data")
                && directory.ancestors().nth(2) == Some(self.0.volumes.as_path())
        };
        open_exposed(path, create, &|it| is_volume(it) || exposed.contains(it))
    }

    fn expose(&self, paths: impl IntoIterator<Item = PathBuf>) -> io::Result<()> {
        let _writing = self.0.writing.lock();
        let mut exposed = self.read()?;
        let known = exposed.len();
        exposed.extend(paths);
        if exposed.len() == known {
            return Ok(());
        }
        let text = serde_json::to_vec_pretty(&exposed)?;
        let written = match text.len() as u64 > MAX_EXPOSED_BYTES {
            true => Err(io::Error::other(
                "it is full; remove the paths that no longer exist",
            )),
            false => files::write_synced(&self.0.list, &text, 0o600),
        };
        written.map_err(|error| self.failure("write", &error))
    }

    fn read(&self) -> io::Result<BTreeSet<PathBuf>> {
        match files::read_bounded(&self.0.list, MAX_EXPOSED_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
            text => text
                .and_then(|text| serde_json::from_slice(&text).map_err(io::Error::from))
                .map_err(|error| self.failure("read", &error)),
        }
    }

    fn failure(&self, verb: &str, error: &io::Error) -> io::Error {
        io::Error::other(format!("cannot {verb} {}: {error}", self.0.list.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;
    use wsw_api::spec::ContainerSpec;

    #[test]
    fn an_announced_path_is_exposed_before_it_exists_or_is_saved() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().canonicalize().unwrap().join(name);
        let volumes = Volumes::open(path("volumes"), 0o700).unwrap();
        let start = || NodePaths::new(dir.path(), &volumes);
        let paths = start();
        let granted = ["shop", "moved"].map(|name| path(name).to_str().unwrap().to_owned());
        paths.announce(&granted);
        paths.announce(&["/".to_owned()]);

        for name in ["shop", "disk", "own"] {
            fs::create_dir(path(name)).unwrap();
            symlink("/usr", path(name).join("link")).unwrap();
        }
        symlink("disk", path("moved")).unwrap();
        let followed = |paths: &NodePaths| {
            let links = ["shop/link", "moved/link", "own/link"];
            links.map(|link| paths.open_if_exposed(&path(link), false).is_ok())
        };
        assert_eq!(followed(&paths), [false, false, true]);
        paths.save_announced().unwrap();
        assert_eq!(followed(&start()), [false, false, true]);

        // An administrator has checked the links.
        fs::write(path(EXPOSED), "[]").unwrap();
        assert_eq!(followed(&paths), [true; 3]);
    }

    #[test]
    fn what_was_writable_for_a_task_with_grants_stays_exposed() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().canonicalize().unwrap().join(name);
        let volumes = Volumes::open(path("volumes"), 0o700).unwrap();
        let names = ["new", "earlier", "volumes/v/_data", "read", "own"];
        for name in names {
            fs::create_dir_all(path(name)).unwrap();
            symlink("/usr", path(name).join("link")).unwrap();
        }
        let bind = |name: &str| Mount {
            source: path(name).to_str().unwrap().into(),
            read_only: name == "read",
            ..Mount::default()
        };
        let start = || NodePaths::new(dir.path(), &volumes);

        let mut request = crate::process_spec::tests::request(ContainerSpec::default());
        for (name, has_grants) in [("own", false), ("new", true), ("read", true)] {
            request.has_grants = has_grants;
            let opened = start().take(&request, &bind(name), &path(name)).unwrap();
            assert_eq!(opened.is_some(), has_grants, "{name}");
        }
        start().expose_mounts(&[bind("earlier")], &volumes).unwrap();

        let paths = start();
        let follows = |name: &str| {
            paths
                .open(request.task, &path(name).join("link"), false)
                .is_ok()
        };
        assert_eq!(names.map(follows), [false, false, false, true, true]);
        paths.note_grants(request.task);
        assert!(!follows("own"));

        paths.forget(request.task);
        fs::write(path(EXPOSED), "[").unwrap();
        let refusal = paths.open(request.task, &path("own"), false).unwrap_err();
        assert!(refusal.to_string().contains(EXPOSED), "{refusal}");
    }
}
