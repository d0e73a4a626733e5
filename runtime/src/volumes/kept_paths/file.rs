//! One file of a path at a look, and whether somebody else than a task has overwritten it since.
//!
//! While no task has the path, every change is somebody else's, and a loss unless it is an edit. Beside a task the
//! kernel does not say who has changed a file. There a change is a loss only on evidence that no task has made it.

use super::edits::Change;
use super::tree::{Sample, Stamp, Tree, is_same};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// Endings of logs, and of the files that SQLite removes as it closes a database.
const COMPANIONS: [&str; 5] = [".log", ".log.gz", "-wal", "-shm", "-journal"];
/// Size of a lock, a process ID or an empty list.
pub(super) const TRIFLE_BYTES: u64 = 64;
/// Bytes that an edit takes out of a text.
const EDIT_BYTES: u64 = 2 << 10;
/// Words that stand for a text. An edit keeps half of them, or all but [`EDIT_WORDS`].
pub(super) const KNOWN_WORDS: usize = 16;
const EDIT_WORDS: usize = 2;
/// Time within which a tool that copies a project writes its Compose file and its data.
const COPY_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Origin {
    Git,
    /// It was there before any task, or a person has put it there.
    Found,
    /// It has appeared or changed while a task had the path.
    Task,
}

/// How tasks change a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Habit {
    #[default]
    Unknown,
    InPlace,
    /// Somebody else has put other content in its place. The evidence ends with a task, or with the daemon.
    Overwritten,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct File {
    pub stamp: Stamp,
    pub sample: Sample,
    pub origin: Origin,
    /// Its content before tasks changed it.
    pub seed: Option<Sample>,
    pub is_lasting: bool,
    #[serde(default)]
    pub habit: Habit,
    /// Of a text or a small database that tasks have written.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub words: BTreeSet<u32>,
}

/// What tasks have had of a path since a look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TasksHad {
    Nothing,
    ThePath,
    /// The file or directory that another one has replaced.
    ItsPredecessor,
}

/// What is known of the time since a look.
#[derive(Debug, Clone, Copy)]
pub(super) struct Since<'a> {
    pub tasks_had: TasksHad,
    pub changes: &'a BTreeMap<String, Change>,
    /// When a person has written the project's Compose file, if that was after the last task's start.
    pub project_changed: Option<SystemTime>,
}

impl Since<'_> {
    /// True if tasks may have made a change.
    fn by_tasks(&self) -> bool {
        self.tasks_had == TasksHad::ThePath
    }
}

pub(super) fn is_companion(name: &str) -> bool {
    COMPANIONS.iter().any(|it| name.ends_with(it))
}

pub(super) fn is_at_once(one: Option<SystemTime>, other: Option<SystemTime>) -> bool {
    let gap = |(one, other): (SystemTime, SystemTime)| {
        (one.duration_since(other)).unwrap_or_else(|earlier| earlier.duration())
    };
    one.zip(other).is_some_and(|it| gap(it) <= COPY_TIME)
}

impl File {
    pub fn is_in(&self, now: &Tree, name: &str, stamp: &Stamp) -> bool {
        *stamp == self.stamp || now.sample(name, stamp) == self.sample
    }

    pub fn is_database(&self) -> bool {
        self.origin == Origin::Task && self.sample.is_sqlite
    }

    pub fn is_changed_in_place(&self) -> bool {
        self.habit == Habit::InPlace || (self.habit == Habit::Unknown && self.is_database())
    }

    pub fn is_replaced_by(&self, other: &Stamp) -> bool {
        !is_same(other.identity, self.stamp.identity)
    }

    /// True if a text editor could have made the other file of this one.
    pub fn is_edited_to(&self, now: &Tree, name: &str, other: &Stamp) -> bool {
        let lost_bytes = self.stamp.bytes.saturating_sub(other.bytes);
        !self.sample.is_binary
            && lost_bytes <= EDIT_BYTES.min(other.bytes)
            && self.has_words_in(now, name, other)
    }

    fn has_words_in(&self, now: &Tree, name: &str, other: &Stamp) -> bool {
        let lost = || self.words.difference(&now.words(name, other)).count();
        self.words.is_empty() || lost() <= EDIT_WORDS.max(self.words.len() / 2)
    }

