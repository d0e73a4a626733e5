//! Namespaces, devices and other settings of the node that services do not have.
//!
//! Owns: moby's values for namespaces, and its error texts.

use super::Context;
use crate::convert::{non_negative, task::container_id};
use wsw_api::exec::Size;
use wsw_api::standalone::{Device, DeviceRequest, HostOptions, Namespace, device_rules};
use wsw_api::{Error, Result};
use wsw_engine_types::create as api;

const CONTAINER: &str = "container:";
const HOST: &str = "host";
/// Permissions of a device unless the user sets some.
const ALL: &str = "rwm";

/// Converts these settings.
pub fn read(host: &api::HostConfig, context: &Context<'_>) -> Result<HostOptions> {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    match host.isolation.as_deref() {
        None | Some("" | "default") => {}
        Some(other) => {
            return Err(Error::invalid(format!(
                "invalid isolation '{other}' on linux"
            )));
        }
    }
    if !text(&host.cgroup).is_empty() {
        return Err(Error::invalid(format!(
            "invalid value for --cgroup: {}",
            text(&host.cgroup)
        )));
    }
    let privileged = host.privileged.unwrap_or_default();
    // A privileged container sees everything, as in moby.
    let paths = |given: &Option<Vec<String>>| match given {
        None if privileged => Some(Vec::new()),
        given => given.clone(),
    };
    Ok(HostOptions {
        privileged,
        devices: host
            .devices
            .iter()
            .flatten()
            .map(device)
            .collect::<Result<_>>()?,
        device_requests: host
            .device_requests
            .iter()
            .flatten()
            .map(device_request)
            .collect(),
        device_rules: device_rules(host.device_rules.as_deref().unwrap_or_default())?,
        ipc: ipc(&text(&host.ipc), context)?,
        pid: match text(&host.pid).as_str() {
            "" => Namespace::Private,
            given => shared("PID mode", given, context)?,
        },
        uts: only_host("UTS mode", &text(&host.uts))?,
        cgroup: match text(&host.cgroup_namespace).as_str() {
            "private" => Namespace::Private,
            given => only_host("cgroup namespace mode", given)?,
        },
        private_cgroups_on_v1: text(&host.cgroup_namespace) == "private",
        user_namespace_of_host: only_host("user namespace mode", &text(&host.user_namespace))?
            == Namespace::Host,
        shm_bytes: non_negative("HostConfig.ShmSize", host.shm_size)
            .map_err(|_| Error::invalid("SHM size can not be less than 0"))?,
        masked_paths: paths(&host.masked_paths),
        read_only_paths: paths(&host.read_only_paths),
        annotations: annotations(host)?,
        storage_bytes: storage(host)?,
        cgroup_parent: text(&host.cgroup_parent),
        console: console(host.console_size.as_deref().unwrap_or_default())?,
        ..HostOptions::default()
    })
}

fn invalid_mode(what: &str, given: &str) -> Error {
    Error::invalid(format!("invalid {what}: {given}"))
}

/// Converts `host`, or another container's namespace.
fn shared(what: &str, given: &str, context: &Context<'_>) -> Result<Namespace> {
    match given.strip_prefix(CONTAINER) {
        Some(name) if !name.is_empty() => match (context.find)(name) {
            Some(id) => Ok(Namespace::Container(container_id(id))),
            None => Err(invalid_mode(what, &format!("No such container: {name}"))),
        },
        None if given == HOST => Ok(Namespace::Host),
        _ => Err(invalid_mode(what, given)),
    }
}

fn only_host(what: &str, given: &str) -> Result<Namespace> {
    match given {
        "" => Ok(Namespace::Private),
        HOST => Ok(Namespace::Host),
        _ => Err(invalid_mode(what, given)),
    }
}

fn ipc(given: &str, context: &Context<'_>) -> Result<Namespace> {
    match given {
        "" | "private" => Ok(Namespace::Private),
        "shareable" => Ok(Namespace::Shareable),
        "none" => Ok(Namespace::WithoutMemory),
        _ => shared("IPC mode", given, context),
    }
}

