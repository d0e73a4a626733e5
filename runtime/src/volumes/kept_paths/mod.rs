//! The paths of this node in which services have had their data.
//!
//! Invariant: a task of such a service does not start while its path is gone, is the bare mount point of a disk, has
//! its [`marker`], or lacks the files of its last `listing`. A record of a path that lacks them is changed only by
//! a restore or a person.

mod edits;
mod file;
mod holders;
mod listing;
mod record;
#[cfg(test)]
mod tests;
mod tree;
mod writes;

pub(crate) use listing::GIT_PLACEHOLDERS;
pub(crate) use record::{RESTORING, Writer, beside, marker};
pub(crate) use tree::Identity;

use edits::Edits;
use listing::Listing;
use parking_lot::Mutex;
use record::{Kept, Seen, acceptance};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tree::{Tree, identity};
use writes::Writes;
use wsw_api::access::stack_of;
use wsw_api::labels::Labels;
use wsw_api::problem::Warning;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::ContainerSpec;
use wsw_api::volume::data::{self, Data};
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;

const RECORD: &str = "paths.json";
/// Pause between two looks at the paths of tasks.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);
/// Looks of which one is thorough.
const THOROUGH_EVERY: u64 = 30;
/// Entries of a path with data beyond which it gets no passing look.
const MAX_PASSING_ENTRIES: usize = 1_024;
/// Paths on record. Beyond that the oldest go, which belong to removed services on any but a huge node.
const MAX_PATHS: usize = 2_000;
const MAX_BYTES: u64 = 256 << 20;

/// Occasion on which a path is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Look {
    /// A task runs. Only the first data and a large change are worth a write to the disk.
    Passing,
    Thorough,
}

/// See the module's documentation. All calls that are not `async` block.
#[derive(Debug)]
pub(crate) struct KeptPaths {
    file: PathBuf,
    /// What the file has, oldest first; none until it was read.
    records: Mutex<Option<Arc<[Kept]>>>,
    /// The paths of the tasks that have not exited.
    used: Mutex<BTreeMap<TaskId, BTreeSet<PathBuf>>>,
    writes: Mutex<Writes>,
    edits: Mutex<Edits>,
    /// About paths of running tasks on which the next task would wait.
    warnings: Mutex<Vec<Warning>>,
}

impl Writer {
    pub(crate) fn new(service: ServiceId, labels: &Labels) -> Self {
        let stack = stack_of(labels).map(str::to_owned);
        Self { service, stack }
    }
}

/// Returns the paths that a service writes to, unless it calls them a cache.
pub(crate) fn written(container: &ContainerSpec, labels: &Labels) -> Vec<PathBuf> {
    let uses = data::uses(container, labels).into_iter();
    let kept = uses.filter(|it| it.writes && !it.is_per_node && matches!(it.data, Data::Path(_)));
    kept.map(|it| it.data.name().into()).collect()
}

/// Returns what tells each path from another one in its place.
pub(crate) async fn identities(paths: Vec<PathBuf>) -> Result<Vec<Option<Identity>>> {
    files::blocking(move || Ok(paths.iter().map(|it| identity(it)).collect())).await?
}

/// True if a task of one path can write to files of the other.
fn overlap(one: &Path, other: &Path) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

fn read(file: &Path) -> Result<Vec<Kept>> {
    let all = match files::read_bounded(file, MAX_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        text => text.and_then(|text| Ok(serde_json::from_slice(&text)?)),
    };
    all.map_err(|error| Error::io(format_args!("read {}", file.display()), &error))
}

impl KeptPaths {
    pub(crate) fn new(data_root: &Path) -> Arc<Self> {
        Arc::new(Self {
            file: data_root.join(RECORD),
            records: Mutex::default(),
            used: Mutex::default(),
            writes: Mutex::default(),
            edits: Mutex::default(),
            warnings: Mutex::default(),
        })
    }

    fn records(&self) -> Result<Arc<[Kept]>> {
        self.load(&mut self.records.lock())
    }

    fn load(&self, known: &mut Option<Arc<[Kept]>>) -> Result<Arc<[Kept]>> {
        match known {
            Some(all) => Ok(all.clone()),
            None => Ok(known.insert(read(&self.file)?.into()).clone()),
        }
    }

    fn seen(&self, path: &Path) -> Seen {
        Seen {
            is_quiet: self.writes.lock().is_quiet(path),
            edited: self.edits.lock().edited(path),
        }
    }

    fn is_used(&self, path: &Path) -> bool {
        (self.used.lock().values().flatten()).any(|it| overlap(it, path))
    }

    /// Returns the losses that no task has met yet. It does not block.
    pub(crate) fn warnings(&self) -> Vec<Warning> {
        self.warnings.lock().clone()
    }

