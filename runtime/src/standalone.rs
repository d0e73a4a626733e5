//! Settings of standalone containers that a WebAssembly program cannot have.
//!
//! Owns: refusing them by name, so that none is silently lost. Those without a meaning for a guest
//! (`ShmSize`, `Domainname`) are accepted. Pure.

use wsw_api::labels::ALLOW_OUTBOUND;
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
        cpu_shares,
        block_weight,
        memory_swap,
        memory_swappiness,
        masked_paths,
        read_only_paths,
        ..
    } = &settings.host;
    let joins = |space: &Namespace| matches!(space, Namespace::Host | Namespace::Container(_));
    // A guest has none of the kernel's files, which the usual lists name.
    let adds = |paths: &Option<Vec<String>>| {
        let mut paths = paths.iter().flatten();
        paths.any(|path| !path.starts_with("/proc/") && !path.starts_with("/sys/"))
    };
    let may_connect = settings.spec.container.labels.contains_key(ALLOW_OUTBOUND);
    let all = [
        ("CpuShares", *cpu_shares > 0),
        ("BlkioWeight", *block_weight > 0),
        ("MemorySwap", *memory_swap > 0),
        ("MemorySwappiness", memory_swappiness.is_some()),
        ("MaskedPaths", adds(masked_paths)),
        ("ReadonlyPaths", adds(read_only_paths)),
        (
            "NetworkMode none beside a list of outbound addresses",
            settings.network == NetworkMode::None && may_connect,
        ),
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

    type Change = fn(&mut HostOptions);

    #[test]
    fn refuses_settings_that_need_a_linux_container() {
        assert_eq!(check_wasm(&Settings::default()), Ok(()));
        let changes: [(&str, Change); 4] = [
            ("Privileged", |it| it.privileged = true),
            ("MemorySwap", |it| it.memory_swap = 64 << 20),
            ("CpuShares", |it| it.cpu_shares = 2),
            ("MaskedPaths", |it| {
                it.masked_paths = Some(vec!["/data/key".into()])
            }),
        ];
        for (field, change) in changes {
            let mut settings = Settings::default();
            change(&mut settings.host);
            let error = check_wasm(&settings).unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("HostConfig.{field}:")),
                "{error}"
            );
        }
    }
}
