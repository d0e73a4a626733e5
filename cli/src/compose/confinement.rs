//! Keys that Docker's stacks ignore, although they confine a service or size its memory.
//!
//! Invariant: each of them is applied or refused. Keys that would give a service more, such as `privileged`, stay
//! ignored, as under Docker.

use serde_json::{Value, json};
use wsw_api::{
    host_labels::SERVICE,
    labels::{CGROUPNS, IPC, NETWORK_MODE, SHM_SIZE, TMPFS},
    standalone::read_tmpfs,
};

use super::{
    convert::{HOST_MODE, NO_NEW_PRIVILEGES, Namespace},
    project::{entries, items, take, texts},
};
use crate::args::values;

/// Applies these keys of a service in canonical form, and removes those that are done with.
pub(super) fn apply(namespace: Namespace<'_>, service: &mut Value) -> Result<(), String> {
    for key in ["cgroup_parent", "userns_mode"] {
        if service[key]
            .as_str()
            .is_some_and(|it| it != "host" || key == "cgroup_parent")
        {
            return Err(format!("{key}: {CANNOT_APPLY}"));
        }
    }
    for (key, value, name) in [("ipc", "none", IPC), ("cgroupns_mode", "private", CGROUPNS)] {
        if service[key] == value {
            take(service, key);
            set_label(service, name, value).map_err(|why| format!("{key}: {why}"))?;
        }
    }
    shared_memory(service).map_err(|why| format!("shm_size: {why}"))?;
    network(namespace, service).map_err(|why| format!("network_mode: {why}"))?;
    security(service).map_err(|why| format!("security_opt: {why}"))?;

    for text in texts(&take(service, "tmpfs")) {
        let mut mount = tmpfs(service, text).map_err(|why| format!("tmpfs: {why}"))?;
        if let Some(size) = mount.pointer_mut("/tmpfs/size") {
            *size = size.as_str().and_then(|it| it.parse::<i64>().ok()).into();
        }
        // Files for Docker's stacks often have both forms, since only the long one works there.
        if !items(&service["volumes"]).any(|it| it["target"] == mount["target"]) {
            service["volumes"] = items(&service["volumes"]).cloned().chain([mount]).collect();
        }
    }
    Ok(())
}

/// Reason for refusing a key that confines a service.
pub const CANNOT_APPLY: &str = "a swarm cannot apply this restriction; remove the key";

/// Sets a label of the containers for a key, unless the user has given the label another value.
pub fn set_label(service: &mut Value, name: &str, value: &str) -> Result<(), String> {
    let label = &mut service["labels"][name];
    if label.as_str().is_some_and(|own| own != value) {
        return Err(format!(
            "the label {name} has another value; remove one of them"
        ));
    }
    *label = value.into();
    Ok(())
}

/// PostgreSQL's parallel queries fail in a `/dev/shm` that is smaller than the file says.
fn shared_memory(service: &mut Value) -> Result<(), String> {
    let size = match take(service, "shm_size") {
        Value::Null => return Ok(()),
        Value::String(text) => text,
        number => number.to_string(),
    };
    match wsw_api::values::size(&size) {
        Some(0) => Ok(()),
        Some(_) => set_label(service, SHM_SIZE, &size),
        None => Err("use a size such as 256m".into()),
    }
}

fn network(namespace: Namespace<'_>, service: &mut Value) -> Result<(), String> {
    let mode = match service["network_mode"].as_str().unwrap_or_default() {
        "" | HOST_MODE | "bridge" | "default" => return Ok(()),
        "none" => "none".to_owned(),
        other => match other.strip_prefix(SERVICE) {
            Some(key) => format!("{SERVICE}{}", namespace.scope(key)),
            None => return Err("use host, none or service:NAME, or the key networks".into()),
        },
    };
    if entries(&service["networks"]).next().is_some() || service["ports"].is_array() {
        return Err("it excludes the keys networks and ports".into());
    }
    take(service, "network_mode");
    set_label(service, NETWORK_MODE, &mode)
}

fn security(service: &mut Value) -> Result<(), String> {
    let mut ignored = Vec::new();
    for option in texts(&take(service, "security_opt")) {
        match option.split_once(['=', ':']).unwrap_or((option, "true")) {
            ("no-new-privileges", switch) => {
                service[NO_NEW_PRIVILEGES] = values::parse_bool(switch)?.into();
            }
            (_, "unconfined")
            | ("seccomp", "builtin")
            | ("apparmor", "docker-default")
            | ("label", _) => {
                ignored.push(option.to_owned());
            }
            ("seccomp", _) => return Err("a stack has no seccomp profiles; use wsw deploy".into()),
            _ => return Err(format!("a swarm cannot apply {option}; remove it")),
        }
    }
    if !ignored.is_empty() {
        service["security_opt"] = ignored.into();
    }
    Ok(())
}

