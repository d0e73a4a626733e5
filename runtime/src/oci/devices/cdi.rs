//! Devices that vendors describe in files (Container Device Interface): GPUs and other accelerators
//! with their libraries.
//!
//! ```text
//! /etc/cdi  /var/run/cdi   *.json *.yaml   kind: vendor.com/class   devices: names with their edits
//! ```
//! Owns: the files' format, the choice of devices, the changes to a container's runtime spec.
//! Invariants: a device in the second directory replaces one of the same name in the first; a name that
//! two files of one directory have is not usable; an invalid file hides no other.

use crate::oci::bundle::entries::{constant, mount, non_empty};
use crate::oci::devices::yaml;
use crate::process_spec::merged;
use oci_spec::runtime as oci;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::DeviceRequest;
use wsw_archive::files;

/// Size limit of a file; that of a GPU has some dozen KiB.
const MAX_FILE: u64 = 4 << 20;
/// Driver whose requests name devices: `vendor.com/class=name`.
const DRIVER: &str = "cdi";
/// Capability and class of `--gpus`.
const GPU: &str = "gpu";
/// Device of many kinds that stands for all others.
const ALL: &str = "all";

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    kind: String,
    devices: Vec<SpecDevice>,
    container_edits: Edits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SpecDevice {
    name: String,
    container_edits: Edits,
}

