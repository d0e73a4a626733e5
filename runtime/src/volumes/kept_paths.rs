//! The paths of this node in which services have had their data.
//!
//! Invariant: a task of such a service does not start while its path is gone, or is the bare mount point of a disk.
//! Nor does it start while the path has [`RESTORING`].
//! A directory that a person has made, or that a task has emptied, is taken as it is.

use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};
use wsw_api::ServiceId;
use wsw_api::labels::Labels;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::ContainerSpec;
use wsw_api::volume::data::{self, Data};
use wsw_archive::files;

const RECORD: &str = "paths.json";
/// Directory in a path that waits for its files from a backup, and that cannot be replaced as a whole.
pub(crate) const RESTORING: &str = ".wsw-restoring";
/// Files by which Git keeps a directory that has no data, and the levels of directories in which they are sought.
pub(crate) const GIT_PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];
const PLACEHOLDER_DEPTH: usize = 3;
/// Paths on record. Beyond that the oldest go, which belong to removed services on any but a huge node.
const MAX_PATHS: usize = 10_000;
const MAX_BYTES: u64 = 64 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Kept {
    service: ServiceId,
    path: PathBuf,
    /// Where its file system was mounted.
    disk: Option<PathBuf>,
    /// For a path that is not meant to outlast a boot.
    boot: Option<String>,
    /// Inode and time of birth, which tell a directory from another one in its place.
    #[serde(default)]
    identity: Option<(u64, Option<SystemTime>)>,
}

/// See the module's documentation. All calls block.
#[derive(Debug)]
pub(crate) struct KeptPaths(Mutex<PathBuf>);

/// Returns the paths that a service writes to, unless it calls them a cache.
pub(crate) fn written(container: &ContainerSpec, labels: &Labels) -> Vec<PathBuf> {
    let uses = data::uses(container, labels).into_iter();
    let kept = uses.filter(|it| it.writes && !it.is_per_node && matches!(it.data, Data::Path(_)));
    kept.map(|it| it.data.name().into()).collect()
}

