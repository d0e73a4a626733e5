//! Creation of volumes, by a command or by their first mount.
//!
//! Owns: what happens when the name exists already, with the same or another driver and options.

use super::disk::{self, Meta};
use super::{CLIENT_PATIENCE, Change, Kind, MAX_VOLUMES, State, Volumes, options};
use parking_lot::MutexGuard;
use std::collections::BTreeMap;
use std::io::Read;
use wsw_api::TaskId;
use wsw_api::mount::{LOCAL_DRIVER, volume_name};
use wsw_api::passwords::{self, Of, Secrets};
use wsw_api::runtime::{Error, Result};
use wsw_api::volume::transfer::PROJECT_PATH;
use wsw_api::volume::{ANONYMOUS, NewVolume, Volume};
use wsw_archive::files;

impl State {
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
}

impl Volumes {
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

    /// Creates a volume unless it exists. `user` is a task, its mount point, and whether it only reads.
    pub(super) fn make(
        &self,
        new: NewVolume,
        user: Option<(TaskId, &str, bool)>,
    ) -> Result<Volume> {
        self.make_with(new, user, &passwords::no_secrets)
    }

    /// `secrets` has the passwords for a plugin that creates the volume.
    pub(super) fn make_with(
        &self,
        new: NewVolume,
        user: Option<(TaskId, &str, bool)>,
        secrets: Secrets<'_>,
    ) -> Result<Volume> {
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
        let mut state = self.lock_for_disk();
        self.check_not_lost(&mut state, &name)?;
        state.check_not_fenced(&name)?;
        if !is_local {
            let (plugin, endpoint) = (state.plugins.find(&driver))
                .map_err(|why| Error::NoDriver(format!("create {name}: {why}")))?;
            if !state.volumes.contains_key(&name) {
                let resolved = passwords::resolve(Of::Volume, &options, secrets)
                    .map_err(|why| Error::Invalid(format!("create {name}: {why}")))?;
                self.create_in_plugin(&mut state, &name, (endpoint, resolved), CLIENT_PATIENCE)?;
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
            return Err(Error::Invalid(
                disk::damage(&self.directory, &name).to_string(),
            ));
        }
        // An import may have created the volume. A later deployment finds it by this label.
        if let Some((meta, path)) = state.volumes.get_mut(&name).zip(labels.get(PROJECT_PATH))
            && !is_damaged
            && !meta.labels.contains_key(PROJECT_PATH)
        {
            meta.labels.insert(PROJECT_PATH.into(), path.clone());
            disk::repair(&self.directory, &name, meta)
                .map_err(|e| Error::io(format_args!("label volume {name}"), &e))?;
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
                    armed: None,
                };
                let write = if is_damaged { disk::repair } else { disk::make };
                write(&self.directory, &name, &meta)
                    .map_err(|e| Error::io(format_args!("make volume {name}"), &e))?;
                state.volumes.insert(name.clone(), meta.clone());
                state.damaged.remove(&name);
                self.report(&state, &name, Change::Created);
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
}

/// Generates a name of 64 hexadecimal digits, as Docker does for unnamed volumes.
fn random_name() -> Result<String> {
    let mut bytes = [0_u8; 32];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut random| random.read_exact(&mut bytes))
        .map_err(|e| Error::io("read /dev/urandom", &e))?;
    Ok(hex::encode(bytes))
}
