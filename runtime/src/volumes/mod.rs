//! The node's volumes: directories that outlive the tasks that use them (Docker's `local` driver).
//!
//! ```text
//! <data root>/volumes/<name>/_data         files that tasks see         volume.json   labels, options, creation time, claim
//! ```
//!
//! Owns: the list of volumes, their users and options.
//! Invariants: a directory with a `volume.json` is a complete volume (it is created under another name
//! and renamed; a removal renames it first); a volume that a task uses is never removed; files in
//! `_data` are changed only by the removal.
//! Never: mounts a volume into a task (`mounts`).

mod backups;
mod claims;
mod disk;
mod external;
mod mirror;
mod moves;
mod options;
pub mod pause;
mod plugin_api;
mod plugins;
mod restic;
mod shadow;
mod users;
mod watch;

pub use backups::{BackupJob, Writer, Writers, snapshots};
pub use moves::Outgoing;
pub use options::Kind;
pub use plugin_api::Endpoint;
pub use watch::{Change, Watch};

use crate::kernel;
use claims::Claims;
use disk::Meta;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::fs::Mode;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use users::Users;
use wsw_api::TaskId;
use wsw_api::mount::{LOCAL_DRIVER, volume_name};
use wsw_api::runtime::{Error, Result};
use wsw_api::volume::ANONYMOUS;
pub use wsw_api::volume::{NewVolume, Volume};
use wsw_archive::files;

/// Label with the task that a volume was created for. The volume is removed with this task.
const OWNER: &str = "wsw.task";
/// Volumes of one node. Limits the memory for lists and scans.
const MAX_VOLUMES: usize = 100_000;
/// Backups of a node at a time; others wait. Each takes as much disk space as its volumes.
const MAX_BACKUPS: usize = 2;
/// Wait of a task for a server or device. After it the task shows why it waits, and tries again.
const TASK_PATIENCE: Duration = Duration::from_secs(2);
/// The same for a standalone container, whose client waits and gets an error.
const CLIENT_PATIENCE: Duration = Duration::from_secs(60);

#[derive(Default)]
struct State {
    volumes: BTreeMap<String, Meta>,
    /// Volumes whose `volume.json` cannot be read.
    damaged: BTreeSet<String>,
    users: Users,
    claims: Claims,
    calls: external::Calls,
    sending: moves::Sending,
    backups: backups::Backups,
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
}

impl State {
    fn is_external(&self, name: &str) -> bool {
        self.volumes.get(name).is_some_and(Meta::is_external)
    }

    /// Refuses a name that a volume of another driver has. The error is moby's.
    fn check_driver(&self, name: &str, driver: &str) -> Result<()> {
        match self
            .volumes
            .get(name)
            .map(|meta| meta.plugin().unwrap_or(LOCAL_DRIVER))
        {
            Some(other) if other != driver && !self.damaged.contains(name) => {
                Err(Error::Conflict(format!(
                    "create {name}: driver '{other}' already has volume '{name}': volume name must be unique"
                )))
            }
            _ => Ok(()),
        }
    }

