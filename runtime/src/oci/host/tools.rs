//! Binaries and kernel features that containers need, checked once at the daemon's start.
//!
//! Owns: finding the shim, and the error texts for what is missing.
//! Never: installs or changes anything.

use crate::container_settings::RUNC;
use crate::oci::bundle::rootfs;
use crate::oci::host::runtime_select::OciRuntime;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_archive::space::Space;
use wsw_shim_common::search_path::{find, is_program};

/// Name of the runtime for Linux containers.
pub(crate) use wsw_api::shim::CONTAINER_RUNTIME as RUNTIME;

/// Directory in which shims for runc keep its state, by namespace.
const STATES: &str = "/run/containerd/runc";

/// Settings for starting shims.
#[derive(Debug, Clone)]
pub(crate) struct Tools {
    pub shim: PathBuf,
    pub exe: PathBuf,
    pub events: PathBuf,
    /// containerd's namespace; separates runc's ids and the shims' sockets of two daemons.
    pub namespace: String,
    pub path: String,
    /// Binary with which a shim for runc runs containers.
    pub oci_runtime: OciRuntime,
    /// Additional shims from the daemon's flags, by name.
    pub added: BTreeMap<String, PathBuf>,
    /// Parent of the cgroups of all containers of this daemon.
    pub cgroups: String,
    /// The unified hierarchy has the controllers.
    pub cgroup2: bool,
    /// Name of the AppArmor profile if the kernel supports it; the error says why it could not be
    /// loaded.
    pub apparmor: Result<Option<String>, String>,
    /// Capabilities that the daemon can pass on, as a bit set.
    pub capabilities: u64,
    /// See [`thermal_counters`].
    pub masked: Vec<String>,
}

impl Tools {
    /// Finds the binary of a runtime that a task names, by name or path.
    pub(crate) fn runtime(&self, asked: &str) -> Result<PathBuf> {
        match self.added.get(asked) {
            Some(file) if is_program(file) => Ok(file.clone()),
            Some(file) => Err(Error::Unsupported(format!(
                "label {}: runtime {asked}: {} is no program",
                wsw_api::labels::RUNTIME,
                file.display()
            ))),
            None if asked == RUNTIME => Ok(self.shim.clone()),
            None => program(&self.path, asked),
        }
    }

    /// Directory in which runc or crun keeps the state of this daemon's containers.
    pub(crate) fn states(&self) -> PathBuf {
        Path::new(STATES).join(&self.namespace)
    }

    /// Options for a shim's `Create`; only shims for runc support them.
    pub(crate) fn options(&self, shim: &Path) -> Option<(String, Vec<u8>)> {
        if shim.file_name() == self.shim.file_name() {
            self.oci_runtime.options()
        } else {
            None
        }
    }
}

/// Finds the shim of a runtime: `io.containerd.runc.v2` is `containerd-shim-runc-v2`; `runc` is
/// short for it; a path is used as it is.
pub(crate) fn program(path: &str, runtime: &str) -> Result<PathBuf> {
    let missing = || {
        Error::Unsupported(format!(
            "label {}: runtime {runtime} is not on this node",
            wsw_api::labels::RUNTIME
        ))
    };
    if runtime.starts_with('/') {
        return Some(PathBuf::from(runtime))
            .filter(|file| is_program(file))
            .ok_or_else(missing);
    }
    let name = match runtime {
        RUNC => "containerd-shim-runc-v2".to_owned(),
        name => match name.split('.').collect::<Vec<_>>().as_slice() {
            [.., kind, version] if name.contains("containerd") => {
                format!("containerd-shim-{kind}-{version}")
            }
            _ => return Err(missing()),
        },
    };
    find(path, &name).ok_or_else(missing)
}

/// Checks whether this node can run containers; the error says what is missing.
pub(crate) fn probe(writable: &Path, path: &str) -> Result<PathBuf, String> {
    if !rustix::process::geteuid().is_root() {
        return Err("the daemon does not run as root".into());
    }
    let shim = program(path, RUNTIME).map_err(|_| {
        "containerd-shim-runc-v2 is not installed (Debian: package containerd)".to_owned()
    })?;
    if cgroup_directory().is_none() {
        return Err("no cgroups are mounted at /sys/fs/cgroup".into());
    }
    // A full disk proves nothing, and passes. Until then each new container fails with its own error.
    let is_full = || {
        writable
            .ancestors()
            .find_map(|it| Space::of(it).ok())
            .is_some_and(Space::is_exhausted)
    };
    match rootfs::probe(writable) {
        Err(error) if !is_full() => Err(format!(
            "overlayfs does not work at {}: {error}",
            writable.display()
        )),
        _ => Ok(shim),
    }
}

/// True if the unified hierarchy has the controllers, false for version 1 with or without version 2
/// next to it, none without cgroups.
fn cgroup_directory() -> Option<bool> {
    let root = Path::new("/sys/fs/cgroup");
    if root.join("cgroup.controllers").is_file() {
        return Some(true);
    }
    root.join("devices").is_dir().then_some(false)
}

/// Capabilities of this process as a bit set, which may be fewer than the kernel knows if wsw
/// itself runs in a container. Zero if they cannot be read: none are passed on then.
pub(crate) fn own_capabilities() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bounding = status.lines().find_map(|line| line.strip_prefix("CapBnd:"));
    bounding
        .and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok())
        .unwrap_or_default()
}

/// Directories with the CPUs' counts of thermal throttling. They are masked in containers, because
/// they show what other programs of the machine do.
pub(crate) fn thermal_counters() -> Vec<String> {
    let cpus = std::fs::read_dir("/sys/devices/system/cpu").into_iter();
    let counters = cpus
        .flatten()
        .flatten()
        .map(|cpu| cpu.path().join("thermal_throttle"));
    counters
        .filter(|path| path.exists())
        .map(|path| path.display().to_string())
        .collect()
}

pub(crate) fn is_cgroup2() -> bool {
    cgroup_directory() == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_shims_by_containerds_naming_rule() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("containerd-shim-kata-v2");
        std::fs::write(&file, "").unwrap();
        let path = format!("relative:{}", dir.path().display());
        assert!(
            program(&path, "io.containerd.kata.v2").is_err(),
            "not executable"
        );
        std::fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o755))
            .unwrap();
        assert_eq!(program(&path, "io.containerd.kata.v2").unwrap(), file);
        assert_eq!(program(&path, file.to_str().unwrap()).unwrap(), file);
        for missing in [
            "io.containerd.runc.v9",
            "io.wsw.wasm.v1",
            "/nowhere/shim",
            "crun",
        ] {
            assert!(
                program(&path, missing)
                    .unwrap_err()
                    .to_string()
                    .contains(&format!("runtime {missing} is not on this node")),
                "{missing}"
            );
        }
    }
}
