//! Architecture variants: `arm/v6`, `arm64/v8`, `amd64/v3`.
//!
//! Owns: compatibility and preference of variants, by containerd's rules, and what this machine's
//! CPU runs. A platform without a variant is the oldest common one (`arm` is v7).

use std::sync::OnceLock;

/// Numeric level of a variant.
fn level(architecture: &str, variant: &str) -> Option<u8> {
    match (architecture, variant) {
        ("arm", "") => Some(7),
        ("arm64", "") => Some(8),
        (_, "") => Some(1),
        (_, word) => word
            .strip_prefix('v')
            .unwrap_or(word)
            .split('.')
            .next()?
            .parse()
            .ok(),
    }
}

/// Ranks code of variant `found` for a CPU of variant `wanted`. Lower is better; `None` does
/// not run there.
pub(crate) fn rank(architecture: &str, found: &str, wanted: &str) -> Option<u8> {
    if found == wanted {
        return Some(0);
    }
    match (level(architecture, wanted), level(architecture, found)) {
        (Some(wanted), Some(found)) => wanted.checked_sub(found),
        // An unknown variant is accepted only if none was requested.
        _ if wanted.is_empty() => Some(u8::MAX),
        _ => None,
    }
}

/// Variant of this machine for code of an architecture; empty where it has none, and for foreign
/// architectures.
pub(crate) fn own(architecture: &str) -> &'static str {
    match architecture {
        "arm" if cfg!(any(target_arch = "arm", target_arch = "aarch64")) => of_machine(machine()),
        "amd64" => x86(),
        _ => "",
    }
}

/// Maps the kernel's machine name to a 32-bit variant. A 64-bit CPU runs the newest one, also
/// for a 32-bit binary on a 64-bit kernel (Raspberry Pi OS).
fn of_machine(machine: &str) -> &'static str {
    match machine {
        name if name.starts_with("armv5") => "v5",
        name if name.starts_with("armv6") => "v6",
        name if name.starts_with("armv7") => "v7",
        name if name.starts_with("armv8") || name.starts_with("aarch64") => "v8",
        _ => "",
    }
}

/// Architecture as the kernel names it (`uname -m`): `x86_64`, `aarch64`, `armv7l`, `s390x`.
pub fn machine() -> &'static str {
    static NAME: OnceLock<String> = OnceLock::new();
    NAME.get_or_init(current_machine)
}

fn current_machine() -> String {
    rustix::system::uname()
        .machine()
        .to_string_lossy()
        .into_owned()
}

/// True on a 64-bit ARM machine whose CPU and kernel run 32-bit binaries, too. Many server
/// CPUs have no such mode.
pub(crate) fn has_arm32() -> bool {
    static FOUND: OnceLock<bool> = OnceLock::new();
    *FOUND.get_or_init(|| {
        cfg!(target_arch = "aarch64")
            && machine_of_32_bits().is_some_and(|name| name.starts_with("arm"))
    })
}

/// Returns the machine name that the kernel reports to 32-bit binaries; none if it refuses them. A
/// kernel that cannot run any may also report the usual name.
fn machine_of_32_bits() -> Option<String> {
    // The setting applies to one thread, which exits with it.
    let thread = std::thread::Builder::new()
        .name("wsw-uname".into())
        .spawn(|| sets_32_bits().then(current_machine));
    thread.ok()?.join().ok()?
}

#[allow(unsafe_code, reason = "no safe wrapper exists for this call")]
fn sets_32_bits() -> bool {
    /// `PER_LINUX32` of `linux/personality.h`.
    const LINUX_32: libc::c_ulong = 8;
    // SAFETY: the call takes a number and changes only what the kernel reports to this thread.
    unsafe { libc::personality(LINUX_32) != -1 }
}

#[cfg(target_arch = "x86_64")]
fn x86() -> &'static str {
    let second = is_x86_feature_detected!("sse4.2")
        && is_x86_feature_detected!("popcnt")
        && is_x86_feature_detected!("cmpxchg16b");
    let third = is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("bmi2")
        && is_x86_feature_detected!("fma")
        && is_x86_feature_detected!("movbe");
    let fourth = is_x86_feature_detected!("avx512f")
        && is_x86_feature_detected!("avx512bw")
        && is_x86_feature_detected!("avx512vl");
    match (second, second && third, second && third && fourth) {
        (_, _, true) => "v4",
        (_, true, _) => "v3",
        (true, ..) => "v2",
        _ => "",
    }
}

#[cfg(not(target_arch = "x86_64"))]
const fn x86() -> &'static str {
    ""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_machine_names_to_variants() {
        for (machine, variant) in [
            ("armv6l", "v6"),
            ("armv7l", "v7"),
            ("armv8l", "v8"),
            ("aarch64", "v8"),
            ("armv5tel", "v5"),
            ("riscv64", ""),
        ] {
            assert_eq!(of_machine(machine), variant, "{machine}");
        }
    }

    #[test]
    fn older_variants_run_and_newer_ones_do_not() {
        assert_eq!(
            [
                rank("arm", "v6", "v7"),
                rank("arm", "", "v7"),
                rank("arm", "v8", "v7"),
                rank("arm", "v7", "v8")
            ],
            [Some(1), Some(0), None, Some(1)]
        );
        assert_eq!(
            [
                rank("amd64", "", "v3"),
                rank("amd64", "v4", "v3"),
                rank("riscv64", "", ""),
                rank("mips", "odd", "")
            ],
            [Some(2), None, Some(0), Some(u8::MAX)]
        );
        assert!(rank("amd64", "", own("amd64")).is_some());
        assert_eq!(own("s390x"), "");
    }

    #[test]
    fn kernel_names_the_architecture_for_32_bits() {
        let before = current_machine();
        let narrow = machine_of_32_bits();
        let known = ["i686", "armv8l", "s390", "armv7l", "armv6l"];
        if let Some(name) = narrow.filter(|name| *name != before) {
            assert!(known.contains(&&*name), "{name}");
        }
        assert_eq!(current_machine(), before, "other threads keep theirs");
        assert_eq!(machine(), before);
    }
}
