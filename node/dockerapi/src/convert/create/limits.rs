//! Resource limits and restart policy of a container, for its creation and for later changes.
//!
//! Owns: moby's checks and errors. Zero means "not set" in requests.

use crate::convert::{refuse_unsupported, unsupported};
use wsw_api::spec::{ResourceRequirements, Resources};
use wsw_api::standalone::{
    DeviceLimit, DeviceLimitKind, HostOptions, ResourceUpdate, RestartPolicy,
};
use wsw_api::{Error, Result};
use wsw_engine_types::create as api;

/// Smallest memory limit.
const MIN_MEMORY: i64 = 6 << 20;
/// Billionths of a CPU per CPU.
const NANOS: u64 = 1_000_000_000;
/// Limits of `CpuPeriod` in microseconds; the kernel's.
const PERIODS: std::ops::RangeInclusive<i64> = 1_000..=1_000_000;
/// Smallest `CpuQuota` in microseconds.
const MIN_QUOTA: i64 = 1_000;
/// Limits of `BlkioWeight`; the kernel's.
const WEIGHTS: std::ops::RangeInclusive<u16> = 10..=1_000;
/// Largest `MemorySwappiness`.
const MAX_SWAPPINESS: i64 = 100;

fn invalid<T>(text: impl Into<String>) -> Result<T> {
    Err(Error::invalid(text))
}

/// Refuses limits that wsw does not have, if they are set.
fn refuse_missing(host: &api::HostConfig) -> Result<()> {
    for (name, value) in [
        ("CpuRealtimePeriod", &host.cpu_realtime_period),
        ("CpuRealtimeRuntime", &host.cpu_realtime_runtime),
        ("KernelMemoryTCP", &host.kernel_memory_tcp),
        ("CpuCount", &host.cpu_count),
        ("CpuPercent", &host.cpu_percent),
        ("IOMaximumIOps", &host.io_operations),
        ("IOMaximumBandwidth", &host.io_bandwidth),
    ] {
        refuse_unsupported(&format!("HostConfig.{name}"), value)?;
    }
    Ok(())
}

/// Converts the limits for single block devices.
fn device_limits(host: &api::HostConfig) -> Vec<DeviceLimit> {
    let weights = host.block_weight_device.iter().flatten();
    let weights = weights.map(|device| DeviceLimit {
        path: device.path.clone().unwrap_or_default(),
        kind: DeviceLimitKind::Weight,
        value: device.weight.unwrap_or_default().into(),
    });
    let rates = [
        (&host.block_read_bytes, DeviceLimitKind::ReadBytes),
        (&host.block_write_bytes, DeviceLimitKind::WrittenBytes),
        (&host.block_reads, DeviceLimitKind::Reads),
        (&host.block_writes, DeviceLimitKind::Writes),
    ];
    let rates = rates.into_iter().flat_map(|(devices, kind)| {
        let devices = devices.iter().flatten();
        devices.map(move |device| DeviceLimit {
            path: device.path.clone().unwrap_or_default(),
            kind,
            value: device.rate.unwrap_or_default(),
        })
    });
    let all = weights.chain(rates);
    all.filter(|limit| limit.value > 0).collect()
}

/// Checks the limits of a node with so many CPUs.
fn check(host: &api::HostConfig, cpus: u64) -> Result<()> {
    refuse_missing(host)?;
    let set = |value: Option<i64>| value.filter(|value| *value != 0);
    let (memory, swap) = (set(host.memory), set(host.memory_swap));
    let reservation = set(host.memory_reservation);
    if memory.is_some_and(|memory| memory < MIN_MEMORY) {
        return invalid("Minimum memory limit allowed is 6MB");
    }
    if reservation.is_some_and(|reservation| reservation < MIN_MEMORY) {
        return invalid("Minimum memory reservation allowed is 6MB");
    }
    if let (Some(memory), Some(reservation)) = (memory, reservation)
        && memory < reservation
    {
        return invalid(
            "Minimum memory limit can not be less than memory reservation limit, see usage",
        );
    }
    match swap {
        Some(swap) if swap < -1 => return invalid("HostConfig.MemorySwap: must be -1 or more"),
        Some(swap) if swap > 0 && memory.is_some_and(|memory| swap < memory) => {
            return invalid(
                "Minimum memoryswap limit should be larger than memory limit, see usage",
            );
        }
        _ => {}
    }
    if host
        .memory_swappiness
        .is_some_and(|value| !(-1..=MAX_SWAPPINESS).contains(&value))
    {
        return invalid(format!(
            "Invalid value: {}, valid memory swappiness range is 0-100",
            host.memory_swappiness.unwrap_or_default()
        ));
    }
    check_cpu(host, cpus)?;
    let weight = host.block_weight.unwrap_or_default();
    if weight != 0 && !WEIGHTS.contains(&weight) {
        return invalid("Range of blkio weight is from 10 to 1000");
    }
    Ok(())
}

