//! Devices that vendors describe in files (Container Device Interface): GPUs and other accelerators
//! with their libraries.
//!
//! ```text
//! /etc/cdi  /var/run/cdi   *.json *.yaml   kind: vendor.com/class   devices: names with their edits
//! ```
//! Owns: the files' format, the choice of devices, the changes to a container's runtime spec.
//! Invariants: a device in the second folder replaces one of the same name in the first; a name that
//! two files of one folder have is not usable; an invalid file hides no other.

use crate::oci::devices::yaml;
use crate::process_spec::merged;
use serde::Deserialize;
use serde_json::{Value, json};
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
    /// With the position of their folder.
    specs: Vec<(usize, Spec)>,
}

/// Device of a file.
type Choice<'a> = (&'a Spec, &'a SpecDevice);

impl Registry {
    /// Reads all files. Blocking.
    pub(crate) fn read(folders: &[PathBuf]) -> Self {
        let mut specs = Vec::new();
        for (position, folder) in folders.iter().enumerate() {
            for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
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
    pub(crate) fn apply(&self, requests: &[DeviceRequest], spec: &mut Value) -> Result<()> {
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

    /// Finds a device by its full name. The last folder that has it counts.
    fn find(&self, name: &str) -> Option<Choice<'_>> {
        let (kind, name) = name.split_once('=')?;
        let mut found: Option<(usize, Choice<'_>)> = None;
        let mut is_unique = true;
        // In the order of the folders.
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
    // The folders belong to root, and their files may be links.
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

/// Adds values to a list of the spec, which is made if it is missing.
fn extend(list: &mut Value, values: impl IntoIterator<Item = Value>) {
    if !list.is_array() {
        *list = json!([]);
    }
    if let Some(list) = list.as_array_mut() {
        list.extend(values);
    }
}

/// Removes the entries of a list whose `key` has this value.
fn replace(list: &mut Value, key: &str, value: &str) {
    if let Some(list) = list.as_array_mut() {
        list.retain(|entry| entry[key] != value);
    }
}

impl Edits {
    fn apply(&self, spec: &mut Value) -> Result<()> {
        let process = &mut spec["process"];
        let env = process["env"].as_array().into_iter().flatten();
        let env: Vec<String> = env.filter_map(Value::as_str).map(str::to_owned).collect();
        process["env"] = json!(merged(env.iter().chain(&self.env)));
        let groups = self.groups.iter().filter(|gid| **gid != 0);
        extend(
            &mut process["user"]["additionalGids"],
            groups.map(|gid| json!(gid)),
        );
        let owner = ["uid", "gid"].map(|name| process["user"][name].as_u64().filter(|id| *id > 0));
        for device in &self.device_nodes {
            device.apply(spec, owner)?;
        }
        for mount in &self.mounts {
            replace(&mut spec["mounts"], "destination", &mount.container_path);
            let kind = match mount.kind.as_str() {
                "" => "bind",
                kind => kind,
            };
            let made = json!({"destination": mount.container_path, "type": kind, "source": mount.host_path, "options": mount.options});
            extend(&mut spec["mounts"], [made]);
        }
        for hook in &self.hooks {
            let mut made = json!({"path": hook.path, "args": hook.args, "env": hook.env});
            if let Some(timeout) = hook.timeout {
                made["timeout"] = timeout.into();
            }
            extend(&mut spec["hooks"][hook.hook_name.as_str()], [made]);
        }
        Ok(())
    }
}

impl DeviceNode {
    /// `owner`: uid and gid of the container's user, unless that is root.
    fn apply(&self, spec: &mut Value, owner: [Option<u64>; 2]) -> Result<()> {
        let source: &str = match self.host_path.as_str() {
            "" => &self.path,
            path => path,
        };
        let (mut kind, mut major, mut minor) = (self.kind.clone(), self.major, self.minor);
        if kind.is_empty() || (major == 0 && kind != "p") {
            let status = rustix::fs::stat(source).map_err(|error| {
                Error::Invalid(format!("CDI device injection failed: {source}: {error}"))
            })?;
            let found = super::kind_of(&status).ok_or_else(|| {
                Error::Invalid(format!(
                    "CDI device injection failed: {source} is not a device"
                ))
            })?;
            kind = found.to_owned();
            major = rustix::fs::major(status.st_rdev);
            minor = rustix::fs::minor(status.st_rdev);
        }
        let mut node = json!({"path": self.path, "type": kind, "major": major, "minor": minor});
        if let Some(mode) = self.file_mode {
            node["fileMode"] = mode.into();
        }
        let own = [self.uid, self.gid].map(|id| id.map(u64::from));
        for ((name, own), owner) in ["uid", "gid"].into_iter().zip(own).zip(owner) {
            if let Some(id) = own.or(owner) {
                node[name] = id.into();
            }
        }
        let linux = &mut spec["linux"];
        replace(&mut linux["devices"], "path", &self.path);
        extend(&mut linux["devices"], [node]);
        if kind != "p" {
            let access = match self.permissions.as_str() {
                "" => "rwm",
                access => access,
            };
            let rule = json!({"allow": true, "type": kind, "major": major, "minor": minor, "access": access});
            extend(&mut linux["resources"]["devices"], [rule]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let folders = ["etc", "run"].map(|name| dir.path().join(name));
        folders
            .iter()
            .for_each(|folder| std::fs::create_dir(folder).unwrap());
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let registry = Registry::read(&folders);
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
        let mut spec = json!({"process": {"env": ["A=1"], "user": {"uid": 5, "gid": 0}}, "mounts": [], "linux": {"resources": {"devices": []}}});
        registry.apply(&[gpus(-1, &[])], &mut spec).unwrap();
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
            let error = registry.apply(&[request], &mut json!({})).unwrap_err();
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
    fn later_folder_replaces_devices_of_earlier_one() {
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
