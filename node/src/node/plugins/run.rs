//! The container of a plugin.
//!
//! Invariant: a plugin is recorded as enabled only while its container is meant to run.

use super::store::failed;
use super::{Node, container_name, image};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wsw_api::event::Action;
use wsw_api::plugin::Plugin;
use wsw_api::{Error, Result};
use wsw_archive::files;
use wsw_worker::StopRequest;

/// Interval of attempts to greet a plugin that starts.
const GREETING_INTERVAL: Duration = Duration::from_millis(100);

impl Node {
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
        // An earlier stop may have failed.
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

    pub(super) async fn stop_plugin(&self, plugin: &Plugin) -> Result<()> {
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

    /// Stops the plugins that a previous daemon process was enabling or disabling when it died.
    pub(in crate::node) async fn stop_disabled_plugins(self: Arc<Self>) {
        self.standalones.adopted().await;
        let _permit = self.plugins.changing.lock().await;
        for plugin in self.plugins().iter().filter(|plugin| !plugin.enabled) {
            if let Err(error) = self.stop_plugin(plugin).await {
                tracing::warn!(plugin = plugin.name, %error, "cannot stop a disabled plugin");
            }
        }
    }
}
