//! Targets of compiled code: their settings, wasmtime's configuration for each, and the key of
//! their code.
//!
//! Invariants: compiler and shim take each setting that affects an artefact from [`Settings`], so
//! that code loads on a node that did not compile it. Engines with equal keys load each other's
//! code.
//! Never: creates an engine. The daemon computes keys, and has to stay small.

#![allow(unsafe_code)]

use sha2::{Digest, Sha256};
use wasmtime::Config;
use wsw_api::code::{CodeTarget, Engine, Tier};

/// Exact version of wasmtime, as pinned by the workspace; a test compares the two.
const WASMTIME_VERSION: &str = "48.0.8";
/// Revision of this file. Raise it when a setting changes that is not part of [`Settings`].
const REVISION: u32 = 2;

/// Bytecode that 32-bit architectures interpret; wasmtime generates no native code for them.
const PULLEY_32: &str = "pulley32";
/// Property of 32-bit binaries: they interpret [`PULLEY_32`] instead of running native code.
pub const INTERPRETS: bool = cfg!(target_pointer_width = "32");

/// Settings that affect an artefact and differ between targets.
///
/// wasmtime also compares settings that follow from its cargo features `threads` and
/// `component-model-async`. Every binary of the workspace has both. The feature `gc` is part of
/// every binary, too, but is configured off for 32 bits, in the compiler and in the shim.
#[derive(Debug)]
struct Settings {
    /// Address space of a linear memory that has not outgrown it.
    memory_reservation: u64,
    /// Support for garbage-collected types and exceptions.
    gc: bool,
}

/// Reservation on 64 bits: with 4 GiB a 32-bit guest needs no bounds checks.
pub const MEMORY_RESERVATION: u64 = 4 << 30;
/// Reservation on 32 bits, where all guests share 3 GiB of address space and need bounds checks in
/// any case. Small guests grow to this size in place; larger memories move when they grow.
const MEMORY_RESERVATION_32: u64 = 4 << 20;

impl Settings {
    fn of(target: &CodeTarget) -> Self {
        if target.triple == PULLEY_32 {
            Self {
                memory_reservation: MEMORY_RESERVATION_32,
                gc: false,
            }
        } else {
            Self {
                memory_reservation: MEMORY_RESERVATION,
                gc: true,
            }
        }
    }
}

/// Stack of the guest's own frames. Deeper recursion traps.
const MAX_WASM_STACK: usize = if INTERPRETS { 512 << 10 } else { 1 << 20 };
/// Stack of a fiber: the guest's part, and 512 KiB for host calls. It only reserves address
/// space; touched pages use memory. The interpreter has a separate stack for the guest's frames.
const ASYNC_STACK: usize = if INTERPRETS { 512 << 10 } else { 1_536 << 10 };

/// Returns the target of code that runs on this machine.
pub fn own_target() -> CodeTarget {
    if INTERPRETS {
        return CodeTarget {
            triple: PULLEY_32.to_owned(),
            features: Vec::new(),
        };
    }
    let mut features: Vec<_> = cpu_features().into_iter().map(str::to_owned).collect();
    features.sort_unstable();
    CodeTarget {
        // wasmtime compares architecture and operating system only; the rest also fits musl.
        triple: format!("{}-unknown-linux-gnu", std::env::consts::ARCH),
        features,
    }
}

/// Returns the engine of this binary on this machine.
pub fn engine() -> Engine {
    let target = own_target();
    Engine {
        key: engine_key(&target),
        target,
        compiles: cfg!(feature = "compiler"),
    }
}

/// Returns the key of code for a target: everything that the code depends on besides its module.
pub fn engine_key(target: &CodeTarget) -> String {
    let Settings {
        memory_reservation,
        gc,
    } = Settings::of(target);
    let settings = format!(
        "{REVISION} {} {} {memory_reservation} {gc}",
        target.triple,
        target.features.join(",")
    );
    let digest = hex::encode(Sha256::digest(settings));
    format!(
        "{WASMTIME_VERSION}-{}-{}",
        target.name(),
        digest.get(..16).unwrap_or_default()
    )
}

/// Returns the configuration of engines that run code on this machine.
pub fn host_config() -> Config {
    config(&own_target())
}

/// Returns the configuration of an engine that compiles for `target`. It names each CPU
/// feature, so that all nodes generate the same code for a target.
#[cfg(feature = "compiler")]
pub fn compiler_config(target: &CodeTarget) -> wasmtime::Result<Config> {
    let mut config = config(target);
    config.target(&target.triple)?;
    for feature in &target.features {
        // SAFETY: `args` accepts only names of CPU features. They select instructions and
        // change no calling convention; an engine refuses code with a feature that its machine
        // lacks.
        unsafe { config.cranelift_flag_enable(feature) };
    }
    Ok(config)
}

