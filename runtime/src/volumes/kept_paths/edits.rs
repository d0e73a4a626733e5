//! Knowledge that a person has edited a file of a stopped service, and has not overwritten it.
//!
//! Both keep the file's inode. But a program such as `sqlite3` reads what it changes, and `cp` does not.
//! Invariant: a file that is not watched, for whatever reason, is not edited.

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// How a file has changed, if it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// Nobody has read it before.
    Unread,
    /// Each program that wrote to it has read it first.
    Edited,
    Other,
}

#[derive(Debug, Default)]
struct Watched {
    /// It was opened, and has not been read since.
    is_just_opened: bool,
    was_read: bool,
    /// None until the first write.
    change: Option<Change>,
}

impl Watched {
    fn note(&mut self, event: ReadFlags) {
        if !event.contains(ReadFlags::MODIFY) {
            self.is_just_opened = event.contains(ReadFlags::OPEN);
            self.was_read |= event.contains(ReadFlags::ACCESS);
            return;
        }
        self.change = Some(match self.change {
            None if self.is_just_opened && !self.was_read => Change::Unread,
            None | Some(Change::Edited) if self.is_just_opened => Change::Other,
            change => change.unwrap_or(Change::Edited),
        });
    }

    /// Without a write, it can only have been replaced or mapped into memory.
    fn change(&self) -> Change {
        self.change.unwrap_or(match self.was_read {
            true => Change::Other,
            false => Change::Unread,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Edits {
    /// Opened for the first file, since most nodes have none.
    queue: Option<OwnedFd>,
    /// The watch of each file of a path. Paths within each other share some.
    paths: BTreeMap<PathBuf, BTreeMap<String, i32>>,
    files: BTreeMap<i32, Watched>,
}

impl Edits {
    /// Watches files below a path that no task has.
    pub fn watch<'a>(&mut self, path: &Path, names: impl Iterator<Item = &'a str>) {
        self.forget(path);
        let flags = WatchFlags::OPEN | WatchFlags::ACCESS | WatchFlags::MODIFY;
        for name in names {
            if self.queue.is_none() {
                self.queue = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
            }
            let Some(queue) = &self.queue else { return };
            let watch = match name {
                "" => inotify::add_watch(queue, path, flags),
                _ => inotify::add_watch(queue, path.join(name), flags | WatchFlags::DONT_FOLLOW),
            };
            if let Ok(watch) = watch {
                (self.paths.entry(path.to_owned()).or_default()).insert(name.to_owned(), watch);
                self.files.entry(watch).or_default();
            }
        }
    }

    pub fn changes(&mut self, path: &Path) -> BTreeMap<String, Change> {
        self.read_events();
        let own = self.paths.get(path).into_iter().flatten();
        own.filter_map(|(name, watch)| Some((name.clone(), self.files.get(watch)?.change())))
            .collect()
    }

    /// Returns the paths with a file that somebody has written to.
    pub fn edited_paths(&mut self) -> Vec<PathBuf> {
        self.read_events();
        let is_written = |watch| (self.files.get(watch)).is_some_and(|it| it.change.is_some());
        let edited = self
            .paths
            .iter()
            .filter(|(_, own)| own.values().any(is_written));
        edited.map(|(path, _)| path.clone()).collect()
    }

    pub fn forget(&mut self, path: &Path) {
        self.read_events();
        let Some((queue, own)) = self.queue.as_ref().zip(self.paths.remove(path)) else {
            return;
        };
        let others = BTreeSet::from_iter(self.paths.values().flat_map(BTreeMap::values));
        for watch in own.values().filter(|it| !others.contains(it)) {
            // It is gone with its file.
            let _ = inotify::remove_watch(queue, *watch);
            self.files.remove(watch);
        }
    }

    fn read_events(&mut self) {
        let Some(queue) = &self.queue else { return };
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut events = inotify::Reader::new(queue, &mut buffer);
        while let Ok(event) = events.next() {
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                (self.files.values_mut()).for_each(|it| it.change = Some(Change::Other));
            } else if let Some(file) = self.files.get_mut(&event.wd()) {
                file.note(event.events());
            }
        }
    }
}
