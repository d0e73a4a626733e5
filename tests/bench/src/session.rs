//! Sessions of the processes that a run starts.
//!
//! Linux may divide CPU time among sessions before it divides it among processes
//! (`sched_autogroup_enabled`). Each Wasm shim has a session of its own. In a single session, all
//! managers and nodes together would get as much time as one shim, and managers would lose elections.
//! Invariant: signals of the terminal do not reach these processes; `wsw-bench swarm` stops them.

use anyhow::{Context, Result};
use rustix::process::{nice, setsid};
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Priority of managers, which have machines of their own outside of a benchmark. Only root may set it.
const PRIORITY: i32 = -10;
/// File with the priority of a process's session.
const OF_SESSION: &str = "/proc/self/autogroup";

/// Moves this process to a new session.
pub fn begin() {
    // Fails for a process that a shell has started by hand, which may stay where it is.
    let _ = setsid();
}

/// Replaces this process with a manager's daemon.
pub fn become_manager(command: &[OsString]) -> Result<()> {
    begin();
    // Both fail without root.
    let _ = nice(PRIORITY);
    let _ = std::fs::write(OF_SESSION, PRIORITY.to_string());
    let (program, arguments) = command.split_first().context("no program was named")?;
    let error = Command::new(program).args(arguments).exec();
    Err(error).with_context(|| format!("cannot start {}", program.display()))
}
