//! Checks of the machine: kernel, container runtime, sandbox, disks, clock.
//!
//! Owns: the thresholds and the texts.

use super::warning;
use std::path::Path;
use std::time::{Duration, SystemTime};
use wsw_api::object::{CONTAINERS_LABEL, NodeDescription};
use wsw_settings::Paths;

/// Oldest kernel with every feature in the table of `docs/installation.md`.
const OLDEST_KERNEL: (u32, u32) = (5, 13);
/// A file system is nearly full with less than a twentieth of its bytes or inodes free...
const LOW_SHARE: u64 = 20;
/// ...unless that is still enough for a large image.
const ENOUGH_BYTES: u64 = 2 << 30;
const ENOUGH_INODES: u64 = 100_000;
/// Allows for a binary that was copied from a machine in another time zone.
const CLOCK_SKEW_WINDOW: Duration = Duration::from_secs(2 * 24 * 3_600);

/// Returns the problems of the machine. Blocking.
pub(super) fn check(release: &str, paths: &Paths, description: &NodeDescription) -> Vec<String> {
    // A user's daemon is not meant to run containers.
    let expects_containers = cfg!(feature = "containers") && rustix::process::geteuid().is_root();
    let label = description.engine_labels.get(CONTAINERS_LABEL);
    let built = std::fs::metadata("/proc/self/exe").and_then(|file| file.modified());
    let all = [
        kernel(release),
        label
            .filter(|_| expects_containers)
            .and_then(|label| runtime(label)),
        sandbox(&description.wasm_isolation),
        disk(&paths.data_root),
        disk(&paths.exec_root),
        built.ok().and_then(|built| clock(SystemTime::now(), built)),
    ];
    all.into_iter().flatten().collect()
}

fn kernel(release: &str) -> Option<String> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    let mut number = || numbers.next()?.parse::<u32>().ok();
    let (major, minor) = OLDEST_KERNEL;
    ((number()?, number()?) < OLDEST_KERNEL).then(|| {
        warning(
            format_args!("Linux {release} is too old: mounts and sandboxes of tasks may fail"),
            format_args!("install Linux {major}.{minor} or newer"),
        )
    })
}

fn runtime(label: &str) -> Option<String> {
    if let Some(why) = label.strip_prefix("none: ") {
        return Some(warning(
            format_args!("this node runs no containers: {why}"),
            "install containerd and runc or crun, mount cgroups, keep the data root on ext4 or XFS, and restart the daemon",
        ));
    }
    let (_, why) = label.split_once("without AppArmor: ")?;
    Some(warning(
        format_args!("containers run without an AppArmor profile: {why}"),
        "install the package apparmor and restart the daemon",
    ))
}

fn sandbox(isolation: &str) -> Option<String> {
    let (isolation, mut missing) = (isolation.to_lowercase(), vec!["seccomp", "landlock"]);
    missing.retain(|part| !isolation.contains(part));
    (!missing.is_empty()).then(|| {
        warning(
            format_args!("WebAssembly tasks run without {}", missing.join(" and ")),
            "boot a kernel with CONFIG_SECCOMP_FILTER and with landlock in its lsm= list",
        )
    })
}

/// False for a total of zero, which file systems without such a limit report.
fn is_low(free: u64, total: u64, enough: u64) -> bool {
    free < (total / LOW_SHARE).min(enough)
}

fn disk(root: &Path) -> Option<String> {
    const REPAIR: &str = "look for disk errors in dmesg, and mount it writable";
    const PRUNE: &str = "enlarge it, or free space (wsw system df, wsw system prune)";
    let found = |state: &str, fix| {
        let problem = format!("the file system of {} {state}", root.display());
        Some(warning(problem, fix))
    };
    let usage = match rustix::fs::statvfs(root) {
        Ok(usage) => usage,
        Err(error) => return found(&format!("cannot be read: {error}"), REPAIR),
    };
    let bytes = |blocks: u64| blocks.saturating_mul(usage.f_frsize);
    if usage.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY) {
        found("is read-only", REPAIR)
    } else if is_low(bytes(usage.f_bavail), bytes(usage.f_blocks), ENOUGH_BYTES) {
        found("is nearly full", PRUNE)
    } else if is_low(usage.f_favail, usage.f_files, ENOUGH_INODES) {
        found("is nearly out of inodes", PRUNE)
    } else {
        None
    }
}

/// Finds a clock that was never set, which needs no other node.
fn clock(now: SystemTime, built: SystemTime) -> Option<String> {
    (built.duration_since(now).ok()? > CLOCK_SKEW_WINDOW).then(|| {
        warning(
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
            (sandbox("user, seccomp"), "without landlock."),
            (clock(early, late), "clock"),
            (disk(Path::new("/no/such")), "cannot be read"),
        ] {
            assert!(found.unwrap().contains(expected), "{expected}");
        }
        for found in [
            kernel("5.14.0-427.el9.x86_64"),
            kernel("6.1.0-rpi7"),
            kernel(""),
            runtime("v2 with crun, AppArmor profile wsw-default"),
            sandbox("seccomp, landlock"),
            clock(late, early),
        ] {
            assert_eq!(found, None);
        }
        assert!(is_low(4, 100, 10) && !is_low(10, 1_000, 10) && !is_low(0, 0, 10));
    }
}