fn check_cpu(host: &api::HostConfig, cpus: u64) -> Result<()> {
    let set = |value: Option<i64>| value.filter(|value| *value != 0);
    let (period, quota) = (set(host.cpu_period), set(host.cpu_quota));
    if let Some(shares) = host.cpu_shares.filter(|shares| *shares < 0) {
        return invalid(format!(
            "invalid CPU shares ({shares}): value must be a positive integer"
        ));
    }
    if let Some(nanos) = set(host.nano_cpus) {
        if period.is_some() {
            return invalid("Conflicting options: Nano CPUs and CPU Period cannot both be set");
        }
        if quota.is_some() {
            return invalid("Conflicting options: Nano CPUs and CPU Quota cannot both be set");
        }
        let most = cpus.saturating_mul(NANOS);
        if !u64::try_from(nanos).is_ok_and(|nanos| nanos <= most) {
            return invalid(format!(
                "range of CPUs is from 0.01 to {cpus}.00, as there are only {cpus} CPUs available"
            ));
        }
    }
    if period.is_some_and(|period| !PERIODS.contains(&period)) {
        return invalid(
            "CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)",
        );
    }
    // A negative quota means none.
    if quota.is_some_and(|quota| (1..MIN_QUOTA).contains(&quota)) {
        return invalid("CPU cfs quota can not be less than 1ms (i.e. 1000)");
    }
    Ok(())
}

/// Returns a checked amount; negative ones mean none.
fn amount(value: Option<i64>) -> u64 {
    u64::try_from(value.unwrap_or_default()).unwrap_or_default()
}

/// Converts the limits of a new container. Those that services do not have go into `options`.
pub fn read(
    host: &api::HostConfig,
    cpus: u64,
    options: &mut HostOptions,
) -> Result<ResourceRequirements> {
    check(host, cpus)?;
    if host.memory_swap.is_some_and(|swap| swap > 0) && amount(host.memory) == 0 {
        return invalid(
            "You should always set the Memory limit when using Memoryswap limit, see usage",
        );
    }
    options.memory_swap = host.memory_swap.unwrap_or_default();
    options.memory_reservation = amount(host.memory_reservation);
    // -1, which old clients send, means the kernel's own value.
    options.memory_swappiness = host
        .memory_swappiness
        .and_then(|value| u64::try_from(value).ok());
    options.is_oom_killer_disabled = host.oom_kill_disable.unwrap_or_default();
    options.cpu_shares = amount(host.cpu_shares);
    options.cpu_quota = host.cpu_quota.unwrap_or_default();
    options.cpu_period = amount(host.cpu_period);
    options.cpuset_cpus = host.cpuset_cpus.clone().unwrap_or_default();
    options.cpuset_mems = host.cpuset_mems.clone().unwrap_or_default();
    options.block_weight = host.block_weight.unwrap_or_default();
    options.device_limits = device_limits(host);
    Ok(ResourceRequirements {
        limits: Resources {
            nano_cpus: amount(host.nano_cpus),
            memory_bytes: amount(host.memory),
            pids: amount(host.pids),
        },
        ..ResourceRequirements::default()
    })
}

/// Converts the body of `POST /containers/{id}/update`: an unset limit stays as it is.
pub fn update(host: &api::HostConfig, cpus: u64) -> Result<ResourceUpdate> {
    check(host, cpus)?;
    if !device_limits(host).is_empty() {
        return Err(unsupported(
            "limits for single block devices of an existing container",
        ));
    }
    let set = |value: Option<i64>| value.filter(|value| *value != 0);
    let some = |value: Option<i64>| set(value).map(|value| amount(Some(value)));
    let text = |value: &Option<String>| value.clone().filter(|text| !text.is_empty());
    let policy = host.restart.as_ref();
    let policy = policy.filter(|policy| policy.name.as_ref().is_some_and(|name| !name.is_empty()));
    Ok(ResourceUpdate {
        restart: policy.map(|policy| restart(Some(policy))).transpose()?,
        memory_bytes: some(host.memory),
        memory_swap: set(host.memory_swap),
        memory_reservation: some(host.memory_reservation),
        nano_cpus: some(host.nano_cpus),
        cpu_shares: some(host.cpu_shares),
        cpu_quota: set(host.cpu_quota),
        cpu_period: some(host.cpu_period),
        cpuset_cpus: text(&host.cpuset_cpus),
        cpuset_mems: text(&host.cpuset_mems),
        pids: host.pids,
        block_weight: host.block_weight.filter(|weight| *weight != 0),
    })
}

