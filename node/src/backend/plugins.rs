//! Managed plugins of this node, for the API.

use super::{DaemonBackend, images::follow};
use async_trait::async_trait;
use std::time::Duration;
use tokio_util::io::{StreamReader, SyncIoBridge};
use wsw_api::plugin::{Plugin, Privilege};
use wsw_api::registry::RegistryAuth;
use wsw_api::{Error, Result};
use wsw_dockerapi::image_store::{Archive, ProgressStream};
use wsw_dockerapi::plugin_store::{PluginChange, PluginStore};

/// Runs a change to its end, also when the client has gone.
async fn complete(change: impl Future<Output = Result<()>> + Send + 'static) -> Result<()> {
    let done = tokio::spawn(change).await;
    done.map_err(|error| Error::internal(error.to_string()))?
}

#[async_trait]
impl PluginStore for DaemonBackend {
    fn plugins(&self) -> Vec<Plugin> {
        self.node.plugins()
    }

    fn plugin(&self, name: &str) -> Result<Plugin> {
        self.node.plugin(name)
    }

    async fn plugin_create(&self, name: String, archive: Archive) -> Result<()> {
        let (node, archive) = (
            self.node.clone(),
            SyncIoBridge::new(StreamReader::new(archive)),
        );
        complete(async move { node.create_plugin(&name, archive).await }).await
    }

    async fn plugin_privileges(
        &self,
        reference: &str,
        auth: Option<RegistryAuth>,
    ) -> Result<Vec<Privilege>> {
        Ok(self
            .node
            .remote_plugin(reference, auth)
            .await?
            .1
            .privileges())
    }

    async fn plugin_pull(
        &self,
        name: String,
        reference: String,
        auth: Option<RegistryAuth>,
        granted: Vec<Privilege>,
    ) -> Result<ProgressStream> {
        let node = self.node.clone();
        follow(move |sink| async move {
            node.pull_plugin((&name, &reference), auth, &granted, &sink)
                .await
        })
        .await
    }

    async fn plugin_change(&self, name: String, change: PluginChange) -> Result<()> {
        let node = self.node.clone();
        complete(async move {
            match change {
                PluginChange::Set(arguments) => node.set_plugin(&name, &arguments).await,
                PluginChange::Enable { seconds } => {
                    node.enable_plugin(&name, Duration::from_secs(seconds))
                        .await
                }
                PluginChange::Disable { force } => node.disable_plugin(&name, force).await,
                PluginChange::Remove { force } => node.remove_plugin(&name, force).await,
            }
        })
        .await
    }
}
