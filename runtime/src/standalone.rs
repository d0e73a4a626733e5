//! Settings of standalone containers that a WebAssembly program cannot have.
//!
//! Owns: refusing them by name, so that none is silently lost. Those without a meaning for a guest
//! (`ShmSize`, `Domainname`) are accepted. Pure.

use wsw_api::mount::Propagation;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{HostOptions, Namespace, NetworkMode, Settings};

/// Refuses settings that need a Linux container.
pub(crate) fn check_wasm(settings: &Settings) -> Result<()> {
    let HostOptions {
        privileged,
        devices,
        device_requests,
        device_rules,
        ipc,
        pid,
        uts,
        cgroup,
        cpuset_cpus,
        cpuset_mems,
        memory_reservation,
        storage_bytes,
        cgroup_parent,
        image_mounts,
        device_limits,
        ..
    } = &settings.host;
    let joins = |space: &Namespace| matches!(space, Namespace::Host | Namespace::Container(_));
    let all = [
        ("Privileged", *privileged),
        ("Devices", !devices.is_empty()),
        ("DeviceRequests", !device_requests.is_empty()),
        ("DeviceCgroupRules", !device_rules.is_empty()),
        ("IpcMode", joins(ipc)),
        ("PidMode", joins(pid)),
        ("UTSMode", joins(uts)),
        ("CgroupnsMode", matches!(cgroup, Namespace::Container(_))),
        ("CpusetCpus", !cpuset_cpus.is_empty()),
        ("CpusetMems", !cpuset_mems.is_empty()),
        ("MemoryReservation", *memory_reservation > 0),
        ("StorageOpt", *storage_bytes > 0),
        ("CgroupParent", !cgroup_parent.is_empty()),
        ("Mounts of type image", !image_mounts.is_empty()),
        (
            "BlkioWeightDevice or BlkioDevice*",
            !device_limits.is_empty(),
        ),
        (
            "NetworkMode",
            matches!(settings.network, NetworkMode::Container(_)),
        ),
    ];
    let mut modes = settings.host.mount_options.values();
    let propagates = |word| Propagation::parse(word).filter(|mode| !mode.is_private());
    if let Some(mode) = modes.find_map(|options| propagates(options.propagation.as_str())) {
        return Err(crate::mounts::no_propagation(mode.as_str()));
    }
    match all.iter().find(|(_, is_set)| *is_set) {
        None => Ok(()),
        Some((name, _)) => Err(Error::Unsupported(format!(
            "HostConfig.{name}: a WebAssembly program cannot have it; leave it out"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_settings_that_need_a_linux_container() {
        assert_eq!(check_wasm(&Settings::default()), Ok(()));
        let host = HostOptions {
            privileged: true,
            ..HostOptions::default()
        };
        let settings = Settings {
            host,
            ..Settings::default()
        };
        let error = check_wasm(&settings).unwrap_err().to_string();
        assert!(error.starts_with("HostConfig.Privileged"), "{error}");
    }
}
