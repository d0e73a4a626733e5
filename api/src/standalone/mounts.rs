//! Mounts of standalone containers in Docker's short forms: `-v SOURCE:TARGET:OPTIONS` and
//! `--tmpfs TARGET:OPTIONS`.
//!
//! Owns: their rules and error texts, and the options that mounts of services do not have. Pure.
//! Never: checks a path of the node.

use crate::mount::{
    BindOptions, Mount, MountKind, Propagation, TmpfsOptions, VolumeOptions, volume_name,
};
use serde::{Deserialize, Serialize};

/// Options of a mount that services cannot set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MountOptions {
    /// Propagation of a bind mount; empty for `rprivate`.
    pub propagation: String,
    /// Options of a tmpfs, which take precedence over the defaults: `exec`, `uid=1000`.
    pub tmpfs: Vec<String>,
    /// The volume is an anonymous one of another container (`--volumes-from`), so `rm -v` removes it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_anonymous: bool,
}

impl MountOptions {
    /// Returns the propagation that the user has chosen, if any.
    pub fn stated_propagation(&self) -> Option<Propagation> {
        Propagation::parse(&self.propagation).filter(|_| !self.propagation.is_empty())
    }
}

/// Files of an image that are mounted into a container (`--mount type=image`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageMount {
    /// Name or digest.
    pub image: String,
    pub target: String,
    /// Directory of the image to mount; empty for all of its files.
    pub subpath: String,
    pub read_only: bool,
    /// Digest that the name had when the container was created. Records of earlier versions have none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
}

impl ImageMount {
    /// Returns the reference by which the node finds the image, also after its name has moved to
    /// another one.
    pub fn reference(&self) -> &str {
        if self.digest.is_empty() {
            &self.image
        } else {
            &self.digest
        }
    }
}

/// Hints for machines whose files are on another one; without effect on Linux.
const CONSISTENCIES: [&str; 3] = ["consistent", "cached", "delegated"];
/// Options of a tmpfs that have a value.
const TMPFS_VALUES: [&str; 7] = [
    "size",
    "mode",
    "uid",
    "gid",
    "nr_inodes",
    "nr_blocks",
    "mpol",
];
/// Options of a tmpfs without a value; those of one row exclude each other.
const TMPFS_FLAGS: [(&str, &str); 11] = [
    ("ro", "rw"),
    ("exec", "noexec"),
    ("suid", "nosuid"),
    ("dev", "nodev"),
    ("sync", "async"),
    ("atime", "noatime"),
    ("diratime", "nodiratime"),
    ("relatime", "norelatime"),
    ("strictatime", "nostrictatime"),
    ("mand", "nomand"),
    ("dirsync", ""),
];
/// Docker's defaults for a tmpfs.
const TMPFS_DEFAULTS: [&str; 3] = ["noexec", "nosuid", "nodev"];

/// Options of `-v` by their kind; each may be given once.
#[derive(Default)]
struct Mode<'a> {
    access: Option<&'a str>,
    label: Option<&'a str>,
    propagation: Option<&'a str>,
    copy: Option<&'a str>,
    consistency: Option<&'a str>,
}

impl<'a> Mode<'a> {
    fn read(text: &'a str) -> Option<Self> {
        let mut mode = Self::default();
        for word in text.split(',').filter(|_| !text.is_empty()) {
            let field = match word {
                "ro" | "rw" => &mut mode.access,
                // Labels of SELinux, which this node does not use.
                "z" | "Z" => &mut mode.label,
                "nocopy" => &mut mode.copy,
                _ if !word.is_empty() && Propagation::parse(word).is_some() => {
                    &mut mode.propagation
                }
                _ if CONSISTENCIES.contains(&word) => &mut mode.consistency,
                _ => return None,
            };
            if field.replace(word).is_some() {
                return None;
            }
        }
        Some(mode)
    }
}

/// Reads one of `HostConfig.Binds`: a directory of the node (with an absolute source), a volume, or a
/// volume without a name (a target alone).
pub fn read_bind(text: &str) -> Result<(Mount, MountOptions), String> {
    let wrong = || format!("invalid volume specification: '{text}'");
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts.as_slice() {
        [target] => ("", *target, ""),
        // A volume without a name has no options: `/data:ro`.
        [_, options] if Mode::read(options).is_some() => return Err(wrong()),
        [source, target] => (*source, *target, ""),
        [source, target, options] => (*source, *target, *options),
        _ => return Err(wrong()),
    };
    if target.is_empty() || source.is_empty() && parts.len() > 1 {
        return Err(wrong());
    }
    let mode =
        Mode::read(options).ok_or_else(|| format!("{}: invalid mode: {options}", wrong()))?;
    let kind = if source.starts_with('/') {
        MountKind::Bind
    } else {
        MountKind::Volume
    };
    let config = |why: &str| {
        let kind = kind.as_str();
        format!(
            "{}: invalid mount config for type \"{kind}\": {why}",
            wrong()
        )
    };
    check_target(target).map_err(|why| config(&why))?;
    let is_bind = kind == MountKind::Bind;
    if is_bind && mode.copy.is_some() {
        return Err(config("field VolumeOptions must not be specified"));
    }
    if !is_bind && mode.propagation.is_some() {
        return Err(config("field BindOptions must not be specified"));
    }
    if !is_bind && !source.is_empty() {
        volume_name(source)?;
    }
    let mount = Mount {
        kind,
        source: source.to_owned(),
        target: target.to_owned(),
        read_only: mode.access == Some("ro"),
        consistency: mode.consistency.unwrap_or_default().to_owned(),
        // Docker creates a missing source of the short form, as a directory.
        bind: is_bind.then(|| BindOptions {
            create_mountpoint: true,
            ..BindOptions::default()
        }),
        volume: mode.copy.map(|_| VolumeOptions {
            no_copy: true,
            ..VolumeOptions::default()
        }),
        tmpfs: None,
    };
    let more = MountOptions {
        propagation: mode.propagation.unwrap_or_default().to_owned(),
        ..MountOptions::default()
    };
    Ok((mount, more))
}

