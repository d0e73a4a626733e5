//! Knowledge that nothing has been written to a path since it was listed, even if the path is gone by now.
//!
//! Invariant: a path that is not watched, for whatever reason, is not quiet.

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// Directories of a path that are watched, the uppermost first. Writes to others are seen at the next look.
const MAX_WATCHED: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Writes {
    /// Opened for the first path, since most nodes have none.
    queue: Option<OwnedFd>,
    /// The watches of each quiet path. Paths within each other share some.
    quiet: BTreeMap<PathBuf, BTreeSet<i32>>,
    /// Paths that a write has ended the quiet of, since they were last watched.
    written: BTreeSet<PathBuf>,
}

impl Writes {
    /// Calls a path quiet until the next write to it, or to one of these directories below it.
    pub fn watch(&mut self, path: &Path, directories: &[PathBuf]) {
        self.read_events();
        self.forget(path);
        self.written.remove(path);
        if self.queue.is_none() {
            self.queue = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        }
        let Some(queue) = &self.queue else { return };

        let flags =
            WatchFlags::CREATE | WatchFlags::MODIFY | WatchFlags::MOVED_TO | WatchFlags::ONESHOT;
        let below = directories.iter().filter(|it| !it.as_os_str().is_empty());
        let below = below.take(MAX_WATCHED).map(|it| path.join(it));
        let all = [path.to_owned()].into_iter().chain(below);
        if let Ok(watches) = all.map(|it| inotify::add_watch(queue, it, flags)).collect() {
            self.quiet.insert(path.to_owned(), watches);
        }
    }

    pub fn is_quiet(&mut self, path: &Path) -> bool {
        self.read_events();
        self.quiet.contains_key(path)
    }

    /// True once after the write that has ended the quiet of a path.
    pub fn take_write(&mut self, path: &Path) -> bool {
        self.read_events();
        self.written.remove(path)
    }

    pub fn forget(&mut self, path: &Path) {
        let Some((queue, own)) = self.queue.as_ref().zip(self.quiet.remove(path)) else {
            return;
        };
        for watch in own {
            if !self.quiet.values().any(|other| other.contains(&watch)) {
                // It is gone after its event.
                let _ = inotify::remove_watch(queue, watch);
            }
        }
    }

    fn read_events(&mut self) {
        let Some(queue) = &self.queue else { return };
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut events = inotify::Reader::new(queue, &mut buffer);
        let (mut fired, mut has_overflowed) = (BTreeSet::new(), false);
        while let Ok(event) = events.next() {
            has_overflowed |= event.events().contains(ReadFlags::QUEUE_OVERFLOW);
            if (event.events())
                .intersects(ReadFlags::CREATE | ReadFlags::MODIFY | ReadFlags::MOVED_TO)
            {
                fired.insert(event.wd());
            }
        }

        let written = (self.quiet.iter()).filter(|it| has_overflowed || !it.1.is_disjoint(&fired));
        for path in Vec::from_iter(written.map(|it| it.0.clone())) {
            self.forget(&path);
            self.written.insert(path);
        }
    }
}
