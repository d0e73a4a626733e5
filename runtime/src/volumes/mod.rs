//! The node's volumes: directories that outlive the tasks that use them (Docker's `local` driver).
//!
//! ```text
//! <data root>/volumes/<name>/_data         files that tasks see         volume.json   labels, options, creation time, claim
//! ```
//!
//! Owns: the list of volumes, and their removal.
//! Invariants: a directory with a `volume.json` is a complete volume (it is created under another name
//! and renamed; a removal renames it first); a volume that a task uses is never removed; files in
//! `_data` are changed only by the removal, and replaced only as a whole.
//! Never: mounts a volume into a task (`mounts`).

mod anonymous;
mod backups;
mod claims;
mod create;
mod disk;
mod external;
mod homeless;
pub(crate) mod kept_paths;
mod moves;
mod options;
mod own_copies;
mod paths;
pub mod pause;
mod plugin_api;
mod plugins;
pub(crate) mod project_files;
mod restic;
mod restore;
mod shadow;
mod standby;
mod strays;
mod survey;
mod transfer;
mod usage;
mod users;
mod watch;
mod writers;

pub use anonymous::own_name;
pub(crate) use anonymous::{INHERITED, is_inheritable};
pub use backups::{BackupJob, snapshots};
pub use moves::Outgoing;
pub use options::Kind;
pub use plugin_api::Endpoint;
pub use restic::{CheckedSnapshot, Restic};
pub use standby::{Duty, Fence, Refusal};
pub use watch::{Change, Watch};
pub use writers::{Writer, Writers};

use claims::Claims;
use disk::Meta;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::fs::Mode;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore};
use users::Users;
use wsw_api::id::VolumeId;
use wsw_api::mount::LOCAL_DRIVER;
use wsw_api::problem::Warning;
use wsw_api::runtime::{Error, Result};
use wsw_api::volume::WantedImage;
pub use wsw_api::volume::{NewVolume, Volume};
use wsw_archive::files;

/// Volumes of one node. Limits the memory for lists and scans.
const MAX_VOLUMES: usize = 100_000;
/// Backups of a node at a time; others wait. Each takes as much disk space as its volumes.
const MAX_BACKUPS: usize = 2;
/// Wait for a server, device or plugin on behalf of a client, which then gets an error.
const CLIENT_PATIENCE: Duration = Duration::from_secs(60);
/// Longest time for which the state stays unlocked between two volumes that are written.
const MAX_WRITE_GAP: Duration = Duration::from_millis(100);

#[derive(Default)]
struct State {
    volumes: BTreeMap<String, Meta>,
    /// Volumes whose `volume.json` cannot be read.
    damaged: BTreeSet<String>,
    users: Users,
    claims: Claims,
    calls: external::Calls,
    sending: moves::Sending,
    /// Images for the volumes that are moving to this node, or whose standby it is.
    images: BTreeMap<String, Vec<WantedImage>>,
    /// Volumes of which a copy may be set aside. For others the directory need not be searched.
    aside: BTreeSet<VolumeId>,
    superseded: own_copies::Superseded,
    backups: backups::Backups,
    standbys: standby::Standbys,
    /// Volumes whose users are being paused.
    paused: Vec<String>,
    plugins: plugins::Plugins,
    /// Number of volumes that were removed.
    removals: u64,
}

struct Signals {
    /// Wakes the threads that wait for a claim, a mount or an unmount.
    changed: Condvar,
    /// Asks for a comparison of claims and disk.
    survey: Notify,
    /// There may be a move, restore or backup to begin.
    moves: Notify,
    /// Permits for backups that have a shadow.
    backups: Semaphore,
    /// Held for a pause: two could share a Wasm shim.
    pause: tokio::sync::Mutex<()>,
    /// A claim or a lease has changed.
    standbys: Notify,
    /// A standby has confirmed something, or the terms of a volume may have changed.
    replicated: Notify,
    /// Held while a fence is set, so that older terms never replace newer ones.
    fencing: Mutex<()>,
    /// Held by the next thread in [`Volumes::lock_for_disk`].
    disk_queue: Mutex<()>,
}

