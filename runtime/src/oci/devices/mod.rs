//! Devices of the node in a container: `--device`, `--device-cgroup-rule`, `--privileged`,
//! and those that files of the Container Device Interface describe (`--gpus`, [`cdi`]).
//!
//! Owns: finding them, their form in the runtime spec, Docker's error texts.
//! Never: makes a device (the runtime does).

pub(crate) mod cdi;
mod yaml;

use crate::oci::bundle::entries::{allow_device, invalid};
use oci_spec::runtime::{
    LinuxDevice, LinuxDeviceCgroup, LinuxDeviceType, LinuxThrottleDevice,
    LinuxThrottleDeviceBuilder, LinuxWeightDevice, LinuxWeightDeviceBuilder,
};
use rustix::fs::{FileType, Stat};
use std::io;
use std::path::Path;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{Device, DeviceLimit, DeviceLimitKind, HostOptions};

/// Directory of the node's devices.
const DEV: &str = "/dev";
/// Entries of the directory that each container has of its own.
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
/// Limit of devices in one container: a node with many disks has some thousands.
const MAX_DEVICES: usize = 65_536;

/// Devices of one container in the form of the runtime spec.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Devices {
    pub nodes: Vec<LinuxDevice>,
    /// Rules of its cgroup.
    pub rules: Vec<LinuxDeviceCgroup>,
    /// Limits for block devices.
    pub weights: Vec<LinuxWeightDevice>,
    pub read_bytes: Vec<LinuxThrottleDevice>,
    pub written_bytes: Vec<LinuxThrottleDevice>,
    pub reads: Vec<LinuxThrottleDevice>,
    pub writes: Vec<LinuxThrottleDevice>,
}

/// Finds the devices that a container's settings name. Blocking.
pub(crate) fn find(host: &HostOptions) -> Result<Devices> {
    let mut found = Devices::default();
    if host.privileged {
        found.nodes = below(Path::new(DEV), Path::new(DEV));
    }
    for device in &host.devices {
        add(&mut found, device)?;
    }
    for rule in &host.device_rules {
        found.rules.push(read_rule(rule)?);
    }
    for limit in &host.device_limits {
        add_limit(&mut found, limit)?;
    }
    Ok(found)
}

fn add_limit(found: &mut Devices, limit: &DeviceLimit) -> Result<()> {
    let DeviceLimit { path, kind, value } = limit;
    let status = rustix::fs::stat(path.as_str()).map_err(|error| {
        let error = io::Error::from(error);
        Error::Invalid(format!("limit of the block device {path:?}: {error}"))
    })?;
    let node = node(Path::new(path), &status);
    let Some(node) = node.filter(|node| node.typ() == LinuxDeviceType::B) else {
        return Err(Error::Invalid(format!(
            "limit of the block device {path:?}: it is none"
        )));
    };
    let rates = match kind {
        DeviceLimitKind::Weight => {
            let weight = u16::try_from(*value).map_err(invalid)?;
            let device = LinuxWeightDeviceBuilder::default()
                .major(node.major())
                .minor(node.minor())
                .weight(weight);
            found.weights.push(device.build().map_err(invalid)?);
            return Ok(());
        }
        DeviceLimitKind::ReadBytes => &mut found.read_bytes,
        DeviceLimitKind::WrittenBytes => &mut found.written_bytes,
        DeviceLimitKind::Reads => &mut found.reads,
        DeviceLimitKind::Writes => &mut found.writes,
    };
    let device = LinuxThrottleDeviceBuilder::default()
        .major(node.major())
        .minor(node.minor())
        .rate(*value);
    rates.push(device.build().map_err(invalid)?);
    Ok(())
}

/// Describes a file as a device at `path`; none if it is no device.
fn node(path: &Path, status: &Stat) -> Option<LinuxDevice> {
    let kind = match FileType::from_raw_mode(status.st_mode) {
        FileType::CharacterDevice => LinuxDeviceType::C,
        FileType::BlockDevice => LinuxDeviceType::B,
        _ => return None,
    };
    let mut node = LinuxDevice::default();
    // JSON has no other strings than Unicode.
    node.set_path(path.to_string_lossy().into_owned().into())
        .set_typ(kind)
        .set_major(rustix::fs::major(status.st_rdev).into())
        .set_minor(rustix::fs::minor(status.st_rdev).into())
        .set_file_mode(Some(status.st_mode & 0o7777))
        .set_uid(Some(status.st_uid))
        .set_gid(Some(status.st_gid));
    Some(node)
}

fn rule(node: &LinuxDevice, access: &str) -> LinuxDeviceCgroup {
    let mut rule = LinuxDeviceCgroup::from(node);
    rule.set_access(Some(access.to_owned()));
    rule
}

/// Adds a device, or all devices in a directory.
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
    let nodes = node(target, &status).map_or_else(|| below(source, target), |node| vec![node]);
    if nodes.is_empty() {
        return Err(wrong("not a device node"));
    }
    found
        .rules
        .extend(nodes.iter().map(|node| rule(node, access)));
    found.nodes.extend(nodes);
    Ok(())
}

/// Devices in the tree `source`, without links, with their paths below `target`.
fn below(source: &Path, target: &Path) -> Vec<LinuxDevice> {
    let mut found = Vec::new();
    let mut directories = vec![source.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory)
            .into_iter()
            .flatten()
            .flatten()
        {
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
                directories.push(path);
            } else {
                let relative = path.strip_prefix(source).unwrap_or(&path);
                found.extend(node(&target.join(relative), &status));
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
fn read_rule(text: &str) -> Result<LinuxDeviceCgroup> {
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
    let kind = kind.parse().map_err(|_| wrong())?;
    Ok(allow_device(kind, number(major)?, number(minor)?, access))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
        assert_eq!(found.nodes[0].path(), Path::new("/dev/hole"));
        assert_eq!(found.nodes[0].major(), 1);
        assert_eq!(
            json!(found.rules),
            json!([{"allow": true, "type": "c", "major": 1, "minor": 3, "access": "r"}])
        );
    }

    #[test]
    fn refuses_missing_and_ordinary_files() {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().to_str().unwrap();
        for (path, permissions, expected) in [
            (
                "/dev/nosuch",
                "rwm",
                "adding custom device \"/dev/nosuch\": no such file or directory",
            ),
            (directory, "rwm", "not a device node"),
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
            let error = add_limit(&mut Devices::default(), &limit)
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn reads_rules_of_cgroups() {
        assert_eq!(
            json!(read_rule("c 13:* rw").unwrap()),
            json!({"allow": true, "type": "c", "major": 13, "access": "rw"})
        );
        for bad in ["", "c 13:*", "d 1:2 r", "c 1 r", "c x:1 r", "c 1:2 rr"] {
            assert_eq!(
                read_rule(bad).unwrap_err().to_string(),
                format!("invalid device cgroup rule format: '{bad}'")
            );
        }
    }
}
