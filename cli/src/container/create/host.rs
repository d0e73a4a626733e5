//! Settings of a container that belong to the node: `HostConfig` in the API.

use wsw_engine_types::{
    create::{HostConfig, LogConfig, RestartPolicy, Words},
    mount::Mount,
};

use super::{devices, security, volumes};
use crate::{
    args::{
        Matches, ulimit,
        values::{extra_host, pairs},
    },
    request::set,
    spec::{capabilities, mounts},
    terminal,
};

const SWAPPINESS: std::ops::RangeInclusive<i64> = -1..=100;

/// Builds `HostConfig` without binds, networks and ports. `socket` is that of the daemon.
pub fn host(matches: &Matches, socket: Option<&str>) -> Result<HostConfig, String> {
    let text = |flag| set(matches.text_or(flag, "").to_owned());
    let list = |flag| set(matches.list(flag).to_vec());
    let capabilities = |flag| Words(Vec::from_iter(capabilities::normal(matches.list(flag))));
    let mode =
        |flag, title, allowed: &[&str]| mode(matches.text_or(flag, ""), flag, title, allowed);
    let mut host = HostConfig {
        container_id_file: text("cidfile"),
        volume_driver: text("volume-driver"),
        cgroup_parent: text("cgroup-parent"),
        ipc: text("ipc"),
        isolation: text("isolation"),
        runtime: text("runtime"),
        auto_remove: set(matches.on("rm")),
        privileged: set(matches.on("privileged")),
        publish_all: set(matches.on("publish-all")),
        read_only: set(matches.on("read-only")),
        oom_kill_disable: set(matches.on("oom-kill-disable")),
        volumes_from: list("volumes-from"),
        dns: list("dns"),
        dns_search: list("dns-search"),
        dns_options: set([matches.list("dns-option"), matches.list("dns-opt")].concat()),
        groups: list("group-add"),
        links: list("link"),
        device_rules: list("device-cgroup-rule"),
        capability_add: set(capabilities("cap-add")),
        capability_drop: set(capabilities("cap-drop")),
        pid: set(mode("pid", "PID", &["host", "container:"])?),
        uts: set(mode("uts", "UTS", &["host"])?),
        user_namespace: set(mode("userns", "USER", &["host"])?),
        cgroup_namespace: set(mode("cgroupns", "CGROUP", &["private", "host"])?),
        tmpfs: set(volumes::tmpfs(matches)),
        mounts: set(mounted(matches, socket)?),
        console_size: Some(terminal::console()),
        hosts: set(parse_all(matches.list("add-host"), extra_host)?),
        oom_score_adj: matches.int("oom-score-adj").and_then(set),
        shm_size: matches.bytes("shm-size").and_then(set),
        sysctls: set(pairs(matches.list("sysctl"))),
        annotations: set(pairs(matches.list("annotation"))),
        init: matches.changed("init").then(|| matches.on("init")),
        ..resources(matches)
    };
    let security = security::security(matches.list("security-opt"))?;
    host.security = set(security.options);
    host.masked_paths = security.hidden_paths.clone();
    host.read_only_paths = security.hidden_paths;
    host.log = set(log(matches)?);
    let storage = matches.list("storage-opt");
    if storage.iter().any(|option| !option.contains('=')) {
        return Err("invalid storage option".into());
    }
    host.storage = set(pairs(storage));
    let restart = restart(matches.text_or("restart", "no"))?;
    if matches.on("rm") && !["", "no"].contains(&restart.name()) {
        return Err("conflicting options: cannot specify both --restart and --rm".into());
    }
    host.restart = Some(restart);
    let devices = devices::devices(matches)?;
    host.devices = set(devices.mapped);
    host.device_requests = set(devices.requested);
    with_limits(host, matches)
}

/// Adds the limits that are not among the [`resources`].
fn with_limits(host: HostConfig, matches: &Matches) -> Result<HostConfig, String> {
    let swappiness = matches.int("memory-swappiness").unwrap_or(-1);
    if !SWAPPINESS.contains(&swappiness) {
        return Err(format!(
            "invalid value: {swappiness}. Valid memory swappiness range is 0-100"
        ));
    }
    let rates = |flag| set(devices::rates(matches.list(flag)));
    Ok(HostConfig {
        memory_swappiness: Some(swappiness),
        pids: matches.int("pids-limit").and_then(set),
        ulimits: set(parse_all(matches.list("ulimit"), ulimit::parse)?),
        block_weight_device: set(devices::weights(matches.list("blkio-weight-device"))),
        block_read_bytes: rates("device-read-bps"),
        block_write_bytes: rates("device-write-bps"),
        block_reads: rates("device-read-iops"),
        block_writes: rates("device-write-iops"),
        ..host
    })
}