impl State {
    fn is_external(&self, name: &str) -> bool {
        self.volumes.get(name).is_some_and(Meta::is_external)
    }
}

/// All volumes of a node.
#[derive(Clone)]
pub struct Volumes {
    directory: Arc<PathBuf>,
    /// Also locked during file operations of single volumes (a few system calls), so that a use and
    /// a removal cannot overlap.
    state: Arc<Mutex<State>>,
    signals: Arc<Signals>,
    watch: Arc<OnceLock<Watch>>,
    pub(crate) kept: Arc<kept_paths::KeptPaths>,
}

impl Volumes {
    /// Reads the existing volumes, completes interrupted removals and discards incomplete volumes.
    pub(crate) fn open(directory: PathBuf, mode: u32) -> Result<Self> {
        files::directory(&directory, mode)?;
        pause::resume(&directory);
        let found = disk::scan(&directory)
            .map_err(|e| Error::io(format_args!("read {}", directory.display()), &e))?;
        let mut state = State {
            standbys: standby::Standbys::open(&directory),
            ..State::default()
        };
        state.claims.removed = disk::copies(&directory, disk::REMOVED);
        let old = disk::asides(&directory).into_iter();
        state.aside = old.filter_map(|old| Some(old.stamp?.volume)).collect();
        for (name, meta) in found {
            state.damaged.extend(meta.is_none().then(|| name.clone()));
            state
                .volumes
                .insert(name, meta.unwrap_or_else(Meta::damaged));
        }
        let names = Vec::from_iter(state.volumes.keys().cloned());
        let this = Self {
            kept: kept_paths::KeptPaths::new(directory.parent().unwrap_or(&directory)),
            directory: Arc::new(directory),
            state: Arc::new(Mutex::new(state)),
            signals: Arc::new(Signals {
                changed: Condvar::new(),
                survey: Notify::new(),
                moves: Notify::new(),
                backups: Semaphore::new(MAX_BACKUPS),
                pause: tokio::sync::Mutex::new(()),
                standbys: Notify::new(),
                replicated: Notify::new(),
                fencing: Mutex::new(()),
                disk_queue: Mutex::new(()),
            }),
            watch: Arc::default(),
        };
        this.note_left_files(names);
        Ok(this)
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Locks the state for a change that syncs the disk. Such changes have a queue of their own and
    /// leave gaps. Otherwise the agent would wait for all of them, and miss its heartbeats.
    fn lock_for_disk(&self) -> MutexGuard<'_, State> {
        let _turn = self.signals.disk_queue.lock();
        self.state.try_lock().unwrap_or_else(|| {
            let begun = Instant::now();
            drop(self.lock());
            std::thread::sleep(MAX_WRITE_GAP.min(begun.elapsed() / 4));
            self.lock()
        })
    }

    /// Reports all further changes to `watch`. Only the first call has an effect.
    pub fn watch(&self, watch: Watch) {
        let _ = self.watch.set(watch);
    }

    /// Called with the state locked, so that changes are reported in order.
    fn report(&self, state: &State, name: &str, change: Change<'_>) {
        if let Some(watch) = self.watch.get() {
            let plugin = state.volumes.get(name).and_then(Meta::plugin);
            watch(name, plugin.unwrap_or(LOCAL_DRIVER), change);
        }
    }

    fn describe(&self, state: &State, name: &str, meta: &Meta) -> Volume {
        let mut options = meta.options.clone();
        Volume {
            name: name.to_owned(),
            driver: options
                .remove(options::PLUGIN)
                .unwrap_or_else(|| LOCAL_DRIVER.to_owned()),
            created: meta.created,
            labels: meta.labels.clone(),
            options,
            mountpoint: self.data(name),
            users: state.users.of(name),
            is_claimed: state.claims.has_or_had(name, meta) || meta.labels.contains_key(INHERITED),
        }
    }

