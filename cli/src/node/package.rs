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
    rpm: &'static str,
    target: &'static str,
}

impl Architecture {
    /// From the output of `uname -m`. Raspberry Pi OS runs programs of 32 bits on a kernel of 64.
    pub fn of(cpu: &str, has_32_bits: bool) -> Option<Self> {
        let (debian, rpm, target) = match (cpu, has_32_bits) {
            ("x86_64", false) => ("amd64", "x86_64", "x86_64-unknown-linux-gnu"),
            ("aarch64", false) => ("arm64", "aarch64", "aarch64-unknown-linux-gnu"),
            ("armv7l" | "armv8l" | "arm", _) | ("aarch64", true) => {
                ("armhf", "armv7hl", "armv7-unknown-linux-gnueabihf")
            }
            ("s390x", false) => ("s390x", "s390x", "s390x-unknown-linux-gnu"),
            _ => return None,
        };
        Some(Self {
            debian,
            rpm,
            target,
        })
    }

    /// That of this binary, if it can be a node's.
    fn own() -> Option<Self> {
        Self::of(std::env::consts::ARCH, false).filter(|_| cfg!(target_os = "linux"))
    }
}

/// A kind of package.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Deb,
    Rpm,
    /// The binary alone.
    Binary,
}

impl Format {
    /// The parts of a file's name before and behind the version.
    fn name(self, build: &str, architecture: Architecture) -> (String, String) {
        match self {
            Self::Deb => (format!("{build}_"), format!("_{}.deb", architecture.debian)),
            Self::Rpm => (format!("{build}-"), format!("-1.{}.rpm", architecture.rpm)),
            Self::Binary => (format!("{build}-"), format!("-{}", architecture.target)),
        }
    }
}

/// The packages that a machine can get, the preferred one first. It keeps its build, and a package
/// manager's files are not replaced behind its back.
fn suitable(facts: &Facts) -> Vec<(Format, (String, String))> {
    let builds: &[&str] = match facts.version {
        None => &["wsw", "wsw-worker"],
        Some(_) if facts.is_worker_only => &["wsw-worker"],
        Some(_) => &["wsw"],
    };
    let formats = match (facts.native, &facts.version) {
        (None, _) => vec![Format::Binary],
        (Some(native), _) if facts.is_packaged => vec![native],
        (Some(native), None) => vec![native, Format::Binary],
        // The units of an installed binary would hide those of a package.
        (Some(native), Some(_)) => vec![Format::Binary, native],
    };
    let mut all = Vec::new();
    for build in builds {
        let named = |format: &Format| (*format, format.name(build, facts.architecture));
        all.extend(formats.iter().map(named));
    }
    all
}

/// A file that `make dist` has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Package {
    pub path: PathBuf,
    pub version: String,
    pub format: Format,
}

impl Package {
    /// Chooses the newest package in a directory, or without one this binary. An error says what is
    /// missing.
    pub fn choose(directory: Option<&Path>, facts: &Facts) -> Result<Self, String> {
        let suitable = suitable(facts);
        let names = suitable.iter().take(2);
        let names = names.map(|(_, (before, behind))| format!("{before}VERSION{behind}"));
        let wanted = names.collect::<Vec<_>>().join(" or ");
        let Some(directory) = directory else {
            let own = std::env::current_exe()
                .ok()
                .filter(|_| Architecture::own() == Some(facts.architecture));
            let own = own.map(|path| Self {
                path,
                version: env!("CARGO_PKG_VERSION").to_owned(),
                format: Format::Binary,
            });
            let needs_another = facts.is_packaged || facts.is_worker_only;
            let own = own.filter(|own| !(needs_another && facts.needs(own)));
            return own
                .ok_or_else(|| format!("it needs {wanted}; name the directory with --packages"));
        };
        let entries = std::fs::read_dir(directory);
        let entries = entries
            .map_err(|error| format!("--packages {}: {}", directory.display(), os_text(&error)))?;
        let paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        // Of equal versions the last one counts.
        let all = suitable
            .iter()
            .rev()
            .flat_map(|(format, (before, behind))| {
                paths.iter().filter_map(move |path| {
                    let name = path.file_name()?.to_str()?;
                    let version = name.strip_prefix(before)?.strip_suffix(behind)?;
                    let is_version = version.starts_with(|first: char| first.is_ascii_digit());
                    is_version.then(|| Self {
                        path: path.clone(),
                        version: version.to_owned(),
                        format: *format,
                    })
                })
            });
        all.max_by(|a, b| natural::compare(&a.version, &b.version))
            .ok_or_else(|| {
                format!(
                    "it needs {wanted}, which {} does not have",
                    directory.display()
                )
            })
    }

    /// Returns what is sent: the package, or an archive of the binary and the files for systemd.
    pub fn read(&self) -> Result<Vec<u8>, Error> {
        let bytes = std::fs::read(&self.path);
        let bytes = bytes.map_err(|error| {
            Error::Plain(format!("{}: {}", self.path.display(), os_text(&error)))
        })?;
        if self.format != Format::Binary {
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
            "wsw-worker_0.10.0_s390x.deb",
            "wsw-0.10.0-1.s390x.rpm",
            "wsw_0.11.0_arm64.deb",
            binary,
            "wsw-0.12.0-s390x-unknown-linux-gnu.tar.gz",
            "wsw-worker-0.10.0-1.armv7hl.rpm",
        ] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let choose = |cpu, native, version: Option<&str>, is_worker_only| {
            let facts = Facts {
                architecture: Architecture::of(cpu, false).unwrap(),
                native,
                is_packaged: false,
                is_worker_only,
                version: version.map(str::to_owned),
                runs_without_unit: false,
                has_edited_unit: false,
            };
            Package::choose(Some(directory.path()), &facts).map(|package| package.path)
        };
        let (deb, rpm, old) = (Some(Format::Deb), Some(Format::Rpm), Some("0.9.0"));
        for (chosen, name) in [
            (choose("s390x", deb, None, false), "wsw_0.10.0_s390x.deb"),
            (choose("s390x", rpm, None, false), "wsw-0.10.0-1.s390x.rpm"),
            (choose("s390x", None, None, false), binary),
            (choose("s390x", deb, old, false), binary),
            (
                choose("s390x", deb, old, true),
                "wsw-worker_0.10.0_s390x.deb",
            ),
            (
                choose("armv7l", rpm, None, false),
                "wsw-worker-0.10.0-1.armv7hl.rpm",
            ),
        ] {
            assert_eq!(chosen, Ok(directory.path().join(name)));
        }
        let error = choose("armv7l", rpm, old, false).unwrap_err();
        let wanted = "wsw-VERSION-armv7-unknown-linux-gnueabihf or wsw-VERSION-1.armv7hl.rpm";
        assert!(
            error.starts_with(&format!("it needs {wanted}, which")),
            "{error}"
        );
    }
}
