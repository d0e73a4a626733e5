//! Limits and devices of a container's cgroup, by Docker's rules.
//!
//! Owns: their form in the runtime spec, for a new container and for a change of a running one. Pure.
//! Invariant: a missing quota or limit of processes is left out, and never written as -1, which some
//! runtimes refuse and others ignore. [`crate::oci::cgroup::lift_limits`] removes it from a running container.
//! Never: writes to a cgroup.

use crate::executor::TaskRequest;
use crate::oci::bundle::entries::{allow_device, invalid, non_empty};
use crate::oci::devices::Devices;
use oci_spec::runtime::{
    LinuxBlockIo, LinuxCpu, LinuxDeviceCgroup, LinuxDeviceType, LinuxMemory, LinuxPids,
    LinuxResources,
};
use serde_json::Value;
use wsw_api::cgroup::MissingLimits;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::Resources;
use wsw_api::standalone::HostOptions;

/// Docker's period of a CPU limit, in microseconds.
const CPU_PERIOD: u64 = 100_000;
const WHOLE_CPU: u128 = 1_000_000_000;
/// The kernel's range of CPU shares. Outside of it runc fails, and so does crun with cgroup v2.
const SHARES: (u64, u64) = (2, 262_144);

/// Limits that the node's kernel supports. The runtime fails on others, Docker ignores them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KernelLimits {
    /// The unified hierarchy has the controllers.
    pub cgroup2: bool,
    pub missing: MissingLimits,
}

/// Resources of a new container.
pub(crate) fn build(
    request: &TaskRequest,
    kernel: KernelLimits,
    own: &Devices,
) -> Result<LinuxResources> {
    let (wanted, host) = (
        &request.spec.resources,
        &mut request.host().cloned().unwrap_or_default(),
    );
    host.memory_swappiness = wanted.swap.swappiness.or(host.memory_swappiness);
    host.memory_swap = match wanted.swap.bytes {
        None => host.memory_swap,
        Some(..0) => -1,
        Some(bytes) => bytes.saturating_add_unsigned(wanted.limits.memory_bytes),
    };
    let mut resources = limits(&wanted.limits, host, kernel)?;
    let mut block_io = resources.block_io_mut().take().unwrap_or_default();
    if !kernel.missing.block_weight {
        block_io.set_weight_device(non_empty(own.weights.clone()));
    }
    if !kernel.missing.block_rates {
        block_io
            .set_throttle_read_bps_device(non_empty(own.read_bytes.clone()))
            .set_throttle_write_bps_device(non_empty(own.written_bytes.clone()))
            .set_throttle_read_iops_device(non_empty(own.reads.clone()))
            .set_throttle_write_iops_device(non_empty(own.writes.clone()));
    }
    resources
        .set_block_io(non_empty(block_io))
        .set_devices(Some(devices(host, &own.rules)));
    Ok(resources)
}

/// Limits of a container; those that are not set are left out.
pub(crate) fn limits(
    limits: &Resources,
    host: &HostOptions,
    kernel: KernelLimits,
) -> Result<LinuxResources> {
    let (mut limits, host) = (*limits, &mut host.clone());
    // `info` has the warnings.
    kernel.missing.discard(&mut limits, host);
    let mut block_io = LinuxBlockIo::default();
    block_io.set_weight(non_empty(host.block_weight));
    let mut resources = LinuxResources::default();
    resources
        .set_memory(non_empty(memory(limits.memory_bytes, host, kernel)?))
        .set_cpu(non_empty(cpu(limits.nano_cpus, host)?))
        .set_block_io(non_empty(block_io))
        .set_pids(non_empty(pids(whole("pids", limits.pids.into())?)));
    Ok(resources)
}

fn pids(limit: i64) -> LinuxPids {
    *LinuxPids::default().set_limit(limit)
}

/// Rules for devices: those of every container, then its own. A privileged one may use all.
fn devices(host: &HostOptions, own: &[LinuxDeviceCgroup]) -> Vec<LinuxDeviceCgroup> {
    use LinuxDeviceType::{B, C};
    let all = |allow| {
        let mut rule = LinuxDeviceCgroup::default();
        rule.set_allow(allow).set_access(Some("rwm".into()));
        rule
    };
    let mut devices = vec![
        all(false),
        allow_device(C, None, None, "m"),
        allow_device(B, None, None, "m"),
    ];
    for (major, minor) in [
        (1, 3),
        (1, 5),
        (1, 7),
        (1, 8),
        (1, 9),
        (5, 0),
        (5, 1),
        (5, 2),
    ] {
        devices.push(allow_device(C, Some(major), Some(minor), "rwm"));
    }
    devices.push(allow_device(C, Some(136), None, "rwm"));
    if host.privileged {
        devices.push(all(true));
    } else {
        devices.extend(own.iter().cloned());
    }
    devices
}

fn whole(what: &str, value: u128) -> Result<i64> {
    i64::try_from(value).map_err(|_| Error::Invalid(format!("{what} limit: {value} is too large")))
}

fn memory(bytes: u64, host: &HostOptions, kernel: KernelLimits) -> Result<LinuxMemory> {
    let mut memory = LinuxMemory::default();
    if bytes > 0 {
        let limit = whole("memory", bytes.into())?;
        memory.set_limit(Some(limit));
        if !kernel.missing.swap {
            // Docker's default: as much swap as memory. The runtime expects the sum.
            let swap = match host.memory_swap {
                0 => limit.saturating_mul(2),
                sum => sum,
            };
            memory.set_swap(Some(swap));
        }
    }
    let reserved = whole("memory reservation", host.memory_reservation.into())?;
    memory
        .set_reservation(non_empty(reserved))
        .set_swappiness(host.memory_swappiness)
        .set_disable_oom_killer(non_empty(host.is_oom_killer_disabled));
    Ok(memory)
}

