//! Rights that the shim drops before it reads anything from a container or another node.
//!
//! ```text
//! user        another one, without supplementary groups        each thread
//! rights      no capabilities, no new privileges               each thread
//! files       Landlock without any path: none can be opened    each thread, if the kernel has it
//! ports       no TCP port can be bound                         each thread, if the kernel has it
//! process     not dumpable, no core file                       the whole process
//! ```
//! Invariants: every thread that exists when the process enters the sandbox is confined by itself;
//! later threads inherit it. Descriptors that are open or arrive from the daemon stay usable.

use crate::args::User;
use crate::router::RouterSockets;
use landlock::{
    ABI, Access, AccessFs, AccessNet, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetError,
    RulesetStatus, Scope,
};
use rustix::process::{DumpableBehavior, Gid, Resource, Rlimit, Uid};
use rustix::thread::{CapabilitySet, CapabilitySets};
use std::io;

/// Newest version that the crate supports. An older kernel enforces the part that it knows.
const NEWEST: ABI = ABI::V10;

/// Confines the process, which has this thread and that of the router; returns false if the kernel
/// has no Landlock.
pub fn enter(user: Option<User>, router: Option<&RouterSockets>) -> io::Result<bool> {
    let is_router_confined = match router {
        Some(router) => router.run(move || confine_thread(user))?,
        None => true,
    };
    let is_confined = confine_thread(user)?;
    // A change of the user resets this flag, so it comes later.
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    let no_core = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    rustix::process::setrlimit(Resource::Core, no_core)?;
    Ok(is_confined && is_router_confined)
}

/// Confines the calling thread; returns false if the kernel has no Landlock.
fn confine_thread(user: Option<User>) -> io::Result<bool> {
    if let Some(user) = user {
        let (uid, gid) = (Uid::from_raw(user.uid), Gid::from_raw(user.gid));
        rustix::thread::set_thread_groups(&[])?;
        rustix::thread::set_thread_res_gid(gid, gid, gid)?;
        rustix::thread::set_thread_res_uid(uid, uid, uid)?;
    }
    rustix::thread::set_no_new_privs(true)?;
    rustix::thread::clear_ambient_capability_set()?;
    let none = CapabilitySet::empty();
    let capabilities = CapabilitySets {
        effective: none,
        permitted: none,
        inheritable: none,
    };
    rustix::thread::set_capabilities(None, capabilities)?;
    restrict_thread().map_err(io::Error::other)
}

fn restrict_thread() -> Result<bool, RulesetError> {
    let ruleset = Ruleset::default()
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(AccessFs::from_all(NEWEST))?
        .handle_access(AccessNet::BindTcp)?
        .scope(Scope::from_all(NEWEST))?
        .create()?;
    let status = ruleset.restrict_self()?;
    Ok(status.ruleset != RulesetStatus::NotEnforced)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn confined_threads_connect_but_open_nothing() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let thread = std::thread::spawn(move || {
            let has_landlock = confine_thread(None).unwrap();
            let opened = File::open("/etc/passwd").is_ok();
            let bound = TcpListener::bind("127.0.0.1:0").is_ok();
            let rights = rustix::thread::capabilities(None).unwrap();
            (
                has_landlock,
                [opened, bound],
                rights,
                TcpStream::connect(addr),
            )
        });
        let (has_landlock, [opened, bound], rights, connected) = thread.join().unwrap();
        assert_eq!(opened, !has_landlock);
        // Older kernels restrict files only.
        let strict = Ruleset::default().set_compatibility(CompatLevel::HardRequirement);
        let restricts_ports = strict.handle_access(AccessNet::BindTcp).is_ok();
        assert_eq!(bound, !restricts_ports);
        assert!(rights.permitted.is_empty() && rights.effective.is_empty());
        connected.unwrap();
        assert!(
            File::open("/etc/passwd").is_ok(),
            "other threads keep theirs"
        );
    }
}