fn device(asked: &api::Device) -> Result<Device> {
    let path = asked.path.clone().unwrap_or_default();
    let or = |value: &Option<String>, default: &str| {
        let given = value.clone().filter(|text| !text.is_empty());
        given.unwrap_or_else(|| default.to_owned())
    };
    let target = or(&asked.target, &path);
    let permissions = or(&asked.permissions, ALL);
    if !path.starts_with('/') || !target.starts_with('/') {
        return Err(Error::invalid(format!(
            "HostConfig.Devices: {path:?} is not an absolute path"
        )));
    }
    if !permissions.chars().all(|letter| ALL.contains(letter)) {
        return Err(Error::invalid(format!(
            "HostConfig.Devices: invalid device mode: {permissions}"
        )));
    }
    Ok(Device {
        path,
        target,
        permissions,
    })
}

fn device_request(asked: &api::DeviceRequest) -> DeviceRequest {
    DeviceRequest {
        driver: asked.driver.clone().unwrap_or_default(),
        count: asked.count.unwrap_or_default(),
        ids: asked.ids.clone().unwrap_or_default(),
        capabilities: asked.capabilities.clone().unwrap_or_default(),
        options: asked.options.clone().unwrap_or_default(),
    }
}

fn annotations(host: &api::HostConfig) -> Result<wsw_engine_types::Map> {
    let annotations = host.annotations.clone().unwrap_or_default();
    if annotations.keys().any(String::is_empty) {
        return Err(Error::invalid(
            "invalid Annotations: the empty string is not permitted as an annotation key",
        ));
    }
    Ok(annotations)
}

/// Converts `StorageOpt`: only `size` exists.
fn storage(host: &api::HostConfig) -> Result<u64> {
    let mut size = 0;
    for (key, value) in host.storage.iter().flatten() {
        if !key.eq_ignore_ascii_case("size") {
            return Err(Error::invalid(format!("unknown option {key}")));
        }
        size = wsw_api::values::size(value).ok_or_else(|| {
            Error::invalid(format!("HostConfig.StorageOpt: invalid size: '{value}'"))
        })?;
    }
    Ok(size)
}

/// Converts `[height, width]`; none when either is 0.
fn console(size: &[u32]) -> Result<Option<Size>> {
    let side = |value: u32| {
        u16::try_from(value).map_err(|_| {
            Error::invalid(format!(
                "HostConfig.ConsoleSize: {value} is too large: use numbers up to {}",
                u16::MAX
            ))
        })
    };
    match *size {
        [height, width] if height > 0 && width > 0 => Ok(Some(Size {
            height: side(height)?,
            width: side(width)?,
        })),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::create::tests::context;

    fn read_json(json: &str) -> Result<HostOptions> {
        read(&serde_json::from_str(json).unwrap(), &context())
    }

    #[test]
    fn reads_namespaces() {
        let options = read_json(
            r#"{"PidMode":"host","IpcMode":"shareable","UTSMode":"host","CgroupnsMode":"private"}"#,
        )
        .unwrap();
        assert_eq!(options.pid, Namespace::Host);
        assert_eq!(options.ipc, Namespace::Shareable);
        assert_eq!(options.uts, Namespace::Host);
        assert_eq!(options.cgroup, Namespace::Private);
        for json in [
            r#"{"PidMode":"mine"}"#,
            r#"{"PidMode":"container:nosuch"}"#,
            r#"{"UTSMode":"container:db"}"#,
            r#"{"IpcMode":"container:"}"#,
        ] {
            let error = read_json(json).unwrap_err();
            assert!(error.message.starts_with("invalid "), "{json}");
        }
    }

    #[test]
    fn reads_devices_with_their_defaults() {
        let options = read_json(
            r#"{"Devices":[{"PathOnHost":"/dev/fuse"}],"DeviceCgroupRules":["c 13:* rwm"],
                "DeviceRequests":[{"Driver":"","Count":-1,"DeviceIDs":null,"Capabilities":[["gpu"]],"Options":{}}]}"#,
        )
        .unwrap();
        assert_eq!(options.devices[0].target, "/dev/fuse");
        assert_eq!(options.devices[0].permissions, "rwm");
        assert_eq!(options.device_requests[0].count, -1);
        assert!(read_json(r#"{"DeviceCgroupRules":["13:1 rwm"]}"#).is_err());
    }

    #[test]
    fn privileged_containers_see_all_paths() {
        let options = read_json(r#"{"Privileged":true,"MaskedPaths":null}"#).unwrap();
        assert_eq!(options.masked_paths, Some(Vec::new()));
        assert_eq!(read_json("{}").unwrap(), HostOptions::default());
    }
}
