//! Volumes that stand for writable paths of a Compose project, and how their files follow the project.
//!
//! A release has the project's files as an image. A node remembers which of them it has last put into a volume, its
//! *base*, and so can tell the changes of the project from those of tasks.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Directory of the files in an image that was made for a path.
pub const IN_IMAGE: &str = "files";
/// Second word of [the label](crate::labels::PROJECT_FILES) if all files are in Git.
pub const TRACKED: &str = "tracked";
/// Files of one path that follow the project.
pub const MAX_FOLLOWED_FILES: usize = 100_000;
/// Their size. More than that is data.
pub const MAX_FOLLOWED_BYTES: u64 = 256 << 20;

/// Digests of files and symbolic links, by their names in the volume.
pub type Manifest = BTreeMap<String, String>;

/// The files of a path in one version of the project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Version {
    pub files: Manifest,
    /// All are in Git. Otherwise a file may be missing only because this is another checkout.
    pub is_tracked: bool,
}

/// What a version of the project does to a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Merge {
    pub written: Vec<String>,
    pub removed: Vec<String>,
    /// Both the project and tasks have changed them.
    pub conflicts: Vec<String>,
    /// The removed files may be data that an earlier checkout had.
    pub is_doubtful: bool,
    /// The volume has files of which the node does not know where they came from.
    pub lacks_base: bool,
    /// Changes that a person has skipped together with a conflict.
    pub skipped: Vec<String>,
    /// Conflicts that the last task has started with, as it does in a rollback.
    pub left: Vec<String>,
}

impl Merge {
    /// `current` returns the digest of a file of the volume. It is asked only for those that the project has changed.
    pub fn of<E>(
        base: Option<&Version>,
        new: &Version,
        mut current: impl FnMut(&str) -> Result<Option<String>, E>,
    ) -> Result<Self, E> {
        let mut merge = Self {
            lacks_base: base.is_none(),
            ..Self::default()
        };
        let old = base.iter().flat_map(|it| it.files.keys());
        for name in BTreeSet::from_iter(old.chain(new.files.keys())) {
            let (old, new) = (base.map(|it| it.files.get(name)), new.files.get(name));
            if old == Some(new) {
                continue;
            }
            let list = match current(name)?.as_ref() {
                now if now == new => continue,
                now if Some(now) != old => &mut merge.conflicts,
                _ if new.is_some() => &mut merge.written,
                _ => &mut merge.removed,
            };
            list.push(name.clone());
        }

        let removed = merge.removed.len();
        merge.is_doubtful = removed > 0
            && base.is_some_and(|it| {
                !it.is_tracked && (new.is_tracked || removed * 2 > it.files.len())
            });
        Ok(merge)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a name of one letter, and its content.
    fn version(words: &str) -> Version {
        let files = words.split_whitespace().map(|it| it.split_at(1));
        Version {
            files: files.map(|(name, it)| (name.into(), it.into())).collect(),
            is_tracked: false,
        }
    }

    fn merge(base: Option<&Version>, new: &Version, volume: &str) -> Merge {
        let volume = version(volume).files;
        Merge::of(base, new, |name| Ok::<_, ()>(volume.get(name).cloned())).unwrap()
    }

    #[test]
    fn only_what_both_sides_have_changed_is_a_conflict() {
        let base = version("a1 b1 c1 d1 e1 f1 g1 h1");
        let new = version("a2 b1 c2 d2 g2 h1 i1 j1");
        let merge = merge(Some(&base), &new, "a1 b2 c3 d2 e1 f2 j2 k1");
        assert_eq!(merge.written, ["a", "i"]);
        assert_eq!(merge.removed, ["e"]);
        assert_eq!(merge.conflicts, ["c", "f", "g", "j"]);
        assert!(!merge.is_doubtful);
    }

    #[test]
    fn without_a_base_each_difference_is_a_conflict() {
        assert_eq!(
            merge(None, &version("a1 b1 c1"), "a1 b2").conflicts,
            ["b", "c"]
        );
    }

    #[test]
    fn files_that_were_not_in_git_are_not_removed_lightly() {
        let (mut base, mut new) = (version("a1 b1 c1"), version("a1 b1"));
        assert!(merge(Some(&base), &version("a1"), "a1 b1 c1").is_doubtful);
        new.is_tracked = true;
        assert!(merge(Some(&base), &new, "a1 b1 c1").is_doubtful);
        base.is_tracked = true;
        assert!(!merge(Some(&base), &version(""), "a1 b1 c1").is_doubtful);
    }
}