    /// Notes what tasks write to their paths, for as long as this exists.
    pub(crate) fn watch(self: &Arc<Self>) -> impl Future<Output = ()> + use<> {
        let this = Arc::downgrade(self);
        async move {
            for round in 0_u64.. {
                let Some(this) = this.upgrade() else { return };
                let look = match round % THOROUGH_EVERY {
                    0 => Look::Thorough,
                    _ => Look::Passing,
                };
                // Tasks may have written and exited while no daemon ran.
                this.edits.lock().read_events();
                if round < 2 || !this.used.lock().is_empty() {
                    let looks = move || {
                        if round == 0 {
                            this.watch_closed();
                        }
                        this.note_losses();
                        this.look_at_open(look, round > 0);
                    };
                    let _ = files::blocking(looks).await;
                } else {
                    this.warnings.lock().clear();
                }
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        }
    }

    fn watch_closed(&self) {
        let all = self.records().unwrap_or_default();
        for record in all.iter().filter(|it| !it.is_open) {
            self.watch_edits(&record.path, &record.listing);
        }
    }

    fn watch_edits(&self, path: &Path, listing: &Listing) {
        let now = Tree::at(path);
        let names = Vec::from_iter(listing.unchanged_data(&now));
        self.edits.lock().watch(path, names.into_iter());
    }

    fn note_losses(&self) {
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

    /// Returns the records, after it has noted a replaced file that a task still writes to. That ends with the task.
    fn records_for(&self, path: &Path) -> Result<Arc<[Kept]>> {
        let (all, now) = (self.records()?, Tree::at(path));
        for old in all.iter().filter(|it| it.path == path && it.is_open) {
            if let Some(listing) = old.listing.with_displaced(&now) {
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
    fn look_around(&self, path: &Path) {
        let all = self.records().unwrap_or_default();
        let open = all
            .iter()
            .filter(|it| it.is_open && overlap(&it.path, path));
        for path in BTreeSet::from_iter(open.map(|it| &*it.path).chain([path])) {
            self.look(path, Look::Thorough, self.is_used(path));
        }
    }

    /// Lists a path again for all of its records. `stays_open` says that tasks go on writing.
    fn look(&self, path: &Path, look: Look, stays_open: bool) {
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
            ..old.clone()
        })
    }

    /// Lists a path after it is watched, so that no write falls between the two.
    fn list(&self, path: &Path, last: &Listing, by_tasks: bool, stays_open: bool) -> Listing {
        if !stays_open {
            let listing = last.next(&Tree::at(path), by_tasks);
            self.watch_edits(path, &listing);
            return listing;
        }
        self.edits.lock().forget(path);
        let before = Tree::at(path);
        self.writes.lock().watch(path, &before.scan().directories);
        last.next(&Tree::at(path), by_tasks)
    }

    /// Returns the reason why the path of a record lacks its files, unless a person has accepted that.
    fn loss_of(&self, record: &Kept, all: &[Kept]) -> Option<String> {
        let path = &record.path;
        let loss = record.loss(all, &self.seen(path), self.is_used(path));
        let acceptance = acceptance(path);
        if !acceptance.exists() || marker(path).exists() || !path.exists() {
            return loss;
        }
        if let Some(Err(error)) = loss.map(|_| self.begin_anew(path, |listing| listing)) {
            return Some(error.to_string());
        }
        // If it stayed, it would accept the next loss within this very directory too.
        let _ = std::fs::remove_file(acceptance);
        None
    }

    /// Returns the reason why a path lacks the files that services have had in it.
    pub(crate) fn loss(&self, path: &Path) -> Option<String> {
        match self.records_for(path) {
            Ok(all) => self.loss_of(all.iter().rfind(|it| it.path == path)?, &all),
            Err(error) => Some(error.to_string()),
        }
    }

    /// Returns the paths under which services have written to this very file or directory.
    pub(crate) fn names_of(&self, path: &Path) -> Vec<PathBuf> {
        let own = identity(path);
        let all = self.records().unwrap_or_default();
        let same = all.iter().filter(|it| own.is_some() && it.identity == own);
        same.map(|it| it.path.clone()).collect()
    }

    /// Returns the paths with data of a stack that are not among its next ones, and are copied to none of them.
    pub(crate) fn left_by(&self, stack: &str, next: &[PathBuf]) -> BTreeSet<PathBuf> {
        let all = self.records().unwrap_or_default();
        let is_left = |it: &&Kept| {
            let has_its_files = |other: &PathBuf| {
                it.path.starts_with(other)
                    || it.identity == identity(other)
                    || it.listing.is_copied_to(&Tree::at(other))
            };
            it.writer.stack.as_deref() == Some(stack)
                && it.listing.is_written()
                && it.is_in_place()
                && !next.iter().any(has_its_files)
        };
        let left = all.iter().filter(is_left);
        left.map(|it| it.path.clone()).collect()
    }

    /// Holds a task back whose service has had files in this path.
    pub(crate) fn check(&self, service: ServiceId, path: &Path) -> Result<()> {
        let all = self.records_for(path)?;
        let own = all.iter().find(|it| it.is_of(service, path));
        // A service that was removed and created again has another ID. It may begin anew, but not beneath a disk.
        let earlier = || all.iter().rfind(|it| it.path == path);
        let known = own.or_else(|| earlier().filter(|it| it.unmounted().is_some()));
        match known.and_then(|it| self.loss_of(it, &all)) {
            Some(why) => Err(Error::Waiting(format!(
                "the service has had its data in {}, but {why}",
                path.display()
            ))),
            None => Ok(()),
        }
    }

    /// [Checks](Self::check) and records a path that a task is about to get.
    pub(crate) fn note(&self, writer: Writer, path: &Path) -> Result<()> {
        let checked = identity(path);
        self.check(writer.service, path)?;
        self.open_around(path)?;
        let (all, now, seen) = (self.records()?, Tree::at(path), self.seen(path));
        let is_whole = |it: &&Kept| it.path == path && it.harm(&now, &seen).is_none();
        let is_moved = |it: &&Kept| {
            it.path != path && (it.identity == identity(path) || it.listing.is_copied_to(&now))
        };
        let whole = Vec::from_iter(all.iter().filter(is_whole));
        let earlier = whole.last().copied().or_else(|| all.iter().rfind(is_moved));

        let by_tasks = earlier.is_some_and(|it| it.is_open && it.identity == identity(path));
        let last = earlier.map(|it| it.listing.clone()).unwrap_or_default();
        let new = Kept {
            is_open: true,
            ..Kept::new(
                writer,
                path,
                self.list(path, &last, by_tasks, true).at_start(&now),
            )
        };
        if new.identity != checked {
            return Err(Error::Waiting(format!(
                "{} is being replaced",
                path.display()
            )));
        }
        self.change(|all| {
            // The other services of the path get the same files.
            for other in all.iter_mut().filter(|it| whole.contains(&&**it)) {
                let writer = other.writer.clone();
                *other = Kept {
                    writer,
                    ..new.clone()
                };
            }
            if !all.contains(&new) {
                all.retain(|it| !it.is_of(new.writer.service, path));
                all.push(new);
            }
        })
    }

    /// Notes that tasks can write to the paths within and around this one.
    fn open_around(&self, path: &Path) -> Result<()> {
        let all = self.records()?;
        let closed = all.iter().filter(|it| !it.is_open && it.path != path);
        let around = closed.filter(|it| overlap(&it.path, path) && it.is_in_place());
        for other in BTreeSet::from_iter(around.map(|it| &it.path)) {
            self.look(other, Look::Thorough, true);
        }
        Ok(())
    }

    /// Checks and records the paths of a prepared task again, since it may have waited long for its start.
    pub(crate) async fn confirm(
        self: Arc<Self>,
        writer: Writer,
        paths: Vec<PathBuf>,
    ) -> Result<()> {
        files::blocking(move || {
            paths
                .iter()
                .try_for_each(|it| self.note(writer.clone(), it))
        })
        .await?
    }

    /// Accepts what a restore has put at a path.
    pub(crate) fn accept(&self, path: &Path) -> Result<()> {
        self.begin_anew(path, |listing| listing.as_data())
    }

    fn begin_anew(&self, path: &Path, judge: impl FnOnce(Listing) -> Listing) -> Result<()> {
        let listing = judge(Listing::default().next(&Tree::at(path), false));
        self.watch_edits(path, &listing);
        self.change(|all| {
            for record in all.iter_mut().filter(|it| it.path == path) {
                *record = Kept::new(record.writer.clone(), path, listing.clone());
            }
        })
    }

    /// Records the paths of services that have run without a record: on another machine, or under version 0.4.0.
    pub(crate) async fn expect(self: Arc<Self>, paths: Vec<(Writer, PathBuf)>) -> Result<()> {
        files::blocking(move || {
            let known = self.records()?;
            let is_known =
                |all: &[Kept], service, path: &Path| all.iter().any(|it| it.is_of(service, path));
            let mut new = Vec::new();
            for (writer, path) in paths {
                if !is_known(&known, writer.service, &path) {
                    let listing = Listing::default().next(&Tree::at(&path), false);
                    let is_open = self.is_used(&path);
                    new.push(Kept {
                        is_open,
                        ..Kept::new(writer, &path, listing)
                    });
                }
            }
            self.change(|all| {
                new.retain(|it| !is_known(all, it.writer.service, &it.path));
                all.extend(new);
            })
        })
        .await?
    }

    /// Changes the records, and writes them if they differ then.
    fn change(&self, edit: impl FnOnce(&mut Vec<Kept>)) -> Result<()> {
        let mut records = self.records.lock();
        let known = self.load(&mut records)?;
        let (file, mut all) = (&self.file, known.to_vec());
        edit(&mut all);
        if all == *known {
            return Ok(());
        }

        all.drain(..all.len().saturating_sub(MAX_PATHS));
        let written = serde_json::to_vec(&all).map_err(io::Error::from);
        let written = written.and_then(|text| files::write_synced(file, &text, 0o600));
        written.map_err(|error| Error::io(format_args!("write {}", file.display()), &error))?;
        *records = Some(all.into());
        Ok(())
    }
}
