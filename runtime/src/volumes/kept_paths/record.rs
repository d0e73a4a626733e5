//! What a node knows of one path, and whether the files of its tasks are still there. All calls block.

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use wsw_api::ServiceId;

/// Directory in a path that waits for its files from a backup, and that cannot be replaced as a whole.
pub(crate) const RESTORING: &str = ".wsw-restoring";
/// Files by which Git keeps a directory that has no data, and the levels of directories in which they are sought.
pub(crate) const GIT_PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];
const PLACEHOLDER_DEPTH: usize = 3;
/// Entries below a directory that are looked at. A larger one counts as written.
const MAX_COUNTED: u64 = 1_024;

/// Inode and time of birth, which tell a file or directory from another one in its place.
pub(crate) type Identity = (u64, Option<SystemTime>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Kept {
    pub service: ServiceId,
    pub path: PathBuf,
    /// Where its file system was mounted.
    disk: Option<PathBuf>,
    /// For a path that is not meant to outlast a boot.
    boot: Option<String>,
    #[serde(default)]
    pub identity: Option<Identity>,
    /// That of its directory, which a new clone of the project replaces too.
    #[serde(default)]
    parent: Option<Identity>,
    /// What it was last seen to have.
    #[serde(default)]
    content: Content,
    /// Its size before any task had it.
    #[serde(default)]
    first_bytes: u64,
    /// Tells data from settings.
    #[serde(default)]
    is_written: bool,
}

/// Occasion on which a path is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Look {
    /// A task runs. Only a large change is worth a write to the disk.
    Passing,
    /// Its last task has exited.
    Last,
}

/// Returns the directory that makes the tasks of a path wait for a restore. That of a single file is beside it.
pub(crate) fn marker(path: &Path) -> PathBuf {
    match path.is_file() {
        true => beside(path),
        false => path.join(RESTORING),
    }
}

pub(crate) fn beside(file: &Path) -> PathBuf {
    let name = file.file_name().unwrap_or_default();
    file.with_file_name(format!("{RESTORING}-{}", name.display()))
}

/// Summary of a file, or of the uppermost entries below a directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Content {
    entries: u64,
    /// Of regular files.
    bytes: u64,
    modified: Option<SystemTime>,
}

impl Content {
    pub(super) fn of(path: &Path) -> Self {
        let mut sum = Self::default();
        sum.add(path.metadata().ok());
        let mut directories = VecDeque::from([path.to_owned()]);
        while let Some(directory) = directories.pop_front() {
            // A copy has another order, and has to show the same part.
            let mut entries =
                Vec::from_iter(fs::read_dir(directory).into_iter().flatten().flatten());
            entries.sort_by_cached_key(fs::DirEntry::file_name);
            for entry in entries {
                if sum.entries == MAX_COUNTED {
                    return sum;
                }
                if entry.file_type().is_ok_and(|it| it.is_dir()) {
                    directories.push_back(entry.path());
                }
                sum.entries += 1;
                sum.add(entry.metadata().ok());
            }
        }
        sum
    }

    fn add(&mut self, status: Option<fs::Metadata>) {
        if let Some(file) = status.filter(fs::Metadata::is_file) {
            self.bytes = self.bytes.saturating_add(file.len());
            self.modified = self.modified.max(file.modified().ok());
        }
    }
}

/// Returns the file by which a person accepts what is at a path now. Its name fits no later clone.
fn acceptance(path: &Path) -> PathBuf {
    let (name, inode) = (
        path.file_name().unwrap_or_default(),
        identity(path).unwrap_or_default().0,
    );
    path.with_file_name(format!(".wsw-accept-{}-{inode}", name.display()))
}

/// True for a copy that has kept the times of its original, as `cp -a` makes one and Git does not.
fn is_older_than_its_birth(path: &Path) -> bool {
    let times = path
        .metadata()
        .and_then(|it| Ok((it.modified()?, it.created()?)));
    times.is_ok_and(|(modified, born)| modified < born)
}