/// Changes to a container.
#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Edits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<MountEdit>,
    hooks: Vec<Hook>,
    #[serde(rename = "additionalGids")]
    groups: Vec<u32>,
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DeviceNode {
    path: String,
    host_path: String,
    #[serde(rename = "type")]
    kind: String,
    major: u32,
    minor: u32,
    file_mode: Option<u32>,
    permissions: String,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct MountEdit {
    host_path: String,
    container_path: String,
    #[serde(rename = "type")]
    kind: String,
    options: Vec<String>,
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Hook {
    hook_name: String,
    path: String,
    args: Vec<String>,
    env: Vec<String>,
    timeout: Option<u32>,
}

/// Files of a node.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    /// With the position of their directory.
    specs: Vec<(usize, Spec)>,
}

/// Device of a file.
type Choice<'a> = (&'a Spec, &'a SpecDevice);

impl Registry {
    /// Reads all files. Blocking.
    pub(crate) fn read(directories: &[PathBuf]) -> Self {
        let mut specs = Vec::new();
        for (position, directory) in directories.iter().enumerate() {
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                let path = entry.path();
                match read(&path) {
                    Ok(Some(spec)) => specs.push((position, spec)),
                    Ok(None) => {}
                    Err(why) => {
                        tracing::warn!(path = %path.display(), why, "ignoring a file with devices")
                    }
                }
            }
        }
        Self { specs }
    }

    /// Changes a container's runtime spec so that it has the requested devices.
    pub(crate) fn apply(&self, requests: &[DeviceRequest], spec: &mut oci::Spec) -> Result<()> {
        let mut names = Vec::new();
        for request in requests {
            if request.driver == DRIVER {
                names.extend(request.ids.iter().cloned());
            } else {
                names.extend(self.of_capabilities(request)?);
            }
        }
        let mut missing = Vec::new();
        let mut seen = BTreeSet::new();
        let mut edits: Vec<&Edits> = Vec::new();
        for name in &names {
            let Some((file, device)) = self.find(name) else {
                missing.push(name.as_str());
                continue;
            };
            // The edits of a file apply once, before those of its devices.
            if seen.insert(std::ptr::from_ref(file)) {
                edits.push(&file.container_edits);
            }
            edits.push(&device.container_edits);
        }
        if !missing.is_empty() {
            // Error text of moby.
            return Err(Error::Invalid(format!(
                "CDI device injection failed: unresolvable CDI devices {}",
                missing.join(", ")
            )));
        }
        edits.into_iter().try_for_each(|edits| edits.apply(spec))
    }

    /// True if all devices of a request by capabilities are described.
    pub(crate) fn has(&self, request: &DeviceRequest) -> bool {
        let names = self.of_capabilities(request);
        names.is_ok_and(|names| names.iter().all(|name| self.find(name).is_some()))
    }

    /// Finds a device by its full name. The last directory that has it counts.
    fn find(&self, name: &str) -> Option<Choice<'_>> {
        let (kind, name) = name.split_once('=')?;
        let mut found: Option<(usize, Choice<'_>)> = None;
        let mut is_unique = true;
        // In the order of the directories.
        for (position, spec) in self.specs.iter().filter(|(_, spec)| spec.kind == kind) {
            for device in spec.devices.iter().filter(|device| device.name == name) {
                is_unique = found.is_none_or(|(last, _)| last != *position);
                found = Some((*position, (spec, device)));
            }
        }
        found.filter(|_| is_unique).map(|(_, choice)| choice)
    }

    /// Names of the devices for a request by capabilities, as `--gpus` makes them.
    fn of_capabilities(&self, request: &DeviceRequest) -> Result<Vec<String>> {
        let refused = || {
            let sets = request.capabilities.iter();
            let sets: Vec<String> = sets.map(|set| format!("[{}]", set.join(" "))).collect();
            // Error text of moby.
            Error::Invalid(format!(
                "could not select device driver {:?} with capabilities: [{}]",
                request.driver,
                sets.join(" ")
            ))
        };
        let wants_gpu = request
            .capabilities
            .iter()
            .any(|set| set.iter().any(|word| word == GPU));
        let is_asked = |kind: &str| {
            let (vendor, class) = kind.split_once('/').unwrap_or_default();
            class == GPU && (request.driver.is_empty() || vendor.starts_with(&request.driver))
        };
        let mut kinds = self.specs.iter().map(|(_, spec)| spec.kind.as_str());
        let kind = kinds.find(|kind| wants_gpu && is_asked(kind));
        let kind = kind.ok_or_else(refused)?;
        let full = |name: &str| format!("{kind}={name}");
        if !request.ids.is_empty() {
            return Ok(request.ids.iter().map(|id| full(id)).collect());
        }
        let specs = self.specs.iter().filter(|(_, spec)| spec.kind == kind);
        let names: BTreeSet<&str> = specs
            .flat_map(|(_, spec)| spec.devices.iter().map(|device| device.name.as_str()))
            .collect();
        if request.count < 0 && names.contains(ALL) {
            return Ok(vec![full(ALL)]);
        }
        let single: Vec<String> = names
            .iter()
            .filter(|name| **name != ALL)
            .map(|name| full(name))
            .collect();
        let Ok(count) = usize::try_from(request.count) else {
            return Ok(single);
        };
        if count > single.len() {
            return Err(Error::Invalid(format!(
                "{count} devices of {kind} were requested, this node has {}",
                single.len()
            )));
        }
        Ok(single.into_iter().take(count).collect())
    }
}

/// Reads a file; none if its name is not that of a device file.
fn read(path: &Path) -> Result<Option<Spec>, String> {
    let kind = path.extension().and_then(|kind| kind.to_str());
    if !matches!(kind, Some("json" | "yaml")) {
        return Ok(None);
    }
    // The directories belong to root, and their files may be links.
    let path = path.canonicalize().map_err(|error| error.to_string())?;
    let bytes = files::read_bounded(&path, MAX_FILE).map_err(|error| error.to_string())?;
    let value: serde_json::Value = if kind == Some("json") {
        wsw_gojson::from_slice(&bytes).map_err(|error| error.to_string())?
    } else {
        yaml::parse(&String::from_utf8_lossy(&bytes))?
    };
    let spec: Spec = wsw_gojson::from_str(&value.to_string()).map_err(|error| error.to_string())?;
    if spec.kind.split_once('/').is_none() {
        return Err(format!(
            "kind {:?}: it has the form vendor.com/class",
            spec.kind
        ));
    }
    Ok(Some(spec))
}