/// Quota for a number of billionths of a CPU.
fn quota(nano_cpus: u64) -> Result<i64> {
    let quota = u128::from(nano_cpus) * u128::from(CPU_PERIOD) / WHOLE_CPU;
    // Smallest quota of the kernel.
    whole("CPU", quota.max(1_000))
}

fn cpu(nano_cpus: u64, host: &HostOptions) -> Result<LinuxCpu> {
    let (quota, period) = match nano_cpus {
        0 => (host.cpu_quota.max(0), host.cpu_period),
        _ => (quota(nano_cpus)?, CPU_PERIOD),
    };
    let mut cpu = LinuxCpu::default();
    cpu.set_quota(non_empty(quota))
        .set_period(non_empty(period))
        .set_shares(non_empty(host.cpu_shares).map(|shares| shares.clamp(SHARES.0, SHARES.1)))
        .set_cpus(non_empty(host.cpuset_cpus.clone()))
        .set_mems(non_empty(host.cpuset_mems.clone()));
    Ok(cpu)
}

/// Enters changed resources into those of a container's spec.
pub(super) fn merge(current: &mut Value, changes: &LinuxResources) -> Result<()> {
    // The limits that a change can lift.
    if let Some(current) = current.as_object_mut() {
        current.remove("pids");
    }
    if let Some(cpu) = current.get_mut("cpu").and_then(Value::as_object_mut) {
        cpu.remove("quota");
    }
    let changes = serde_json::to_value(changes).map_err(invalid)?;
    for (name, group) in changes.as_object().into_iter().flatten() {
        for (key, value) in group.as_object().into_iter().flatten() {
            current[name.as_str()][key.as_str()] = value.clone();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process_spec::tests::{request, standalone};
    use serde_json::json;
    use std::sync::Arc;
    use wsw_api::spec::ContainerSpec;

    fn encoded(request: &TaskRequest, kernel: KernelLimits) -> Value {
        json!(build(request, kernel, &Devices::default()).unwrap())
    }

    fn without(missing: MissingLimits) -> KernelLimits {
        KernelLimits {
            missing,
            ..KernelLimits::default()
        }
    }

    #[test]
    fn memory_limit_allows_the_same_amount_of_swap() {
        let mut request = request(ContainerSpec::default());
        Arc::make_mut(&mut request.spec)
            .resources
            .limits
            .memory_bytes = 100 << 20;
        assert_eq!(
            encoded(&request, KernelLimits::default())["memory"],
            json!({"limit": 100 << 20, "swap": 200 << 20})
        );
        let no_swap = without(MissingLimits {
            swap: true,
            ..MissingLimits::default()
        });
        assert_eq!(
            encoded(&request, no_swap)["memory"],
            json!({"limit": 100 << 20}),
            "a kernel that cannot refuses the container"
        );
    }

    #[test]
    fn standalone_limits_follow_the_kernels_abilities() {
        let host = HostOptions {
            cpu_quota: 50_000,
            cpu_shares: 512,
            cpuset_cpus: "0-1".into(),
            memory_reservation: 5,
            memory_swappiness: Some(0),
            is_oom_killer_disabled: true,
            block_weight: 300,
            ..HostOptions::default()
        };
        let request = standalone(ContainerSpec::default(), host);
        let resources = encoded(&request, KernelLimits::default());
        assert_eq!(
            resources["cpu"],
            json!({"quota": 50_000, "shares": 512, "cpus": "0-1"})
        );
        assert_eq!(
            resources["memory"],
            json!({"reservation": 5, "swappiness": 0, "disableOOMKiller": true})
        );
        assert_eq!(resources["blockIO"], json!({"weight": 300}));
        let version_2 = without(MissingLimits {
            memory_tuning: true,
            block_weight: true,
            ..MissingLimits::default()
        });
        let resources = encoded(&request, version_2);
        assert_eq!(resources["memory"], json!({"reservation": 5}));
        assert_eq!(resources.get("blockIO"), None);
    }

    #[test]
    fn runtimes_get_no_negative_quota_and_no_shares_out_of_range() {
        let mut current = json!({"cpu": {"quota": 30_000, "period": 50_000}});
        let host = HostOptions {
            cpu_quota: -1,
            cpu_shares: 1,
            ..HostOptions::default()
        };
        let changes = limits(&Resources::default(), &host, KernelLimits::default()).unwrap();
        merge(&mut current, &changes).unwrap();
        assert_eq!(current, json!({"cpu": {"period": 50_000, "shares": 2}}));
    }

    #[test]
    fn update_lifts_the_limit_of_processes() {
        let mut current = json!({"memory": {"limit": 100, "swap": 200}, "pids": {"limit": 5}});
        let own = Resources {
            nano_cpus: 500_000_000,
            memory_bytes: 150,
            pids: 0,
        };
        let changes = limits(&own, &HostOptions::default(), KernelLimits::default()).unwrap();
        merge(&mut current, &changes).unwrap();
        assert_eq!(
            current,
            json!({
                "memory": {"limit": 150, "swap": 300},
                "cpu": {"quota": 50_000, "period": 100_000},
            })
        );
    }
}
