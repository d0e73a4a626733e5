//! Process settings that Wasm tasks and containers derive from image and spec by the same rules.
//!
//! Owns: Docker's rules for entry point, arguments, working directory, environment and host name;
//! the replacement of placeholders. Pure.

use crate::executor::TaskRequest;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::image::Image;
use wsw_api::mount::{NOT_ON_ROOT, is_root};
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::{ContainerSpec, TaskSpec};

/// Digits of a container's id in its host name.
const HOSTNAME: usize = 12;

/// Host name of a task: the service's setting, or the first digits of the container's id, as with
/// Docker. On the network of the node it is the node's.
pub(crate) fn hostname(request: &TaskRequest) -> String {
    let own = &request.spec.container.hostname;
    if own.is_empty() && request.is_on_node_network() {
        return request.hostname.clone();
    }
    // A container's id begins with its task's own bytes.
    if own.is_empty() {
        hex::encode(request.task.as_bytes())
            .chars()
            .take(HOSTNAME)
            .collect()
    } else {
        own.clone()
    }
}

/// Command line: entry point and arguments by Docker's rules.
pub(crate) fn args(container: &ContainerSpec, image: &Image) -> Vec<String> {
    let (entrypoint, args) = container.process(&image.entrypoint, &image.cmd);
    [entrypoint, args].concat()
}

/// Working directory: the service's, else the image's, else `/`.
pub(crate) fn cwd(container: &ContainerSpec, image: &Image) -> String {
    let own = [&container.dir, &image.working_dir]
        .into_iter()
        .find(|dir| dir.starts_with('/'));
    own.cloned().unwrap_or_else(|| "/".to_owned())
}

/// Refuses settings that a Wasm task may have, but no Linux container.
pub(crate) fn check_linux(container: &ContainerSpec) -> Result<()> {
    if let Some(mount) = container.mounts.iter().find(|mount| is_root(&mount.target)) {
        let kind = mount.kind.as_str();
        return Err(Error::Invalid(format!(
            "invalid mount config for type \"{kind}\": {NOT_ON_ROOT}"
        )));
    }
    wsw_api::placeholders::check_hostname(&container.hostname).map_err(Error::Invalid)
}

/// Merges environment variables in their order; a later one replaces an earlier one of the same
/// name.
pub(crate) fn merged<'a>(variables: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut merged: Vec<Option<&String>> = Vec::new();
    let mut indexes: BTreeMap<&str, usize> = BTreeMap::new();
    for variable in variables {
        let (name, has_value) = variable
            .split_once('=')
            .map_or((variable.as_str(), false), |(name, _)| (name, true));
        // A name without a value removes the variable, as Docker does.
        let index = if has_value {
            indexes.get(name).copied()
        } else {
            indexes.remove(name)
        };
        match index.and_then(|at| merged.get_mut(at)) {
            Some(old) => *old = Some(variable).filter(|_| has_value),
            None if has_value => {
                indexes.insert(name, merged.len());
                merged.push(Some(variable));
            }
            None => {}
        }
    }
    merged.into_iter().flatten().cloned().collect()
}

/// Replaces the placeholders in the request's spec. A standalone container has none.
pub(crate) fn expanded(request: &TaskRequest) -> Result<TaskRequest> {
    if request.standalone.is_some() {
        return Ok(request.clone());
    }
    let container = request
        .spec
        .container
        .expanded(&request.fields())
        .map_err(Error::Invalid)?;
    let spec = if container == request.spec.container {
        Arc::clone(&request.spec)
    } else {
        Arc::new(TaskSpec {
            container,
            ..(*request.spec).clone()
        })
    };
    Ok(TaskRequest {
        spec,
        ..request.clone()
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use wsw_api::standalone::{HostOptions, Settings, Standalone};
    use wsw_api::{NodeId, ServiceId, TaskId, Time};

    /// Request of a standalone container.
    pub(crate) fn standalone(container: ContainerSpec, host: HostOptions) -> TaskRequest {
        let request = request(container);
        let standalone = Standalone {
            id: request.task,
            name: "web".into(),
            created: Time(1),
            settings: Arc::new(Settings {
                spec: (*request.spec).clone(),
                host,
                ..Settings::default()
            }),
            image: "sha256:i".into(),
            last_run: None,
            restarts: 0,
            is_stopped: false,
        };
        TaskRequest {
            service: ServiceId::from_bytes(*request.task.as_bytes()),
            standalone: Some(Arc::new(standalone)),
            ..request
        }
    }

    pub(crate) fn request(container: ContainerSpec) -> TaskRequest {
        TaskRequest {
            task: TaskId::from_bytes([1; 16]),
            service: ServiceId::from_bytes([2; 16]),
            service_name: "web".into(),
            service_labels: Default::default(),
            slot: 3,
            node: NodeId::from_bytes([4; 16]),
            hostname: "host".into(),
            template: 1,
            spec: Arc::new(TaskSpec {
                container,
                ..TaskSpec::default()
            }),
            ports: vec![],
            generic: Vec::new(),
            auth: None,
            payloads: Vec::new(),
            secret_env: Vec::new(),
            labelled: None,
            joined: Default::default(),
            blocks_metadata: false,
            has_grants: false,
            builds_for_stack: false,
            origin: None,
            networks: Vec::new(),
            standalone: None,
        }
    }

    #[test]
    fn only_services_have_placeholders() {
        let container = ContainerSpec {
            env: vec!["A={{.Task.Slot}}".into()],
            ..ContainerSpec::default()
        };
        let env = |request: &TaskRequest| expanded(request).unwrap().spec.container.env.clone();
        assert_eq!(env(&request(container.clone())), ["A=3"]);
        let standalone = standalone(container, HostOptions::default());
        assert_eq!(env(&standalone), ["A={{.Task.Slot}}"]);
    }

    #[test]
    fn command_and_arguments_follow_docker() {
        let image = Image {
            entrypoint: vec!["app.wasm".into()],
            cmd: vec!["default".into()],
            ..Image::default()
        };
        let words = |texts: &[&str]| {
            texts
                .iter()
                .map(|text| (*text).to_owned())
                .collect::<Vec<_>>()
        };
        for (command, given, want) in [
            (&[][..], &[][..], &["app.wasm", "default"][..]),
            (&[], &["x"], &["app.wasm", "x"]),
            (&["c"], &[], &["c"]),
            (&["c"], &["x"], &["c", "x"]),
        ] {
            let container = ContainerSpec {
                command: words(command),
                args: words(given),
                ..ContainerSpec::default()
            };
            assert_eq!(args(&container, &image), words(want));
        }
    }
}
