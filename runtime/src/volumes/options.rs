//! Options of the `local` driver (`type`, `device`, `o`). They name a tmpfs, a directory of the
//! node, or any other file system.
//!
//! Owns: parsing them. Errors name the unsupported option. Pure.

use crate::kernel::tmpfs_files;
use rustix::mount::MountFlags;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU8;
use std::path::PathBuf;
use wsw_api::mount::DEFAULT_TMPFS_BYTES;

/// Docker's option keys of this driver.
const KEYS: [&str; 4] = ["type", "o", "device", "size"];

/// Stored option with the plugin of a volume. Versions without plugins refuse it.
pub(super) const PLUGIN: &str = "wsw.plugin";

/// Mount flags in the option `o`: the word that sets each, and the one that clears it.
const FLAGS: [(&str, &str, MountFlags); 8] = [
    ("ro", "rw", MountFlags::RDONLY),
    ("noexec", "exec", MountFlags::NOEXEC),
    ("nosuid", "suid", MountFlags::NOSUID),
    ("nodev", "dev", MountFlags::NODEV),
    ("noatime", "atime", MountFlags::NOATIME),
    ("nodiratime", "diratime", MountFlags::NODIRATIME),
    ("relatime", "norelatime", MountFlags::RELATIME),
    ("strictatime", "nostrictatime", MountFlags::STRICTATIME),
];

/// Type of a volume, determined by its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    /// A directory in the data root.
    Plain,
    /// Memory, kept while a task of the node uses it.
    Tmpfs {
        flags: MountFlags,
        /// Options of the file system, such as `size`.
        data: BTreeMap<String, String>,
    },
    /// An existing directory of the node.
    Bind {
        device: PathBuf,
        flags: MountFlags,
        recursive: bool,
    },
    /// A file system on a server or a block device.
    External(External),
    /// Whatever the plugin of this name mounts.
    Plugin(String),
}

/// Arguments of `mount(2)`.
#[derive(Clone, PartialEq, Eq)]
pub struct External {
    pub file_system: String,
    pub device: String,
    pub flags: MountFlags,
    /// Options of the file system; may contain a password.
    pub data: Vec<String>,
}

impl std::fmt::Debug for External {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.device, self.file_system)
    }
}

impl External {
    /// Returns the options for the kernel, which takes the server's address but not its name.
    pub fn resolved(
        &self,
        resolve: impl Fn(&str) -> Result<IpAddr, String>,
    ) -> Result<String, String> {
        let named_by_device = match self.file_system.as_str() {
            "nfs" | "nfs4" => self.device.split_once(":/").map(|(host, _)| host),
            "cifs" | "smb3" => self.device.trim_start_matches('/').split('/').next(),
            _ => return Ok(self.data.join(",")),
        };
        let address = |word: &str| {
            let host = word.strip_prefix("addr=").or(word.strip_prefix("ip="));
            host.map(str::to_owned)
        };
        let host = self.data.iter().find_map(|word| address(word));
        let host = host
            .as_deref()
            .or(named_by_device)
            .filter(|host| !host.is_empty());
        let host = host.ok_or("option o: name the server with addr=")?;
        let ip = resolve(host.trim_matches(['[', ']']))?;
        let others = self.data.iter().filter(|word| address(word).is_none());
        let words: Vec<String> = [format!("addr={ip}")]
            .into_iter()
            .chain(others.cloned())
            .collect();
        Ok(words.join(","))
    }
}

impl Kind {
    /// Kind of an existing volume.
    pub(crate) fn of(volume: &wsw_api::volume::Volume) -> Result<Self, String> {
        match volume.driver.as_str() {
            wsw_api::mount::LOCAL_DRIVER => Self::read(&volume.options),
            plugin => Ok(Self::Plugin(plugin.to_owned())),
        }
    }

    /// True if any access to its files may block.
    pub(crate) const fn is_external(&self) -> bool {
        matches!(self, Self::External(_) | Self::Plugin(_))
    }