fn is_mount_point(path: &Path) -> bool {
    let status = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    status.is_ok_and(|it| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

fn boot_of(path: &Path) -> Option<String> {
    let is_temporary = path.starts_with("/tmp");
    is_temporary.then(crate::clock::boot_id)
}

pub(super) fn identity(path: &Path) -> Option<Identity> {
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
    pub(super) fn new(service: ServiceId, path: &Path) -> Self {
        let (real, content) = (path.canonicalize().unwrap_or_default(), Content::of(path));
        Self {
            service,
            path: path.to_owned(),
            disk: real
                .ancestors()
                .find(|it| is_mount_point(it))
                .map(Path::to_owned),
            boot: boot_of(path),
            identity: identity(path),
            parent: path.parent().and_then(identity),
            content,
            first_bytes: content.bytes,
            is_written: content.entries == MAX_COUNTED,
        }
    }

    /// Returns the record of the data that a restore has put in its place.
    pub(super) fn restored(&self) -> Self {
        Self {
            is_written: true,
            first_bytes: self.first_bytes,
            ..Self::new(self.service, &self.path)
        }
    }

    /// Takes over what an earlier record knows, if it is of the same file or directory, or of data in its place.
    pub(super) fn inherit(&mut self, earlier: &Self) {
        if earlier.identity == self.identity {
            self.is_written |= earlier.is_written || earlier.content != self.content;
        } else if earlier.is_written && (earlier.path == self.path || self.is_moved(earlier)) {
            self.is_written = true;
        } else {
            return;
        }
        self.first_bytes = self.first_bytes.min(earlier.first_bytes);
    }

    /// True if it has what an earlier path had, as after a move of the project to another disk.
    fn is_moved(&self, earlier: &Self) -> bool {
        let size = |it: &Self| (it.content.bytes, it.content.entries);
        self.path.file_name() == earlier.path.file_name()
            && size(self) == size(earlier)
            && (self.service == earlier.service || self.content.bytes != earlier.first_bytes)
    }

    pub(super) fn is_of(&self, service: ServiceId, path: &Path) -> bool {
        self.service == service && self.path == path
    }

    /// True if a look can tell anything. A large directory counts as written, and is too costly for a passing one.
    pub(super) fn is_worth(&self, look: Look) -> bool {
        (look == Look::Last || self.content.entries < MAX_COUNTED)
            && self.identity.is_some()
            && self.identity == identity(&self.path)
    }

    /// Returns the next record, if tasks have written what this one should say.
    pub(super) fn with_news(&self, now: Content, look: Look) -> Option<Self> {
        let last = self.content;
        let is_large = last.bytes.min(now.bytes) < last.bytes.max(now.bytes) / 2;
        let is_news = now != last && (!self.is_written || is_large || look == Look::Last);
        is_news.then(|| Self {
            content: now,
            is_written: true,
            ..self.clone()
        })
    }

    /// Returns the mount point of its disk, if that is bare.
    pub(super) fn unmounted(&self) -> Option<&Path> {
        let is_empty = || fs::read_dir(&self.path).is_ok_and(|mut it| it.next().is_none());
        let disk = self.disk.as_deref().filter(|it| !is_mount_point(it))?;
        let is_bare =
            self.is_gone() || is_empty() || has_only_placeholders(&self.path, PLACEHOLDER_DEPTH);
        is_bare.then_some(disk)
    }

    fn is_gone(&self) -> bool {
        self.path.try_exists().is_ok_and(|exists| !exists)
    }

    /// True if what is in its place now is evidently a copy of what was last seen. A size that the seed had too
    /// proves nothing without the time, of which archives keep the seconds.
    fn is_copied(&self, now: Content) -> bool {
        let last = self.content;
        let seconds = |it: Content| Some(it.modified?.duration_since(UNIX_EPOCH).ok()?.as_secs());
        let is_as_old = seconds(now) == seconds(last) && is_older_than_its_birth(&self.path);
        (now.bytes, now.entries) == (last.bytes, last.entries)
            && (now.bytes != self.first_bytes || is_as_old)
    }

    /// True if something else is in its place, without what tasks have written.
    fn is_new_clone(&self) -> bool {
        let Some((old, new)) = self.identity.zip(identity(&self.path)) else {
            return false;
        };
        // FAT has other inodes after each mount.
        if old == new || (old.1.is_some() && old.1 == new.1) {
            return false;
        }
        let now = Content::of(&self.path);
        let is_project_new = self.parent != self.path.parent().and_then(identity);
        let had_data = self.is_written || now.entries < self.content.entries;
        // Editors replace a file of settings too, but seldom by one that is so much smaller.
        let has_shrunk = self.is_written && (1..self.content.bytes / 2).contains(&now.bytes);
        let is_seed = has_only_placeholders(&self.path, PLACEHOLDER_DEPTH)
            || (is_project_new && had_data)
            || has_shrunk;
        // An empty directory is a person's wish to begin anew.
        let is_empty = self.path.is_dir() && now.entries == 0;
        is_seed && !is_empty && !self.is_copied(now) && !acceptance(&self.path).exists()
    }

    /// Returns the reason why the files are not there. `all` are the records of the node.
    pub(super) fn loss(&self, all: &[Self]) -> Option<String> {
        let marker = marker(&self.path);
        if marker.exists() {
            return Some(format!(
                "its files are not restored yet; restore its volume, or remove {} to start on what is there",
                marker.display()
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
            return Some(format!(
                "a new clone of the project, or another copy, has replaced it; stop the service and put its files back, or, to start on what is there, create the empty file {}",
                acceptance(&self.path).display()
            ));
        }
        let is_new_place =
            |it: &&Self| it.identity == self.identity && identity(&it.path) == self.identity;
        let moved = || {
            all.iter()
                .rfind(is_new_place)
                .filter(|_| self.identity.is_some())
        };
        if let Some(moved) = self.is_gone().then(moved).flatten() {
            let place = moved.path.display();
            return Some(format!(
                "it was moved to {place}; deploy the project from there"
            ));
        }
        (self.is_gone()).then(|| {
            "it is gone; stop the service, and put its files back or create it to begin anew".into()
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn set_modified(path: &Path, time: SystemTime) {
        fs::File::open(path).unwrap().set_modified(time).unwrap();
    }

    #[test]
    fn a_missing_path_and_a_bare_mount_point_are_a_loss() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("db");
        fs::create_dir(&path).unwrap();
        let kept = Kept::new(ServiceId::default(), &path);
        assert_eq!(kept.loss(&[]), None);

        let unmounted = Kept {
            disk: Some(path.clone()),
            ..kept.clone()
        };
        assert!(unmounted.loss(&[]).unwrap().contains("nothing is mounted"));
        fs::write(path.join(".gitkeep"), "").unwrap();
        assert!(unmounted.loss(&[]).unwrap().contains("nothing is mounted"));
        fs::write(path.join("rows"), "").unwrap();
        assert_eq!(unmounted.loss(&[]), None);

        fs::remove_dir_all(&path).unwrap();
        assert!(kept.loss(&[]).unwrap().contains("it is gone"));
        // Made beside it, so that it has another inode in any case.
        let clone = directory.path().join("clone");
        fs::create_dir_all(clone.join("uploads")).unwrap();
        fs::write(clone.join("uploads/.gitkeep"), "").unwrap();
        let replaced = Kept {
            path: clone,
            identity: Some((0, None)),
            ..kept.clone()
        };
        assert!(replaced.loss(&[]).unwrap().contains("a new clone"));

        let before_boot = Kept {
            boot: Some("earlier".into()),
            ..kept
        };
        assert_eq!(before_boot.loss(&[]), None);
    }
}
