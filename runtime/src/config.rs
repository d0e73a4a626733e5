//! Settings that the daemon passes to the runtime.

use crate::container_settings::ContainerDefaults;
use std::collections::BTreeMap;
use std::path::PathBuf;
use wsw_api::NodeId;
use wsw_api::budget::Budget;
use wsw_api::code::Engine;
use wsw_api::labels::Labels;
use wsw_api::spec::TaskSpec;

/// Says whether a task, whose service has these labels, gets nothing of its node.
pub(crate) type IsConfined = fn(&Labels, &TaskSpec) -> bool;

/// Settings of [`crate::Runtime`].
#[derive(Debug, Clone)]
pub struct Config {
    pub data_root: PathBuf,
    /// On a tmpfs where there is one.
    pub exec_root: PathBuf,
    /// This binary's own path: shims and the compiler are hidden subcommands of it.
    pub exe: PathBuf,
    /// Wasm engine of this binary: compiled code with another key is unusable.
    pub engine: Engine,
    /// Id of the node, once it has one.
    pub node: Option<NodeId>,
    /// Maximum number of tasks per Wasm shim.
    pub shim_capacity: u32,
    /// Registries that are used without verified certificates (dockerd's flag), as they were given.
    pub insecure_registries: Vec<String>,
    /// URLs of the mirrors of Docker Hub.
    pub registry_mirrors: Vec<String>,
    /// Directory of certificates by registry (docker's `certs.d`).
    pub registry_certs: PathBuf,
    pub transfers: wsw_images::Transfers,
    /// Additional container shims: name and binary.
    pub runtimes: BTreeMap<String, PathBuf>,
    pub containers: ContainerDefaults,
    /// Limits by the size of the machine.
    pub budget: Budget,
    /// The planner's rule, which this crate cannot name.
    pub is_confined: IsConfined,
}
