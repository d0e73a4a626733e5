//! The paths of this node in which services have had their data.
//!
//! Invariant: a task of such a service does not start while its path is gone, or is the bare mount point of a disk.
//! Nor does it start while the path has its [`marker`], or after a new clone of its project has replaced it.
//! An empty directory that a person has made is taken as it is. So is one whose files were deleted, because a task may
//! have done that.

mod record;

pub(crate) use record::{GIT_PLACEHOLDERS, Identity, RESTORING, beside, marker};

use parking_lot::Mutex;
use record::{Content, Kept, Look, identity};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use wsw_api::labels::Labels;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::ContainerSpec;
use wsw_api::volume::data::{self, Data};
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;

const RECORD: &str = "paths.json";
/// Pause between two looks at the paths of tasks.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);
/// Paths on record. Beyond that the oldest go, which belong to removed services on any but a huge node.
const MAX_PATHS: usize = 10_000;
const MAX_BYTES: u64 = 64 << 20;

/// See the module's documentation. All calls that are not `async` block.
#[derive(Debug)]
pub(crate) struct KeptPaths {
    file: PathBuf,
    /// What the file has, oldest first; none until it was read.
    records: Mutex<Option<Arc<[Kept]>>>,
    /// The paths of the tasks that have not exited.
    used: Mutex<BTreeMap<TaskId, BTreeSet<PathBuf>>>,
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

    /// Notes what tasks write to their paths, for as long as this exists.
    pub(crate) fn watch(self: &Arc<Self>) -> impl Future<Output = ()> + use<> {
        let this = Arc::downgrade(self);
        async move {
            // Tasks may have written and exited while no daemon ran.
            if let Some(this) = this.upgrade() {
                tokio::task::spawn_blocking(move || {
                    let all = this.records().unwrap_or_default();
                    let paths = all.iter().map(|it| it.path.clone()).collect();
                    this.count(&paths, Look::Passing);
                });
            }
            loop {
                tokio::time::sleep(COUNT_INTERVAL).await;
                let Some(this) = this.upgrade() else { return };
                let used: BTreeSet<_> = this.used.lock().values().flatten().cloned().collect();
                if !used.is_empty() {
                    let _ = files::blocking(move || this.count(&used, Look::Passing)).await;
                }
            }
        }
    }

    /// Begins to watch a path of a task. It does not block.
    pub(crate) fn begin(&self, task: TaskId, path: &Path) {
        (self.used.lock().entry(task).or_default()).insert(path.to_owned());
    }

    /// Notes what an exited task has left in its paths. It does not block.
    pub(crate) fn end(self: &Arc<Self>, task: TaskId) {
        let mut used = self.used.lock();
        let mut paths = used.remove(&task).unwrap_or_default();
        paths.retain(|path| !used.values().any(|other| other.contains(path)));
        if !paths.is_empty() {
            let this = self.clone();
            tokio::task::spawn_blocking(move || this.count(&paths, Look::Last));
        }
    }

    fn count(&self, paths: &BTreeSet<PathBuf>, look: Look) {
        let recorded = self.records().and_then(|all| {
            let (mut seen, mut news) = (BTreeMap::new(), Vec::new());
            for old in all.iter().filter(|it| paths.contains(&it.path)) {
                if old.is_worth(look) {
                    let now = seen
                        .entry(&old.path)
                        .or_insert_with(|| Content::of(&old.path));
                    news.extend(old.with_news(*now, look).map(|new| (old, new)));
                }
            }
            // A record that has changed meanwhile knows better.
            self.add_with(|known| {
                let current = news.into_iter().filter(|(old, _)| known.contains(old));
                current.map(|(_, new)| new).collect()
            })
        });
        if let Err(error) = recorded {
            tracing::debug!(%error, "cannot record the size of a path");
        }
    }