fn is_mount_point(path: &Path) -> bool {
    let status = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    status.is_ok_and(|it| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

fn boot_of(path: &Path) -> Option<String> {
    let is_temporary = path.starts_with("/tmp");
    is_temporary.then(|| fs::read_to_string("/proc/sys/kernel/random/boot_id").ok())?
}

fn identity(path: &Path) -> Option<(u64, Option<SystemTime>)> {
    let status = path.metadata().ok()?;
    Some((status.ino(), status.created().ok()))
}

/// Reports whether a directory has what Git leaves in place of data, and nothing else.
fn has_only_placeholders(directory: &Path, depth: usize) -> bool {
    let Ok(entries) = fs::read_dir(directory) else {
        return false;
    };
    let mut entries = entries.flatten().peekable();
    entries.peek().is_some()
        && entries.all(|it| {
            GIT_PLACEHOLDERS.iter().any(|name| it.file_name() == *name)
                || (depth > 0
                    && it.file_type().is_ok_and(|kind| kind.is_dir())
                    && has_only_placeholders(&it.path(), depth - 1))
        })
}

impl Kept {
    fn new(service: ServiceId, path: &Path) -> Self {
        let real = path.canonicalize().unwrap_or_default();
        Self {
            service,
            path: path.to_owned(),
            disk: real
                .ancestors()
                .find(|it| is_mount_point(it))
                .map(Path::to_owned),
            boot: boot_of(path),
            identity: identity(path),
        }
    }

    fn is_of(&self, service: ServiceId, path: &Path) -> bool {
        self.service == service && self.path == path
    }

    /// Returns the mount point of its disk, if that is bare.
    fn unmounted(&self) -> Option<&Path> {
        let is_empty = || fs::read_dir(&self.path).is_ok_and(|mut it| it.next().is_none());
        let disk = self.disk.as_deref().filter(|it| !is_mount_point(it))?;
        let is_bare =
            self.is_gone() || is_empty() || has_only_placeholders(&self.path, PLACEHOLDER_DEPTH);
        is_bare.then_some(disk)
    }

    fn is_gone(&self) -> bool {
        self.path.try_exists().is_ok_and(|exists| !exists)
    }

    fn is_new_clone(&self) -> bool {
        let is_replaced = self.identity.is_some() && self.identity != identity(&self.path);
        is_replaced && has_only_placeholders(&self.path, PLACEHOLDER_DEPTH)
    }

    /// Returns the reason why the files are not there.
    fn loss(&self) -> Option<String> {
        if self.path.join(RESTORING).exists() {
            return Some(format!(
                "its files are not restored yet; restore its volume, or remove {RESTORING} there to start on what the directory has"
            ));
        }
        if self.boot != boot_of(&self.path) {
            return None;
        }
        if let Some(disk) = self.unmounted() {
            return Some(format!(
                "nothing is mounted at {}; mount its disk, or put any file into the path to begin anew",
                disk.display()
            ));
        }
        if self.is_new_clone() {
            return Some("a new clone of the project has replaced it; put its files back, or empty it to begin anew".into());
        }
        (self.is_gone())
            .then(|| "it is gone; put its files back, or create it to begin anew".into())
    }
}

fn read(file: &Path) -> Result<Vec<Kept>> {
    let all = match files::read_bounded(file, MAX_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        text => text.and_then(|text| Ok(serde_json::from_slice(&text)?)),
    };
    all.map_err(|error| Error::io(format_args!("read {}", file.display()), &error))
}

/// Returns the reason why a path lacks the files that services have had in it.
pub(crate) fn loss(data_root: &Path, path: &Path) -> Option<String> {
    match read(&data_root.join(RECORD)) {
        Ok(all) => all.iter().rfind(|it| it.path == path)?.loss(),
        Err(error) => Some(error.to_string()),
    }
}

/// Reports whether services of this data root have written to this very directory.
pub(crate) fn is_known(data_root: &Path, path: &Path) -> bool {
    let all = read(&data_root.join(RECORD)).unwrap_or_default();
    (all.iter()).any(|it| it.path == path && it.identity == identity(path))
}

impl KeptPaths {
    pub(crate) fn new(data_root: &Path) -> Self {
        Self(Mutex::new(data_root.join(RECORD)))
    }

    /// Holds a task back whose service has had files in this path.
    pub(crate) fn check(&self, service: ServiceId, path: &Path) -> Result<()> {
        let all = read(&self.0.lock())?;
        let own = all.iter().find(|it| it.is_of(service, path));
        // A service that was removed and created again has another ID. It may begin anew, but not beneath a disk.
        let earlier = || all.iter().rfind(|it| it.path == path);
        let known = own.or_else(|| earlier().filter(|it| it.unmounted().is_some()));
        match known.and_then(Kept::loss) {
            Some(why) => Err(Error::Waiting(format!(
                "the service has had its data in {}, but {why}",
                path.display()
            ))),
            None => Ok(()),
        }
    }

    /// Records a path that a task is about to get.
    pub(crate) fn note(&self, service: ServiceId, path: &Path) -> Result<()> {
        self.add(vec![Kept::new(service, path)])
    }

    /// Records the paths of services that have run without a record: on another machine, or under version 0.4.0.
    pub(crate) fn expect<'a>(
        &self,
        services: impl Iterator<Item = (ServiceId, &'a ContainerSpec, &'a Labels)>,
    ) -> Result<()> {
        let known = read(&self.0.lock())?;
        let paths = services.flat_map(|(id, container, labels)| {
            let own = written(container, labels);
            own.into_iter().map(move |path| Kept::new(id, &path))
        });
        let is_new = |new: &Kept| !known.iter().any(|it| it.is_of(new.service, &new.path));
        self.add(paths.filter(is_new).collect())
    }

    fn add(&self, new: Vec<Kept>) -> Result<()> {
        let file = self.0.lock();
        let mut all = read(&file)?;
        if new.iter().all(|it| all.contains(it)) {
            return Ok(());
        }
        all.retain(|old| !new.iter().any(|it| it.is_of(old.service, &old.path)));
        all.extend(new);
        all.drain(..all.len().saturating_sub(MAX_PATHS));
        let written = serde_json::to_vec(&all).map_err(io::Error::from);
        let written = written.and_then(|text| files::write_synced(&file, &text, 0o600));
        written.map_err(|error| Error::io(format_args!("write {}", file.display()), &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_path_and_a_bare_mount_point_are_a_loss() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("db");
        fs::create_dir(&path).unwrap();
        let kept = Kept::new(ServiceId::default(), &path);
        assert_eq!(kept.loss(), None);

        let unmounted = Kept {
            disk: Some(path.clone()),
            ..kept.clone()
        };
        assert!(unmounted.loss().unwrap().contains("nothing is mounted"));
        fs::write(path.join(".gitkeep"), "").unwrap();
        assert!(unmounted.loss().unwrap().contains("nothing is mounted"));
        fs::write(path.join("rows"), "").unwrap();
        assert_eq!(unmounted.loss(), None);

        fs::remove_dir_all(&path).unwrap();
        assert!(kept.loss().unwrap().contains("it is gone"));
        // Made beside it, so that it has another inode in any case.
        let clone = directory.path().join("clone");
        fs::create_dir_all(clone.join("uploads")).unwrap();
        fs::write(clone.join("uploads/.gitkeep"), "").unwrap();
        let replaced = Kept {
            path: clone,
            identity: identity(directory.path()),
            ..kept.clone()
        };
        assert!(replaced.loss().unwrap().contains("a new clone"));

        let before_boot = Kept {
            boot: Some("earlier".into()),
            ..kept
        };
        assert_eq!(before_boot.loss(), None);
    }
}
