//! The paths of this node in which services have had their data.
//!
//! Invariant: a task of such a service does not start while its path is gone, is the bare mount point of a disk, has
//! its [`marker`], or lacks the files of its last `listing`. A record of a path that lacks them is changed only by
//! a restore or a person.

mod edits;
mod file;
mod holders;
mod listing;
mod looks;
mod record;
mod summary;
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
use record::{Kept, Seen, acceptance, overlap};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::watch;
use tree::{Tree, identity};
use writes::Writes;
use wsw_api::access::stack_of;
use wsw_api::labels::Labels;
use wsw_api::local_data::LocalData;
use wsw_api::problem::Warning;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::ContainerSpec;
use wsw_api::volume::data::{self, Data};
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;

const RECORD: &str = "paths.json";
/// Paths on record. Beyond that the oldest go, which belong to removed services on any but a huge node.
const MAX_PATHS: usize = 2_000;
const MAX_BYTES: u64 = 256 << 20;

/// See the module's documentation. All calls that are not `async` block.
#[derive(Debug)]
pub(crate) struct KeptPaths {
    file: PathBuf,
    /// What the file has, oldest first; none until it was read.
    records: Mutex<Option<Arc<[Kept]>>>,
    /// The paths of the tasks that have not exited.
    used: Mutex<BTreeMap<TaskId, BTreeSet<PathBuf>>>,
    has_adopted: AtomicBool,
    writes: Mutex<Writes>,
    edits: Mutex<Edits>,
    /// About paths of running tasks on which the next task would wait.
    warnings: Mutex<Vec<Warning>>,
    summaries: watch::Sender<Vec<LocalData>>,
    /// Those of the volumes without a home, by the tasks that have them.
    volumes: Mutex<BTreeMap<TaskId, Vec<LocalData>>>,
    /// Those of the volumes without a home that have files of earlier tasks.
    left_volumes: Mutex<BTreeMap<String, Vec<LocalData>>>,
    /// Held so that no summary replaces a later one.
    summarizing: Mutex<()>,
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

/// True if a container or task writes to this path, whether or not its files are kept.
pub(crate) fn is_written(container: &ContainerSpec, labels: &Labels, path: &Path) -> bool {
    let mut uses = data::uses(container, labels).into_iter();
    uses.any(|it| it.writes && matches!(&it.data, Data::Path(own) if Path::new(own) == path))
}

/// True for a path that other nodes can have too, or whose files are no data. Blocking.
pub(crate) fn ties_no_task(path: &Path) -> bool {
    let tree = Tree::at(path);
    let may_have_data = |listing: Listing| listing.has_found_data() || listing.is_cut();
    tree.is_shared() || !may_have_data(Listing::default().next(&tree, false))
}

/// Returns what tells each path from another one in its place.
pub(crate) async fn identities(paths: Vec<PathBuf>) -> Result<Vec<Option<Identity>>> {
    files::blocking(move || Ok(paths.iter().map(|it| identity(it)).collect())).await?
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
        let this = Self {
            file: data_root.join(RECORD),
            records: Mutex::default(),
            used: Mutex::default(),
            has_adopted: AtomicBool::default(),
            writes: Mutex::default(),
            edits: Mutex::default(),
            warnings: Mutex::default(),
            summaries: watch::Sender::default(),
            volumes: Mutex::default(),
            left_volumes: Mutex::default(),
            summarizing: Mutex::default(),
        };
        // The first description of the node replaces what the swarm knows.
        this.summarize();
        Arc::new(this)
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
            changes: self.edits.lock().changes(path),
        }
    }

    fn is_used(&self, path: &Path) -> bool {
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        (self.used.lock().values().flatten()).any(|it| overlap(it, path) || overlap(it, &real))
    }

    /// Returns the losses that no task has met yet. It does not block.
    pub(crate) fn warnings(&self) -> Vec<Warning> {
        self.warnings.lock().clone()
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
        let (all, now, seen) = (self.records()?, Tree::at(path), self.seen(path));
        let is_whole = |it: &&Kept| it.path == path && it.harm(&now, &seen).is_none();
        let is_moved = |it: &&Kept| {
            it.path != path && (it.identity == identity(path) || it.listing.is_copied_to(&now))
        };
        let whole = Vec::from_iter(all.iter().filter(is_whole));
        let earlier = whole.last().copied().or_else(|| all.iter().rfind(is_moved));

        // The writes that no look has seen may be in a file that has replaced theirs, as after `git stash pop`.
        let has_last_writes = |it: &Kept| {
            it.identity == identity(path) || (it.path == path && !seen.is_quiet && path.is_file())
        };
        let by_tasks = earlier.is_some_and(|it| it.is_open && has_last_writes(it));
        let last = earlier.map(|it| it.listing.clone()).unwrap_or_default();
        let new = Kept {
            is_open: true,
            has_unknown_past: earlier.is_some_and(|it| it.has_unknown_past),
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
            let running = paths.iter().map(|it| &it.1).filter(|it| self.is_used(it));
            let running = BTreeSet::from_iter(running.cloned());
            for (writer, path) in paths {
                if !is_known(&known, writer.service, &path) {
                    let listing = Listing::default().next(&Tree::at(&path), false);
                    let is_open = self.is_used(&path);
                    new.push(Kept {
                        is_open,
                        has_unknown_past: true,
                        ..Kept::new(writer, &path, listing)
                    });
                }
            }
            self.change(|all| {
                new.retain(|it| !is_known(all, it.writer.service, &it.path));
                all.extend(new);
                // A task that is adopted late has had its path all the time.
                let used = all.iter_mut().filter(|it| running.contains(&it.path));
                used.for_each(|it| it.is_open = true);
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
        drop(records);
        self.summarize();
        Ok(())
    }
}
