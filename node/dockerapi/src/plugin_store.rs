//! Managed plugins of this node: part of [`crate::backend::Backend`].
//!
//! Owns: the trait. Its defaults are those of a node without plugins.

use crate::image_store::{Archive, ProgressStream};
use async_trait::async_trait;
use wsw_api::plugin::{Plugin, Privilege};
use wsw_api::registry::RegistryAuth;
use wsw_api::{Error, Result};

/// Change of an installed plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PluginChange {
    Set(Vec<String>),
    /// With the time that it has to answer.
    Enable {
        seconds: u64,
    },
    Disable {
        force: bool,
    },
    Remove {
        force: bool,
    },
}

fn none<T>() -> Result<T> {
    Err(Error::unimplemented("this node has no plugins"))
}

/// See the module's documentation.
#[async_trait]
pub trait PluginStore: Send + Sync + 'static {
    fn plugins(&self) -> Vec<Plugin> {
        Vec::new()
    }
    /// Finds a plugin by name or id.
    fn plugin(&self, name: &str) -> Result<Plugin> {
        Err(Error::not_found(format!("plugin {name:?} not found")))
    }
    /// Creates a disabled plugin of an archive with `config.json` and `rootfs`.
    async fn plugin_create(&self, _name: String, _archive: Archive) -> Result<()> {
        none()
    }
    /// Returns what a plugin at a registry asks for.
    async fn plugin_privileges(
        &self,
        _reference: &str,
        _auth: Option<RegistryAuth>,
    ) -> Result<Vec<Privilege>> {
        none()
    }
    /// Downloads a plugin, which is disabled at first.
    async fn plugin_pull(
        &self,
        _name: String,
        _reference: String,
        _auth: Option<RegistryAuth>,
        _granted: Vec<Privilege>,
    ) -> Result<ProgressStream> {
        none()
    }
    async fn plugin_change(&self, _name: String, _change: PluginChange) -> Result<()> {
        none()
    }
}
