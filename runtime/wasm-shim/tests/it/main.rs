//! Runs the real shim and the real compiler as processes and uses them like the daemon does.
//!
//! The processes run this test binary again: `entry` becomes one of them when the environment
//! variable is set.

// Clippy's exception for tests does not cover their helpers.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod commands;
mod compile;
mod files;
mod guests;
mod harness;
mod limits;
mod networks;
mod servers;
mod shim;

/// Entry point of the processes that `harness` starts; does nothing as a test.
#[test]
fn entry() {
    let Ok(words) = std::env::var(harness::PROCESS) else {
        return;
    };
    let mut words = words.split('\n').map(str::to_owned);
    let code = match words.next().as_deref() {
        Some("wasm-shim") => wsw_wasm_shim::shim_main(words.collect()),
        Some("wasm-compile") => wsw_wasm_shim::compile_main(words.collect()),
        other => panic!("{other:?}"),
    };
    std::process::exit(if code == std::process::ExitCode::SUCCESS {
        0
    } else {
        1
    });
}
