//! The files that a path had at a look, where each came from, and whether the path has them still.
//!
//! The kernel does not say who has changed a file. So a change counts as a loss only on evidence that no task made it:
//! the path is another one, the file is in Git's index, it is a copy with an earlier time, or it has its first
//! content again.

use super::tree::{Sample, Stamp, Tree, is_same};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// Files by which Git keeps a directory that has no data.
pub(crate) const GIT_PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];
/// Files that stand for a path: the newest of those that are not Git's.
const MAX_WITNESSES: usize = 32;
/// Age below which a file that vanishes beside a running task was probably a job in a queue.
const LASTING: Duration = Duration::from_secs(600);
/// Size of a lock or of a process ID, which tasks remove as they exit.
const TRIFLE_BYTES: u64 = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Origin {
    Git,
    /// It was there before any task, or a person has put it there.
    Found,
    /// It has appeared or changed while a task had the path.
    Task,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct File {
    stamp: Stamp,
    sample: Sample,
    origin: Origin,
    /// Its content before tasks changed it.
    seed: Option<Sample>,
    is_lasting: bool,
}

impl File {
    fn is_in(&self, now: &Tree, name: &str, stamp: &Stamp) -> bool {
        *stamp == self.stamp || now.sample(name, stamp) == self.sample
    }

    /// True if an editor could have made the other file of this one.
    fn is_edited_to(&self, other: &Stamp) -> bool {
        !self.sample.is_binary && other.bytes >= self.stamp.bytes / 2
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Listing {
    files: BTreeMap<String, File>,
    pub entries: usize,
    /// Of all files that were scanned.
    pub bytes: u64,
    /// The path has more entries than were scanned.
    is_cut: bool,
}

fn is_placeholder(name: &str) -> bool {
    GIT_PLACEHOLDERS.contains(&name.rsplit('/').next().unwrap_or(name))
}

/// True if a directory has what Git leaves in place of data, and nothing else.
pub(super) fn has_only_placeholders(now: &Tree) -> bool {
    let files = &now.scan().files;
    !files.is_empty() && files.keys().all(|name| is_placeholder(name))
}

impl Listing {
    /// Lists a path again. `by_tasks` says that tasks have had it since this listing.
    pub fn next(&self, now: &Tree, by_tasks: bool) -> Self {
        let scan = now.scan();
        let all = scan.files.iter().filter(|(name, _)| !is_placeholder(name));
        let mut all = Vec::from_iter(all.map(|it| (now.is_checked_out(it.1), it.0, *it.1)));
        all.sort_by_key(|(is_of_git, _, stamp)| (*is_of_git, Reverse(stamp.modified)));

        let describe = |(is_of_git, name, stamp): (bool, &String, Stamp)| {
            let old = self.files.get(name);
            let sample = match old {
                Some(old) if old.stamp == stamp => old.sample,
                _ => now.sample(name, &stamp),
            };
            let origin = match old {
                _ if is_of_git => Origin::Git,
                Some(old) if old.origin == Origin::Task || old.sample == sample => old.origin,
                _ if by_tasks && !stamp.is_copy() => Origin::Task,
                _ => Origin::Found,
            };
            let seed = match origin {
                Origin::Task => old.and_then(|it| it.seed),
                // Tasks truncate files.
                _ => Some(sample).filter(|_| stamp.bytes > 0),
            };
            let file = File {
                stamp,
                sample,
                origin,
                seed,
                is_lasting: stamp.age() >= LASTING || old.is_some_and(|it| it.is_lasting),
            };
            (name.clone(), file)
        };
        Self {
            files: all.into_iter().take(MAX_WITNESSES).map(describe).collect(),
            entries: scan.entries,
            bytes: (scan.files.values()).fold(0, |sum, it| sum.saturating_add(it.bytes)),
            is_cut: scan.is_cut(),
        }
    }

    /// Returns the listing in which all files count as written by tasks.
    pub fn as_data(&self) -> Self {
        let mut listing = self.clone();
        for file in listing.files.values_mut() {
            (file.origin, file.seed) = (Origin::Task, None);
        }
        listing
    }

    fn of_origin(&self, origin: Origin) -> impl Iterator<Item = (&String, &File)> {
        self.files.iter().filter(move |it| it.1.origin == origin)
    }

    pub fn is_written(&self) -> bool {
        self.of_origin(Origin::Task).next().is_some()
    }

    /// True if tasks have written files, and another path has all of them.
    pub fn is_copied_to(&self, other: &Tree) -> bool {
        self.is_written() && self.missing_from(other).is_none()
    }

    /// Returns a file that a path in the place of this one lacks. The empty name stands for the whole path.
    pub fn missing_from(&self, now: &Tree) -> Option<&str> {
        let is_missing = |(name, file): &(&String, &File)| match (file.origin, now.stamp(name)) {
            (Origin::Git, _) => false,
            (_, None) => true,
            (Origin::Task, Some(stamp)) => !file.is_in(now, name, &stamp),
            (Origin::Found, Some(stamp)) => {
                now.is_checked_out(&stamp)
                    && !file.is_edited_to(&stamp)
                    && !file.is_in(now, name, &stamp)
            }
        };
        let missing = self.files.iter().find(is_missing).map(|it| it.0.as_str());
        missing.or((self.is_cut && !self.is_written()).then_some(""))
    }

    /// Returns a file of tasks that somebody else has overwritten, as `git reset --hard` and `rsync` do.
    pub fn overwritten(&self, now: &Tree) -> Option<&str> {
        let is_overwritten = |(name, file): &(&String, &File)| {
            let Some(stamp) = now.stamp(name).filter(|it| *it != file.stamp) else {
                return false;
            };
            // No task can replace a file that is mounted by itself. An empty one is a person's wish to begin anew.
            let is_remounted = name.is_empty() && stamp.bytes > 0;
            let is_foreign = || {
                !is_same(stamp.identity, file.stamp.identity)
                    && (is_remounted || stamp.is_copy() || now.is_checked_out(&stamp))
            };
            let is_seed = || (file.seed).is_some_and(|it| it == now.sample(name, &stamp));
            !file.is_edited_to(&stamp)
                && (is_foreign() || is_seed())
                && !file.is_in(now, name, &stamp)
        };
        let mut own = self.of_origin(Origin::Task);
        own.find(is_overwritten).map(|it| it.0.as_str())
    }

    /// Returns one of the files of a directory that has only those of Git left, as after `git clean`. `by_tasks` says
    /// that tasks have had the directory since this listing.
    pub fn cleaned(&self, now: &Tree, by_tasks: bool) -> Option<&str> {
        let own = || self.files.iter().filter(|it| it.1.origin != Origin::Git);
        let data = || own().filter(|it| it.1.is_lasting || !by_tasks);
        let (name, _) = data().max_by_key(|it| it.1.stamp.bytes)?;
        if own().any(|(name, _)| now.stamp(name).is_some()) {
            return None;
        }

        let left = &now.scan().files;
        let is_of_git =
            |(name, stamp): (&String, _)| is_placeholder(name) || now.is_checked_out(stamp);
        let left_bytes = left
            .values()
            .fold(0, |sum, it| it.bytes.saturating_add(sum));
        let lost_bytes = data().fold(0, |sum, it| it.1.stamp.bytes.saturating_add(sum));
        let is_much =
            lost_bytes > left_bytes.max(TRIFLE_BYTES) || data().any(|it| it.1.sample.is_binary);
        (is_much && !left.is_empty() && left.iter().all(is_of_git)).then_some(name)
    }

    /// Lets the files be as old as those of a service that has run for a while.
    #[cfg(test)]
    pub fn age(&mut self) {
        self.files.values_mut().for_each(|it| it.is_lasting = true);
    }
}