    /// True if the volume was created for this task alone.
    fn is_own(&self, name: &str, task: TaskId) -> bool {
        self.volumes
            .get(name)
            .and_then(|meta| meta.labels.get(OWNER))
            .is_some_and(|owner| *owner == task.to_string())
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
}

impl Volumes {
    /// Reads the existing volumes, completes interrupted removals and discards incomplete volumes.
    pub(crate) fn open(directory: PathBuf, mode: u32) -> Result<Self> {
        files::directory(&directory, mode)?;
        pause::resume(&directory);
        let found = disk::scan(&directory)
            .map_err(|e| Error::io(format_args!("read {}", directory.display()), &e))?;
        let mut state = State::default();
        state.claims.removed = disk::copies(&directory, disk::REMOVED);
        for (name, meta) in found {
            state.damaged.extend(meta.is_none().then(|| name.clone()));
            state
                .volumes
                .insert(name, meta.unwrap_or_else(Meta::damaged));
        }
        Ok(Self {
            directory: Arc::new(directory),
            state: Arc::new(Mutex::new(state)),
            signals: Arc::new(Signals {
                changed: Condvar::new(),
                survey: Notify::new(),
                moves: Notify::new(),
                backups: Semaphore::new(MAX_BACKUPS),
                pause: tokio::sync::Mutex::new(()),
            }),
            watch: Arc::default(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Reports all further changes to `watch`. Only the first call has an effect.
    pub fn watch(&self, watch: Watch) {
        let _ = self.watch.set(watch);
    }

    /// Called with the state locked, so that changes are reported in order.
    fn report(&self, name: &str, change: Change<'_>) {
        if let Some(watch) = self.watch.get() {
            watch(name, change);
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
            is_claimed: state.claims.is_home(name, meta),
        }
    }

    /// Directory of the volume's files.
    pub(crate) fn data(&self, name: &str) -> PathBuf {
        self.directory.join(name).join(disk::DATA)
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
    pub fn problems(&self) -> Vec<String> {
        let warning = |name: &String| format!("WARNING: {}", disk::damage(&self.directory, name));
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

    /// Creates a volume. An existing one is returned unchanged, as Docker does.
    pub async fn create(&self, mut new: NewVolume) -> Result<Volume> {
        let this = self.clone();
        files::blocking(move || {
            if new.name.is_empty() {
                new.name = random_name()?;
                new.labels.insert(ANONYMOUS.into(), String::new());
            }
            this.make(new, None)
        })
        .await?
    }

    /// Returns the volume for a mount of a task and registers the use. A missing volume is created.
    /// Without a name, the volume belongs to the task alone and is identified by `target`.
    pub(crate) fn take(
        &self,
        task: TaskId,
        (target, read_only): (&str, bool),
        mut new: NewVolume,
    ) -> Result<(Volume, Kind)> {
        if new.name.is_empty() {
            new.name = own_name(task, target);
            new.labels.insert(ANONYMOUS.into(), String::new());
            new.labels.insert(OWNER.into(), task.to_string());
        }
        let volume = self.make(new, Some((task, target, read_only)))?;
        let kind = Kind::of(&volume)
            .map_err(|why| Error::Invalid(format!("volume {}: {why}", volume.name)))?;
        Ok((volume, kind))
    }

    /// Mounts the file system of a volume that a task has taken, unless another task has done so.
    pub(crate) fn activate(&self, volume: &Volume, kind: &Kind, is_standalone: bool) -> Result<()> {
        let (flags, data) = match kind {
            Kind::Plain | Kind::Bind { .. } => return Ok(()),
            Kind::Tmpfs { flags, data } => (flags, data),
            Kind::External(_) | Kind::Plugin(_) => {
                let patience = if is_standalone {
                    CLIENT_PATIENCE
                } else {
                    TASK_PATIENCE
                };
                return self.mount_external(&volume.name, kind, patience);
            }
        };
        let _permit = self.lock();
        if is_mounted(&volume.mountpoint) {
            return Ok(());
        }
        let words: Vec<_> = data
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let data = CString::new(words.join(",")).unwrap_or_default();
        rustix::mount::mount(
            "tmpfs",
            &volume.mountpoint,
            "tmpfs",
            *flags,
            data.as_c_str(),
        )
        .map_err(|e| Error::Invalid(format!("volume {}: cannot mount a tmpfs: {e}", volume.name)))
    }

    fn make(&self, new: NewVolume, user: Option<(TaskId, &str, bool)>) -> Result<Volume> {
        let NewVolume {
            name,
            driver,
            labels,
            mut options,
        } = new;
        volume_name(&name).map_err(|why| Error::Invalid(format!("create {name}: {why}")))?;
        if options.contains_key(options::PLUGIN) {
            return Err(Error::Invalid(format!(
                "create {name}: invalid option: {:?}",
                options::PLUGIN
            )));
        }
        let is_local = driver.is_empty() || driver == LOCAL_DRIVER;
        if !is_local {
            self.find_plugins();
        }
        let mut state = self.lock();
        self.check_not_lost(&mut state, &name)?;
        state.check_not_fenced(&name)?;
        if !is_local {
            let (plugin, endpoint) = (state.plugins.find(&driver))
                .map_err(|why| Error::NoDriver(format!("create {name}: {why}")))?;
            if !state.volumes.contains_key(&name) {
                self.create_in_plugin(
                    &mut state,
                    &name,
                    (endpoint, options.clone()),
                    CLIENT_PATIENCE,
                )?;
            }
            state.check_driver(&name, &plugin)?;
            options.insert(options::PLUGIN.to_owned(), plugin);
        } else if !options.is_empty() || (user.is_none() && !driver.is_empty()) {
            state.check_driver(&name, LOCAL_DRIVER)?;
        }
        self.replace_options(&mut state, &name, &options)?;
        let is_damaged = state.damaged.contains(&name);
        if is_damaged && user.is_some() && !disk::has_files(&self.data(&name)) {
            // Its files may be on a device that the lost options named.
            return Err(Error::Invalid(disk::damage(&self.directory, &name)));
        }
        let meta = match state.volumes.get(&name) {
            Some(meta) if !is_damaged || user.is_some() => meta.clone(),
            _ => {
                Kind::read(&options)
                    .map_err(|why| Error::Invalid(format!("create {name}: {why}")))?;
                if state.volumes.len() >= MAX_VOLUMES {
                    return Err(Error::Invalid(format!(
                        "create {name}: {MAX_VOLUMES} volumes are all that a node has; remove some (volume prune)"
                    )));
                }
                let meta = Meta {
                    created: crate::clock::now(),
                    labels,
                    options,
                    copy: (state.claims.get(&name))
                        .filter(|_| is_damaged)
                        .map(|claim| claim.copy),
                };
                let write = if is_damaged { disk::repair } else { disk::make };
                write(&self.directory, &name, &meta)
                    .map_err(|e| Error::io(format_args!("make volume {name}"), &e))?;
                state.volumes.insert(name.clone(), meta.clone());
                state.damaged.remove(&name);
                self.report(&name, Change::Created);
                meta
            }
        };
        if let Some((task, target, read_only)) = user {
            state.users.mount(task, &name, target, read_only);
            self.confirm(&mut state, &name)?;
        }
        Ok(self.describe(&state, &name, &meta))
    }

    /// Gives an existing volume the options of another server or device. Docker silently keeps the old
    /// ones.
    fn replace_options(
        &self,
        state: &mut MutexGuard<'_, State>,
        name: &str,
        options: &BTreeMap<String, String>,
    ) -> Result<()> {
        let is_external = matches!(Kind::read(options), Ok(Kind::External(_)));
        let old = state
            .volumes
            .get(name)
            .filter(|old| is_external && old.options != *options);
        let Some(old) = old.filter(|_| !state.damaged.contains(name)).cloned() else {
            return Ok(());
        };
        if state.users.is_mounted(name) {
            return Err(Error::Waiting(format!(
                "volume {name} is in use with other options"
            )));
        }
        if old.is_external() {
            self.unmount_external(state, name)?;
        } else if disk::has_files(&self.data(name)) {
            return Err(Error::Conflict(format!(
                "volume {name} has files on this node, which its new options would hide; remove it, or use another name"
            )));
        }
        let new = Meta {
            options: options.clone(),
            ..old
        };
        disk::repair(&self.directory, name, &new)
            .map_err(|e| Error::io(format_args!("change volume {name}"), &e))?;
        state.volumes.insert(name.to_owned(), new);
        Ok(())
    }

    /// Registers the mounted volumes of a container that a previous daemon process prepared.
    pub(crate) fn adopt(&self, task: TaskId, names: &[String]) {
        let mut state = self.lock();
        for name in names {
            if state.volumes.contains_key(name) {
                state.users.adopt(task, name, true);
            }
        }
    }

    /// Registers the volumes of containers that exited under a previous daemon process, including
    /// those created for one of them alone.
    pub(crate) fn keep(&self, exited: &BTreeMap<TaskId, BTreeSet<String>>) {
        let mut state = self.lock();
        let State { volumes, users, .. } = &mut *state;
        for (task, names) in exited {
            names
                .iter()
                .filter(|name| volumes.contains_key(*name))
                .for_each(|name| users.adopt(*task, name, false));
        }
        for (name, meta) in volumes {
            let owner = meta
                .labels
                .get(OWNER)
                .and_then(|owner| owner.parse::<TaskId>().ok());
            if let Some(task) = owner.filter(|task| exited.contains_key(task)) {
                users.adopt(task, name, false);
            }
        }
    }

    /// True if the task uses a volume.
    pub(crate) fn has_any(&self, task: TaskId) -> bool {
        self.lock().users.has_any(task)
    }

    /// Names of the volumes that are mounted in a task.
    pub(crate) fn used_by(&self, task: TaskId) -> Vec<String> {
        self.lock().users.mounted_in(task)
    }

    /// Reports the mounts of a task that is about to start.
    pub(crate) fn begin(&self, task: TaskId) {
        let mut state = self.lock();
        for (name, target, read_only) in state.users.begin(task) {
            self.report(
                &name,
                Change::Mounted {
                    task,
                    target: &target,
                    read_only,
                },
            );
        }
    }

    /// Reports the unmounts of an exited task. Its volumes stay in use until the task is removed.
    pub(crate) fn end(&self, task: TaskId) {
        let mut state = self.lock();
        for (name, mounts) in state.users.end(task) {
            (0..mounts).for_each(|_| self.report(&name, Change::Unmounted { task }));
        }
    }

    /// Unmounts the volumes of an exited task. They stay in use until [`Self::forget`], but a tmpfs
    /// that no running task uses is unmounted and its memory freed.
    pub(crate) fn release(&self, task: TaskId) -> Result<()> {
        self.end(task);
        let (removed, unmounted) = {
            let mut state = self.lock();
            let (volumes, removed) = state.users.unmount(task);
            self.signals.changed.notify_all();
            let mut unmounted = Ok(());
            for name in volumes {
                if !state.users.is_mounted(&name) {
                    unmounted = unmounted.and(self.deactivate(&mut state, &name));
                }
            }
            (removed, unmounted)
        };
        match removed {
            Some(with_own) => unmounted.and(self.forget(task, with_own)),
            None => unmounted,
        }
    }

    /// Releases the volumes of a removed container, as soon as it has exited. With `with_own`,
    /// those created for it alone are removed.
    pub(crate) fn forget(&self, task: TaskId, with_own: bool) -> Result<()> {
        let own = {
            let mut state = self.lock();
            let mut names = state.users.remove(task, with_own);
            // Another container may still use it (`--volumes-from`).
            names.retain(|name| {
                with_own && state.is_own(name, task) && state.users.of(name).is_empty()
            });
            names
        };
        own.into_iter()
            .try_for_each(|name| self.remove_now(&name, true))
    }

    /// Releases the volumes of a task whose preparation failed.
    pub(crate) fn abandon(&self, task: TaskId) -> Result<()> {
        self.release(task).and(self.forget(task, true))
    }

    fn deactivate(&self, state: &mut State, name: &str) -> Result<()> {
        if state.is_external(name) {
            self.release_external(state, name);
            return Ok(());
        }
        let has_options = state
            .volumes
            .get(name)
            .is_some_and(|meta| !meta.options.is_empty());
        let data = self.data(name);
        if !has_options || !is_mounted(&data) {
            return Ok(());
        }
        kernel::detach(&data).map_err(|e| Error::io(format_args!("unmount volume {name}"), &e))
    }

    /// Unmounts every volume that no task uses. Called at the start, when all tasks are known.
    pub(crate) fn settle(&self) {
        let mut state = self.lock();
        let unused = state
            .volumes
            .keys()
            .filter(|name| !state.users.is_mounted(name));
        for name in unused.cloned().collect::<Vec<_>>() {
            if let Err(error) = self.deactivate(&mut state, &name) {
                tracing::warn!(volume = name, %error, "cannot unmount a volume's tmpfs");
            }
        }
    }

    /// Removes a volume that no container uses.
    pub async fn remove(&self, name: &str, force: bool) -> Result<()> {
        let (this, name) = (self.clone(), name.to_owned());
        files::blocking(move || this.remove_now(&name, force)).await?
    }

    fn remove_now(&self, name: &str, force: bool) -> Result<()> {
        let gone = {
            let mut state = self.lock();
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
            state.volumes.remove(name);
            state.damaged.remove(name);
            state.removals += 1;
            self.report(name, Change::Removed);
            gone
        };
        // The volume's name is already gone. If the deletion fails, the next start repeats it.
        wsw_archive::remove_tree(&gone)
            .map_err(|e| Error::io(format_args!("remove volume {name}"), &e))
    }

    /// Disk space of a volume's files on this node.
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

/// Name of the volume that belongs to a task alone and is mounted at `target`.
pub fn own_name(task: TaskId, target: &str) -> String {
    hex::encode(Sha256::digest(format!("{task}:{target}")))
}

/// True if a file system is mounted on the directory.
fn is_mounted(data: &Path) -> bool {
    let device = |path: &Path| {
        std::fs::symlink_metadata(path)
            .map(|meta| std::os::unix::fs::MetadataExt::dev(&meta))
            .ok()
    };
    data.parent()
        .is_some_and(|parent| device(data) != device(parent))
}

/// Generates a name of 64 hexadecimal digits, as Docker does for unnamed volumes.
fn random_name() -> Result<String> {
    let mut bytes = [0_u8; 32];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut random| random.read_exact(&mut bytes))
        .map_err(|e| Error::io("read /dev/urandom", &e))?;
    Ok(hex::encode(bytes))
}

#[cfg(test)]
mod claim_tests;
#[cfg(test)]
mod tests;