    /// Names of the flags that every mount of the volume has.
    pub(crate) fn flags(&self) -> Vec<&'static str> {
        let (Self::Tmpfs { flags, .. }
        | Self::Bind { flags, .. }
        | Self::External(External { flags, .. })) = self
        else {
            return Vec::new();
        };
        let set = FLAGS.iter().filter(|(.., flag)| flags.contains(*flag));
        set.map(|(word, ..)| *word).collect()
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.flags().contains(&"ro")
    }

    /// Gives a tmpfs the default limits of a Wasm task, whose files take memory from a shim that it
    /// shares with others.
    pub(crate) fn bounded(&self) -> Self {
        let mut kind = self.clone();
        if let Self::Tmpfs { data, .. } = &mut kind {
            // Zero means "no limit".
            data.retain(|key, value| value != "0" || !matches!(key.as_str(), "size" | "nr_inodes"));
            let size = data.entry("size".into());
            let size = size.or_insert_with(|| DEFAULT_TMPFS_BYTES.to_string());
            if let Some(files) = bytes(size).map(tmpfs_files) {
                data.entry("nr_inodes".into()).or_insert(files.to_string());
            }
        }
        kind
    }

    pub fn read(options: &BTreeMap<String, String>) -> Result<Self, String> {
        if let Some(plugin) = options.get(PLUGIN) {
            return Ok(Self::Plugin(plugin.clone()));
        }
        if let Some(unknown) = options.keys().find(|key| !KEYS.contains(&key.as_str())) {
            return Err(format!("invalid option: {unknown:?}"));
        }
        if options.contains_key("size") {
            return Err("option \"size\" needs a file system with quotas, which is not supported by this version of wsw; use type=tmpfs with o=size=…".into());
        }
        let get = |key: &str| options.get(key).map(String::as_str).unwrap_or_default();
        let (kind, device, flags) = (get("type"), get("device"), get("o"));
        if kind.is_empty() && device.is_empty() && flags.is_empty() {
            return Ok(Self::Plain);
        }
        if device.is_empty() {
            return Err("missing required option: \"device\"".into());
        }
        if let Some((key, _)) = options.iter().find(|(_, value)| value.contains('\0')) {
            return Err(format!("option {key}: contains a NUL byte"));
        }
        let (flags, data) = split(flags);
        let words: Vec<&str> = data
            .iter()
            .copied()
            .filter(|word| !word.is_empty())
            .collect();
        let is_bind = kind == "bind" || words.iter().any(|word| matches!(*word, "bind" | "rbind"));
        match kind {
            "tmpfs" => tmpfs(flags, &words),
            _ if is_bind => bind(device, flags, &words),
            "" => Err("missing required option: \"type\"".into()),
            "none" => Err("option type=none: needs o=bind".into()),
            _ => Ok(Self::External(External {
                file_system: kind.to_owned(),
                device: device.to_owned(),
                flags,
                data: data.into_iter().map(str::to_owned).collect(),
            })),
        }
    }
}

/// Splits the option `o` into mount flags and other options. Empty ones stay: in a password for CIFS
/// two commas stand for one.
fn split(text: &str) -> (MountFlags, Vec<&str>) {
    let (mut flags, mut words) = (MountFlags::empty(), Vec::new());
    for word in text.split_terminator(',') {
        match FLAGS
            .iter()
            .find(|(on, off, _)| word == *on || word == *off)
        {
            Some((on, _, flag)) => flags.set(*flag, word == *on),
            None if matches!(word, "defaults" | "private" | "rprivate") => {}
            None => words.push(word),
        }
    }
    (flags, words)
}

fn tmpfs(flags: MountFlags, words: &[&str]) -> Result<Kind, String> {
    let mut data = BTreeMap::new();
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        // Written again, because the kernel reads a number with a leading zero as octal.
        let value = match (key, value.strip_suffix('%')) {
            ("size", Some(part)) => part
                .parse::<NonZeroU8>()
                .ok()
                .map(|part| format!("{part}%")),
            ("size" | "nr_inodes", _) if value == "0" => Some(value.to_owned()),
            ("size" | "nr_inodes", _) => bytes(value).map(|number| number.to_string()),
            ("mode", _) => u32::from_str_radix(value, 8)
                .ok()
                .filter(|mode| *mode <= 0o7777)
                .map(|mode| format!("{mode:o}")),
            ("uid" | "gid", _) => value.parse::<u32>().ok().map(|id| id.to_string()),
            _ => {
                return Err(format!(
                    "option o={word}: not supported for type=tmpfs by this version of wsw; use size, mode, uid, gid, nr_inodes or a flag such as noexec"
                ));
            }
        };
        let wrong = || format!("option o={word}: not a value that {key} can have");
        data.insert(key.to_owned(), value.ok_or_else(wrong)?);
    }
    Ok(Kind::Tmpfs { flags, data })
}

/// Parses a size above zero: for the kernel, zero means no limit.
fn bytes(text: &str) -> Option<u64> {
    wsw_api::values::size(text).filter(|bytes| *bytes > 0)
}

