//! Mounts of a task: bind mounts, volumes and tmpfs (Docker's `Mount`).
//!
//! Owns: shapes and default sizes. Options are kept as the user gave them, so that `inspect` shows
//! them.
//! Never: reads a path.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

/// Size of a tmpfs when the user sets none (the kernel's default is half of the machine's memory).
pub const DEFAULT_TMPFS_BYTES: u64 = 64 << 20;
/// Mode of a tmpfs's root when the user sets none; Docker's.
pub const DEFAULT_TMPFS_MODE: u32 = 0o1777;
/// Driver of volumes when the user names none, and the only one that nodes have.
pub const LOCAL_DRIVER: &str = "local";

/// Linux's `NAME_MAX`.
const MAX_VOLUME_NAME: usize = 255;

/// Docker's rule for a volume's name: two characters at least, the first of letters and digits.
pub fn volume_name(name: &str) -> Result<(), String> {
    if name.len() == 1 {
        return Err(
            "volume name is too short, names should be at least two alphanumeric characters".into(),
        );
    }
    let mut bytes = name.bytes();
    let first = bytes
        .next()
        .is_some_and(|byte| byte.is_ascii_alphanumeric());
    if !first
        || name.len() > MAX_VOLUME_NAME
        || !bytes.all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
    {
        return Err(format!(
            "\"{name}\" includes invalid characters for a local volume name, only \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed. \
             If you intended to pass a host directory, use absolute path"
        ));
    }
    Ok(())
}

/// Source of a mount's files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountKind {
    /// A path of the node.
    #[default]
    Bind,
    /// A volume of the node, created on first use.
    Volume,
    /// Memory, freed with the task.
    Tmpfs,
}

impl MountKind {
    /// The word in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Bind => "bind",
            Self::Volume => "volume",
            Self::Tmpfs => "tmpfs",
        }
    }
}

/// One mount of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub kind: MountKind,
    /// A path (bind), a volume's name (empty: a volume of the task's own), empty (tmpfs).
    pub source: String,
    /// Absolute path as the task sees it.
    pub target: String,
    pub read_only: bool,
    /// Kept for `inspect` only: it has no effect on Linux.
    pub consistency: String,
    pub bind: Option<BindOptions>,
    pub volume: Option<VolumeOptions>,
    pub tmpfs: Option<TmpfsOptions>,
}

/// Propagation of later mounts below a bind mount (`mount_namespaces(7)`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Propagation {
    #[default]
    Rprivate,
    Private,
    Rshared,
    Shared,
    Rslave,
    Slave,
}

impl Propagation {
    /// Parses the word of `mount(8)`; empty is the default.
    pub fn parse(word: &str) -> Option<Self> {
        use Propagation::{Private, Rprivate, Rshared, Rslave, Shared, Slave};
        let mut all = [Rprivate, Private, Rshared, Shared, Rslave, Slave].into_iter();
        all.find(|mode| word.is_empty() || mode.as_str() == word)
    }

    /// The word of `mount(8)`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Rprivate => "rprivate",
            Self::Private => "private",
            Self::Rshared => "rshared",
            Self::Shared => "shared",
            Self::Rslave => "rslave",
            Self::Slave => "slave",
        }
    }

    /// True for `rprivate`.
    pub const fn is_default(&self) -> bool {
        matches!(self, Self::Rprivate)
    }

    /// True if no mounts propagate.
    pub const fn is_private(self) -> bool {
        matches!(self, Self::Rprivate | Self::Private)
    }
}

/// Options of a bind mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindOptions {
    /// Leaves out file systems that are mounted below the source.
    pub non_recursive: bool,
    /// Creates the source if it is missing.
    pub create_mountpoint: bool,
    /// `ReadOnly` applies to the source's own file system, not to those mounted below it.
    pub read_only_non_recursive: bool,
    /// Fails if `ReadOnly` cannot apply to everything mounted below.
    pub read_only_force_recursive: bool,
    /// A standalone container's own mounts have it in [`crate::standalone::MountOptions`].
    #[serde(default, skip_serializing_if = "Propagation::is_default")]
    pub propagation: Propagation,
}

