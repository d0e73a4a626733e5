//! What a node knows of one path, and why it lacks the files of its tasks. All calls block.

use super::edits::Change;
use super::file::TasksHad;
use super::listing::{Listing, has_only_placeholders, is_seed};
use super::tree::{COMPOSE_FILES, Identity, Tree, identity, is_same};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use wsw_api::ServiceId;

/// Directory in a path that waits for its files from a backup, and that cannot be replaced as a whole.
pub(crate) const RESTORING: &str = ".wsw-restoring";

/// What the kernel has told of a path since its listing.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// Nothing was written.
    pub is_quiet: bool,
    pub changes: BTreeMap<String, Change>,
}

/// A service that writes to paths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Writer {
    pub service: ServiceId,
    pub stack: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Kept {
    #[serde(flatten)]
    pub writer: Writer,
    pub path: PathBuf,
    /// The same without symbolic links; empty if it did not exist.
    #[serde(default)]
    pub real: PathBuf,
    /// Where its file system was mounted.
    pub disk: Option<PathBuf>,
    /// For a path that is not meant to outlast a boot.
    pub boot: Option<String>,
    pub identity: Option<Identity>,
    /// That of its directory, which a new clone of the project replaces too.
    pub parent: Option<Identity>,
    #[serde(default)]
    pub listing: Listing,
    /// Tasks may have written to it since it was listed.
    #[serde(default)]
    pub is_open: bool,
    /// A task had it when something else took its place.
    #[serde(default)]
    pub is_replaced_in_use: bool,
    /// It is on a file system that other nodes can have too.
    #[serde(default)]
    pub is_shared: bool,
    /// Tasks have had it before it got a record, so they may have written any of its files.
    #[serde(default)]
    pub has_unknown_past: bool,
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

/// Returns the file by which a person accepts what is at a path now. Its name fits no later clone.
pub(super) fn acceptance(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default();
    let (inode, _) = identity(path).unwrap_or_default();
    path.with_file_name(format!(".wsw-accept-{}-{inode}", name.display()))
}

pub(super) fn overlap(one: &Path, other: &Path) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

fn is_mount_point(path: &Path) -> bool {
    let status = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    status.is_ok_and(|it| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

fn is_empty(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut it| it.next().is_none())
}

fn boot_of(path: &Path) -> Option<String> {
    let is_temporary = path.starts_with("/tmp");
    is_temporary.then(crate::clock::boot_id)
}

fn differs(earlier: Option<Identity>, path: &Path) -> bool {
    let pair = earlier.zip(identity(path));
    pair.is_some_and(|(earlier, now)| !is_same(earlier, now))
}

impl Kept {
    pub fn new(writer: Writer, path: &Path, listing: Listing) -> Self {
        let real = path.canonicalize().unwrap_or_default();
        let disk = real.ancestors().find(|it| is_mount_point(it));
        Self {
            writer,
            path: path.to_owned(),
            disk: disk.map(Path::to_owned),
            boot: boot_of(path),
            identity: identity(path),
            parent: path.parent().and_then(identity),
            listing,
            is_open: false,
            is_replaced_in_use: false,
            has_unknown_past: false,
            is_shared: Tree::at(path).is_shared(),
            real,
        }
    }

    /// True if a task of this path can write to its files.
    pub fn overlaps(&self, path: &Path) -> bool {
        overlap(&self.path, path) || (self.real.is_absolute() && overlap(&self.real, path))
    }

    pub fn is_of(&self, service: ServiceId, path: &Path) -> bool {
        self.writer.service == service && self.path == path
    }

    /// True if its path still leads to the same file or directory.
    pub fn is_in_place(&self) -> bool {
        self.identity.is_some() && !self.is_gone() && !differs(self.identity, &self.path)
    }

    /// Returns the mount point of its disk, if that is bare.
    pub fn unmounted(&self) -> Option<&Path> {
        let disk = self.disk.as_deref().filter(|it| !is_mount_point(it))?;
        let is_bare =
            self.is_gone() || is_empty(&self.path) || has_only_placeholders(&Tree::at(&self.path));
        is_bare.then_some(disk)
    }

    fn is_gone(&self) -> bool {
        self.path.try_exists().is_ok_and(|exists| !exists)
    }

    pub fn is_gone_or_empty(&self) -> bool {
        self.is_gone() || is_empty(&self.path)
    }

    /// True for a temporary path that a reboot has ended.
    pub fn is_of_earlier_boot(&self) -> bool {
        self.boot != boot_of(&self.path)
    }

    /// Says what has become of the files of tasks.
    pub fn harm(&self, now: &Tree, seen: &Seen) -> Option<String> {
        // An empty directory is a person's wish to begin anew, or a queue that tasks have worked off.
        if self.is_gone_or_empty() {
            return None;
        }

        // Editors replace a single file too, and builds a directory.
        let is_new = differs(self.identity, &self.path);
        let is_of_new_project = || {
            (self.path.parent()).is_some_and(|it| differs(self.parent, it))
                || (COMPOSE_FILES.iter().chain(&[".git"])).any(|it| self.path.join(it).exists())
        };
        let (replaced, may_lack_writes) = (
            "a new clone of the project, or another copy, has replaced it",
            self.is_open && !seen.is_quiet,
        );
        let unseen = || format!("{replaced} while tasks may have written to it");
        if is_new && is_of_new_project() {
            return match self.listing.missing_from(now) {
                None => may_lack_writes.then(unseen),
                Some("") => Some(replaced.to_owned()),
                Some(name) => Some(format!("{replaced}, and lacks {name}")),
            };
        }

        let tasks_had = match is_new {
            true if self.is_open || self.is_replaced_in_use => TasksHad::ItsPredecessor,
            false if self.is_open || now.is_shared() => TasksHad::ThePath,
            _ => TasksHad::Nothing,
        };
        match self.listing.overwritten(now, tasks_had, &seen.changes) {
            Some("") => Some("another file has overwritten it".to_owned()),
            Some(name) => Some(format!("another file has overwritten {name}")),
            None if is_new && may_lack_writes && self.path.is_dir() && is_seed(now) => {
                Some(unseen())
            }
            None => (self.listing.cleaned(now, tasks_had == TasksHad::ThePath))
                .map(|name| format!("data was deleted from it, such as {name}")),
        }
    }

    /// Returns the reason why the files are not there. `all` are the records of the node.
    pub fn loss(&self, all: &[Self], seen: &Seen, is_used: bool) -> Option<String> {
        let marker = marker(&self.path);
        if marker.exists() {
            return Some(format!(
                "its files are not restored yet; restore its volume, or remove {} to start on what is there",
                marker.display()
            ));
        }
        if self.is_of_earlier_boot() {
            return None;
        }
        if let Some(disk) = self.unmounted() {
            return Some(format!(
                "nothing is mounted at {}; mount its disk, or put any file into the path to begin anew",
                disk.display()
            ));
        }
        if let Some(harm) = self.harm(&Tree::at(&self.path), seen) {
            let advice = match is_used {
                true => {
                    "A task that still runs may have the only copy, so save its files with `wsw service exec` first. Then stop the service, and put them back"
                }
                false => "Put its files back",
            };
            return Some(format!(
                "{harm}. {advice}. If it waits even then, or to start on what is there, create the empty file {}",
                acceptance(&self.path).display()
            ));
        }
        if !self.is_gone() {
            return None;
        }

        let is_new_place = |it: &&Self| it.identity == self.identity && it.is_in_place();
        Some(match all.iter().rfind(is_new_place) {
            Some(moved) => format!(
                "it was moved to {}; deploy the project from there",
                moved.path.display()
            ),
            None => {
                "it is gone; stop the service, and put its files back or create it to begin anew"
                    .to_owned()
            }
        })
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
        let kept = Kept::new(Writer::default(), &path, Listing::default());
        let loss = |kept: &Kept| kept.loss(&[], &Seen::default(), false).unwrap_or_default();
        assert_eq!(loss(&kept), "");

        let unmounted = Kept {
            disk: Some(path.clone()),
            ..kept.clone()
        };
        assert!(loss(&unmounted).contains("nothing is mounted"));
        fs::write(path.join(".gitkeep"), "").unwrap();
        assert!(loss(&unmounted).contains("nothing is mounted"));
        fs::write(path.join("rows"), "").unwrap();
        assert_eq!(loss(&unmounted), "");

        fs::remove_dir_all(&path).unwrap();
        assert!(loss(&kept).contains("it is gone"));
        let before_boot = Kept {
            boot: Some("earlier".into()),
            ..kept
        };
        assert_eq!(loss(&before_boot), "");
    }
}
