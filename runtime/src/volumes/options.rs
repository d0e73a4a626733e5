//! Options of the `local` driver (`type`, `device`, `o`). Supported are a tmpfs and a directory of the
//! node.
//!
//! Owns: parsing them. Errors name the unsupported option. Pure.

use crate::kernel::tmpfs_files;
use rustix::mount::MountFlags;
use std::collections::BTreeMap;
use std::num::NonZeroU8;
use std::path::PathBuf;
use wsw_api::mount::DEFAULT_TMPFS_BYTES;

/// Docker's option keys of this driver.
const KEYS: [&str; 4] = ["type", "o", "device", "size"];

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
}

impl Kind {
    /// Names of the flags that every mount of the volume has.
    pub(crate) fn flags(&self) -> Vec<&'static str> {
        let (Self::Tmpfs { flags, .. } | Self::Bind { flags, .. }) = self else {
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
            let size = data.entry("size".into());
            let size = size.or_insert_with(|| DEFAULT_TMPFS_BYTES.to_string());
            if let Some(files) = bytes(size).map(tmpfs_files) {
                data.entry("nr_inodes".into()).or_insert(files.to_string());
            }
        }
        kind
    }

    pub fn read(options: &BTreeMap<String, String>) -> Result<Self, String> {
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
        let (flags, words) = split(flags);
        match kind {
            "tmpfs" => tmpfs(flags, &words),
            "none" | "" | "bind"
                if kind == "bind" || words.iter().any(|word| matches!(*word, "bind" | "rbind")) =>
            {
                bind(device, flags, &words)
            }
            "" => Err("missing required option: \"type\"".into()),
            other => Err(format!(
                "option type={other}: not supported by this version of wsw; use tmpfs, or none with o=bind"
            )),
        }
    }
}

/// Splits the option `o` into mount flags and other options.
fn split(text: &str) -> (MountFlags, Vec<&str>) {
    let (mut flags, mut words) = (MountFlags::empty(), Vec::new());
    for word in text.split(',') {
        match FLAGS
            .iter()
            .find(|(on, off, _)| word == *on || word == *off)
        {
            Some((on, _, flag)) => flags.set(*flag, word == *on),
            None if matches!(word, "" | "defaults" | "private" | "rprivate") => {}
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

/// Parses the kernel's sizes: a number, optionally followed by k, m or g. Zero is refused, because
/// it would mean "no limit".
fn bytes(text: &str) -> Option<u64> {
    let (digits, shift) = match text.bytes().last()?.to_ascii_lowercase() {
        b'k' => (text.get(..text.len() - 1)?, 10),
        b'm' => (text.get(..text.len() - 1)?, 20),
        b'g' => (text.get(..text.len() - 1)?, 30),
        _ => (text, 0),
    };
    digits
        .parse::<u64>()
        .ok()?
        .checked_mul(1 << shift)
        .filter(|bytes| *bytes > 0)
}

fn bind(device: &str, flags: MountFlags, words: &[&str]) -> Result<Kind, String> {
    if !device.starts_with('/') {
        return Err(format!(
            "option device={device}: a directory's path must be absolute"
        ));
    }
    if let Some(word) = words
        .iter()
        .find(|word| !matches!(**word, "bind" | "rbind"))
    {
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
            bind("rbind"),
            Ok(Kind::Bind {
                device: "/srv".into(),
                flags: MountFlags::empty(),
                recursive: true
            })
        );
    }

    #[test]
    fn errors_name_the_unsupported_option() {
        for (options, expected) in [
            (vec![("colour", "red")], "\"colour\""),
            (vec![("size", "1g")], "\"size\""),
            (vec![("type", "tmpfs")], "\"device\""),
            (
                vec![("type", "nfs"), ("device", ":/x"), ("o", "addr=1.2.3.4")],
                "type=nfs",
            ),
            (
                vec![("type", "tmpfs"), ("device", "tmpfs"), ("o", "size=0")],
                "o=size=0",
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
