//! Keeps mounts from covering a container's `/proc`, through which the runtime applies the AppArmor
//! profile and kernel parameters.
//!
//! Invariant: this does not depend on the runtime: runc refuses such mounts, crun does not.

use oci_spec::runtime::Mount;
use std::path::Path;
use wsw_api::runtime::{Error, Result};
use wsw_archive::Root;

const PROC: &str = "/proc";
/// Files that may be replaced, as LXCFS does.
const REPLACEABLE: [&str; 11] = [
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/net/dev",
    "/proc/slabinfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/sys/crypto/fips_enabled",
    "/proc/sys/kernel/ns_last_pid",
    "/proc/uptime",
];

/// True for `/proc` itself and for its replaceable files. They are mounted last, so a mount that a
/// symbolic link in a volume leads there ends up below them.
pub(super) fn is_mounted_last(target: &str) -> bool {
    target == PROC || REPLACEABLE.contains(&target)
}

/// Refuses mounts whose targets are in `/proc`, also by symbolic links of the root file system. A
/// bind mount of another `/proc` may replace the whole of it. Blocking.
pub(crate) fn check(root: &Path, mounts: &[Mount]) -> Result<()> {
    let root = Root::open(root).map_err(|e| Error::io("open the container's root", &e))?;
    let resolve = |target: &str| {
        let failed = |error| Error::Invalid(format!("cannot mount at {target:?}: {error}"));
        match root.resolve(target) {
            // The runtime has the better message for a file in the path.
            Err(rustix::io::Errno::NOTDIR) => Ok(target.to_owned()),
            resolved => resolved.map_err(failed),
        }
    };
    if resolve(PROC)? != PROC {
        return Err(Error::Invalid(format!(
            "{PROC} of the image is a symbolic link"
        )));
    }
    for mount in mounts {
        let target = mount.destination().to_string_lossy();
        let target = target.trim_end_matches('/');
        let resolved = resolve(target)?;
        let is_procfs = |source: &Path| {
            rustix::fs::statfs(source).is_ok_and(|it| it.f_type == rustix::fs::PROC_SUPER_MAGIC)
        };
        let is_allowed = REPLACEABLE.contains(&target)
            || (target == PROC && mount.source().as_deref().is_some_and(is_procfs));
        if resolved == "/" || (Path::new(&resolved).starts_with(PROC) && !is_allowed) {
            return Err(Error::Invalid(format!(
                "{target:?} cannot be mounted because it is inside {PROC}, or covers it"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::bundle::entries::bind;
    use std::os::unix::fs::symlink;

    #[test]
    fn only_single_files_of_proc_can_be_covered() {
        let root = tempfile::tempdir().unwrap();
        symlink("../proc/sys", root.path().join("store")).unwrap();
        symlink("/", root.path().join("top")).unwrap();
        let check = |target, source| check(root.path(), &[bind(target, source, &[])]).is_ok();
        for target in [
            "/proc",
            "/proc/",
            "/proc/self/attr",
            "/store",
            "/a/../proc/1",
            "/top",
        ] {
            assert!(!check(target, "/dev"), "{target}");
        }
        assert!(check("/proc/meminfo", "/dev/null") && check("/process", "/dev"));
        assert!(check("/proc", "/proc"));
        symlink("/elsewhere", root.path().join("proc")).unwrap();
        assert!(!check("/data", "/dev"));
    }
}
