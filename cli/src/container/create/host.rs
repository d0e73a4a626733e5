//! Settings of a container that belong to the node: `HostConfig` in the API.

use serde_json::{Value, json};

use super::{
    devices,
    fields::Fields,
    security,
    volumes::{self, Volumes},
};
use crate::{
    args::{Matches, ulimit, values::pairs},
    request::part,
    service::{capabilities, mounts},
    terminal,
};

/// Texts that are sent as they are.
const TEXTS: &[(&str, &str)] = &[
    ("ContainerIDFile", "cidfile"),
    ("VolumeDriver", "volume-driver"),
    ("CgroupParent", "cgroup-parent"),
    ("CpusetCpus", "cpuset-cpus"),
    ("CpusetMems", "cpuset-mems"),
    ("IpcMode", "ipc"),
    ("Isolation", "isolation"),
    ("Runtime", "runtime"),
];
const SWITCHES: &[(&str, &str)] = &[
    ("AutoRemove", "rm"),
    ("Privileged", "privileged"),
    ("PublishAllPorts", "publish-all"),
    ("ReadonlyRootfs", "read-only"),
    ("OomKillDisable", "oom-kill-disable"),
];
const LISTS: &[(&str, &str)] = &[
    ("VolumesFrom", "volumes-from"),
    ("Dns", "dns"),
    ("DnsSearch", "dns-search"),
    ("GroupAdd", "group-add"),
    ("Links", "link"),
    ("DeviceCgroupRules", "device-cgroup-rule"),
];
const CAPABILITIES: &[(&str, &str)] = &[("CapAdd", "cap-add"), ("CapDrop", "cap-drop")];
/// Namespaces with the values that docker's client accepts; `container:` needs a name behind it.
const MODES: &[(&str, &str, &str, &[&str])] = &[
    ("PidMode", "pid", "PID", &["host", "container:"]),
    ("UTSMode", "uts", "UTS", &["host"]),
    ("UsernsMode", "userns", "USER", &["host"]),
    ("CgroupnsMode", "cgroupns", "CGROUP", &["private", "host"]),
];
const SWAPPINESS: std::ops::RangeInclusive<i64> = -1..=100;

/// Builds `HostConfig` without networks and ports. `socket` is that of the daemon.
pub fn host(matches: &Matches, volumes: &Volumes, socket: Option<&str>) -> Result<Fields, String> {
    let mut host = Fields::default();
    for (name, flag) in TEXTS {
        host.set(name, matches.text_or(flag, ""));
    }
    for (name, flag) in SWITCHES {
        host.set(name, matches.on(flag));
    }
    for (name, flag) in LISTS {
        host.set(name, matches.list(flag));
    }
    for (name, flag) in CAPABILITIES {
        let names = capabilities::normal(matches.list(flag));
        host.set(name, names.into_iter().collect::<Vec<String>>());
    }
    for (name, flag, title, allowed) in MODES {
        host.set(name, mode(matches.text_or(flag, ""), flag, title, allowed)?);
    }
    let options = [matches.list("dns-option"), matches.list("dns-opt")].concat();
    host.set("DnsOptions", options);
    host.set("Binds", volumes.binds.as_slice());
    host.set("Tmpfs", json!(volumes::tmpfs(matches)));
    host.set("Mounts", mounted(matches, socket)?);
    host.set("ConsoleSize", terminal::console());
    let mut hosts = Vec::new();
    for text in matches.list("add-host") {
        hosts.push(crate::args::values::extra_host(text)?);
    }
    host.set("ExtraHosts", hosts);
    host.set("OomScoreAdj", matches.int("oom-score-adj").unwrap_or(0));
    host.set("ShmSize", matches.bytes("shm-size").unwrap_or(0));
    host.set("Sysctls", json!(pairs(matches.list("sysctl"))));
    host.set("Annotations", json!(pairs(matches.list("annotation"))));
    if matches.changed("init") {
        host.always("Init", matches.on("init"));
    }
    let security = security::security(matches.list("security-opt"))?;
    host.set("SecurityOpt", security.options);
    if security.hidden_paths.is_array() {
        host.always("MaskedPaths", security.hidden_paths.clone());
        host.always("ReadonlyPaths", security.hidden_paths);
    }
    host.set("LogConfig", log(matches)?);
    let storage = matches.list("storage-opt");
    if storage.iter().any(|option| !option.contains('=')) {
        return Err("invalid storage option".into());
    }
    host.set("StorageOpt", json!(pairs(storage)));
    let restart = restart(matches.text_or("restart", "no"))?;
    if matches.on("rm") && !["", "no"].contains(&restart["Name"].as_str().unwrap_or_default()) {
        return Err("conflicting options: cannot specify both --restart and --rm".into());
    }
    host.set("RestartPolicy", restart);
    let devices = devices::devices(matches)?;
    host.set("Devices", devices.mapped);
    host.set("DeviceRequests", devices.requested);
    limits(&mut host, matches)?;
    Ok(host)
}