/// Converts an item of the key `tmpfs` to the long form of a mount. Options that it lacks become a label.
pub fn tmpfs(service: &mut Value, text: &str) -> Result<Value, String> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let (mount, _) = read_tmpfs(target, options)?;
    if let Some(long) = long_tmpfs(target, options) {
        return Ok(long);
    }
    set_label(service, &format!("{TMPFS}{target}"), options)?;
    Ok(json!({"type": "tmpfs", "target": target, "read_only": mount.read_only}))
}

/// Converts options such as `size=1m,mode=755` to the long form of a mount; none if that lacks one of them.
fn long_tmpfs(target: &str, options: &str) -> Option<Value> {
    let mut mount = json!({"type": "tmpfs", "target": target});
    for option in options.split(',') {
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", size) => {
                mount["tmpfs"]["size"] = values::parse_bytes(size).ok()?.to_string().into()
            }
            ("mode", mode) => mount["tmpfs"]["mode"] = u32::from_str_radix(mode, 8).ok()?.into(),
            ("ro", "") => mount["read_only"] = true.into(),
            ("" | "rw" | "noexec" | "nosuid" | "nodev", "") => {}
            _ => return None,
        }
    }
    Some(mount)
}

#[cfg(test)]
mod tests {
    use super::super::{convert, read};
    use super::*;

    /// Returns the spec that `stack deploy` sends for a service with these keys.
    fn spec(keys: &str) -> Result<Value, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("services: {{web: {{image: web, {keys}}}}}")).unwrap();
        let files = read(&[file.path().display().to_string()]).unwrap();
        let config = files
            .deployable(Namespace("s"))
            .map_err(|it| it.to_string())?;
        let (spec, _) = convert::spec(Namespace("s"), "web", &config["services"]["web"], &config)?;
        Ok(crate::request::body(&spec))
    }

    #[test]
    fn a_stack_obeys_what_confines_a_service() {
        let container = |path: &str| format!("/TaskTemplate/ContainerSpec/{path}");
        for (keys, path, expected) in [
            (
                "ports: ['127.0.0.1:81:80', '[::1]:81:80']",
                "/Labels/wsw.publish.81".into(),
                json!("127.0.0.1,::1"),
            ),
            (
                "ports: ['127.0.0.1:81:80', '[::1]:81:80']",
                "/EndpointSpec/Ports/1".into(),
                Value::Null,
            ),
            (
                "ports: [{target: 80, host_ip: '::1'}]",
                "/Labels/wsw.publish.80".into(),
                json!("::1"),
            ),
            (
                "network_mode: none",
                "/TaskTemplate/Networks".into(),
                json!([]),
            ),
            (
                "network_mode: 'service:vpn'",
                container("Labels/wsw.network-mode"),
                json!("service:s_vpn"),
            ),
            (
                "security_opt: ['no-new-privileges:true']",
                container("Privileges/NoNewPrivileges"),
                json!(true),
            ),
            (
                "shm_size: 1gb",
                container("Labels/wsw.shm-size"),
                json!("1gb"),
            ),
            ("ipc: none", container("Labels/wsw.ipc"), json!("none")),
            ("ipc: host", container("Labels/wsw.ipc"), Value::Null),
            (
                "tmpfs: '/a:size=1m'",
                container("Mounts/0/TmpfsOptions/SizeBytes"),
                json!(1 << 20),
            ),
            (
                "volumes: [{type: tmpfs, target: /a, tmpfs: {mode: 0700}}]",
                container("Mounts/0/TmpfsOptions/Mode"),
                json!(0o700),
            ),
        ] {
            let spec = spec(keys).unwrap();
            assert_eq!(
                spec.pointer(&path).unwrap_or(&Value::Null),
                &expected,
                "{keys}: {spec}"
            );
        }
    }

    #[test]
    fn the_rest_is_refused_by_name() {
        for keys in [
            "cgroup_parent: small",
            "userns_mode: keep-id",
            "shm_size: much",
            "network_mode: 'container:vpn'",
            "security_opt: ['apparmor=strict']",
            "security_opt: ['seccomp:strict.json']",
        ] {
            let key = keys.split(':').next().unwrap();
            assert!(
                spec(keys)
                    .unwrap_err()
                    .starts_with(&format!("services.web.{key}: ")),
                "{keys}"
            );
        }
    }
}