    /// True if another database has taken the name of this one. A task that rebuilds its own keeps the rows, and
    /// closes the log first.
    fn is_exchanged_database(&self, now: &Tree, name: &str, other: &Stamp) -> bool {
        let is_of_earlier = |log: Stamp| log.bytes > 0 && log.identity.1 < other.identity.1;
        self.sample.is_sqlite
            && self.habit == Habit::InPlace
            && (now.stamp(&format!("{name}-wal")).is_some_and(is_of_earlier)
                || !self.has_words_in(now, name, other))
    }

    /// True if the other file is the work of a tool such as `cp`, `rsync` or `tar`.
    fn is_copied_over(&self, now: &Tree, name: &str, other: &Stamp, since: Since<'_>) -> bool {
        let (changed, born) = (now.changed(name), other.identity.1);
        let is_older = other.modified < self.stamp.modified && changed > Some(self.stamp.modified);
        if self.is_replaced_by(other) {
            // Tasks replace files by copies too, and some do so just as the project is copied.
            let is_unusual = self.is_changed_in_place() || !since.by_tasks();
            return self.is_exchanged_database(now, name, other)
                || (other.is_copy() && (is_unusual || is_older))
                || (is_unusual && is_at_once(born, since.project_changed));
        }
        match since.by_tasks() {
            true => is_older && self.sample.is_binary,
            false => is_older || is_at_once(changed, since.project_changed),
        }
    }

    /// True if the data that tasks have written is lost in the other file.
    fn is_lost_in(&self, now: &Tree, name: &str, other: &Stamp, since: Since<'_>) -> bool {
        let is_replaced = self.is_replaced_by(other);
        let is_data = !is_companion(name);
        if self.habit == Habit::Overwritten
            || (is_data && self.is_copied_over(now, name, other, since))
        {
            return true;
        }

        // An editor reads a text, and `>>` keeps it.
        let change = since
            .changes
            .get(name)
            .filter(|_| is_data && !since.by_tasks());
        let is_extended = || now.sample(name, &self.stamp) == self.sample;
        if change == Some(&Change::Unread)
            && other.bytes > 0
            && (self.sample.is_binary || !is_extended())
        {
            return true;
        }

        // A small store differs little from its seed, and whether somebody has read it is forgotten with the daemon.
        let has_seed = || self.seed.is_some_and(|it| it == now.sample(name, other));
        let is_unseen_checkout = || change.is_none() && is_replaced && now.is_checked_out(other);
        let may_be_reset = is_data && !since.by_tasks() && change != Some(&Change::Edited);
        // People edit settings beside a task, and let Git take the edit back.
        let is_undone = name.is_empty() && since.tasks_had == TasksHad::ItsPredecessor;
        if may_be_reset && !is_undone && other.bytes > 0 && (has_seed() || is_unseen_checkout()) {
            return true;
        }

        // No task can replace a file that is mounted by itself.
        let is_foreign = match is_replaced {
            true => name.is_empty() || (is_data && !since.by_tasks()),
            false => may_be_reset,
        };
        // A task that has worked its queue off leaves what it has found.
        let is_seed = || (self.sample.is_binary || other.bytes > TRIFLE_BYTES) && has_seed();
        // An empty file is a person's wish to begin anew.
        let is_suspect = (is_foreign && other.bytes > 0)
            || (is_replaced && now.is_checked_out(other))
            || is_seed();
        is_suspect && !self.is_edited_to(now, name, other)
    }

    pub fn is_overwritten(&self, now: &Tree, name: &str, since: Since<'_>) -> bool {
        let Some(other) = now.stamp(name).filter(|it| *it != self.stamp) else {
            return false;
        };
        let is_lost = match self.origin {
            Origin::Git => false,
            Origin::Found => {
                self.is_replaced_by(&other)
                    && now.is_checked_out(&other)
                    && !self.is_edited_to(now, name, &other)
            }
            Origin::Task => self.is_lost_in(now, name, &other, since),
        };
        is_lost && !self.is_in(now, name, &other)
    }
}