/// Adds the limits that `run` and `create` share with `update`, and those of block devices.
fn limits(host: &mut Fields, matches: &Matches) -> Result<(), String> {
    resources(host, matches);
    let swappiness = matches.int("memory-swappiness").unwrap_or(-1);
    if !SWAPPINESS.contains(&swappiness) {
        return Err(format!(
            "invalid value: {swappiness}. Valid memory swappiness range is 0-100"
        ));
    }
    host.always("MemorySwappiness", swappiness);
    host.set("PidsLimit", matches.int("pids-limit").unwrap_or(0));
    let mut ulimits = Vec::new();
    for text in matches.list("ulimit") {
        ulimits.push(part(&ulimit::parse(text)?));
    }
    host.set("Ulimits", ulimits);
    for (name, flag, key) in [
        ("BlkioWeightDevice", "blkio-weight-device", "Weight"),
        ("BlkioDeviceReadBps", "device-read-bps", "Rate"),
        ("BlkioDeviceWriteBps", "device-write-bps", "Rate"),
        ("BlkioDeviceReadIOps", "device-read-iops", "Rate"),
        ("BlkioDeviceWriteIOps", "device-write-iops", "Rate"),
    ] {
        host.set(name, devices::limits(matches, flag, key));
    }
    Ok(())
}

/// Adds CPU time, memory and the weight of a container, as `update` changes them, too.
pub fn resources(host: &mut Fields, matches: &Matches) {
    for (name, flag) in [
        ("BlkioWeight", "blkio-weight"),
        ("CpuPeriod", "cpu-period"),
        ("CpuQuota", "cpu-quota"),
        ("CpuRealtimePeriod", "cpu-rt-period"),
        ("CpuRealtimeRuntime", "cpu-rt-runtime"),
        ("CpuShares", "cpu-shares"),
    ] {
        host.set(name, matches.int(flag).unwrap_or(0));
    }
    for (name, flag) in [
        ("Memory", "memory"),
        ("MemoryReservation", "memory-reservation"),
    ] {
        host.set(name, matches.bytes(flag).unwrap_or(0));
    }
    host.set("MemorySwap", matches.swap());
    host.set("NanoCpus", matches.cpus("cpus").unwrap_or(0));
}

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

fn mounted(matches: &Matches, socket: Option<&str>) -> Result<Vec<Value>, String> {
    let mut all = Vec::new();
    for text in matches.list("mount") {
        all.push(part(&mounts::parse(text)?));
    }
    if matches.on("use-api-socket") {
        let source =
            socket.ok_or("flag --use-api-socket can't be used with a daemon over the network")?;
        all.push(json!({"Type": "bind", "Source": source, "Target": "/var/run/docker.sock"}));
    }
    Ok(all)
}

fn log(matches: &Matches) -> Result<Fields, String> {
    let (driver, options) = (matches.text_or("log-driver", ""), matches.list("log-opt"));
    if driver == "none" && !options.is_empty() {
        return Err(format!("invalid logging opts for driver {driver}"));
    }
    let mut log = Fields::default();
    log.set("Type", driver);
    log.set("Config", json!(pairs(options)));
    Ok(log)
}

/// Parses `on-failure:3`.
pub fn restart(text: &str) -> Result<Value, String> {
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
    Ok(json!({"Name": name, "MaximumRetryCount": count}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_restart_policies_and_modes() {
        assert_eq!(
            restart("on-failure:3"),
            Ok(json!({"Name": "on-failure", "MaximumRetryCount": 3}))
        );
        assert!(restart("on-failure:x").is_err() && restart(":3").is_err());
        let pid = |text: &str| mode(text, "pid", "PID", &["host", "container:"]);
        assert_eq!(pid("container:a"), Ok("container:a".into()));
        for text in ["x", "container:", "hosts"] {
            assert_eq!(pid(text).unwrap_err(), "--pid: invalid PID mode");
        }
    }
}
