//! Managed plugins of this node.
//!
//! A plugin is layers that the image store keeps under its key, and a standalone container of them, which
//! outlives the daemon and is restarted like any other. Its files stay while it is disabled.
//!
//! Owns: the list of plugins, and their changes. Errors are moby's.
//! Never: calls a plugin about a volume (`wsw_runtime::volumes`).

mod install;
mod run;
mod store;

use super::Node;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use store::{Directories, failed};
use wsw_api::event::{Action, Event, Kind};
use wsw_api::plugin::{self, Plugin};
use wsw_api::{Error, Result, TaskId};
use wsw_archive::files;
use wsw_images::TemporaryImage;

/// Prefix of the keys of their layers.
const KEYS: &str = "plugin/";
/// Interval at which the directory of sockets is read.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Plugins {
    /// By id.
    all: Mutex<BTreeMap<String, (Plugin, Arc<TemporaryImage>)>>,
    /// Permit for one change at a time.
    changing: tokio::sync::Mutex<()>,
    changed: Arc<tokio::sync::Notify>,
}

fn key(id: &str) -> String {
    format!("{KEYS}{id}")
}

fn image(id: &str) -> String {
    format!("sha256:{id}")
}

fn container_name(id: &str) -> String {
    format!("wsw-plugin-{id:.12}")
}

/// Tells the leader of plugins that appear and disappear, as long as the node exists.
pub(super) async fn keep(node: Weak<Node>) {
    let mut known = Vec::new();
    while let Some(node) = node.upgrade() {
        let volumes = node.runtime.volumes().clone();
        let scan = move || {
            volumes.find_plugins();
            let found = volumes.plugins();
            if found != known {
                volumes.find_plugin_volumes();
            }
            (found != known, found)
        };
        let (has_changed, found) = files::blocking(scan).await.unwrap_or_default();
        known = found;
        if let Some(worker) = node.worker().filter(|_| has_changed) {
            worker.describe().await;
        }
        let changed = node.plugins.changed.clone();
        drop(node);
        let _ = tokio::time::timeout(SCAN_INTERVAL, changed.notified()).await;
    }
}

impl Node {
    /// Reads the installed plugins. Called before their containers are adopted.
    pub(super) async fn open_plugins(&self) {
        for plugin in store::scan(&self.paths) {
            if plugin.enabled
                && let Err(error) = self.plugin_directories(&plugin.id).prepare()
            {
                tracing::error!(plugin = plugin.name, %error, "cannot prepare the directories of a plugin");
            }
            self.register_plugin(plugin);
        }
        let mut keys = self.runtime.images().held_keys();
        keys.retain(|key| {
            key.strip_prefix(KEYS)
                .is_some_and(|id| !self.paths.data_root.join("plugins").join(id).exists())
        });
        if !keys.is_empty() {
            let _ = self.runtime.images().release_layers(keys).await;
        }
    }

    fn plugin_directories(&self, id: &str) -> Directories {
        Directories::of(&self.paths, id)
    }

    fn register_plugin(&self, plugin: Plugin) {
        let endpoint = plugin
            .enabled
            .then(|| self.plugin_directories(&plugin.id).endpoint(&plugin.config));
        self.runtime.volumes().set_plugin(&plugin.name, endpoint);
        let mut all = self.plugins.all.lock();
        let image = all.remove(&plugin.id).map_or_else(
            || {
                let images = self.runtime.images();
                let layers = images.held_layers(&key(&plugin.id)).unwrap_or_default();
                Arc::new(images.add_temporary(
                    &image(&plugin.id),
                    self.host.platform.clone(),
                    &layers,
                ))
            },
            |(_, image)| image,
        );
        all.insert(plugin.id.clone(), (plugin, image));
        self.plugins.changed.notify_one();
    }

    fn save_plugin(&self, plugin: Plugin, action: Option<Action>) -> Result<()> {
        self.plugin_directories(&plugin.id)
            .write(&plugin)
            .map_err(failed)?;
        action
            .into_iter()
            .for_each(|action| self.plugin_event(&plugin, action));
        self.register_plugin(plugin);
        Ok(())
    }

