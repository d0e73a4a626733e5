//! The choice of a package for a machine, among the files that `make dist` writes.

use super::machine::Facts;
use crate::{
    errors::{Error, os_text},
    format::natural,
};
use std::path::{Path, PathBuf};

/// Files that a binary needs beside it, as in the archive.
const FOR_SYSTEMD: [(&str, &str); 4] = [
    ("wsw.service", include_str!("../../../dist/wsw.service")),
    ("wsw.socket", include_str!("../../../dist/wsw.socket")),
    (
        "wsw-docker.socket",
        include_str!("../../../dist/wsw-docker.socket"),
    ),
    ("wsw.sysusers", include_str!("../../../dist/wsw.sysusers")),
];

/// An architecture, as the names of packages spell it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Architecture {
    pub debian: &'static str,
    target: &'static str,
}

impl Architecture {
    /// From the output of `uname -m`. Raspberry Pi OS runs programs of 32 bits on a kernel of 64.
    pub fn of(cpu: &str, has_32_bits: bool) -> Option<Self> {
        let (debian, target) = match (cpu, has_32_bits) {
            ("x86_64", false) => ("amd64", "x86_64-unknown-linux-gnu"),
            ("aarch64", false) => ("arm64", "aarch64-unknown-linux-gnu"),
            ("armv7l" | "armv8l" | "arm", _) | ("aarch64", true) => {
                ("armhf", "armv7-unknown-linux-gnueabihf")
            }
            ("s390x", false) => ("s390x", "s390x-unknown-linux-gnu"),
            _ => return None,
        };
        Some(Self { debian, target })
    }

    /// That of this binary, if it can be a node's.
    fn own() -> Option<Self> {
        Self::of(std::env::consts::ARCH, false).filter(|_| cfg!(target_os = "linux"))
    }
}

/// A Debian package, or a binary alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Package {
    pub path: PathBuf,
    pub version: String,
    pub is_deb: bool,
}

impl Package {
    /// Chooses the newest package in a directory, or without one this binary. An error says what is
    /// missing.
    pub fn choose(directory: Option<&Path>, facts: &Facts) -> Result<Self, String> {
        let Architecture { debian, target } = facts.architecture;
        let wanted = match facts.is_packaged {
            true => format!("wsw_VERSION_{debian}.deb"),
            false if facts.has_dpkg => format!("wsw_VERSION_{debian}.deb or wsw-VERSION-{target}"),
            false => format!("wsw-VERSION-{target}"),
        };
        let Some(directory) = directory else {
            let own = std::env::current_exe()
                .ok()
                .filter(|_| Architecture::own() == Some(facts.architecture));
            let own = own.map(|path| Self {
                path,
                version: env!("CARGO_PKG_VERSION").to_owned(),
                is_deb: false,
            });
            // dpkg's files are not replaced behind its back.
            let own = own.filter(|own| !(facts.is_packaged && facts.needs(own)));
            return own
                .ok_or_else(|| format!("it needs {wanted}; name the directory with --packages"));
        };
        let entries = std::fs::read_dir(directory);
        let entries = entries
            .map_err(|error| format!("--packages {}: {}", directory.display(), os_text(&error)))?;
        let package = |path: PathBuf| {
            let name = path.file_name()?.to_str()?;
            let between =
                |prefix: &str, suffix: String| name.strip_prefix(prefix)?.strip_suffix(&suffix);
            let deb = between("wsw_", format!("_{debian}.deb")).filter(|_| facts.has_dpkg);
            let binary = between("wsw-", format!("-{target}")).filter(|_| !facts.is_packaged);
            Some(Self {
                version: deb.or(binary)?.to_owned(),
                is_deb: deb.is_some(),
                path,
            })
        };
        // The units of an installed binary would hide those of a Debian package.
        let prefers_deb = facts.is_packaged || facts.version.is_none();
        let rank = |package: &Self| package.is_deb == prefers_deb;
        let all = entries.flatten().filter_map(|entry| package(entry.path()));
        all.max_by(|a, b| natural::compare(&a.version, &b.version).then(rank(a).cmp(&rank(b))))
            .ok_or_else(|| {
                format!(
                    "it needs {wanted}, which {} does not have",
                    directory.display()
                )
            })
    }

    /// Returns what is sent: the Debian package, or an archive of the binary and the files for systemd.
    pub fn read(&self) -> Result<Vec<u8>, Error> {
        let bytes = std::fs::read(&self.path);
        let bytes = bytes.map_err(|error| {
            Error::Plain(format!("{}: {}", self.path.display(), os_text(&error)))
        })?;
        if self.is_deb {
            return Ok(bytes);
        }
        let mut archive = tar::Builder::new(Vec::new());
        let texts = FOR_SYSTEMD.map(|(name, text)| (name, text.as_bytes()));
        for (name, content) in texts.into_iter().chain([("wsw", &bytes[..])]) {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            archive.append_data(&mut header, name, content)?;
        }
        Ok(archive.into_inner()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chooses_the_newest_package_that_fits() {
        let directory = tempfile::tempdir().unwrap();
        let binary = "wsw-0.10.0-s390x-unknown-linux-gnu";
        for name in [
            "wsw_0.9.0_s390x.deb",
            "wsw_0.10.0_s390x.deb",
            "wsw_0.11.0_arm64.deb",
            binary,
            "wsw-0.12.0-s390x-unknown-linux-gnu.tar.gz",
        ] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let choose = |cpu, has_dpkg, version: Option<&str>| {
            let architecture = Architecture::of(cpu, false).unwrap();
            let facts = Facts {
                architecture,
                has_dpkg,
                is_packaged: false,
                version: version.map(str::to_owned),
            };
            let package = Package::choose(Some(directory.path()), &facts)?;
            Ok::<_, String>(
                package
                    .path
                    .file_name()
                    .unwrap()
                    .to_string_lossy()
                    .into_owned(),
            )
        };
        assert_eq!(choose("s390x", true, None).unwrap(), "wsw_0.10.0_s390x.deb");
        assert_eq!(choose("s390x", false, None).unwrap(), binary);
        assert_eq!(choose("s390x", true, Some("0.9.0")).unwrap(), binary);
        let error = choose("aarch64", false, None).unwrap_err();
        assert!(
            error.starts_with("it needs wsw-VERSION-aarch64-unknown-linux-gnu, which"),
            "{error}"
        );
    }
}