/// Converts the restart policy.
pub fn restart(policy: Option<&api::RestartPolicy>) -> Result<RestartPolicy> {
    let Some(policy) = policy else {
        return Ok(RestartPolicy::No);
    };
    let retries = policy.retries.unwrap_or_default();
    let parsed = match policy.name.as_deref().unwrap_or_default() {
        // Old clients send a count without a name, which means nothing.
        "" => return Ok(RestartPolicy::No),
        "no" => RestartPolicy::No,
        "always" => RestartPolicy::Always,
        "unless-stopped" => RestartPolicy::UnlessStopped,
        "on-failure" => {
            let most = u32::try_from(retries).map_err(|_| {
                let why = if retries < 0 {
                    "cannot be negative"
                } else {
                    "is too large"
                };
                Error::invalid(format!("invalid restart policy: maximum retry count {why}"))
            })?;
            return Ok(RestartPolicy::OnFailure(most));
        }
        other => {
            return invalid(format!(
                "invalid restart policy: unknown policy '{other}'; use one of 'no', 'always', 'on-failure', or 'unless-stopped'"
            ));
        }
    };
    if retries == 0 {
        return Ok(parsed);
    }
    let more = if retries < 0 {
        " and cannot be negative"
    } else {
        ""
    };
    invalid(format!(
        "invalid restart policy: maximum retry count can only be used with 'on-failure'{more}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(json: &str) -> api::HostConfig {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn reads_what_the_client_always_sends() {
        let mut options = HostOptions::default();
        let sent = host(
            r#"{"Memory":0,"MemorySwap":0,"MemorySwappiness":-1,"PidsLimit":null,"OomKillDisable":false,
                "BlkioWeightDevice":[],"BlkioDeviceReadBps":null,"CpuCount":0,"CpusetCpus":""}"#,
        );
        let limits = read(&sent, 2, &mut options).unwrap();
        assert_eq!(limits, ResourceRequirements::default());
        assert_eq!(options, HostOptions::default());
        assert_eq!(update(&sent, 2).unwrap(), ResourceUpdate::default());
    }

    #[test]
    fn refuses_invalid_limits_with_mobys_errors() {
        for (json, expected) in [
            (r#"{"Memory":1024}"#, "Minimum memory limit allowed is 6MB"),
            (
                r#"{"Memory":104857600,"MemorySwap":52428800}"#,
                "Minimum memoryswap limit should be larger than memory limit",
            ),
            (
                r#"{"MemorySwap":52428800}"#,
                "always set the Memory limit when using Memoryswap limit",
            ),
            (
                r#"{"NanoCpus":3000000000}"#,
                "range of CPUs is from 0.01 to 2.00",
            ),
            (
                r#"{"NanoCpus":1,"CpuQuota":5000}"#,
                "Conflicting options: Nano CPUs and CPU Quota",
            ),
            (
                r#"{"CpuRealtimePeriod":1000}"#,
                "HostConfig.CpuRealtimePeriod: not supported",
            ),
        ] {
            let error = read(&host(json), 2, &mut HostOptions::default()).unwrap_err();
            assert!(
                error.message.contains(expected),
                "{json}: {}",
                error.message
            );
        }
    }

    #[test]
    fn reads_limits_of_block_devices() {
        let sent = host(
            r#"{"BlkioWeightDevice":[{"Path":"/dev/sda","Weight":300}],
                "BlkioDeviceReadBps":[{"Path":"/dev/sda","Rate":0}],
                "BlkioDeviceWriteIOps":[{"Path":"/dev/sdb","Rate":20}]}"#,
        );
        let mut options = HostOptions::default();
        read(&sent, 2, &mut options).unwrap();
        let limit = |path: &str, kind, value| DeviceLimit {
            path: path.into(),
            kind,
            value,
        };
        let expected = [
            limit("/dev/sda", DeviceLimitKind::Weight, 300),
            limit("/dev/sdb", DeviceLimitKind::Writes, 20),
        ];
        assert_eq!(options.device_limits, expected);
        assert!(update(&sent, 2).is_err());
    }

    #[test]
    fn restart_policies_follow_docker() {
        let read = |json: &str| restart(Some(&serde_json::from_str(json).unwrap()));
        assert_eq!(
            read(r#"{"Name":"on-failure","MaximumRetryCount":3}"#).unwrap(),
            RestartPolicy::OnFailure(3)
        );
        assert_eq!(
            read(r#"{"Name":"","MaximumRetryCount":5}"#).unwrap(),
            RestartPolicy::No
        );
        for (json, expected) in [
            (
                r#"{"Name":"always","MaximumRetryCount":1}"#,
                "can only be used with 'on-failure'",
            ),
            (
                r#"{"Name":"on-failure","MaximumRetryCount":-1}"#,
                "cannot be negative",
            ),
            (r#"{"Name":"sometimes"}"#, "unknown policy 'sometimes'"),
        ] {
            assert!(read(json).unwrap_err().message.contains(expected), "{json}");
        }
    }
}