    fn plugin_event(&self, plugin: &Plugin, action: Action) {
        let id = if action == Action::Pull {
            &plugin.plugin_reference
        } else {
            &plugin.id
        };
        // An error means that nobody subscribes.
        let _ = self.local_events.send(Event {
            time: crate::host::now(),
            kind: Kind::Plugin,
            action,
            id: id.clone(),
            detail: String::new(),
            stack: None,
            attributes: [("name".to_owned(), plugin.name.clone())].into(),
        });
    }

    pub(crate) fn plugins(&self) -> Vec<Plugin> {
        self.plugins
            .all
            .lock()
            .values()
            .map(|(plugin, _)| plugin.clone())
            .collect()
    }

    /// Finds a plugin by its name, or by a unique prefix of its id.
    pub(crate) fn plugin(&self, text: &str) -> Result<Plugin> {
        let (all, name) = (self.plugins(), plugin::name(text).unwrap_or_default());
        let by_id: Vec<_> = all
            .iter()
            .filter(|own| !text.is_empty() && own.id.starts_with(text))
            .collect();
        let only = by_id.first().copied().filter(|_| by_id.len() == 1);
        let found = all.iter().find(|own| own.name == name).or(only);
        found
            .cloned()
            .ok_or_else(|| Error::not_found(format!("plugin {text:?} not found")))
    }

    /// Containers of the plugins.
    pub(crate) fn plugin_containers(&self) -> Vec<TaskId> {
        let all = self.plugins.all.lock();
        all.keys()
            .filter_map(|id| self.standalones.named(&container_name(id)))
            .collect()
    }

    pub(crate) async fn set_plugin(&self, name: &str, arguments: &[String]) -> Result<()> {
        let _permit = self.plugins.changing.lock().await;
        let mut plugin = self.plugin(name)?;
        if plugin.enabled {
            return Err(Error::conflict(
                "cannot set on an active plugin, disable plugin before setting",
            ));
        }
        arguments
            .iter()
            .try_for_each(|argument| plugin.set(argument))?;
        self.save_plugin(plugin, None)
    }

    fn check_unused(&self, plugin: &Plugin) -> Result<()> {
        match self
            .runtime
            .volumes()
            .list()
            .iter()
            .any(|volume| volume.driver == plugin.name)
        {
            true => Err(Error::conflict(format!("plugin {} is in use", plugin.name))),
            false => Ok(()),
        }
    }

    pub(crate) async fn disable_plugin(&self, name: &str, force: bool) -> Result<()> {
        let _permit = self.plugins.changing.lock().await;
        let mut plugin = self.plugin(name)?;
        if !plugin.enabled {
            return Err(Error::conflict(format!(
                "plugin is already disabled: plugin {} found but disabled",
                plugin.name
            )));
        }
        if !force {
            self.check_unused(&plugin)?;
        }
        plugin.enabled = false;
        self.save_plugin(plugin.clone(), Some(Action::Disable))?;
        self.stop_plugin(&plugin).await
    }

    pub(crate) async fn remove_plugin(&self, name: &str, force: bool) -> Result<()> {
        let _permit = self.plugins.changing.lock().await;
        let mut plugin = self.plugin(name)?;
        if !force {
            self.check_unused(&plugin)?;
            if plugin.enabled {
                return Err(Error::conflict(format!(
                    "plugin {} is enabled",
                    plugin.name
                )));
            }
        }
        plugin.enabled = false;
        self.save_plugin(plugin.clone(), None)?;
        self.stop_plugin(&plugin).await?;
        if let Some(id) = self.standalones.named(&container_name(&plugin.id)) {
            self.standalones.remove(id, true, true).await?;
        }
        self.delete_plugin_files(&plugin.id).await?;
        self.plugins.all.lock().remove(&plugin.id);
        self.runtime.volumes().remove_plugin(&plugin.name);
        self.plugin_event(&plugin, Action::Remove);
        Ok(())
    }
}