/// Adapts a configuration to the code of a tier. wasmtime gives its baseline compiler its highest level of
/// support only on x86_64.
pub fn of_tier(config: &mut Config, tier: Tier) -> wasmtime::Result<&Config> {
    match tier {
        Tier::Optimized => Ok(config),
        #[cfg(all(feature = "compiler", target_arch = "x86_64"))]
        Tier::Baseline => {
            // Python's optimized frames are up to 1.8 times as large. A recursion that works at first must
            // not trap later.
            config.max_wasm_stack(MAX_WASM_STACK / 2);
            Ok(config.strategy(wasmtime::Strategy::Winch))
        }
        #[cfg(not(all(feature = "compiler", target_arch = "x86_64")))]
        Tier::Baseline => wasmtime::bail!("this binary has no baseline compiler"),
    }
}

fn config(target: &CodeTarget) -> Config {
    let settings = Settings::of(target);
    let mut config = Config::new();
    config
        .epoch_interruption(true)
        .memory_reservation(settings.memory_reservation)
        .max_wasm_stack(MAX_WASM_STACK)
        .async_stack_size(ASYNC_STACK);
    if !settings.gc {
        config
            .wasm_function_references(false)
            .wasm_gc(false)
            .wasm_exceptions(false)
            .gc_support(false);
    }
    #[cfg(feature = "compiler")]
    config.cranelift_opt_level(wasmtime::OptLevel::Speed);
    config
}

/// Returns the features of this CPU that the code generator uses, by its names for them.
#[cfg(target_arch = "x86_64")]
fn cpu_features() -> Vec<&'static str> {
    macro_rules! present {
        ($($flag:literal $name:tt)*) => { [$(($flag, std::is_x86_feature_detected!($name))),*] };
    }
    let all = present!(
        "has_cmpxchg16b" "cmpxchg16b"
        "has_sse3" "sse3"
        "has_ssse3" "ssse3"
        "has_sse41" "sse4.1"
        "has_sse42" "sse4.2"
        "has_popcnt" "popcnt"
        "has_avx" "avx"
        "has_avx2" "avx2"
        "has_fma" "fma"
        "has_avx_vnni" "avxvnni"
        "has_avx512vnni" "avx512vnni"
        "has_bmi1" "bmi1"
        "has_bmi2" "bmi2"
        "has_avx512bitalg" "avx512bitalg"
        "has_avx512dq" "avx512dq"
        "has_avx512f" "avx512f"
        "has_avx512vl" "avx512vl"
        "has_avx512vbmi" "avx512vbmi"
        "has_lzcnt" "lzcnt"
    );
    all.into_iter()
        .filter_map(|(flag, has)| has.then_some(flag))
        .collect()
}

#[cfg(target_arch = "aarch64")]
fn cpu_features() -> Vec<&'static str> {
    macro_rules! present {
        ($($flag:literal $name:tt)*) => {
            [$(($flag, std::arch::is_aarch64_feature_detected!($name))),*]
        };
    }
    let all = present!(
        "has_lse" "lse"
        "has_pauth" "paca"
        "has_fp16" "fp16"
        "has_dotprod" "dotprod"
        "has_i8mm" "i8mm"
    );
    all.into_iter()
        .filter_map(|(flag, has)| has.then_some(flag))
        .collect()
}

/// Code for s390x uses the instructions that all supported machines have (z14 and later), so one
/// artefact serves all of them.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn cpu_features() -> Vec<&'static str> {
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(triple: &str, features: &[&str]) -> CodeTarget {
        CodeTarget {
            triple: triple.to_owned(),
            features: features.iter().map(|&name| name.to_owned()).collect(),
        }
    }

    #[test]
    fn key_contains_the_pinned_version() {
        let workspace = include_str!("../../../Cargo.toml");
        assert!(workspace.contains(&format!("wasmtime = {{ version = \"={WASMTIME_VERSION}\"")));
        let own = engine();
        assert!(own.key.starts_with(&format!("{WASMTIME_VERSION}-")));
        assert_eq!(own.key, engine_key(&own_target()));
    }

    #[test]
    fn keys_differ_by_target_and_features() {
        let targets = [
            target("pulley32", &[]),
            target("s390x-unknown-linux-gnu", &[]),
            target("aarch64-unknown-linux-gnu", &[]),
            target("aarch64-unknown-linux-gnu", &["has_lse"]),
            target("x86_64-unknown-linux-gnu", &["has_avx", "has_sse3"]),
            target("x86_64-unknown-linux-gnu", &["has_sse3"]),
        ];
        let keys: std::collections::BTreeSet<_> = targets.iter().map(engine_key).collect();
        assert_eq!(keys.len(), targets.len(), "{keys:?}");
    }

    #[test]
    fn key_is_the_same_on_every_node() {
        // A manager computes the keys of other nodes' engines, so the digest must not depend on the
        // node. It changes with the settings only.
        let key = engine_key(&target("pulley32", &[]));
        assert_eq!(key, format!("{WASMTIME_VERSION}-pulley32-87158e7c885d3055"));
    }

    #[test]
    fn own_features_are_sorted() {
        assert!(own_target().features.is_sorted());
    }
}
