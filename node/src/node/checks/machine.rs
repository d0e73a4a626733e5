//! Checks of the machine: kernel, container runtime, sandbox, disks, clock.
//!
//! Owns: the thresholds and the texts.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};
use wsw_api::object::{CONTAINERS_LABEL, NodeDescription};
use wsw_api::problem::FILE_SYSTEM;
use wsw_api::problem::Warning;
use wsw_api::shim::Confinement;
use wsw_settings::Paths;

/// Oldest kernel with every feature in the table of `docs/start/install.md`. Landlock came with 5.13,
/// `mount_setattr` and ID-mapped mounts with 5.12, `PIDFD_NONBLOCK` and overlayfs' `volatile` with 5.10,
/// `openat2` with 5.6, and `inet` NAT with 5.2.
const OLDEST_KERNEL: (u32, u32) = (5, 13);
/// A file system is nearly full from the first percentage of its bytes or inodes on, until it is below the
/// second.
const FULL_PERCENT: (u128, u128) = (90, 85);
/// Allows for a binary that was copied from a machine in another time zone.
const CLOCK_SKEW_WINDOW: Duration = Duration::from_secs(2 * 24 * 3_600);

/// Returns the problems of the machine, with those of its disks. Blocking.
pub(super) fn check(
    release: &str,
    description: &NodeDescription,
    disks: Vec<Warning>,
) -> Vec<Warning> {
    // A user's daemon is not meant to run containers.
    let expects_containers = rustix::process::geteuid().is_root();
    let label = description.engine_labels.get(CONTAINERS_LABEL);
    let built = std::fs::metadata("/proc/self/exe").and_then(|file| file.modified());
    let all = [
        kernel(release),
        label
            .filter(|_| expects_containers)
            .and_then(|label| runtime(label)),
        sandbox(&description.wasm_isolation),
        built.ok().and_then(|built| clock(SystemTime::now(), built)),
    ];
    all.into_iter().flatten().chain(disks).collect()
}

fn kernel(release: &str) -> Option<Warning> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    let mut number = || numbers.next()?.parse::<u32>().ok();
    let (major, minor) = OLDEST_KERNEL;
    ((number()?, number()?) < OLDEST_KERNEL).then(|| {
        Warning::new(
            format_args!("Linux {release} is too old: mounts and sandboxes of tasks may fail"),
            format_args!("install Linux {major}.{minor} or newer"),
        )
    })
}

fn runtime(label: &str) -> Option<Warning> {
    if let Some(why) = label.strip_prefix("none: ") {
        return Some(Warning::new(
            format_args!("this node runs no containers: {why}"),
            "install containerd and runc or crun, mount cgroups, keep the data root on ext4 or XFS, and restart the daemon",
        ));
    }
    let (_, why) = label.split_once("without AppArmor: ")?;
    Some(Warning::new(
        format_args!("containers run without an AppArmor profile: {why}"),
        "install the package apparmor and restart the daemon",
    ))
}

fn sandbox(isolation: &str) -> Option<Warning> {
    let has = Confinement::parse(isolation);
    if !has.seccomp {
        return Some(Warning::new(
            "WebAssembly tasks run without seccomp",
            "boot a kernel with CONFIG_SECCOMP_FILTER",
        ));
    }
    (!has.landlock && !has.mount_namespace).then(|| {
        Warning::new(
            "WebAssembly tasks run without Landlock or a mount namespace, and no source is deployed here",
            "run the daemon as root, allow user namespaces, or boot a kernel with landlock in its lsm= list",
        )
    })
}

/// Counts as `df` does. False without any, which file systems without such a limit report.
fn is_full(used: u64, available: u64, was_full: bool) -> bool {
    let percent = if was_full {
        FULL_PERCENT.1
    } else {
        FULL_PERCENT.0
    };
    used > 0 && u128::from(used) * 100 >= (u128::from(used) + u128::from(available)) * percent
}

/// Whether the data root and the exec root had a problem at the last check.
#[derive(Default)]
pub(crate) struct Disks([AtomicBool; 2]);

impl Disks {
    /// Returns their problems, which have no number that changes. Blocking.
    pub(super) fn check(&self, paths: &Paths) -> Vec<Warning> {
        let roots = [&paths.data_root, &paths.exec_root]
            .into_iter()
            .zip(&self.0);
        let found = roots.filter_map(|(root, was_full)| {
            let found = disk(root, was_full.load(Ordering::Relaxed));
            was_full.store(found.is_some(), Ordering::Relaxed);
            found
        });
        found.collect()
    }
}

fn disk(root: &Path, was_full: bool) -> Option<Warning> {
    const REPAIR: &str = "look for disk errors in dmesg, and mount it writable";
    const PRUNE: &str = "enlarge it, or free space (wsw system df, wsw system prune)";
    let found = |state: &str, fix| {
        let problem = format!("{FILE_SYSTEM}{} {state}", root.display());
        Some(Warning::new(problem, fix))
    };
    let usage = match rustix::fs::statvfs(root) {
        Ok(usage) => usage,
        Err(error) => return found(&format!("cannot be read: {error}"), REPAIR),
    };
    if usage.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY) {
        found("is read-only", REPAIR)
    } else if is_full(
        usage.f_blocks.saturating_sub(usage.f_bfree),
        usage.f_bavail,
        was_full,
    ) {
        found("is nearly full", PRUNE)
    } else if is_full(
        usage.f_files.saturating_sub(usage.f_ffree),
        usage.f_favail,
        was_full,
    ) {
        found("is nearly out of inodes", PRUNE)
    } else {
        None
    }
}

/// Finds a clock that was never set, which needs no other node.
fn clock(now: SystemTime, built: SystemTime) -> Option<Warning> {
    (built.duration_since(now).ok()? > CLOCK_SKEW_WINDOW).then(|| {
        Warning::new(
            "the clock shows a date before this program was built, so certificates are not valid yet",
            "set it (timedatectl set-ntp true)",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_of_each_fault_and_of_nothing_else() {
        let (early, late) = (SystemTime::UNIX_EPOCH, SystemTime::now());
        for (found, expected) in [
            (kernel("5.10.0-28-amd64"), "install Linux 5.13"),
            (kernel("4.19+"), "too old"),
            (runtime("none: no runc"), "no containers: no runc. Fix: "),
            (runtime("v2 with crun, without AppArmor: x"), "apparmor"),
            (sandbox("user, seccomp"), "without Landlock or"),
            (clock(early, late), "clock"),
            (disk(Path::new("/no/such"), false), "cannot be read"),
        ] {
            assert!(found.unwrap().to_string().contains(expected), "{expected}");
        }
        for found in [
            kernel("5.14.0-427.el9.x86_64"),
            kernel("6.1.0-rpi7"),
            kernel(""),
            runtime("v2 with crun, AppArmor profile wsw-default"),
            sandbox("seccomp, landlock"),
            sandbox("user, seccomp, mount-namespace"),
            clock(late, early),
        ] {
            assert_eq!(found, None);
        }
        assert!(is_full(90, 10, false) && !is_full(89, 11, false) && !is_full(0, 0, false));
        assert!(is_full(85, 15, true) && !is_full(84, 16, true));
    }
}
