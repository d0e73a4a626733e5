//! Managed plugins of this node: their installation and life cycle.
//!
//! A plugin is layers that the image store keeps under its key, and a standalone container of them, which
//! outlives the daemon and is restarted like any other. Its files stay while it is disabled.
//!
//! Owns: the list of plugins, and the order of their steps. Errors are moby's.
//! Never: calls a plugin about a volume (`wsw_runtime::volumes`).

mod store;

use super::Node;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use store::{Directories, failed};
use wsw_api::event::{Action, Event, Kind};
use wsw_api::plugin::{self, Config, MAX_PLUGINS, Plugin, Privilege};
use wsw_api::registry::RegistryAuth;
use wsw_api::{Error, Result, TaskId};
use wsw_archive::files;
use wsw_images::{PullRequest, RemotePlugin, Sink, TemporaryImage, WrittenDirectory};
use wsw_worker::StopRequest;

/// Prefix of the keys of their layers.
const KEYS: &str = "plugin/";
/// Interval at which the directory of sockets is read.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// Interval of attempts to greet a plugin that starts.
const GREETING_INTERVAL: Duration = Duration::from_millis(100);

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

    /// Returns the full name for a new plugin.
    fn free_name(&self, text: &str) -> Result<String> {
        let (all, name) = (self.plugins(), plugin::name(text)?);
        if all.iter().any(|own| own.name == name) {
            return Err(Error::conflict(format!("plugin {name} already exists")));
        }
        if all.len() >= MAX_PLUGINS {
            return Err(Error::conflict(format!(
                "a node has at most {MAX_PLUGINS} plugins"
            )));
        }
        Ok(name)
    }

    /// Adds a plugin whose layers `fetch` keeps under the key of an id. Leaves nothing if that fails.
    async fn add_plugin<F>(
        &self,
        name: &str,
        reference: &str,
        action: Action,
        fetch: impl FnOnce(String) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<Config>>,
    {
        let full = wsw_api::reference::Reference::parse(reference)?.tagged();
        let id = format!(
            "{:032x}{:032x}",
            rand::random::<u128>(),
            rand::random::<u128>()
        );
        self.free_name(name)?;
        let add = async {
            let config = fetch(id.clone()).await?;
            let _permit = self.plugins.changing.lock().await;
            self.save_plugin(
                Plugin::new(id.clone(), self.free_name(name)?, full, config),
                Some(action),
            )
        };
        let added = add.await;
        if added.is_err() {
            let _ = self.delete_plugin_files(&id).await;
        }
        added
    }

    async fn delete_plugin_files(&self, id: &str) -> Result<()> {
        let directories = self.plugin_directories(id);
        files::blocking(move || directories.remove())
            .await?
            .map_err(failed)?;
        self.runtime.images().release_layers(vec![key(id)]).await
    }

    /// Creates a plugin of an archive with `config.json` and `rootfs`.
    pub(crate) async fn create_plugin(
        &self,
        name: &str,
        archive: impl Read + Send + 'static,
    ) -> Result<()> {
        let fetch = |id: String| async move {
            let directories = self.plugin_directories(&id);
            let (config, path) = files::blocking(move || directories.unpack(archive)).await??;
            let files = WrittenDirectory {
                path,
                had_container: false,
            };
            let layers = self
                .runtime
                .images()
                .add_layer(&key(&id), &[], files)
                .await?;
            self.plugin_directories(&id).remove_archive();
            layers
                .first()
                .map(|_| config)
                .ok_or_else(|| Error::invalid("archive: rootfs is empty"))
        };
        self.add_plugin(name, name, Action::Create, fetch).await
    }

    /// Looks a plugin up at its registry.
    pub(crate) async fn remote_plugin(
        &self,
        reference: &str,
        auth: Option<RegistryAuth>,
    ) -> Result<(RemotePlugin, Config)> {
        let request = PullRequest {
            reference: reference.to_owned(),
            platform: Some(self.host.platform.clone()),
            auth,
        };
        let remote = self.runtime.images().find_plugin(&request).await?;
        store::parse(&remote.config).map(|config| (remote, config))
    }

    /// Downloads a plugin that asks for exactly these privileges.
    pub(crate) async fn pull_plugin(
        &self,
        (name, reference): (&str, &str),
        auth: Option<RegistryAuth>,
        granted: &[Privilege],
        sink: &Sink,
    ) -> Result<()> {
        let fetch = |id: String| async move {
            let (remote, config) = self.remote_plugin(reference, auth).await?;
            let is_granted = |own: &Privilege| {
                granted
                    .iter()
                    .any(|it| (&it.name, &it.value) == (&own.name, &own.value))
            };
            if !config.privileges().iter().all(is_granted) {
                return Err(Error::invalid("incorrect privileges"));
            }
            self.runtime
                .images()
                .pull_plugin(&remote, &key(&id), sink)
                .await?;
            Ok(config)
        };
        self.add_plugin(name, reference, Action::Pull, fetch).await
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

    /// Starts a plugin, and waits for its greeting.
    pub(crate) async fn enable_plugin(&self, name: &str, timeout: Duration) -> Result<()> {
        let _permit = self.plugins.changing.lock().await;
        let mut plugin = self.plugin(name)?;
        if plugin.enabled {
            return Err(Error::conflict(format!(
                "plugin already enabled: plugin {} is enabled",
                plugin.name
            )));
        }
        // The daemon may have died while it enabled or disabled the plugin.
        self.stop_plugin(&plugin).await?;
        if let Err(error) = self.start_plugin(&plugin, timeout).await {
            let _ = self.stop_plugin(&plugin).await;
            return Err(error);
        }
        plugin.enabled = true;
        self.save_plugin(plugin, Some(Action::Enable))
    }

    async fn start_plugin(&self, plugin: &Plugin, timeout: Duration) -> Result<()> {
        let (directories, name) = (
            self.plugin_directories(&plugin.id),
            container_name(&plugin.id),
        );
        directories.prepare().map_err(failed)?;
        let [sockets, mounts] =
            [&directories.sockets, &directories.mounts].map(|path| path.to_string_lossy());
        let settings = plugin.container(&image(&plugin.id), &sockets, &mounts);
        let id = match self.standalones.named(&name) {
            Some(id) => {
                let replace = |_: &str, old: &mut _| {
                    *old = settings;
                    Ok(())
                };
                self.standalones
                    .change_settings(id, replace)
                    .await
                    .map(|()| id)?
            }
            None => {
                self.standalones
                    .create(Some(name.clone()), settings, image(&plugin.id))
                    .await?
            }
        };
        self.standalones.start(id).await?;
        let begun = Instant::now();
        loop {
            let endpoint = directories.endpoint(&plugin.config);
            let Err(why) = files::blocking(move || endpoint.activate()).await? else {
                return Ok(());
            };
            let record = self.standalones.task(id).and_then(|task| task.standalone);
            let has_exited = record.is_none_or(|record| record.restarts > 0);
            if has_exited || begun.elapsed() > timeout {
                let what = if has_exited {
                    "has exited".to_owned()
                } else {
                    format!("does not answer ({why})")
                };
                return Err(Error::conflict(format!(
                    "plugin {} {what}; see `wsw logs {name}`",
                    plugin.name
                )));
            }
            tokio::time::sleep(GREETING_INTERVAL).await;
        }
    }

    async fn stop_plugin(&self, plugin: &Plugin) -> Result<()> {
        self.standalones.adopted().await;
        if let Some(id) = self.standalones.named(&container_name(&plugin.id)) {
            let request = StopRequest {
                signal: None,
                grace: None,
            };
            self.standalones.stop(id, request).await?;
        }
        self.plugin_directories(&plugin.id)
            .release()
            .map_err(failed)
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
