//! Limits and devices of a container's control group, by Docker's rules.
//!
//! Owns: their form in the runtime spec, for a new container and for a change of a running one. Pure.
//! Never: writes to a control group (the runtime does).

use crate::executor::TaskRequest;
use crate::oci::devices::WEIGHTS;
use serde_json::{Map, Value, json};
use wsw_api::cgroup::MissingLimits;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::Resources;
use wsw_api::standalone::HostOptions;

/// Docker's period of a CPU limit, in microseconds.
const CPU_PERIOD: u64 = 100_000;
const WHOLE_CPU: u128 = 1_000_000_000;
/// Value of the runtime spec for "no limit".
const UNLIMITED: i64 = -1;

/// Limits that the node's kernel supports. The runtime fails on others, Docker ignores them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KernelLimits {
    /// The unified hierarchy has the controllers.
    pub cgroup2: bool,
    pub missing: MissingLimits,
}

impl KernelLimits {
    /// Returns true if the kernel has a limit for block devices. `name` is that of the runtime spec.
    pub(crate) fn has_device_limit(&self, name: &str) -> bool {
        if name == WEIGHTS {
            !self.missing.block_weight
        } else {
            !self.missing.block_rates
        }
    }
}

/// Resources of a new container. `rules` are those of its additional devices.
pub(crate) fn of(request: &TaskRequest, kernel: KernelLimits, rules: &[Value]) -> Result<Value> {
    let none = HostOptions::default();
    let host = request.host().unwrap_or(&none);
    let mut resources = limits(&request.spec.resources.limits, host, kernel)?;
    resources["devices"] = devices(host, rules).into();
    Ok(resources)
}

/// Limits of a container; those that are not set are left out.
fn limits(limits: &Resources, host: &HostOptions, kernel: KernelLimits) -> Result<Value> {
    let (mut limits, host) = (*limits, &mut host.clone());
    // `info` has the warnings.
    kernel.missing.discard(&mut limits, host);
    let groups = [
        ("memory", memory(limits.memory_bytes, host, kernel)?),
        ("cpu", cpu(limits.nano_cpus, host)?),
        ("blockIO", block_io(host.block_weight)),
    ];
    let mut resources = json!({});
    for (name, group) in groups {
        if !group.is_empty() {
            resources[name] = group.into();
        }
    }
    if limits.pids > 0 {
        resources["pids"] = json!({"limit": whole("pids", limits.pids.into())?});
    }
    Ok(resources)
}

/// Limits for a change of a running container, whose settings have changed already.
pub(crate) fn changed(own: &Resources, host: &HostOptions, kernel: KernelLimits) -> Result<Value> {
    let mut resources = limits(own, host, kernel)?;
    if own.pids == 0 && !kernel.missing.pids {
        // Left out, it would stay as it is.
        resources["pids"] = json!({"limit": UNLIMITED});
    }
    Ok(resources)
}

/// Rules for devices: those of every container, then its own. A privileged one may use all.
fn devices(host: &HostOptions, own: &[Value]) -> Vec<Value> {
    let device = |kind: &str, major: Option<u32>, minor: Option<u32>, access: &str| json!({"allow": true, "type": kind, "major": major, "minor": minor, "access": access});
    let mut devices = vec![
        json!({"allow": false, "access": "rwm"}),
        device("c", None, None, "m"),
        device("b", None, None, "m"),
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
        devices.push(device("c", Some(major), Some(minor), "rwm"));
    }
    devices.push(device("c", Some(136), None, "rwm"));
    if host.privileged {
        devices.push(json!({"allow": true, "access": "rwm"}));
    } else {
        devices.extend(own.iter().cloned());
    }
    devices
}

fn whole(what: &str, value: u128) -> Result<i64> {
    i64::try_from(value).map_err(|_| Error::Invalid(format!("{what} limit: {value} is too large")))
}

