//! The files that a path had at a look, where each came from, and whether the path has them still.

use super::edits::Change;
use super::file::{
    File, Habit, KNOWN_WORDS, Origin, Since, TRIFLE_BYTES, TasksHad, is_at_once, is_companion,
};
use super::holders::is_held;
use super::tree::{Stamp, Tree};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// Files by which Git keeps a directory that has no data.
pub(crate) const GIT_PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];
/// Endings of the files that editors keep beside an open one.
const SCRATCH: [&str; 3] = [".swp", ".swo", "~"];
/// Endings of the files that say which process runs.
const TRANSIENT: [&str; 2] = [".pid", ".lock"];
/// Directories that a package manager or an interpreter fills again.
const CACHES: [&str; 3] = ["node_modules", "__pycache__", ".venv"];
/// Files that stand for a path: this many of the newest, and of the largest. Those of Git come last.
const WITNESSES: usize = 16;
/// Ages from which a file is no job in a queue and no part of a batch: in general, and if it has outlived a task.
const LASTING: Duration = Duration::from_secs(24 * 3_600);
const LASTING_AT_START: Duration = Duration::from_secs(600);
/// Data is gone if it was this many times as large as what is left, such as a log and settings.
const LOST_TO_LEFT: u64 = 4;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Listing {
    files: BTreeMap<String, File>,
    pub entries: usize,
    /// Of all files that were scanned.
    bytes: u64,
    /// The path has more entries than were scanned.
    is_cut: bool,
    /// The time of the project's Compose file when a task last started.
    project_changed: Option<SystemTime>,
}

fn is_placeholder(name: &str) -> bool {
    GIT_PLACEHOLDERS.contains(&name.rsplit('/').next().unwrap_or(name))
}

fn is_trivial(name: &str) -> bool {
    is_placeholder(name)
        || SCRATCH.iter().any(|it| name.ends_with(it))
        || name.split('/').any(|it| CACHES.contains(&it))
}

fn is_data(name: &str) -> bool {
    !is_trivial(name) && !is_companion(name) && !TRANSIENT.iter().any(|it| name.ends_with(it))
}

/// Returns the files that are not Git's.
fn own_files(now: &Tree) -> impl Iterator<Item = (&String, &Stamp)> {
    let files = now.scan().files.iter().filter(|it| !is_trivial(it.0));
    files.filter(|it| !now.is_checked_out(it.1))
}

/// True if a path is as Git checks it out.
pub(super) fn is_seed(now: &Tree) -> bool {
    own_files(now).next().is_none()
}

/// True for a database of SQLite that has writes in its log. Its own file may be as it was for a long time.
fn has_log(now: &Tree, name: &str) -> bool {
    let log = now.scan().files.get(&format!("{name}-wal"));
    log.is_some_and(|it| it.bytes > 0)
}

