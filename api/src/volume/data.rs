//! Data of tasks: the volumes and paths in which their files outlast them.
//!
//! Owns: which mounts count as data, when two of them are the same data, and what a node reports
//! about data before a release.

use super::settings;
use crate::labels;
use crate::mount::{LOCAL_DRIVER, Mount, MountKind};
use crate::spec::ContainerSpec;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// Files of the operating system, with everything below them. Projects often mount them without `:ro`.
const SYSTEM_TREES: [&str; 23] = [
    "/boot",
    "/dev",
    "/etc/group",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/ssl",
    "/etc/timezone",
    "/lib",
    "/proc",
    "/run",
    "/sys",
    "/tmp/.X11-unix",
    "/usr/bin",
    "/usr/lib",
    "/usr/sbin",
    "/usr/share/fonts",
    "/usr/share/zoneinfo",
    "/usr/src",
    "/var/lib/docker",
    "/var/run",
];
/// Directories of the operating system whose subdirectories can be data.
const SYSTEM_DIRECTORIES: [&str; 4] = ["/", "/etc", "/tmp", "/var/log"];

/// Place of lasting files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Data {
    /// A volume in the data root of a node.
    Volume(String),
    /// A volume of a plugin, a server or a device.
    Storage(String),
    /// A file or directory of a node.
    Path(String),
}

impl Data {
    fn of(mount: &Mount) -> Option<Self> {
        let driver = mount.volume.as_ref().and_then(|it| it.driver.as_ref());
        let option = |name: &str| {
            let local = driver.filter(|_| mount.driver() == LOCAL_DRIVER);
            local
                .and_then(|it| it.options.get(name))
                .map_or("", String::as_str)
        };
        let is_bind = (option("o").split(',')).any(|word| word == "bind" || word == "rbind");
        match mount.kind {
            MountKind::Bind => Self::path(&mount.source),
            MountKind::Tmpfs => None,
            _ if mount.source.is_empty() || option("type") == "tmpfs" => None,
            _ if mount.is_plain_volume() => Some(Self::Volume(mount.source.clone())),
            _ if is_bind => Self::path(option("device")),
            MountKind::Volume => Some(Self::Storage(mount.source.clone())),
        }
    }

    fn path(text: &str) -> Option<Self> {
        let path = Path::new(text);
        let is_system = SYSTEM_TREES.iter().any(|tree| path.starts_with(tree))
            || SYSTEM_DIRECTORIES.iter().any(|own| path == Path::new(own));
        (!is_system).then(|| Self::Path(text.trim_end_matches('/').to_owned()))
    }

    /// Name of the volume, or the path.
    pub fn name(&self) -> &str {
        let (Self::Volume(name) | Self::Storage(name) | Self::Path(name)) = self;
        name
    }

    /// True if both have files in common on one node.
    pub fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Path(one), Self::Path(other)) => {
                Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
            }
            (Self::Path(_), _) | (_, Self::Path(_)) => false,
            _ => self.name() == other.name(),
        }
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(name) | Self::Storage(name) => write!(f, "volume {name}"),
            Self::Path(path) => write!(f, "path {path}"),
        }
    }
}

/// Access of a task to data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Use {
    pub data: Data,
    pub writes: bool,
    /// It has the scope `node`.
    pub is_per_node: bool,
}

/// Returns the data that a container mounts, and that of its stores. `labels` are those of its service.
pub fn uses(container: &ContainerSpec, labels: &BTreeMap<String, String>) -> Vec<Use> {
    let mounts = container.mounts.iter().filter_map(|mount| {
        Some(Use {
            data: Data::of(mount)?,
            writes: !mount.read_only,
            is_per_node: settings::is_per_node(mount.labels().into_iter().chain([labels])),
        })
    });
    let stores = labels::volumes(&container.labels).map(|(_, name)| Use {
        data: Data::Volume(name.to_owned()),
        writes: true,
        is_per_node: settings::is_per_node([labels]),
    });
    mounts.chain(stores).collect()
}

/// Returns the data of one task that another one writes to.
pub fn contested<'a>(own: &'a [Use], other: &'a [Use]) -> impl Iterator<Item = &'a Data> {
    let written = move |data: &&Data| (other.iter()).any(|it| it.writes && it.data.overlaps(data));
    own.iter().map(|it| &it.data).filter(written)
}

/// What a node has of some data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Found {
    /// False for an empty directory.
    pub has_files: bool,
    /// The volume was created with a driver or with options, so its files are elsewhere.
    pub is_storage: bool,
    /// Size of a volume without a claim, if it was measured in time.
    pub bytes: Option<u64>,
    /// Running standalone containers that write to it, each with its Compose project or an empty text.
    pub writers: Vec<(String, String)>,
    /// Other paths under which services have written to the same directory, as before it was renamed.
    pub other_names: Vec<String>,
    /// Why a path lacks the files that services have had in it.
    pub loss: Option<String>,
    /// Services have written to the path.
    pub is_known: bool,
    /// The path keeps no task on the node: other nodes can have its file system too, or it has only such files as logs.
    pub ties_no_task: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mount::{VolumeDriver, VolumeOptions};

    fn data(kind: MountKind, source: &str, options: &[(&str, &str)]) -> Option<Data> {
        let options = options.iter().map(|(k, v)| ((*k).into(), (*v).into()));
        let driver = Some(VolumeDriver {
            name: String::new(),
            options: options.collect(),
        });
        Data::of(&Mount {
            kind,
            source: source.into(),
            volume: Some(VolumeOptions {
                driver,
                ..VolumeOptions::default()
            }),
            ..Mount::default()
        })
    }

    #[test]
    fn only_lasting_files_are_data() {
        let (bind, volume) = (MountKind::Bind, MountKind::Volume);
        let path = Some(Data::Path("/var/log/app".into()));
        assert_eq!(data(bind, "/var/log/app/", &[]), path);
        let options = [("o", "rw,bind"), ("device", "/var/log/app")];
        assert_eq!(data(volume, "logs", &options), path);
        let remote = data(volume, "logs", &[("type", "nfs")]);
        assert_eq!(remote, Some(Data::Storage("logs".into())));
        for system in ["/", "/var/log/", "/var/run/docker.sock", "/etc/localtime"] {
            assert_eq!(data(bind, system, &[]), None, "{system}");
        }
        assert_eq!(data(volume, "cache", &[("type", "tmpfs")]), None);
        assert_eq!(data(volume, "", &[]), None);
    }

    #[test]
    fn paths_overlap_by_whole_components() {
        let path = |text: &str| Data::Path(text.into());
        assert!(path("/srv/db").overlaps(&path("/srv/db/wal")));
        assert!(path("/srv/db/wal").overlaps(&path("/srv//db")));
        assert!(!path("/srv/db").overlaps(&path("/srv/db2")));
    }
}