fn memory(bytes: u64, host: &HostOptions, kernel: KernelLimits) -> Result<Map<String, Value>> {
    let mut memory = Map::new();
    if bytes > 0 {
        let limit = whole("memory", bytes.into())?;
        memory.insert("limit".into(), limit.into());
        if !kernel.missing.swap {
            // Docker's default: as much swap as memory. The runtime expects the sum.
            let swap = match host.memory_swap {
                0 => limit.saturating_mul(2),
                sum => sum,
            };
            memory.insert("swap".into(), swap.into());
        }
    }
    if host.memory_reservation > 0 {
        let reserved = whole("memory reservation", host.memory_reservation.into())?;
        memory.insert("reservation".into(), reserved.into());
    }
    if let Some(swappiness) = host.memory_swappiness {
        memory.insert("swappiness".into(), swappiness.into());
    }
    if host.is_oom_killer_disabled {
        memory.insert("disableOOMKiller".into(), true.into());
    }
    Ok(memory)
}

/// Quota for a number of billionths of a CPU.
fn quota(nano_cpus: u64) -> Result<i64> {
    let quota = u128::from(nano_cpus) * u128::from(CPU_PERIOD) / WHOLE_CPU;
    // Smallest quota of the kernel.
    whole("CPU", quota.max(1_000))
}

fn cpu(nano_cpus: u64, host: &HostOptions) -> Result<Map<String, Value>> {
    let mut cpu = Map::new();
    if nano_cpus > 0 {
        cpu.insert("quota".into(), quota(nano_cpus)?.into());
        cpu.insert("period".into(), CPU_PERIOD.into());
    } else {
        if host.cpu_quota != 0 {
            cpu.insert("quota".into(), host.cpu_quota.into());
        }
        if host.cpu_period > 0 {
            cpu.insert("period".into(), host.cpu_period.into());
        }
    }
    if host.cpu_shares > 0 {
        cpu.insert("shares".into(), host.cpu_shares.into());
    }
    for (name, set) in [("cpus", &host.cpuset_cpus), ("mems", &host.cpuset_mems)] {
        if !set.is_empty() {
            cpu.insert(name.into(), set.as_str().into());
        }
    }
    Ok(cpu)
}

fn block_io(weight: u16) -> Map<String, Value> {
    let mut block_io = Map::new();
    if weight > 0 {
        block_io.insert("weight".into(), weight.into());
    }
    block_io
}

/// Enters changed resources into those of a container's spec.
pub(crate) fn merge(current: &mut Value, changes: &Value) {
    for (name, group) in changes.as_object().into_iter().flatten() {
        for (key, value) in group.as_object().into_iter().flatten() {
            current[name.as_str()][key.as_str()] = value.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process_spec::tests::{request, standalone};
    use std::sync::Arc;
    use wsw_api::spec::ContainerSpec;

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
            of(&request, KernelLimits::default(), &[]).unwrap()["memory"],
            json!({"limit": 100 << 20, "swap": 200 << 20})
        );
        let no_swap = without(MissingLimits {
            swap: true,
            ..MissingLimits::default()
        });
        assert_eq!(
            of(&request, no_swap, &[]).unwrap()["memory"],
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
        let resources = of(&request, KernelLimits::default(), &[]).unwrap();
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
        let resources = of(&request, version_2, &[]).unwrap();
        assert_eq!(resources["memory"], json!({"reservation": 5}));
        assert_eq!(resources.get("blockIO"), None);
    }

    #[test]
    fn update_lifts_the_limit_of_processes() {
        let mut current = json!({"memory": {"limit": 100, "swap": 200}, "pids": {"limit": 5}});
        let own = Resources {
            nano_cpus: 500_000_000,
            memory_bytes: 150,
            pids: 0,
        };
        let changes = changed(&own, &HostOptions::default(), KernelLimits::default()).unwrap();
        assert_eq!(changes["pids"], json!({"limit": -1}));
        merge(&mut current, &changes);
        assert_eq!(
            current,
            json!({
                "memory": {"limit": 150, "swap": 300},
                "cpu": {"quota": 50_000, "period": 100_000},
                "pids": {"limit": -1},
            })
        );
    }
}