/// Options of a volume mount; they apply when the volume is created.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOptions {
    pub no_copy: bool,
    pub labels: BTreeMap<String, String>,
    /// Directory or file of the volume to mount; empty for the whole volume.
    pub subpath: String,
    pub driver: Option<VolumeDriver>,
}

/// Driver of a volume and its options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeDriver {
    /// Empty: [`LOCAL_DRIVER`].
    pub name: String,
    pub options: BTreeMap<String, String>,
}

/// Options of a tmpfs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TmpfsOptions {
    /// Zero: [`DEFAULT_TMPFS_BYTES`].
    pub size_bytes: u64,
    /// Zero: [`DEFAULT_TMPFS_MODE`].
    pub mode: u32,
}

impl Mount {
    /// Propagation of a bind mount.
    pub fn propagation(&self) -> Propagation {
        self.bind.unwrap_or_default().propagation
    }

    /// Returns true for a bind mount whose default propagation is `rslave`, as in Docker: its source
    /// contains the data root or lies in it, so a private copy would hold on to the mounts of others.
    pub fn follows_node(&self, data_root: &Path) -> bool {
        let (source, options) = (Path::new(&self.source), self.bind.unwrap_or_default());
        self.kind == MountKind::Bind
            && (source.starts_with(data_root) || data_root.starts_with(source))
            && options.propagation.is_default()
            && !options.non_recursive
            // Later mounts would be writable.
            && !options.read_only_force_recursive
    }

    /// Path within a volume; empty for the whole volume.
    pub fn subpath(&self) -> &str {
        self.volume.as_ref().map_or("", |volume| &volume.subpath)
    }

    /// Labels of the volume, if the mount has any options.
    pub fn labels(&self) -> Option<&BTreeMap<String, String>> {
        self.volume.as_ref().map(|volume| &volume.labels)
    }

    /// True for a named volume that is a directory in the data root.
    pub fn is_plain_volume(&self) -> bool {
        let driver = self.volume.as_ref().and_then(|of| of.driver.as_ref());
        self.kind == MountKind::Volume
            && !self.source.is_empty()
            && self.driver() == LOCAL_DRIVER
            && driver.is_none_or(|driver| driver.options.values().all(String::is_empty))
    }

    /// The volume's driver, `local` when none is named.
    pub fn driver(&self) -> &str {
        let named = self
            .volume
            .as_ref()
            .and_then(|volume| volume.driver.as_ref())
            .map_or("", |driver| driver.name.as_str());
        if named.is_empty() {
            LOCAL_DRIVER
        } else {
            named
        }
    }
}

/// Docker's error for a mount on the root directory, which only a Wasm task can have.
pub const NOT_ON_ROOT: &str = "invalid specification: destination can't be '/'";

/// Go's `filepath.Clean`: removes empty parts and dots, and resolves `..` as far as the text allows.
pub fn clean(path: &str) -> String {
    let rooted = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            ".." if rooted => {}
            part => parts.push(part),
        }
    }
    match (rooted, parts.join("/")) {
        (true, joined) => format!("/{joined}"),
        (false, joined) if joined.is_empty() => ".".to_owned(),
        (false, joined) => joined,
    }
}

/// True if the target of a mount is the root directory.
pub fn is_root(target: &str) -> bool {
    clean(&format!("/{target}")) == "/"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_around_and_in_the_data_root_follow_the_node() {
        let follows = |source: &str, bind| {
            let mount = Mount {
                source: source.into(),
                bind,
                ..Mount::default()
            };
            mount.follows_node(Path::new("/var/lib/wsw"))
        };
        for source in ["/", "/var/lib/", "/var/lib/wsw/volumes"] {
            assert!(follows(source, None), "{source}");
        }
        assert!(!follows("/var/lib/wsw2", None) && !follows("/srv", None));
        let strict = BindOptions {
            read_only_force_recursive: true,
            ..BindOptions::default()
        };
        assert!(!follows("/", Some(strict)));
    }
}