impl Edits {
    fn apply(&self, spec: &mut oci::Spec) -> Result<()> {
        let mut owner = (None, None);
        if let Some(process) = spec.process_mut() {
            let env = merged(process.env().iter().flatten().chain(&self.env));
            let user = process.set_env(Some(env)).user_mut();
            let groups = user.additional_gids_mut().get_or_insert_default();
            groups.extend(self.groups.iter().filter(|gid| **gid != 0));
            owner = (non_empty(user.uid()), non_empty(user.gid()));
        }
        if let Some(linux) = spec.linux_mut() {
            for device in &self.device_nodes {
                device.apply(linux, owner)?;
            }
        }
        let mounts = spec.mounts_mut().get_or_insert_default();
        for edit in &self.mounts {
            let target = Path::new(&edit.container_path);
            let kind = match edit.kind.as_str() {
                "" => "bind",
                kind => kind,
            };
            mounts.retain(|mount| mount.destination() != target);
            mounts.push(mount(target, kind, &edit.host_path, &edit.options));
        }
        for hook in &self.hooks {
            hook.apply(spec.hooks_mut().get_or_insert_default());
        }
        Ok(())
    }
}

impl Hook {
    fn apply(&self, hooks: &mut oci::Hooks) {
        let list = match self.hook_name.as_str() {
            "prestart" => hooks.prestart_mut(),
            "createRuntime" => hooks.create_runtime_mut(),
            "createContainer" => hooks.create_container_mut(),
            "startContainer" => hooks.start_container_mut(),
            "poststart" => hooks.poststart_mut(),
            "poststop" => hooks.poststop_mut(),
            // No runtime would call it.
            _ => return,
        };
        let mut hook = oci::Hook::default();
        hook.set_path(self.path.clone().into())
            .set_args(Some(self.args.clone()))
            .set_env(Some(self.env.clone()))
            .set_timeout(self.timeout.map(i64::from));
        list.get_or_insert_default().push(hook);
    }
}

