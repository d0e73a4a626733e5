//! Managed plugins: their configuration and settings, in the JSON of Docker's API.
//!
//! Owns: the shapes, the privileges that a configuration asks for, and changes of settings.
//! Never: runs a plugin. `container` describes the container that does.

mod container;
#[cfg(test)]
mod tests;

use crate::error::{Error, Result};
use crate::reference::{Reference, familiar};
use serde::{Deserialize, Serialize};

/// Plugins of a node.
pub const MAX_PLUGINS: usize = 100;
/// Size of `config.json`.
pub const MAX_CONFIG: u64 = 1 << 20;
/// The one kind of plugin that wsw uses.
const VOLUME_DRIVER: &str = "docker.volumedriver/1.0";

/// Defines objects whose fields Docker names in Pascal case, and may leave out.
macro_rules! objects {
    ($($(#[$about:meta])* $name:ident { $($(#[$more:meta])* $field:ident: $kind:ty,)* })*) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub struct $name { $($(#[$more])* pub $field: $kind,)* }
    )*};
}

objects! {
    /// An installed plugin.
    Plugin {
        config: Config,
        enabled: bool,
        id: String,
        name: String,
        plugin_reference: String,
        settings: Settings,
    }
    /// Content of `config.json`.
    Config {
        args: Variable<Vec<String>>,
        description: String,
        documentation: String,
        entrypoint: Vec<String>,
        env: Vec<Variable<Option<String>>>,
        interface: Interface,
        ipc_host: bool,
        linux: Linux,
        mounts: Vec<Mount>,
        network: Network,
        pid_host: bool,
        /// Directory of the plugin whose mounts the node sees.
        propagated_mount: String,
        user: User,
        work_dir: String,
    }
    /// The parts of the configuration that `plugin set` changes.
    Settings {
        args: Vec<String>,
        devices: Vec<Device>,
        env: Vec<String>,
        mounts: Vec<Mount>,
    }
    Interface {
        socket: String,
        types: Vec<String>,
    }
    Linux {
        allow_all_devices: bool,
        capabilities: Vec<String>,
        devices: Vec<Device>,
    }
    Device {
        description: String,
        name: String,
        path: Option<String>,
        settable: Option<Vec<String>>,
    }
    Mount {
        description: String,
        destination: String,
        name: String,
        options: Vec<String>,
        settable: Option<Vec<String>>,
        source: Option<String>,
        r#type: String,
    }
    Network {
        r#type: String,
    }
    User {
        #[serde(rename = "UID", skip_serializing_if = "Option::is_none")]
        uid: Option<u32>,
        #[serde(rename = "GID", skip_serializing_if = "Option::is_none")]
        gid: Option<u32>,
    }
    /// Access to the node that a user has to grant.
    Privilege {
        name: String,
        description: String,
        value: Vec<String>,
    }
}

/// The arguments, or one environment variable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Variable<T: Default> {
    pub description: String,
    pub name: String,
    pub settable: Option<Vec<String>>,
    pub value: T,
}

/// Returns the name of a plugin as lists show it, with its tag.
pub fn name(text: &str) -> Result<String> {
    Ok(familiar(&Reference::parse(text)?.tagged()).to_owned())
}

