//! The looks at paths, by which their records follow what tasks write. All calls block unless they say otherwise.

use super::KeptPaths;
use super::listing::Listing;
use super::record::{Kept, Seen};
use super::tree::Tree;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use wsw_api::TaskId;
use wsw_api::local_data::Content;
use wsw_api::problem::Warning;
use wsw_api::runtime::Result;
use wsw_archive::files;

/// Pause between two looks at the paths of tasks.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);
/// Pause between two questions whether a path has got its first write.
const FIRST_WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Looks of which one is thorough.
const THOROUGH_EVERY: u64 = 30;
/// Entries of a path with data beyond which it gets no passing look.
const MAX_PASSING_ENTRIES: usize = 1_024;

/// Occasion on which a path is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Look {
    /// A task runs. Only the first data and a large change are worth a write to the disk.
    Passing,
    Thorough,
}

impl KeptPaths {
    /// Notes what tasks write to their paths, for as long as this exists.
    pub(crate) fn watch(self: &Arc<Self>) -> impl Future<Output = ()> + use<> {
        let weak = Arc::downgrade(self);
        async move {
            // The paths of adopted tasks are known one round after the adoption.
            let (mut knows_tasks, mut has_looked) = (false, false);
            for round in 0_u64.. {
                let Some(this) = weak.upgrade() else { return };
                let look = match round % THOROUGH_EVERY {
                    0 => Look::Thorough,
                    _ => Look::Passing,
                };
                let has_adopted = this.has_adopted.load(Ordering::Relaxed);
                let edited = this.edits.lock().edited_paths();

                // Tasks may have written and exited while no daemon ran.
                if !has_looked || !edited.is_empty() || !this.used.lock().is_empty() {
                    let looks = move || {
                        if round == 0 {
                            this.watch_closed();
                        }
                        this.record_edits();
                        this.note_losses();
                        this.look_at_open(look, knows_tasks);
                        this.summarize();
                    };
                    let _ = files::blocking(looks).await;
                } else {
                    drop(std::mem::take(&mut *this.warnings.lock()));
                    if !this.summaries.borrow().is_empty() {
                        let _ = files::blocking(move || this.summarize()).await;
                    }
                }
                (has_looked, knows_tasks) = (knows_tasks, has_adopted);
                Self::rest(&weak).await;
            }
        }
    }

    /// Waits for the next round. The first write to a path begins it early, because the swarm has to know of data.
    async fn rest(weak: &Weak<Self>) {
        let has_unwritten = |this: Arc<Self>| {
            (this.summaries.borrow().iter()).any(|it| it.content == Content::Unwritten)
        };
        let Some(mut summaries) = weak.upgrade().map(|this| this.summaries()) else {
            return;
        };
        let first_write = async {
            tokio::time::sleep(FIRST_WRITE_INTERVAL).await;
            while weak.upgrade().is_some_and(|this| !this.take_first_write()) {
                match weak.upgrade().is_some_and(has_unwritten) {
                    true => tokio::time::sleep(FIRST_WRITE_INTERVAL).await,
                    false => drop(summaries.changed().await),
                }
            }
        };
        let _ = tokio::time::timeout(LOOK_INTERVAL, first_write).await;
    }

    /// True once for each write to a path in which tasks had written nothing. It does not block.
    fn take_first_write(&self) -> bool {
        let Some(all) = self.records.try_lock().and_then(|it| it.clone()) else {
            return false;
        };
        let mut unwritten = all
            .iter()
            .filter(|it| it.is_open && !it.listing.is_written());
        unwritten.any(|it| self.writes.lock().take_write(&it.path))
    }

    /// Records the changes that only this daemon knows of, before it exits.
    pub(crate) fn record_edits(&self) {
        let edited = self.edits.lock().edited_paths();
        edited.iter().for_each(|it| self.look_around(it));
    }

    /// Notes that the daemon has found the tasks of its predecessor. It does not block.
    pub(crate) fn note_adoption(&self) {
        self.has_adopted.store(true, Ordering::Relaxed);
    }

    /// Notes that a task or container can write to a path, and so to those within and around it.
    pub(crate) fn open(&self, task: TaskId, path: &Path) -> Result<()> {
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        self.begin(task, path);
        self.begin(task, &real);
        let all = self.records()?;
        let is_reached = |it: &&Kept| it.overlaps(path) || it.overlaps(&real);
        let closed = all.iter().filter(|it| !it.is_open).filter(is_reached);
        for other in BTreeSet::from_iter(closed.map(|it| &it.path)) {
            self.look(other, Look::Thorough, true);
        }
        Ok(())
    }

    pub(super) fn watch_closed(&self) {
        let all = self.records().unwrap_or_default();
        for record in all.iter().filter(|it| !it.is_open) {
            self.watch_edits(&record.path, &record.listing);
        }
    }

    pub(super) fn watch_edits(&self, path: &Path, listing: &Listing) {
        let now = Tree::at(path);
        let names = Vec::from_iter(listing.unchanged_data(&now));
        self.edits.lock().watch(path, names.into_iter());
    }

    pub(super) fn note_losses(&self) {
        let used = BTreeSet::from_iter(self.used.lock().values().flatten().cloned());
        let warning = |path: &PathBuf| {
            let problem = format!("a running service has had its data in {}", path.display());
            Some(Warning::new(
                format_args!("{problem}, but {}", self.loss(path)?),
                "do so before the task ends, since the next one will wait",
            ))
        };
        let warnings = used.iter().filter_map(warning).collect();
        *self.warnings.lock() = warnings;
    }

