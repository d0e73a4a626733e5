//! The daemon's defaults in the request for a container.
//!
//! Invariant: they are recorded with the container, so a later change of a flag does not affect it.

use wsw_api::defaults::NodeDefaults;
use wsw_api::spec::LogDriver;
use wsw_engine_types::create::{Config, LogConfig};

/// Fills in the settings that a request leaves open.
pub fn with_defaults(mut config: Config, defaults: &NodeDefaults) -> Config {
    let host = config.host.get_or_insert_default();
    let is_open = |mode: &Option<String>| mode.as_deref().is_none_or(str::is_empty);
    if defaults.shareable_ipc && is_open(&host.ipc) {
        host.ipc = Some("shareable".to_owned());
    }
    if let Some(is_private) = defaults.private_cgroups
        && is_open(&host.cgroup_namespace)
    {
        host.cgroup_namespace = Some(if is_private { "private" } else { "host" }.to_owned());
    }
    if defaults.shm_bytes > 0 && host.shm_size.unwrap_or_default() == 0 {
        host.shm_size = Some(defaults.shm_bytes.cast_signed());
    }
    if defaults.no_new_privileges {
        // The container's own options follow it, and take precedence.
        host.security
            .get_or_insert_default()
            .insert(0, "no-new-privileges".to_owned());
    }
    let own = host.log.take().map(|log| LogDriver {
        name: log.kind.unwrap_or_default(),
        options: log.config.unwrap_or_default(),
    });
    host.log = defaults.log_driver(own).map(|driver| LogConfig {
        kind: Some(driver.name),
        config: Some(driver.options),
    });
    config
}
