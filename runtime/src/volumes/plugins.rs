//! Volume plugins of this node: those with a socket in the directory of plugins, and managed ones.
//!
//! Owns: their names, and the records of the volumes that only a plugin knew of.
//! Invariant: a record outlasts its plugin, so that no local volume takes its name meanwhile.
//! Never: starts a plugin (the node does).

use super::disk::{self, Meta};
use super::options::PLUGIN;
use super::plugin_api::Endpoint;
use super::{MAX_VOLUMES, State, Volumes};
use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;
use wsw_api::mount::{LOCAL_DRIVER, volume_name};
use wsw_api::plugin::MAX_PLUGINS;

/// Environment variable with another directory of sockets than Docker's.
const DIRECTORY_VARIABLE: &str = "WSW_PLUGIN_SOCKETS";
const DIRECTORY: &str = "/run/docker/plugins";
const VOLUME_DRIVER: &str = "VolumeDriver";

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Plugins {
    /// Without an endpoint while it is disabled.
    managed: BTreeMap<String, Option<Endpoint>>,
    sockets: BTreeMap<String, Socket>,
}

#[derive(Clone)]
struct Socket {
    endpoint: Endpoint,
    /// Inode and ctime: a plugin that restarts creates another one.
    file: (u64, i64, i64),
    kinds: Vec<String>,
}

impl Plugins {
    /// Finds a plugin, and returns its full name. The errors are moby's.
    pub(super) fn find(&self, driver: &str) -> Result<(String, Endpoint), String> {
        let tagged = wsw_api::plugin::name(driver).unwrap_or_default();
        let why = match (self.managed.get(&tagged), self.sockets.get(driver)) {
            (Some(Some(endpoint)), _) => return Ok((tagged, endpoint.clone())),
            (Some(None), _) => format!("plugin {driver} found but disabled"),
            (None, Some(socket)) if socket.is_volume_driver() => {
                return Ok((driver.to_owned(), socket.endpoint.clone()));
            }
            (None, Some(socket)) => format!(
                "plugin {driver} is no volume plugin, but {}",
                socket.kinds.join(", ")
            ),
            (None, None) => format!("plugin {driver:?} not found"),
        };
        Err(format!("error looking up volume plugin {driver}: {why}"))
    }

    fn all(&self) -> Vec<(String, Endpoint)> {
        let names = self.managed.keys().chain(self.sockets.keys());
        names.filter_map(|name| self.find(name).ok()).collect()
    }
}

impl Socket {
    fn is_volume_driver(&self) -> bool {
        self.kinds.iter().any(|kind| kind == VOLUME_DRIVER)
    }
}

/// Finds `NAME.sock` and `NAME/NAME.sock`, and greets those that are new.
fn scan(known: &BTreeMap<String, Socket>) -> BTreeMap<String, Socket> {
    let directory = std::env::var_os(DIRECTORY_VARIABLE).map_or(DIRECTORY.into(), PathBuf::from);
    let socket = |entry: std::fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let (name, socket) = match name.strip_suffix(".sock") {
            Some(name) => (name, entry.path()),
            None => (name.as_str(), entry.path().join(format!("{name}.sock"))),
        };
        let status = socket
            .metadata()
            .ok()
            .filter(|own| own.file_type().is_socket())?;
        let (file, endpoint) = (
            (status.ino(), status.ctime(), status.ctime_nsec()),
            Endpoint {
                socket,
                mounts: None,
            },
        );
        let kinds = match known.get(name).filter(|known| known.file == file) {
            Some(known) => known.kinds.clone(),
            None => endpoint.activate().ok()?,
        };
        (name != LOCAL_DRIVER).then(|| {
            (
                name.to_owned(),
                Socket {
                    endpoint,
                    file,
                    kinds,
                },
            )
        })
    };
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(socket).take(MAX_PLUGINS).collect()
}

impl Volumes {
    /// Registers a managed plugin; one that is disabled has no endpoint.
    pub fn set_plugin(&self, name: &str, endpoint: Option<Endpoint>) {
        self.lock()
            .plugins
            .managed
            .insert(name.to_owned(), endpoint);
    }

    pub fn remove_plugin(&self, name: &str) {
        self.lock().plugins.managed.remove(name);
    }

    /// Names of the plugins that can be used.
    pub fn plugins(&self) -> Vec<String> {
        self.lock()
            .plugins
            .all()
            .into_iter()
            .map(|(name, _)| name)
            .collect()
    }

    /// Looks for the sockets of plugins. Blocking.
    pub fn find_plugins(&self) {
        let known = self.lock().plugins.sockets.clone();
        let found = scan(&known);
        self.lock().plugins.sockets = found;
    }

    /// Records the volumes that plugins have, for example from another node. Blocking.
    pub fn find_plugin_volumes(&self) {
        self.find_plugins();
        let plugins = self.lock().plugins.all();
        for (driver, endpoint) in plugins {
            let removals = self.lock().removals;
            for name in endpoint.list().unwrap_or_default() {
                let state = &mut self.lock();
                // The list may have a volume that was removed since.
                if state.removals == removals && volume_name(&name).is_ok() {
                    self.record(state, name, &driver);
                }
            }
        }
    }

    fn record(&self, state: &mut State, name: String, driver: &str) {
        let is_known = state.volumes.contains_key(&name) || state.claims.any(&name).is_some();
        if is_known || state.calls.has_any(&name) || state.volumes.len() >= MAX_VOLUMES {
            return;
        }
        let meta = Meta {
            created: crate::clock::now(),
            labels: BTreeMap::new(),
            options: [(PLUGIN.to_owned(), driver.to_owned())].into(),
            copy: None,
            armed: None,
        };
        if disk::make(&self.directory, &name, &meta).is_ok() {
            state.volumes.insert(name, meta);
        }
    }
}
