//! Determines which parts of the sandbox this machine supports, with a process that enters it and
//! exits.
//!
//! The node reports the result before its first shim runs (engine label `wsw.wasm.isolation`). Each
//! shim reports it again when it is connected, so the label shows what took effect.

use std::path::Path;
use std::process::Stdio;
use wsw_api::shim::Confinement;
use wsw_shim_common::binary::Binary;
use wsw_shim_common::users::User;

/// Runs `wsw wasm-shim --check`. Blocking; takes as long as starting a process.
pub(crate) fn check(binary: &Binary, user: Option<User>, code: &Path) -> Confinement {
    let mut command = super::process::command(binary, user);
    // The directories are not accessed; those of a shim do not exist yet.
    for name in ["--socket", "--tasks", "--logs", "--code"] {
        command.arg(name).arg(code);
    }
    command
        .args(["--check", "true", "--log-level", "error"])
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit());
    match command.output() {
        Ok(output) if output.status.success() => {
            Confinement::parse(String::from_utf8_lossy(&output.stdout).trim())
        }
        Ok(output) => {
            tracing::error!(status = %output.status, "cannot confine Wasm shim");
            Confinement::default()
        }
        Err(error) => {
            tracing::error!(%error, "cannot start Wasm shim");
            Confinement::default()
        }
    }
}
