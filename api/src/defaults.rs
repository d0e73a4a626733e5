//! Settings that a node gives to containers which do not choose their own.
//!
//! Owns: how a container's log options combine with the daemon's.

use crate::spec::LogDriver;
use crate::standalone::{HostOptions, Namespace};

/// The driver that an empty name stands for.
const JSON_FILE: &str = "json-file";

/// Defaults from the daemon's flags that the API shows and the runtime applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeDefaults {
    pub log: LogDriver,
    /// True for a cgroup namespace per container; none for one with cgroup v2 only.
    pub private_cgroups: Option<bool>,
    /// Other containers may join a container's IPC namespace.
    pub shareable_ipc: bool,
    /// Size of `/dev/shm`; zero for Docker's.
    pub shm_bytes: u64,
    pub no_new_privileges: bool,
    /// Directories with the files of the Container Device Interface; later ones take precedence.
    pub cdi_directories: Vec<String>,
}

impl NodeDefaults {
    /// Name of the default log driver.
    pub fn log_name(&self) -> &str {
        match self.log.name.as_str() {
            "" => JSON_FILE,
            name => name,
        }
    }

    /// Completes a container's log driver. The daemon's options apply to the daemon's driver only.
    pub fn log_driver(&self, own: Option<LogDriver>) -> Option<LogDriver> {
        if self.log == LogDriver::default() {
            return own;
        }
        let own = own.unwrap_or_default();
        if !own.name.is_empty() && own.name != self.log_name() {
            return Some(own);
        }
        let mut options = self.log.options.clone();
        options.extend(own.options);
        let name = self.log_name().to_owned();
        Some(LogDriver { name, options })
    }

    /// Options of a service's container, for which a service has no fields.
    pub fn service_options(&self) -> HostOptions {
        let mut options = HostOptions {
            private_cgroups_on_v1: self.private_cgroups == Some(true),
            shm_bytes: self.shm_bytes,
            ..HostOptions::default()
        };
        if self.private_cgroups == Some(false) {
            options.cgroup = Namespace::Host;
        }
        if self.shareable_ipc {
            options.ipc = Namespace::Shareable;
        }
        options
    }
}