impl DeviceNode {
    /// `uid` and `gid` are those of the container's user, unless that is root.
    fn apply(&self, linux: &mut oci::Linux, (uid, gid): (Option<u32>, Option<u32>)) -> Result<()> {
        let source: &str = match self.host_path.as_str() {
            "" => &self.path,
            path => path,
        };
        let path = Path::new(&self.path);
        let mut node = oci::LinuxDevice::default();
        if self.kind.is_empty() || (self.major == 0 && self.kind != "p") {
            let status = rustix::fs::stat(source).map_err(|error| {
                Error::Invalid(format!("CDI device injection failed: {source}: {error}"))
            })?;
            node = super::node(path, &status).ok_or_else(|| {
                Error::Invalid(format!(
                    "CDI device injection failed: {source} is not a device"
                ))
            })?;
        } else {
            node.set_path(path.into())
                .set_typ(constant("type of a CDI device", &self.kind)?)
                .set_major(self.major.into())
                .set_minor(self.minor.into());
        }
        node.set_file_mode(self.file_mode)
            .set_uid(self.uid.or(uid))
            .set_gid(self.gid.or(gid));
        if node.typ() != oci::LinuxDeviceType::P {
            let access = match self.permissions.as_str() {
                "" => "rwm",
                access => access,
            };
            let resources = linux.resources_mut().get_or_insert_default();
            let rules = resources.devices_mut().get_or_insert_default();
            rules.push(super::rule(&node, access));
        }
        let nodes = linux.devices_mut().get_or_insert_default();
        nodes.retain(|other| other.path() != path);
        nodes.push(node);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const GPUS: &str = r#"
cdiVersion: 0.6.0
kind: nvidia.com/gpu
containerEdits:
  env: [NVIDIA_VISIBLE_DEVICES=void]
  hooks:
  - hookName: createContainer
    path: /usr/bin/hook
    args: [hook, update]
  mounts:
  - hostPath: /lib/libcuda.so
    containerPath: /lib/libcuda.so
    options: [ro, rbind]
devices:
- name: "0"
  containerEdits:
    deviceNodes:
    - path: /dev/gpu0
      hostPath: /dev/null
      permissions: rw
- name: "1"
  containerEdits:
    deviceNodes:
    - {path: /dev/gpu1, type: c, major: 195, minor: 1}
"#;

    fn registry(files: &[(&str, &str)]) -> (tempfile::TempDir, Registry) {
        let dir = tempfile::tempdir().unwrap();
        let directories = ["etc", "run"].map(|name| dir.path().join(name));
        directories
            .iter()
            .for_each(|directory| std::fs::create_dir(directory).unwrap());
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let registry = Registry::read(&directories);
        (dir, registry)
    }

    fn gpus(count: i64, ids: &[&str]) -> DeviceRequest {
        DeviceRequest {
            count,
            ids: ids.iter().map(|id| (*id).to_owned()).collect(),
            capabilities: vec![vec![GPU.into()]],
            ..DeviceRequest::default()
        }
    }

    fn named(name: &str) -> DeviceRequest {
        DeviceRequest {
            driver: DRIVER.into(),
            ids: vec![name.into()],
            ..DeviceRequest::default()
        }
    }

    #[test]
    fn gpus_get_devices_libraries_and_hooks() {
        let (_dir, registry) = registry(&[("etc/nvidia.yaml", GPUS)]);
        let spec = json!({"process": {"cwd": "/", "env": ["A=1"], "user": {"uid": 5, "gid": 0}}, "mounts": [], "linux": {"resources": {"devices": []}}});
        let mut spec = serde_json::from_value(spec).unwrap();
        registry.apply(&[gpus(-1, &[])], &mut spec).unwrap();
        let spec = json!(spec);
        assert_eq!(
            spec["process"]["env"],
            json!(["A=1", "NVIDIA_VISIBLE_DEVICES=void"])
        );
        assert_eq!(
            spec["linux"]["devices"],
            json!([
                {"path": "/dev/gpu0", "type": "c", "major": 1, "minor": 3, "uid": 5},
                {"path": "/dev/gpu1", "type": "c", "major": 195, "minor": 1, "uid": 5},
            ])
        );
        assert_eq!(spec["linux"]["resources"]["devices"][0]["access"], "rw");
        assert_eq!(spec["mounts"].as_array().unwrap().len(), 1);
        assert_eq!(
            spec["hooks"]["createContainer"][0]["args"],
            json!(["hook", "update"])
        );
    }

    #[test]
    fn chooses_devices_by_count_and_name() {
        let (_dir, registry) = registry(&[("etc/nvidia.yaml", GPUS)]);
        let names = |request| registry.of_capabilities(&request).unwrap();
        assert_eq!(names(gpus(1, &[])), ["nvidia.com/gpu=0"]);
        assert_eq!(names(gpus(0, &["1"])), ["nvidia.com/gpu=1"]);
        let error = registry.of_capabilities(&gpus(3, &[])).unwrap_err();
        assert!(error.to_string().contains("this node has 2"), "{error}");
    }

    #[test]
    fn unknown_devices_are_refused_like_docker() {
        let (_dir, registry) = registry(&[("etc/broken.json", "{"), ("etc/notes.txt", "x")]);
        let refusal = |request| {
            let error = registry
                .apply(&[request], &mut oci::Spec::default())
                .unwrap_err();
            error.to_string()
        };
        assert_eq!(
            refusal(gpus(-1, &[])),
            "could not select device driver \"\" with capabilities: [[gpu]]"
        );
        assert_eq!(
            refusal(named("a.com/b=c")),
            "CDI device injection failed: unresolvable CDI devices a.com/b=c"
        );
    }

    #[test]
    fn later_directory_replaces_devices_of_earlier_one() {
        let file = |value: &str| {
            format!(
                r#"{{"kind":"a.com/b","devices":[{{"name":"x","containerEdits":{{"env":["V={value}"]}}}}]}}"#
            )
        };
        let (old, new) = (file("old"), file("new"));
        let (_dir, both) = registry(&[("etc/a.json", old.as_str()), ("run/b.json", &new)]);
        let (_, device) = both.find("a.com/b=x").unwrap();
        assert_eq!(device.container_edits.env, ["V=new"]);
        let (_dir, twice) = registry(&[("run/a.json", old.as_str()), ("run/b.json", &new)]);
        assert!(twice.find("a.com/b=x").is_none(), "two files have it");
    }
}