    /// Directory of the volume's files.
    pub(crate) fn data(&self, name: &str) -> PathBuf {
        self.directory.join(name).join(disk::DATA)
    }

    /// The same for mounting or copying them. An earlier version may have restored a link to anywhere.
    pub(crate) fn checked_data(&self, name: &str) -> std::io::Result<PathBuf> {
        let data = self.data(name);
        wsw_archive::untrusted::check_directory(&data).map(|()| data)
    }

    /// Lists all volumes by name.
    pub fn list(&self) -> Vec<Volume> {
        let state = self.lock();
        state
            .volumes
            .iter()
            .map(|(name, meta)| self.describe(&state, name, meta))
            .collect()
    }

    /// Returns a warning for each volume whose metadata cannot be read.
    pub fn problems(&self) -> Vec<Warning> {
        let warning = |name: &String| disk::damage(&self.directory, name);
        self.lock().damaged.iter().map(warning).collect()
    }

    /// Returns one volume.
    pub fn get(&self, name: &str) -> Option<Volume> {
        let state = self.lock();
        state
            .volumes
            .get_key_value(name)
            .map(|(name, meta)| self.describe(&state, name, meta))
    }

    /// Removes a volume that no container uses.
    pub async fn remove(&self, name: &str, force: bool) -> Result<()> {
        let (this, name) = (self.clone(), name.to_owned());
        files::blocking(move || this.remove_now(&name, force)).await?
    }

    fn remove_now(&self, name: &str, force: bool) -> Result<()> {
        let gone = {
            let mut state = self.lock_for_disk();
            if state.is_external(name) && state.users.of(name).is_empty() {
                self.unmount_external(&mut state, name)?;
                self.remove_from_plugin(&mut state, name, force)?;
            }
            if !state.volumes.contains_key(name) {
                return if force {
                    Ok(())
                } else {
                    Err(Error::NoSuchVolume(name.to_owned()))
                };
            }
            let users = state.users.of(name);
            if !users.is_empty() {
                return Err(Error::VolumeInUse {
                    name: name.to_owned(),
                    users,
                });
            }
            if !state.is_external(name) {
                self.deactivate(&mut state, name)?;
            }
            self.note_removal(&mut state, name)?;
            let gone = disk::rename_removed(&self.directory, name)
                .map_err(|e| Error::io(format_args!("remove volume {name}"), &e))?;
            self.report(&state, name, Change::Removed);
            state.volumes.remove(name);
            state.damaged.remove(name);
            state.removals += 1;
            if state.claims.has_strays() {
                self.signals.survey.notify_one();
            }
            gone
        };
        self.note_left_files([name.to_owned()]);
        // The volume's name is already gone. If the deletion fails, the next start repeats it.
        wsw_archive::remove_tree(&gone)
            .map_err(|e| Error::io(format_args!("remove volume {name}"), &e))
    }

    /// Disk space of a volume's files on this node. Those of an external volume are not counted.
    pub async fn size(&self, name: &str) -> Result<u64> {
        if self.lock().is_external(name) {
            return Ok(0);
        }
        let data = self.data(name);
        files::blocking(move || disk::size(&data)).await
    }

    /// Sets the owner of an empty volume. Volumes with files keep their owner.
    pub(crate) fn set_initial_owner(data: &Path, uid: u32, gid: u32) -> std::io::Result<()> {
        let fresh = std::fs::read_dir(data)?.next().is_none();
        if !fresh {
            return Ok(());
        }
        let directory = rustix::fs::open(
            data,
            rustix::fs::OFlags::DIRECTORY
                | rustix::fs::OFlags::NOFOLLOW
                | rustix::fs::OFlags::CLOEXEC,
            Mode::empty(),
        )?;
        let status = rustix::fs::fstat(&directory)?;
        if (status.st_uid, status.st_gid) != (uid, gid) {
            std::os::unix::fs::fchown(&directory, Some(uid), Some(gid))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod claim_tests;
#[cfg(test)]
mod tests;
