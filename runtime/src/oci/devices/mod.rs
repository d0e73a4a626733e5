//! Devices of the node in a standalone container: `--device`, `--device-cgroup-rule`, `--privileged`,
//! and those that files of the Container Device Interface describe (`--gpus`, [`cdi`]).
//!
//! Owns: finding them, their form in the runtime spec, Docker's error texts.
//! Never: makes a device (the runtime does).

pub(crate) mod cdi;
mod yaml;

use rustix::fs::{FileType, Stat};
use serde_json::{Map, Value, json};
use std::io;
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{Device, DeviceLimit, DeviceLimitKind, HostOptions};

/// Folder of the node's devices.
const DEV: &str = "/dev";
/// Entries of the folder that each container has of its own.
const OWN: [&str; 8] = [
    "pts",
    "shm",
    "fd",
    "mqueue",
    ".lxc",
    ".lxd-mounts",
    ".udev",
    "console",
];
/// Name of the limits that the kernel has together with a container's own weight.
pub(crate) const WEIGHTS: &str = "weightDevice";
/// Limit of devices in one container: a node with many disks has some thousands.
const MAX_DEVICES: usize = 65_536;

/// Devices of one container in the form of the runtime spec.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Devices {
    pub nodes: Vec<Value>,
    /// Rules of its control group.
    pub rules: Vec<Value>,
    /// Limits for block devices, by their names in the runtime spec.
    pub limits: Map<String, Value>,
}

/// Finds the devices that a container's settings name. Blocking.
pub(crate) fn find(host: &HostOptions) -> Result<Devices> {
    let mut found = Devices::default();
    if host.privileged {
        for (path, status) in below(Path::new(DEV)) {
            found.nodes.push(node(&path, &status));
        }
    }
    for device in &host.devices {
        add(&mut found, device)?;
    }
    for rule in &host.device_rules {
        found.rules.push(read_rule(rule)?);
    }
    for limit in &host.device_limits {
        let (name, device) = read_limit(limit)?;
        let devices = found.limits.entry(name).or_insert_with(|| json!([]));
        if let Some(devices) = devices.as_array_mut() {
            devices.push(device);
        }
    }
    Ok(found)
}

/// Returns the name of a limit in the runtime spec, and its device.
fn read_limit(limit: &DeviceLimit) -> Result<(&'static str, Value)> {
    let DeviceLimit { path, kind, value } = limit;
    let status = rustix::fs::stat(path.as_str()).map_err(|error| {
        let error = io::Error::from(error);
        Error::Invalid(format!("limit of the block device {path:?}: {error}"))
    })?;
    if kind_of(&status) != Some("b") {
        return Err(Error::Invalid(format!(
            "limit of the block device {path:?}: it is none"
        )));
    }
    let (name, field) = match kind {
        DeviceLimitKind::Weight => (WEIGHTS, "weight"),
        DeviceLimitKind::ReadBytes => ("throttleReadBpsDevice", "rate"),
        DeviceLimitKind::WrittenBytes => ("throttleWriteBpsDevice", "rate"),
        DeviceLimitKind::Reads => ("throttleReadIOPSDevice", "rate"),
        DeviceLimitKind::Writes => ("throttleWriteIOPSDevice", "rate"),
    };
    let (major, minor) = (
        rustix::fs::major(status.st_rdev),
        rustix::fs::minor(status.st_rdev),
    );
    let mut device = json!({"major": major, "minor": minor});
    device[field] = (*value).into();
    Ok((name, device))
}

fn kind_of(status: &Stat) -> Option<&'static str> {
    match FileType::from_raw_mode(status.st_mode) {
        FileType::CharacterDevice => Some("c"),
        FileType::BlockDevice => Some("b"),
        _ => None,
    }
}

fn node(path: &Path, status: &Stat) -> Value {
    json!({
        "path": path.to_string_lossy(),
        "type": kind_of(status),
        "major": rustix::fs::major(status.st_rdev),
        "minor": rustix::fs::minor(status.st_rdev),
        "fileMode": status.st_mode & 0o7777,
        "uid": status.st_uid,
        "gid": status.st_gid,
    })
}

fn rule(status: &Stat, access: &str) -> Value {
    json!({
        "allow": true,
        "type": kind_of(status),
        "major": rustix::fs::major(status.st_rdev),
        "minor": rustix::fs::minor(status.st_rdev),
        "access": access,
    })
}

