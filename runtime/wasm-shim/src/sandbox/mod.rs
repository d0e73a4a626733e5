//! Sandbox of the processes that handle guests: the shim enters it before its first guest, the
//! compiler before it reads a module.
//!
//! ```text
//! privileges   no new ones, no capabilities, not dumpable, no core       on every kernel
//! view         a few directories                                         by Landlock, or else by a mount namespace
//! calls        seccomp: an allow list and a deny list                    if the kernel has it
//! ```
//! Owns: the order of the steps and the report of what took effect.
//! Invariants: a process enters the sandbox while it has a single thread, so that all later threads
//! inherit it. (Before ABI 8 Landlock does not cover existing threads; with more than one thread it
//! is reported as missing.) A feature that the kernel lacks is reported; one that it refuses is an
//! error.
//! Never: widens the sandbox afterwards. Engines, listening sockets and tokio's signal pipe are
//! created before.

#[cfg(debug_assertions)]
pub mod probe;

use crate::args::ShimArgs;
use std::io;
use wsw_api::shim::{Confinement, Network};
use wsw_shim_common::confine::{self, Ports, Use, View, Walls, landlock, seccomp};

/// Reason why a process could not enter the sandbox.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("privileges: {0}")]
    Privileges(io::Error),
    #[error("files: {0}")]
    Files(io::Error),
    #[error("system calls: {0}")]
    Calls(io::Error),
}

/// Confines the shim until it exits; returns the features that took effect.
pub fn enter_shim(args: &ShimArgs) -> Result<Confinement, Error> {
    let alone = threads() == 1;
    let walls = confine::enclose(&view(args)).map_err(Error::Files)?;
    if let Walls::Missing(why) = &walls {
        tracing::warn!("access to files is limited by the user only: {why}");
    }
    drop_privileges()?;

    Ok(Confinement {
        seccomp: seccomp::restrict_shim(args.network).map_err(Error::Calls)?,
        landlock: alone && walls == Walls::Landlock,
        mount_namespace: alone && walls == Walls::EmptyRoot,
    })
}

fn view(args: &ShimArgs) -> View {
    let mut view = View::default();
    view.allow(&args.tasks, Use::Tree);
    view.allow(&args.logs, Use::Files);
    view.allow(&args.code, Use::Read);
    // A guest's working directory is opened again by its descriptor.
    view.allow("/proc/self/fd", Use::Links);

    // Without root a shim has one task and opens that task's directories at their original paths.
    for (path, writes) in &args.directories {
        view.allow(path, if *writes { Use::Tree } else { Use::Read });
    }
    if args.network == Network::Inet {
        view.ports = Ports::Any;
        view.allow_names();
    }
    view
}

/// Denies access to the file system and the network, for a process whose files are all open. Without
/// Landlock [`deny_compiler`] alone does that.
pub fn close_files() -> Result<bool, Error> {
    landlock::restrict(&View::default()).map_err(Error::Files)
}

/// Installs the compiler's deny list, if the kernel has filters.
pub fn deny_compiler() -> Result<(), Error> {
    seccomp::deny_compiler().map_err(Error::Calls)
}

/// Prevents other processes of the same user from inspecting this one, and prevents it from gaining
/// privileges by executing a file.
pub fn drop_privileges() -> Result<(), Error> {
    let dropped = confine::drop_capabilities().and_then(|()| confine::hide_memory());
    dropped.map_err(Error::Privileges)
}

fn threads() -> usize {
    // Without procfs the number is unknown; the order of steps in `process` then ensures a single
    // thread.
    std::fs::read_dir("/proc/self/task").map_or(1, Iterator::count)
}