impl Config {
    /// Refuses a plugin that wsw cannot use.
    pub fn check(&self) -> Result<()> {
        let Interface { socket, types } = &self.interface;
        if !types.iter().any(|kind| kind == VOLUME_DRIVER) {
            return Err(Error::unimplemented(format!(
                "interface.types: wsw runs volume plugins ({VOLUME_DRIVER}) only, not [{}]",
                types.join(", ")
            )));
        }
        let bad = |why: &str| Err(Error::invalid(why));
        if socket.is_empty() || socket.contains('/') {
            return bad("interface.socket: use the name of a file");
        }
        if self.entrypoint.is_empty() {
            return bad("entrypoint: name the plugin's program");
        }
        if !["", "none", "bridge", "host"].contains(&self.network.r#type.as_str()) {
            return bad("network.type: use host, bridge or none");
        }
        match self
            .mounts
            .iter()
            .find(|mount| !mount.is_bind() && mount.r#type != "tmpfs")
        {
            Some(mount) => bad(&format!(
                "mounts: use the type bind or tmpfs, not {:?}",
                mount.r#type
            )),
            None => Ok(()),
        }
    }

    /// Returns its privileges, in Docker's order and words.
    pub fn privileges(&self) -> Vec<Privilege> {
        let mut all = Vec::new();
        let mut add = |name: &str, description: &str, value: &[String]| {
            let (name, description, value) = (name.into(), description.into(), value.into());
            all.push(Privilege {
                name,
                description,
                value,
            });
        };
        let (yes, network) = (["true".to_owned()], &self.network.r#type);
        if !["", "null", "none", "bridge"].contains(&network.as_str()) {
            add(
                "network",
                "permissions to access a network",
                std::slice::from_ref(network),
            );
        }
        if self.ipc_host {
            add(
                "host ipc namespace",
                "allow access to host ipc namespace",
                &yes,
            );
        }
        if self.pid_host {
            add(
                "host pid namespace",
                "allow access to host pid namespace",
                &yes,
            );
        }
        for mount in self.mounts.iter().filter(|mount| mount.source.is_some()) {
            add("mount", "host path to mount", mount.source.as_slice());
        }
        for device in self
            .linux
            .devices
            .iter()
            .filter(|device| device.path.is_some())
        {
            add("device", "host device to access", device.path.as_slice());
        }
        if self.linux.allow_all_devices {
            add(
                "allow-all-devices",
                "allow 'rwm' access to all devices",
                &yes,
            );
        }
        if !self.linux.capabilities.is_empty() {
            add(
                "capabilities",
                "list of additional capabilities required",
                &self.linux.capabilities,
            );
        }
        all
    }
}

impl Mount {
    fn is_bind(&self) -> bool {
        self.r#type == "bind" || self.options.iter().any(|word| word.ends_with("bind"))
    }
}

impl Plugin {
    /// Creates a disabled plugin with the settings of its configuration.
    pub fn new(id: String, name: String, plugin_reference: String, config: Config) -> Self {
        let variable =
            |own: &Variable<Option<String>>| Some(format!("{}={}", own.name, own.value.as_ref()?));
        let settings = Settings {
            args: config.args.value.clone(),
            devices: config.linux.devices.clone(),
            env: config.env.iter().filter_map(variable).collect(),
            mounts: config.mounts.clone(),
        };
        Self {
            config,
            enabled: false,
            id,
            name,
            plugin_reference,
            settings,
        }
    }

    /// Applies one argument of `plugin set`: `NAME[.FIELD]=VALUE`.
    pub fn set(&mut self, argument: &str) -> Result<()> {
        let (key, value) = argument.split_once('=').unwrap_or((argument, ""));
        let (name, field) = key
            .rsplit_once('.')
            .map_or((key, None), |(name, field)| (name, Some(field)));
        let check = |settable: &Option<Vec<String>>, own: &str| {
            let is_settable = settable.iter().flatten().any(|field| field == own);
            (is_settable && field.is_none_or(|field| field == own))
                .then_some(())
                .ok_or_else(|| Error::invalid(format!("{key:?} is not settable")))
        };
        let Self {
            config, settings, ..
        } = self;
        if let Some(variable) = config.env.iter().find(|own| own.name == name) {
            check(&variable.settable, "value")?;
            let (prefix, new) = (format!("{name}="), format!("{name}={value}"));
            match settings
                .env
                .iter_mut()
                .find(|line| line.starts_with(&prefix))
            {
                Some(line) => *line = new,
                None => settings.env.push(new),
            }
        } else if let Some(mount) = settings.mounts.iter_mut().find(|own| own.name == name) {
            check(&mount.settable, "source")?;
            mount.source = Some(value.to_owned());
        } else if let Some(device) = settings.devices.iter_mut().find(|own| own.name == name) {
            check(&device.settable, "path")?;
            device.path = Some(value.to_owned());
        } else if config.args.name == name {
            check(&config.args.settable, "value")?;
            settings.args = value.split_whitespace().map(str::to_owned).collect();
        } else {
            return Err(Error::invalid(format!(
                "setting {name:?} not found in the plugin configuration"
            )));
        }
        Ok(())
    }
}