/// Adds a device, or all devices in a folder.
fn add(found: &mut Devices, device: &Device) -> Result<()> {
    // Error text of moby.
    let wrong = |why: &str| {
        let path = &device.path;
        Error::Invalid(format!(
            "error gathering device information while adding custom device {path:?}: {why}"
        ))
    };
    let source = Path::new(&device.path);
    let target = match device.target.as_str() {
        "" => source,
        target => Path::new(target),
    };
    let access = match device.permissions.as_str() {
        "" => "rwm",
        access => access,
    };
    if !is_access(access) {
        return Err(Error::Invalid(format!("invalid device mode: {access}")));
    }
    let status = rustix::fs::stat(source).map_err(|error| match error {
        rustix::io::Errno::NOENT => wrong("no such file or directory"),
        error => wrong(&io::Error::from(error).to_string()),
    })?;
    if kind_of(&status).is_some() {
        found.nodes.push(node(target, &status));
        found.rules.push(rule(&status, access));
        return Ok(());
    }
    let inside = below(source);
    if inside.is_empty() {
        return Err(wrong("not a device node"));
    }
    for (path, status) in inside {
        let below = path.strip_prefix(source).unwrap_or(&path);
        found.nodes.push(node(&target.join(below), &status));
        found.rules.push(rule(&status, access));
    }
    Ok(())
}

/// Devices in a folder and the folders in it, without links.
fn below(folder: &Path) -> Vec<(PathBuf, Stat)> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).into_iter().flatten().flatten() {
            let name = entry.file_name();
            if OWN.iter().any(|own| name == *own) || found.len() >= MAX_DEVICES {
                continue;
            }
            let path = entry.path();
            // A device may disappear at any time.
            let Ok(status) = rustix::fs::lstat(&path) else {
                continue;
            };
            if FileType::from_raw_mode(status.st_mode) == FileType::Directory {
                folders.push(path);
            } else if kind_of(&status).is_some() {
                found.push((path, status));
            }
        }
    }
    found
}

fn is_access(text: &str) -> bool {
    let bytes = text.as_bytes();
    let is_known = bytes.iter().all(|byte| b"rwm".contains(byte));
    let is_unique = bytes
        .iter()
        .all(|byte| bytes.iter().filter(|other| *other == byte).count() == 1);
    !bytes.is_empty() && is_known && is_unique
}

/// Reads a rule: `c 13:* rwm`.
fn read_rule(text: &str) -> Result<Value> {
    // Error text of moby.
    let wrong = || Error::Invalid(format!("invalid device cgroup rule format: '{text}'"));
    let words: Vec<&str> = text.split(' ').collect();
    let [kind, numbers, access] = words.as_slice() else {
        return Err(wrong());
    };
    let (major, minor) = numbers.split_once(':').ok_or_else(wrong)?;
    let number = |text: &str| match text {
        "*" => Ok(None),
        text => text.parse::<u32>().map(Some).map_err(|_| wrong()),
    };
    if !["a", "b", "c"].contains(kind) || !is_access(access) {
        return Err(wrong());
    }
    Ok(
        json!({"allow": true, "type": kind, "major": number(major)?, "minor": number(minor)?, "access": access}),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(path: &str, target: &str, permissions: &str) -> HostOptions {
        HostOptions {
            devices: vec![Device {
                path: path.into(),
                target: target.into(),
                permissions: permissions.into(),
            }],
            ..HostOptions::default()
        }
    }

    #[test]
    fn finds_devices_with_their_numbers() {
        let found = find(&device("/dev/null", "/dev/hole", "r")).unwrap();
        assert_eq!(found.nodes[0]["path"], "/dev/hole");
        assert_eq!(found.nodes[0]["major"], 1);
        assert_eq!(
            found.rules,
            [json!({"allow": true, "type": "c", "major": 1, "minor": 3, "access": "r"})]
        );
    }

    #[test]
    fn refuses_missing_and_ordinary_files() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().to_str().unwrap();
        for (path, permissions, expected) in [
            (
                "/dev/nosuch",
                "rwm",
                "adding custom device \"/dev/nosuch\": no such file or directory",
            ),
            (folder, "rwm", "not a device node"),
            ("/dev/null", "rx", "invalid device mode: rx"),
        ] {
            let error = find(&device(path, "", permissions)).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn limits_are_for_block_devices_only() {
        for (path, expected) in [("/dev/null", "it is none"), ("/dev/nosuch", "No such file")] {
            let limit = DeviceLimit {
                path: path.into(),
                kind: DeviceLimitKind::ReadBytes,
                value: 1,
            };
            let error = read_limit(&limit).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn reads_rules_of_control_groups() {
        assert_eq!(
            read_rule("c 13:* rw").unwrap(),
            json!({"allow": true, "type": "c", "major": 13, "minor": null, "access": "rw"})
        );
        for bad in ["", "c 13:*", "d 1:2 r", "c 1 r", "c x:1 r", "c 1:2 rr"] {
            assert_eq!(
                read_rule(bad).unwrap_err().to_string(),
                format!("invalid device cgroup rule format: '{bad}'")
            );
        }
    }
}
