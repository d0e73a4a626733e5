//! New plugins, from an archive or a registry.
//!
//! Invariant: an installation that fails leaves neither files nor layers.

use super::store::{self, failed};
use super::{Node, key};
use std::io::Read;
use wsw_api::event::Action;
use wsw_api::plugin::{self, Config, MAX_PLUGINS, Plugin, Privilege};
use wsw_api::registry::RegistryAuth;
use wsw_api::{Error, Result};
use wsw_archive::files;
use wsw_images::{PullRequest, RemotePlugin, Sink, WrittenDirectory};

impl Node {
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

    pub(super) async fn delete_plugin_files(&self, id: &str) -> Result<()> {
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
}