    /// Returns the reason why a path lacks the files that services have had in it.
    pub(crate) fn loss(&self, path: &Path) -> Option<String> {
        let all = self.records();
        match all {
            Ok(all) => all.iter().rfind(|it| it.path == path)?.loss(&all),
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

    /// Holds a task back whose service has had files in this path.
    pub(crate) fn check(&self, service: ServiceId, path: &Path) -> Result<()> {
        let all = self.records()?;
        let own = all.iter().find(|it| it.is_of(service, path));
        // A service that was removed and created again has another ID. It may begin anew, but not beneath a disk.
        let earlier = || all.iter().rfind(|it| it.path == path);
        let known = own.or_else(|| earlier().filter(|it| it.unmounted().is_some()));
        match known.and_then(|it| it.loss(&all)) {
            Some(why) => Err(Error::Waiting(format!(
                "the service has had its data in {}, but {why}",
                path.display()
            ))),
            None => Ok(()),
        }
    }

    /// Records a path that a task is about to get.
    pub(crate) fn note(&self, service: ServiceId, path: &Path) -> Result<()> {
        let (all, mut new) = (self.records()?, Kept::new(service, path));
        all.iter().for_each(|earlier| new.inherit(earlier));
        self.add(vec![new])
    }

    /// Checks and records the paths of a prepared task again, since it may have waited long for its start.
    pub(crate) async fn confirm(
        self: Arc<Self>,
        service: ServiceId,
        paths: Vec<PathBuf>,
    ) -> Result<()> {
        files::blocking(move || {
            paths.iter().try_for_each(|path| {
                self.check(service, path)?;
                self.note(service, path)
            })
        })
        .await?
    }

    /// Accepts what a restore has put at a path.
    pub(crate) fn accept(&self, path: &Path) -> Result<()> {
        let all = self.records()?;
        let own = all.iter().filter(|it| it.path == path);
        self.add(own.map(Kept::restored).collect())
    }

    /// Records the paths of services that have run without a record: on another machine, or under version 0.4.0.
    pub(crate) async fn expect(self: Arc<Self>, paths: Vec<(ServiceId, PathBuf)>) -> Result<()> {
        files::blocking(move || {
            let known = self.records()?;
            let all = paths.iter().map(|(service, path)| {
                let own = known.iter().find(|it| it.is_of(*service, path));
                own.cloned().unwrap_or_else(|| Kept::new(*service, path))
            });
            self.add(all.collect())
        })
        .await?
    }

    fn add(&self, new: Vec<Kept>) -> Result<()> {
        self.add_with(|_| new)
    }

    /// Adds the records that `choose` returns for the current ones.
    fn add_with(&self, choose: impl FnOnce(&[Kept]) -> Vec<Kept>) -> Result<()> {
        let mut records = self.records.lock();
        let known = self.load(&mut records)?;
        let new = choose(&known);
        if new.iter().all(|it| known.contains(it)) {
            return Ok(());
        }

        let (file, mut all) = (&self.file, known.to_vec());
        all.retain(|old| !new.iter().any(|it| it.is_of(old.service, &old.path)));
        all.extend(new);
        all.drain(..all.len().saturating_sub(MAX_PATHS));
        let written = serde_json::to_vec(&all).map_err(io::Error::from);
        let written = written.and_then(|text| files::write_synced(file, &text, 0o600));
        written.map_err(|error| Error::io(format_args!("write {}", file.display()), &error))?;
        *records = Some(all.into());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::record::tests::set_modified;
    use super::*;
    use std::fs;
    use std::time::SystemTime;

    /// Waits until new files are born later than those before.
    fn await_next_tick(top: &Path) {
        let birth = || {
            tempfile::tempfile_in(top)
                .unwrap()
                .metadata()
                .unwrap()
                .modified()
                .unwrap()
        };
        let first = birth();
        while birth() == first {}
    }

    /// Makes the directory of a project, in place of an earlier one.
    fn clone(top: &Path) -> PathBuf {
        let project = top.join("shop");
        let earlier = top.join(format!("old-{}", fs::read_dir(top).unwrap().count()));
        let _ = fs::rename(&project, earlier);
        await_next_tick(top);
        fs::create_dir_all(project.join("db/uploads")).unwrap();
        for name in ["db/README", "db/uploads/.gitkeep", "app.db", "app.conf"] {
            fs::write(project.join(name), "seed").unwrap();
        }
        project
    }

    #[test]
    fn a_new_clone_lacks_what_tasks_have_written() {
        let (top, service) = (tempfile::tempdir().unwrap(), ServiceId::default());
        let (kept, project) = (KeptPaths::new(top.path()), clone(top.path()));
        let paths = ["db", "app.db", "app.conf"].map(|it| project.join(it));
        let waits = || paths.each_ref().map(|it| kept.check(service, it).is_err());
        set_modified(&paths[1], SystemTime::UNIX_EPOCH);
        (paths.iter()).for_each(|it| kept.note(service, it).unwrap());
        fs::write(project.join("db/uploads/rows"), "row").unwrap();
        fs::write(&paths[1], "seed, rows").unwrap();
        // A second task finds it as large as its copy will be.
        kept.note(service, &paths[1]).unwrap();
        kept.count(&paths.clone().into(), Look::Last);

        let moved = top.path().join("moved");
        fs::rename(&project, &moved).unwrap();
        assert_eq!(kept.names_of(&moved.join("db")), [&*paths[0]]);
        kept.note(service, &moved.join("db")).unwrap();
        assert!(kept.loss(&paths[0]).unwrap().contains("was moved to"));
        clone(top.path());
        kept.count(&paths.clone().into(), Look::Last);
        assert_eq!(waits(), [true, true, false]);

        fs::copy(
            moved.join("db/uploads/rows"),
            project.join("db/uploads/rows"),
        )
        .unwrap();
        fs::copy(moved.join("app.db"), &paths[1]).unwrap();
        assert_eq!(waits(), [false; 3]);

        clone(top.path());
        set_modified(&paths[0], SystemTime::UNIX_EPOCH);
        assert!(waits()[0]);
        fs::remove_file(project.join("db/README")).unwrap();
        let advice = kept.loss(&paths[0]).unwrap();
        fs::write(advice.split_once("the empty file ").unwrap().1, "").unwrap();
        assert!(!waits()[0]);
        kept.accept(&paths[1]).unwrap();
        assert!(!waits()[1]);
        clone(top.path());
        assert!(waits()[1], "what a restore has put there is data");
    }

    /// Puts a copy with the same times in the place of the project.
    fn copy_into_place(top: &Path) {
        let (project, earlier) = (top.join("shop"), tempfile::tempdir_in(top).unwrap().keep());
        fs::rename(&project, &earlier).unwrap();
        await_next_tick(top);
        let mut copy = std::process::Command::new("cp");
        assert!(
            copy.arg("-a")
                .args([&earlier, &project])
                .status()
                .unwrap()
                .success()
        );
    }

    #[test]
    fn data_stays_data_at_another_path() {
        let (top, service) = (tempfile::tempdir().unwrap(), ServiceId::default());
        let (kept, disk) = (KeptPaths::new(top.path()), top.path().join("disk"));
        let old = clone(top.path()).join("app.db");
        kept.note(service, &old).unwrap();
        fs::write(&old, "rows!").unwrap();
        kept.count(&[old.clone()].into(), Look::Last);

        fs::create_dir(&disk).unwrap();
        let new = clone(&disk).join("app.db");
        fs::copy(old, &new).unwrap();
        kept.note(service, &new).unwrap();
        clone(&disk);
        assert!(kept.check(service, &new).is_err());
    }

    #[test]
    fn only_a_copy_of_the_data_takes_its_place() {
        let (top, service) = (tempfile::tempdir().unwrap(), ServiceId::default());
        let (kept, project) = (KeptPaths::new(top.path()), clone(top.path()));
        if project.metadata().unwrap().created().is_err() {
            return;
        }
        let paths = ["db", "app.db"].map(|it| project.join(it));
        let waits = || paths.each_ref().map(|it| kept.check(service, it).is_err());
        let start = || (paths.iter()).for_each(|it| kept.note(service, it).unwrap());
        let age = || (paths.iter()).for_each(|it| set_modified(it, SystemTime::UNIX_EPOCH));
        let write = |content: &str| {
            for file in ["db/uploads/rows", "app.db"] {
                fs::write(project.join(file), content).unwrap();
            }
        };
        start();
        write(&"row ".repeat(100));
        age();
        kept.count(&paths.clone().into(), Look::Last);

        copy_into_place(top.path());
        assert_eq!(waits(), [false; 2]);
        start();
        kept.count(&paths.clone().into(), Look::Last);

        // A checkout puts the seed back.
        await_next_tick(top.path());
        fs::write(project.join("new"), "seed").unwrap();
        fs::rename(project.join("new"), &paths[1]).unwrap();
        assert_eq!(waits(), [false, true]);

        // The seed has grown, and has as many files as the data.
        clone(top.path());
        write(&"seed".repeat(110));
        assert_eq!(waits(), [true; 2]);
        age();
        copy_into_place(top.path());
        assert_eq!(waits(), [true; 2]);
    }
}