/// Reads an entry of `HostConfig.Tmpfs`: its target and options, separated by commas.
pub fn read_tmpfs(target: &str, options: &str) -> Result<(Mount, MountOptions), String> {
    check_target(target)
        .map_err(|why| format!("invalid mount config for type \"tmpfs\": {why}"))?;
    let words = options.split(',').filter(|word| !word.is_empty());
    let given: Vec<String> = words.map(str::to_owned).collect();
    tmpfs_options(&given)?;
    let mount = Mount {
        kind: MountKind::Tmpfs,
        target: target.to_owned(),
        read_only: given
            .iter()
            .rfind(|word| ["ro", "rw"].contains(&word.as_str()))
            == Some(&"ro".to_owned()),
        tmpfs: Some(TmpfsOptions::default()),
        ..Mount::default()
    };
    let more = MountOptions {
        tmpfs: given,
        ..MountOptions::default()
    };
    Ok((mount, more))
}

/// Checks the propagation of a bind mount; empty is the default.
pub fn check_propagation(word: &str) -> Result<(), String> {
    if Propagation::parse(word).is_some() {
        Ok(())
    } else {
        Err(format!("invalid propagation mode: {word}"))
    }
}

/// Combines options of a tmpfs with the defaults; of those that exclude each other the last counts.
pub fn tmpfs_options(given: &[String]) -> Result<Vec<String>, String> {
    let defaults = TMPFS_DEFAULTS.iter().map(|word| (*word).to_owned());
    let mut merged: Vec<(String, String)> = Vec::new();
    for word in defaults.chain(given.iter().cloned()) {
        if word == "defaults" {
            continue;
        }
        let key = option_key(&word).ok_or_else(|| format!("invalid tmpfs option [{word:?}]"))?;
        merged.retain(|(known, _)| *known != key);
        merged.push((key, word));
    }
    Ok(merged.into_iter().map(|(_, word)| word).collect())
}

/// Name of the setting that an option changes.
fn option_key(word: &str) -> Option<String> {
    if let Some((name, _)) = word.split_once('=') {
        return TMPFS_VALUES.contains(&name).then(|| name.to_owned());
    }
    let is_unbindable = ["unbindable", "runbindable"].contains(&word);
    if is_unbindable || (!word.is_empty() && Propagation::parse(word).is_some()) {
        return Some("propagation".to_owned());
    }
    let mut flags = TMPFS_FLAGS.iter();
    let row = flags.find(|(on, off)| !word.is_empty() && [*on, *off].contains(&word));
    row.map(|(on, _)| (*on).to_owned())
}

fn check_target(target: &str) -> Result<(), String> {
    if !target.starts_with('/') {
        return Err(format!(
            "invalid mount path: '{target}' mount path must be absolute"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_binds_and_volumes_with_options() {
        let (mount, more) = read_bind("/srv:/data:ro,Z,rshared,cached").unwrap();
        assert_eq!(
            (mount.kind, mount.source.as_str(), mount.target.as_str()),
            (MountKind::Bind, "/srv", "/data")
        );
        assert!(mount.read_only && mount.bind.unwrap().create_mountpoint);
        assert_eq!(
            (more.propagation.as_str(), mount.consistency.as_str()),
            ("rshared", "cached")
        );
        let (mount, _) = read_bind("db:/data:nocopy").unwrap();
        assert!(mount.kind == MountKind::Volume && mount.volume.unwrap().no_copy);
        let (mount, more) = read_bind("/data").unwrap();
        assert_eq!((mount.kind, mount.source.as_str()), (MountKind::Volume, ""));
        assert_eq!(more, MountOptions::default());
    }

    #[test]
    fn refuses_invalid_binds_with_dockers_texts() {
        for (text, expected) in [
            ("", "invalid volume specification: ''"),
            ("/data:ro", "invalid volume specification: '/data:ro'"),
            (":/data", "invalid volume specification: ':/data'"),
            ("/a:/b:ro:x", "invalid volume specification"),
            ("/a:/b:U", "invalid mode: U"),
            ("/a:/b:ro,rw", "invalid mode: ro,rw"),
            ("/a:/b:z,Z", "invalid mode: z,Z"),
            (
                "/a:b",
                "invalid mount path: 'b' mount path must be absolute",
            ),
            ("/a:/b:nocopy", "field VolumeOptions must not be specified"),
            ("db:/b:shared", "field BindOptions must not be specified"),
            (
                "d$b:/b",
                "includes invalid characters for a local volume name",
            ),
        ] {
            let error = read_bind(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn later_tmpfs_options_replace_earlier_ones() {
        let (mount, more) = read_tmpfs("/run", "exec,size=64m,ro,size=1m").unwrap();
        assert!(mount.read_only && mount.kind == MountKind::Tmpfs);
        assert_eq!(
            tmpfs_options(&more.tmpfs).unwrap(),
            ["nosuid", "nodev", "exec", "ro", "size=1m"]
        );
        assert_eq!(
            read_tmpfs("/run", "colour=red").unwrap_err(),
            "invalid tmpfs option [\"colour=red\"]"
        );
        let (_, more) = read_tmpfs("/run", "shared,rslave").unwrap();
        assert_eq!(tmpfs_options(&more.tmpfs).unwrap()[3..], ["rslave"]);
        assert!(read_tmpfs("run", "").unwrap_err().contains("absolute"));
    }
}