    /// Returns the records, after it has noted the losses whose evidence does not last.
    pub(super) fn records_for(&self, path: &Path) -> Result<Arc<[Kept]>> {
        let (all, now) = (self.records()?, Tree::at(path));
        for old in all.iter().filter(|it| it.path == path) {
            let listing = match old.is_open {
                true => old.listing.with_displaced(&now),
                false if now.is_shared() || !old.is_in_place() => None,
                false => old.listing.with_unread(&now, &self.seen(path).changes),
            };
            if let Some(listing) = listing {
                self.change(|all| {
                    let same = all.iter_mut().filter(|it| *it == old);
                    same.for_each(|it| it.listing = listing.clone());
                })?;
            }
        }
        self.records()
    }

    /// `knows_tasks` is false while the daemon may still adopt some.
    fn look_at_open(&self, look: Look, knows_tasks: bool) {
        let all = self.records().unwrap_or_default();
        let open = all.iter().filter(|it| it.is_open).map(|it| it.path.clone());
        let mut paths: BTreeSet<_> = open.collect();
        paths.extend(self.used.lock().values().flatten().cloned());
        for path in paths {
            self.look(&path, look, !knows_tasks || self.is_used(&path));
        }
    }

    /// Begins to watch a path of a task. It does not block.
    pub(crate) fn begin(&self, task: TaskId, path: &Path) {
        (self.used.lock().entry(task).or_default()).insert(path.to_owned());
    }

    /// Notes what an exited task has left in its paths. It does not block.
    pub(crate) fn end(self: &Arc<Self>, task: TaskId) {
        let paths = self.used.lock().remove(&task).unwrap_or_default();
        for path in paths {
            let this = self.clone();
            tokio::task::spawn_blocking(move || this.look_around(&path));
        }
    }

    /// Looks at all paths to which the tasks of this one could write.
    pub(super) fn look_around(&self, path: &Path) {
        let all = self.records().unwrap_or_default();
        let open = all.iter().filter(|it| it.is_open && it.overlaps(path));
        for path in BTreeSet::from_iter(open.map(|it| &*it.path).chain([path])) {
            self.look(path, Look::Thorough, self.is_used(path));
        }
    }

    /// Lists a path again for all of its records. `stays_open` says that tasks go on writing.
    pub(super) fn look(&self, path: &Path, look: Look, stays_open: bool) {
        let recorded = self.records_for(path).and_then(|all| {
            let (now, seen) = (Tree::at(path), self.seen(path));
            let own = all.iter().filter(|it| it.path == path);
            let next = |old| Some((old, self.next(old, &now, look, (&seen, stays_open))?));
            let news = Vec::from_iter(own.filter_map(next));

            self.change(|all| {
                // A record that has changed meanwhile knows better, and a task may have begun.
                for (old, new) in news {
                    if let Some(known) = all.iter_mut().find(|it| *it == old)
                        && (new.is_open || !new.is_in_place() || !self.is_used(path))
                    {
                        *known = new;
                    }
                }
            })
        });
        if let Err(error) = recorded {
            self.writes.lock().forget(path);
            tracing::debug!(%error, "cannot record the files of a path");
        }
    }

    /// Returns the record after a look, if that is worth one.
    fn next(
        &self,
        old: &Kept,
        now: &Tree,
        look: Look,
        (seen, stays_open): (&Seen, bool),
    ) -> Option<Kept> {
        if !old.is_in_place() {
            // What is known of the last writes has to outlast this daemon.
            let is_open = old.is_open && !seen.is_quiet;
            return Some(Kept {
                is_open,
                is_replaced_in_use: old.is_replaced_in_use || old.is_open,
                ..old.clone()
            });
        }

        let last = &old.listing;
        let is_worth = match look {
            _ if old.is_open != stays_open => true,
            Look::Thorough => true,
            Look::Passing if !last.is_written() => {
                !seen.is_quiet || last.entries <= MAX_PASSING_ENTRIES
            }
            Look::Passing => last.entries <= MAX_PASSING_ENTRIES && last.has_news(now),
        };
        if !is_worth || old.harm(now, seen).is_some() {
            return None;
        }

        let listing = self.list(&old.path, last, old.is_open || stays_open, stays_open);
        Some(Kept {
            listing,
            is_open: stays_open,
            is_replaced_in_use: false,
            ..old.clone()
        })
    }

    /// Lists a path after it is watched, so that no write falls between the two.
    pub(super) fn list(
        &self,
        path: &Path,
        last: &Listing,
        by_tasks: bool,
        stays_open: bool,
    ) -> Listing {
        if !stays_open {
            let listing = last.next(&Tree::at(path), by_tasks);
            // Otherwise a power cut could take a file back, as if somebody had overwritten it.
            let now = Tree::at(path);
            listing.unchanged_data(&now).for_each(|it| now.sync(it));
            self.watch_edits(path, &listing);
            return listing;
        }
        self.edits.lock().forget(path);
        let before = Tree::at(path);
        self.writes.lock().watch(path, &before.scan().directories);
        last.next(&Tree::at(path), by_tasks)
    }
}
