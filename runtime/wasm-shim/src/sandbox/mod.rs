//! Sandbox of the processes that handle guests: the shim enters it before its first guest, the
//! compiler before it reads a module.
//!
//! ```text
//! privileges   no new ones, no capabilities, not dumpable, no core       on every kernel
//! files        Landlock: a few directories, no abstract sockets, no signals  if the kernel has it; newer kernels enforce more
//! calls        seccomp: an allow list and a deny list                    if the kernel has it
//! ```
//! Owns: the order of the steps and the report of what took effect.
//! Invariants: a process enters the sandbox while it has a single thread, so that all later threads
//! inherit it. (Before ABI 8 Landlock does not cover existing threads; with more than one thread it
//! is reported as missing.) A feature that the kernel lacks is reported; one that it refuses is an
//! error.
//! Never: widens the sandbox afterwards. Engines, listening sockets and tokio's signal pipe are
//! created before.

mod bpf;
mod calls;
mod files;
mod filters;
#[cfg(test)]
mod interpreter;
#[cfg(debug_assertions)]
pub mod probe;

pub use files::AccessRules;
pub use filters::deny_compiler;

use crate::args::ShimArgs;
use rustix::process::{DumpableBehavior, Resource, Rlimit};
use rustix::thread::{CapabilitySet, CapabilitySets};
use std::io;
use wsw_api::shim::{Confinement, Network};

/// Reason why a process could not enter the sandbox.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("privileges: {0}")]
    Privileges(io::Error),
    #[error("{path}: {source}")]
    Path { path: String, source: io::Error },
    #[error("Landlock: {0}")]
    Landlock(#[from] landlock::RulesetError),
    #[error("system calls: {0}")]
    Calls(io::Error),
}

/// Confines the shim until it exits; returns the features that took effect.
pub fn enter_shim(args: &ShimArgs) -> Result<Confinement, Error> {
    let alone = threads() == 1;
    drop_privileges()?;
    let names = if args.network == Network::Inet {
        files::names()
    } else {
        Vec::new()
    };
    let mut rules = AccessRules {
        write: vec![&args.tasks],
        keep: vec![&args.logs],
        read: vec![&args.code],
        names,
        network: args.network,
    };
    // Without root a shim has one task and opens that task's directories at their original paths.
    for (path, writes) in &args.directories {
        if *writes {
            rules.write.push(path)
        } else {
            rules.read.push(path)
        }
    }
    let landlock = files::restrict(&rules)? && alone;
    let seccomp = filters::restrict_shim(args.network)?;
    Ok(Confinement { seccomp, landlock })
}

/// Denies access to the file system and the network, for a process whose files are all open.
pub fn close_files() -> Result<bool, Error> {
    files::restrict(&AccessRules::default())
}

/// Prevents other processes of the same user from inspecting this one, and prevents it from gaining
/// privileges by executing a file.
pub fn drop_privileges() -> Result<(), Error> {
    let all = || -> rustix::io::Result<()> {
        rustix::thread::set_no_new_privs(true)?;
        rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
        rustix::process::setrlimit(
            Resource::Core,
            Rlimit {
                current: Some(0),
                maximum: Some(0),
            },
        )?;
        let none = CapabilitySet::empty();
        rustix::thread::clear_ambient_capability_set()?;
        rustix::thread::set_capabilities(
            None,
            CapabilitySets {
                effective: none,
                permitted: none,
                inheritable: none,
            },
        )
    };
    all().map_err(|error| Error::Privileges(error.into()))
}

fn threads() -> usize {
    // Without procfs the number is unknown; the order of steps in `process` then ensures a single
    // thread.
    std::fs::read_dir("/proc/self/task").map_or(1, Iterator::count)
}