/// Converts the flags for CPUs, memory and the block I/O weight, which `update` has, too.
pub fn resources(matches: &Matches) -> HostConfig {
    let int = |flag| matches.int(flag).and_then(set);
    HostConfig {
        // The flag's check has accepted the range.
        block_weight: int("blkio-weight").and_then(|weight| weight.try_into().ok()),
        cpu_period: int("cpu-period"),
        cpu_quota: int("cpu-quota"),
        cpu_realtime_period: int("cpu-rt-period").map(Into::into),
        cpu_realtime_runtime: int("cpu-rt-runtime").map(Into::into),
        cpu_shares: int("cpu-shares"),
        cpuset_cpus: set(matches.text_or("cpuset-cpus", "").to_owned()),
        cpuset_mems: set(matches.text_or("cpuset-mems", "").to_owned()),
        nano_cpus: matches.cpus("cpus").and_then(set),
        memory: matches.bytes("memory").and_then(set),
        memory_reservation: matches.bytes("memory-reservation").and_then(set),
        memory_swap: set(matches.swap()),
        ..HostConfig::default()
    }
}

fn parse_all<T>(given: &[String], parse: fn(&str) -> Result<T, String>) -> Result<Vec<T>, String> {
    given.iter().map(|text| parse(text)).collect()
}

/// Checks a namespace's mode like docker's client; `container:` needs a name behind it.
fn mode(given: &str, flag: &str, title: &str, allowed: &[&str]) -> Result<String, String> {
    let is_allowed = given.is_empty()
        || allowed.iter().any(|one| match one.strip_suffix(':') {
            Some(_) => given.len() > one.len() && given.starts_with(one),
            None => given == *one,
        });
    if is_allowed {
        Ok(given.to_owned())
    } else {
        Err(format!("--{flag}: invalid {title} mode"))
    }
}

fn mounted(matches: &Matches, socket: Option<&str>) -> Result<Vec<Mount>, String> {
    let mut all = parse_all(matches.list("mount"), mounts::parse)?;
    if matches.on("use-api-socket") {
        let source =
            socket.ok_or("flag --use-api-socket can't be used with a daemon over the network")?;
        all.push(Mount {
            kind: Some("bind".into()),
            source: Some(source.into()),
            target: Some("/var/run/docker.sock".into()),
            ..Mount::default()
        });
    }
    Ok(all)
}

fn log(matches: &Matches) -> Result<LogConfig, String> {
    let (driver, options) = (matches.text_or("log-driver", ""), matches.list("log-opt"));
    if driver == "none" && !options.is_empty() {
        return Err(format!("invalid logging opts for driver {driver}"));
    }
    Ok(LogConfig {
        kind: set(driver.to_owned()),
        config: set(pairs(options)),
    })
}

/// Parses `on-failure:3`.
pub fn restart(text: &str) -> Result<RestartPolicy, String> {
    let (name, count) = text.split_once(':').unwrap_or((text, ""));
    if name.is_empty() && text.contains(':') {
        return Err("invalid restart policy format: no policy provided before colon".into());
    }
    let count: i64 = match count {
        "" => 0,
        count => count
            .parse()
            .map_err(|_| "invalid restart policy format: maximum retry count must be an integer")?,
    };
    Ok(RestartPolicy {
        name: Some(name.into()),
        retries: Some(count),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_restart_policies_and_modes() {
        let policy = restart("on-failure:3").unwrap();
        assert_eq!((policy.name(), policy.retries()), ("on-failure", 3));
        assert!(restart("on-failure:x").is_err() && restart(":3").is_err());
        let pid = |text: &str| mode(text, "pid", "PID", &["host", "container:"]);
        assert_eq!(pid("container:a"), Ok("container:a".into()));
        for text in ["x", "container:", "hosts"] {
            assert_eq!(pid(text).unwrap_err(), "--pid: invalid PID mode");
        }
    }
}