fn bind(device: &str, flags: MountFlags, words: &[&str]) -> Result<Kind, String> {
    if !device.starts_with('/') {
        return Err(format!(
            "option device={device}: a directory's path must be absolute"
        ));
    }
    // As the kernel does, it ignores options of a file system, such as `uid=1000`.
    let is_known = |word: &str| matches!(word, "bind" | "rbind") || word.contains('=');
    if let Some(word) = words.iter().find(|word| !is_known(word)) {
        return Err(format!(
            "option o={word}: not supported with bind by this version of wsw; use bind, rbind or a flag such as ro"
        ));
    }
    Ok(Kind::Bind {
        device: device.into(),
        flags,
        recursive: words.contains(&"rbind"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_test_support::corrupt::{Mutator, cases};

    fn read(options: &[(&str, &str)]) -> Result<Kind, String> {
        Kind::read(
            &options
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
        )
    }

    #[test]
    fn reads_supported_options() {
        assert_eq!(read(&[]), Ok(Kind::Plain));
        let tmpfs = |o: &str| read(&[("type", "tmpfs"), ("device", "tmpfs"), ("o", o)]);
        let with = |flags, data: &[(&str, &str)]| Kind::Tmpfs {
            flags,
            data: data
                .iter()
                .map(|(key, value)| ((*key).into(), (*value).into()))
                .collect(),
        };
        assert_eq!(
            tmpfs("size=10%,ro,noexec,uid=010,mode=0700,rw").unwrap(),
            with(
                MountFlags::NOEXEC,
                &[("size", "10%"), ("uid", "10"), ("mode", "700")]
            )
        );
        assert_eq!(tmpfs("").unwrap(), with(MountFlags::empty(), &[]));
        assert_eq!(
            tmpfs("").unwrap().bounded(),
            tmpfs("size=64m,nr_inodes=16k").unwrap()
        );
        assert_eq!(
            tmpfs("size=0").unwrap().bounded(),
            tmpfs("").unwrap().bounded()
        );
        let bind = |o: &str| read(&[("type", "none"), ("device", "/srv"), ("o", o)]);
        assert_eq!(
            bind("bind,ro"),
            Ok(Kind::Bind {
                device: "/srv".into(),
                flags: MountFlags::RDONLY,
                recursive: false
            })
        );
        assert_eq!(
            bind("rbind,uid=1000"),
            Ok(Kind::Bind {
                device: "/srv".into(),
                flags: MountFlags::empty(),
                recursive: true
            })
        );
    }

    #[test]
    fn resolves_the_names_of_servers() {
        let resolve = |host: &str| match host {
            "nas" => Ok(IpAddr::from([10, 0, 0, 7])),
            other => other.parse().map_err(|_| format!("no host {other}")),
        };
        for (kind, device, o, expected) in [
            (
                "nfs",
                ":/x",
                "rw,vers=4,addr=nas",
                Ok("addr=10.0.0.7,vers=4"),
            ),
            ("nfs4", "[::1]:/x", "", Ok("addr=::1")),
            (
                "cifs",
                "//nas/share",
                "password=a,,b,ro",
                Ok("addr=10.0.0.7,password=a,,b"),
            ),
            ("cifs", "//other/share", "ip=nas", Ok("addr=10.0.0.7")),
            ("ext4", "/dev/sdb", "noatime,addr=nas", Ok("addr=nas")),
            ("nfs", ":/x", "addr=gone", Err("no host gone")),
            (
                "nfs",
                ":/x",
                "",
                Err("option o: name the server with addr="),
            ),
        ] {
            let Ok(Kind::External(external)) =
                read(&[("type", kind), ("device", device), ("o", o)])
            else {
                panic!("{kind} {o}")
            };
            let found = external.resolved(resolve);
            assert_eq!(found.as_deref().map_err(String::as_str), expected);
        }
    }

    #[test]
    fn corrupted_options_cause_no_panic() {
        let samples = ["addr=nas,ro,password=a,,b", "size=10%,mode=0700,bind"];
        let mut random = Mutator::new(7);
        for case in cases(2_000) {
            let bytes = random.mutant(samples[case % samples.len()].as_bytes());
            let text = String::from_utf8_lossy(&bytes);
            for kind in ["nfs", "cifs", "tmpfs", "none"] {
                if let Ok(Kind::External(external)) =
                    read(&[("type", kind), ("device", &text), ("o", &text)])
                {
                    let data = external.resolved(|_| Ok(IpAddr::from([10, 0, 0, 7])));
                    assert!(!data.unwrap_or_default().contains('\0'));
                }
            }
        }
    }

    #[test]
    fn errors_name_the_unsupported_option() {
        for (options, expected) in [
            (vec![("colour", "red")], "\"colour\""),
            (vec![("size", "1g")], "\"size\""),
            (vec![("type", "tmpfs")], "\"device\""),
            (vec![("type", "none"), ("device", "/x")], "type=none"),
            (vec![("type", "nfs"), ("device", ":/x\0")], "option device"),
            (
                vec![("type", "tmpfs"), ("device", "tmpfs"), ("o", "size=x")],
                "o=size=x",
            ),
            (
                vec![
                    ("type", "tmpfs"),
                    ("device", "tmpfs"),
                    ("o", "size=99999999999g"),
                ],
                "o=size=",
            ),
            (
                vec![("type", "tmpfs"), ("device", "tmpfs"), ("o", "huge=always")],
                "o=huge=always",
            ),
            (
                vec![("type", "none"), ("device", "srv"), ("o", "bind")],
                "device=srv",
            ),
            (
                vec![("type", "none"), ("device", "/srv"), ("o", "bind,shared")],
                "o=shared",
            ),
        ] {
            let error = read(&options).unwrap_err();
            assert!(error.contains(expected), "{options:?}: {error}");
        }
    }
}
