//! Options of `docker run` that Docker's services lack, as labels of the containers.

use std::path::Path;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;
use wsw_api::{
    labels::{self, ComposeKey},
    shim::{RUNTIME_NAME, canonical_runtime},
};
use wsw_engine_types::task::SeccompOptions;

use super::Moved;
use crate::{
    compose::project::{absolute, items, take, texts},
    text_file,
};

/// Moves the options. Returns the seccomp profile, which is too large for a label.
pub(super) fn options(
    service: &mut Moved,
    directory: &Path,
) -> Result<Option<SeccompOptions>, String> {
    for label in labels::ALL {
        let ComposeKey::Copied(key) = label.compose else {
            continue;
        };
        let Some(value) = service.take(key).filter(|it| it != "0" || key == "cpuset") else {
            continue;
        };
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        service.label(key, label.name, &text)?;
    }
    let rules = take(&mut service.from, "device_cgroup_rules");
    let (devices, gpus) = devices(service)?;
    let (options, seccomp) = security(service, directory)?;
    let rules = texts(&rules).map(str::to_owned).collect();
    for (key, label, list) in [
        ("device_cgroup_rules", labels::DEVICE_RULES, rules),
        ("devices", labels::DEVICES, devices),
        ("gpus", labels::GPUS, Vec::from_iter(gpus)),
        ("security_opt", labels::SECURITY_OPT, options),
    ] {
        if !list.is_empty() {
            service.label(key, label, &list.join(","))?;
        }
    }
    Ok(seccomp)
}

/// Returns the devices, and the request for GPUs.
fn devices(service: &mut Moved) -> Result<(Vec<String>, Option<String>), String> {
    let (mut devices, mut gpus) = (Vec::new(), None);
    for device in items(&take(&mut service.from, "devices")) {
        let source = device["source"].as_str().unwrap_or_default();
        let parts = [
            Some(source),
            device["target"].as_str(),
            device["permissions"].as_str(),
        ];
        devices.push(match source.starts_with('/') {
            true => parts.into_iter().flatten().collect::<Vec<_>>().join(":"),
            false => source.to_owned(),
        });
    }
    for path in ["gpus", "deploy/resources/reservations/devices"] {
        let key = path.replace('/', ".");
        for request in items(&take(&mut service.from, path)) {
            let ids: Vec<&str> = texts(&request["device_ids"]).collect();
            if request["driver"] == "cdi" {
                devices.extend(ids.into_iter().map(str::to_owned));
                continue;
            }
            let is_gpu = path == "gpus"
                || request["driver"] == "nvidia"
                || texts(&request["capabilities"]).any(|it| it == "gpu");
            if !is_gpu || gpus.is_some() {
                return Err(service.refused(
                    &key,
                    "a service can have CDI devices, and one request for GPUs",
                ));
            }
            gpus = Some(match request["count"].as_u64() {
                _ if !ids.is_empty() => format!("device={}", ids.join(",")),
                Some(count) => count.to_string(),
                None => "all".into(),
            });
        }
    }
    // An image says by itself whether it is a container's or a WebAssembly program.
    match service.take_text("runtime").as_deref() {
        Some("nvidia") => gpus = gpus.or(Some("all".into())),
        None | Some("runc" | "io.containerd.runc.v2") => {}
        Some(name) if canonical_runtime(name) == RUNTIME_NAME => {}
        // Such as a sandbox. A node without this shim does not run the task.
        Some(name) if name.starts_with("io.containerd.") => {
            service.label("runtime", labels::RUNTIME, name)?;
        }
        Some(_) => {
            let why = "name the runtime's shim, such as io.containerd.runsc.v1";
            return Err(service.refused("runtime", why));
        }
    }
    Ok((devices, gpus))
}

fn security(
    service: &mut Moved,
    directory: &Path,
) -> Result<(Vec<String>, Option<SeccompOptions>), String> {
    let (given, mut options, mut seccomp): (Value, _, _) =
        (take(&mut service.from, "security_opt"), Vec::new(), None);
    for option in texts(&given) {
        match option.split_once(['=', ':']) {
            Some(("seccomp", file)) if !["unconfined", "builtin"].contains(&file) => {
                let profile = text_file::read(absolute(directory, file));
                let profile = profile
                    .map_err(|why| service.refused("security_opt", &format!("{file}: {why}")))?;
                seccomp = Some(SeccompOptions {
                    mode: Some("custom".into()),
                    profile: Some(STANDARD.encode(profile)),
                });
            }
            Some((name, value)) => options.push(format!("{name}={value}")),
            None => options.push(option.to_owned()),
        }
    }
    Ok((options, seccomp))
}