fn sum<'a>(files: impl Iterator<Item = &'a Stamp>) -> u64 {
    files.fold(0, |sum, it| sum.saturating_add(it.bytes))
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
        let all = scan.files.iter().filter(|(name, _)| !is_trivial(name));
        // A commit of a database does not make it a seed.
        let is_database = |name: &str, stamp: &Stamp| {
            (self.files.get(name))
                .is_some_and(|old| old.is_database() && old.is_in(now, name, stamp))
        };
        let is_logged = |name: &str| by_tasks && has_log(now, name);
        let is_of_git = |name, stamp| {
            now.is_checked_out(stamp) && !is_database(name, stamp) && !is_logged(name)
        };
        let mut all = Vec::from_iter(all.map(|it| (is_of_git(it.0.as_str(), it.1), it.0, *it.1)));
        all.sort_by_key(|(is_of_git, _, stamp)| (*is_of_git, Reverse(stamp.modified)));
        if let Some(others) = all.get_mut(WITNESSES..) {
            others.sort_by_key(|(is_of_git, _, stamp)| (*is_of_git, Reverse(stamp.bytes)));
        }

        let is_copy = |stamp: &Stamp| {
            stamp.is_copy() || is_at_once(Some(stamp.modified), self.project_changed_since(now))
        };
        let describe = |(is_of_git, name, stamp): (bool, &String, Stamp)| {
            let old = self.files.get(name);
            let sample = match old {
                Some(old) if old.stamp == stamp => old.sample,
                _ => now.sample(name, &stamp),
            };
            let origin = match old {
                _ if is_of_git => Origin::Git,
                _ if is_logged(name) => Origin::Task,
                Some(old) if old.origin == Origin::Task || old.sample == sample => old.origin,
                _ if by_tasks && !is_copy(&stamp) => Origin::Task,
                _ => Origin::Found,
            };
            let seed = match origin {
                Origin::Task => old.and_then(|it| it.seed),
                // Tasks truncate files.
                _ => Some(sample).filter(|_| stamp.bytes > 0),
            };
            let is_in_place = old.is_some_and(|old| {
                !old.is_replaced_by(&stamp) && (old.habit == Habit::InPlace || old.sample != sample)
            });
            let habit = match origin {
                Origin::Task if is_in_place || is_logged(name) => Habit::InPlace,
                _ => Habit::Unknown,
            };
            let words = match old {
                _ if origin != Origin::Task
                    || !sample.has_words(stamp.bytes)
                    || is_companion(name) =>
                {
                    BTreeSet::new()
                }
                Some(old) if old.sample == sample && !old.words.is_empty() => old.words.clone(),
                _ => (now.words(name, &stamp).into_iter().take(KNOWN_WORDS)).collect(),
            };
            let file = File {
                habit,
                words,
                stamp,
                sample,
                origin,
                seed,
                is_lasting: stamp.age() >= LASTING || old.is_some_and(|it| it.is_lasting),
            };
            (name.clone(), file)
        };
        Self {
            files: all.into_iter().take(2 * WITNESSES).map(describe).collect(),
            entries: scan.entries,
            bytes: sum(scan.files.values()),
            is_cut: scan.is_cut(),
            project_changed: self.project_changed,
        }
    }

    /// Notes that a task is about to start on these files.
    pub fn at_start(mut self, now: &Tree) -> Self {
        self.project_changed = now.project_changed();
        for file in self.files.values_mut() {
            file.is_lasting |= file.stamp.age() >= LASTING_AT_START;
        }
        self
    }

    /// True if a new listing is worth a write to the disk, although tasks are known to write.
    pub fn has_news(&self, now: &Tree) -> bool {
        let bytes = sum(now.scan().files.values());
        let is_news = |(name, file): (&String, &File)| match (file.origin, now.stamp(name)) {
            (_, Some(_)) if file.habit == Habit::Unknown && has_log(now, name) => true,
            (Origin::Task, Some(stamp)) => {
                file.habit == Habit::Unknown && stamp != file.stamp && !file.is_replaced_by(&stamp)
            }
            (Origin::Task, None) => false,
            (_, stamp) => stamp != Some(file.stamp),
        };
        let newest = self.files.values().map(|it| it.stamp.modified).max();
        let is_new_data = |(name, stamp): (&String, &Stamp)| {
            is_data(name) && !self.files.contains_key(name) && Some(stamp.modified) >= newest
        };
        let has_first_data = || !self.has_data() && now.scan().files.iter().any(is_new_data);
        has_first_data()
            || bytes.min(self.bytes) < bytes.max(self.bytes) / 2
            || self.files.iter().any(is_news)
    }

    fn project_changed_since(&self, now: &Tree) -> Option<SystemTime> {
        (now.project_changed()).filter(|it| Some(*it) != self.project_changed)
    }

    /// Returns the listing with a file that a task still writes to, although another one has taken its name.
    pub fn with_displaced(&self, now: &Tree) -> Option<Self> {
        let is_displaced = |(name, file): &(&String, &File)| {
            file.is_changed_in_place()
                && !is_companion(name)
                && now.stamp(name).is_some_and(|it| file.is_replaced_by(&it))
                && is_held(file.stamp.identity)
        };
        self.with_lost(self.files.iter().find(is_displaced)?.0)
    }

    /// Returns the listing with a file that was overwritten unread while no task had the path.
    pub fn with_unread(&self, now: &Tree, changes: &BTreeMap<String, Change>) -> Option<Self> {
        let name = self.overwritten(now, TasksHad::Nothing, changes)?;
        self.with_lost(name)
            .filter(|it| changes.get(name) == Some(&Change::Unread) && it != self)
    }

    fn with_lost(&self, name: &str) -> Option<Self> {
        let mut listing = self.clone();
        listing.files.get_mut(name)?.habit = Habit::Overwritten;
        Some(listing)
    }

    /// Returns the names of the files that tasks have written, and that are as they were listed.
    pub fn unchanged_data<'a>(&'a self, now: &'a Tree) -> impl Iterator<Item = &'a str> {
        let data = self
            .of_origin(Origin::Task)
            .filter(|it| !is_companion(it.0));
        let unchanged = data.filter(|(name, file)| now.stamp(name) == Some(file.stamp));
        unchanged.map(|it| it.0.as_str())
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

    /// True if tasks have written more than logs, locks and process IDs.
    pub fn has_data(&self) -> bool {
        self.of_origin(Origin::Task).any(|it| is_data(it.0))
    }

    /// True if the path has more entries than were scanned, among which may be any data.
    pub fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// True if the files that were there before any task are more than logs, locks and process IDs.
    pub fn has_found_data(&self) -> bool {
        self.of_origin(Origin::Found).any(|it| is_data(it.0))
    }

    /// True if tasks have written files, and another path has all of them.
    pub fn is_copied_to(&self, other: &Tree) -> bool {
        self.is_written() && self.missing_from(other).is_none()
    }

    /// Returns a file that a path in the place of this one lacks. The empty name stands for the whole path.
    pub fn missing_from(&self, now: &Tree) -> Option<&str> {
        let is_missing = |(name, file): &(&String, &File)| match (file.origin, now.stamp(name)) {
            (Origin::Git, _) => false,
            (Origin::Task, None) => true,
            // A build or a release drops files too, but brings others.
            (Origin::Found, None) => {
                is_seed(now) || sum(now.scan().files.values()) < self.bytes / 2
            }
            (Origin::Task, Some(stamp)) => !file.is_in(now, name, &stamp),
            (Origin::Found, Some(stamp)) => {
                now.is_checked_out(&stamp)
                    && !file.is_edited_to(now, name, &stamp)
                    && !file.is_in(now, name, &stamp)
            }
        };
        let missing = self.files.iter().find(is_missing).map(|it| it.0.as_str());
        missing.or((self.is_cut && !self.is_written()).then_some(""))
    }

    /// Returns a file that somebody else has overwritten, as `git reset --hard` and `rsync` do.
    pub fn overwritten(
        &self,
        now: &Tree,
        tasks_had: TasksHad,
        changes: &BTreeMap<String, Change>,
    ) -> Option<&str> {
        let mut changed =
            (self.files.iter()).filter(|(name, file)| now.stamp(name) != Some(file.stamp));
        let found = changed.find(|(name, file)| {
            let since = Since {
                tasks_had,
                changes,
                project_changed: self.project_changed_since(now),
            };
            file.is_overwritten(now, name, since)
        });
        found.map(|it| it.0.as_str())
    }

    /// Returns one of the files of a directory that has lost nearly all of its data, as after `git clean`, or a
    /// database while no task ran.
    pub fn cleaned(&self, now: &Tree, by_tasks: bool) -> Option<&str> {
        let is_lost = |(name, file): &(&String, &File)| {
            file.origin != Origin::Git
                && (file.is_lasting || !by_tasks)
                && !is_companion(name)
                && now.stamp(name).is_none()
        };
        let lost = Vec::from_iter(self.files.iter().filter(is_lost));
        let (name, largest) = lost
            .iter()
            .max_by_key(|it| (it.1.is_database(), it.1.stamp.bytes))?;
        let bytes = sum(lost.iter().map(|it| &it.1.stamp));
        let left = || {
            sum(own_files(now)
                .filter(|it| !is_companion(it.0))
                .map(|it| it.1))
        };
        let is_much = || (largest.is_database() && !by_tasks) || bytes / LOST_TO_LEFT >= left();
        (bytes > TRIFLE_BYTES && !now.scan().files.is_empty() && is_much()).then_some(name)
    }

    /// Lets the files be as old as those of a service that has run for a while.
    #[cfg(test)]
    pub fn age(&mut self) {
        self.files.values_mut().for_each(|it| it.is_lasting = true);
    }
}
