//! Linker options of the binary. They are set here, and not in a script, so that `cargo install` and
//! `make dist` build the same binary, except for the version of glibc that it needs.

use std::path::Path;
use std::process::Command;

const X86_64: &str = "x86_64-unknown-linux-gnu";
/// First version of glibc that reads packed relocations.
const PACKED_RELOCATIONS: (u32, u32) = (2, 36);

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=WSW_GLIBC");
    // A directory from `scripts/setup-glibc`, in place of this machine's C library.
    let old_glibc = std::env::var("WSW_GLIBC").ok();
    if let Some(directory) = &old_glibc {
        println!("cargo::rustc-link-search=native={directory}");
        link_with(&format!("-B{directory}"));
        // This machine's libgcc_s needs a newer glibc; that of an older system does not.
        link_with("-Wl,--allow-shlib-undefined");
    }
    if variable("PROFILE") == "release" && links_with_lld() {
        // Both make the binary smaller.
        if can_merge_functions() {
            // Do not extend this to data with `--ignore-data-address-equality`: on armhf, lld then merges
            // references to different strings.
            link_with("-Wl,--icf=all");
        }
        if old_glibc.is_none() && glibc_version() >= Some(PACKED_RELOCATIONS) {
            link_with("-Wl,-z,pack-relative-relocs");
        }
    }
    if variable("PROFILE") == "debug" && variable("TARGET") == X86_64 {
        // Tests start the binary thousands of times, and relocating it is most of a client's work.
        link_with("-no-pie");
    }
}

fn link_with(option: &str) {
    println!("cargo::rustc-link-arg-bins={option}");
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

/// On arm64, two instructions load an address from the GOT, and the compiler may move one of them into a
/// function of its own. If lld merges such functions, the program silently loads another address (LLVM issue
/// 129122).
fn can_merge_functions() -> bool {
    variable("CARGO_CFG_TARGET_ARCH") != "aarch64"
}

/// Toolchains that contain lld use it for x86_64, unless flags choose another linker.
fn links_with_lld() -> bool {
    let flags = variable("CARGO_ENCODED_RUSTFLAGS");
    if flags.contains("-fuse-ld=") || flags.contains("linker-features") {
        return flags.contains("-fuse-ld=lld");
    }
    let sysroot = output(&variable("RUSTC"), &["--print", "sysroot"]).unwrap_or_default();
    let lld = format!("{sysroot}/lib/rustlib/{}/bin/gcc-ld", variable("HOST"));
    variable("TARGET") == X86_64 && Path::new(&lld).is_dir()
}

/// Version of this machine's glibc. Debian's libraries for other architectures have the same one.
fn glibc_version() -> Option<(u32, u32)> {
    let name = output("getconf", &["GNU_LIBC_VERSION"])?;
    let mut numbers = name.strip_prefix("glibc ")?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}
