//! Rights that the net shim, the gateway and the deployment of a source drop before they read untrusted input.
//!
//! ```text
//! user        another one, without supplementary groups        each thread
//! rights      no capabilities, no new privileges               each thread
//! files       Landlock: none but a project's                    each thread, if the kernel has it
//! ports       no TCP port can be bound                         each thread, if the kernel has it
//! process     not dumpable, no core file                       the whole process
//! ```
//! Invariants: every thread that exists when the process enters the sandbox is confined by itself;
//! later threads inherit it. Descriptors that are open or arrive from the daemon stay usable.

use crate::users::User;
use landlock::{
    ABI, Access, AccessFs, AccessNet, CompatLevel, Compatible, PathBeneath, Ruleset, RulesetAttr,
    RulesetCreatedAttr, RulesetError, RulesetStatus, Scope,
};
use rustix::process::{DumpableBehavior, Gid, Resource, Rlimit, Uid};
use rustix::thread::{CapabilitySet, CapabilitySets};
use std::fs::File;
use std::io;
use std::path::Path;

/// Newest version that the crate supports. An older kernel enforces the part that it knows.
const NEWEST: ABI = ABI::V10;

/// The one thing that a confined thread may do.
#[derive(Debug, Clone, Copy)]
pub enum Needs<'a> {
    /// Open TCP connections.
    Connections,
    /// Create, write and remove files there.
    Directory(&'a Path),
    /// Read these files, connect to the Unix sockets in a directory, and keep temporary files in another.
    /// This one fails without Landlock.
    Project {
        files: &'a Path,
        sockets: &'a Path,
        scratch: &'a Path,
    },
}

/// Confines the calling thread, which is the last one, and the process.
pub fn process(user: Option<User>, needs: Needs<'_>) -> io::Result<()> {
    if !thread(user, needs)? {
        tracing::warn!("the kernel has no Landlock: access to files is limited by the user only");
    }
    // A change of the user resets this flag, so it comes later.
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    let limit = |value| Rlimit {
        current: value,
        maximum: value,
    };
    rustix::process::setrlimit(Resource::Core, limit(Some(0)))?;
    // Each connection takes several descriptors.
    let descriptors = rustix::process::getrlimit(Resource::Nofile).maximum;
    Ok(rustix::process::setrlimit(
        Resource::Nofile,
        limit(descriptors),
    )?)
}

/// Confines the calling thread; returns false if the kernel has no Landlock.
pub fn thread(user: Option<User>, needs: Needs<'_>) -> io::Result<bool> {
    let writes =
        AccessFs::MakeReg | AccessFs::WriteFile | AccessFs::RemoveFile | AccessFs::Truncate;
    let allowed = match needs {
        Needs::Connections => Vec::new(),
        Needs::Directory(path) => vec![PathBeneath::new(File::open(path)?, writes)],
        Needs::Project {
            files,
            sockets,
            scratch,
        } => vec![
            PathBeneath::new(File::open(scratch)?, writes | AccessFs::ReadFile),
            PathBeneath::new(File::open(files)?, AccessFs::ReadFile | AccessFs::ReadDir),
            // Earlier kernels do not restrict sockets, and a rule needs a right that they know.
            PathBeneath::new(
                File::open(sockets)?,
                AccessFs::ResolveUnix | AccessFs::ReadDir,
            ),
        ],
    };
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
    match restrict(allowed).map_err(io::Error::other)? {
        false if matches!(needs, Needs::Project { .. }) => Err(io::Error::other(
            "the kernel has no Landlock, which keeps a project from reading the files of this node; it needs Linux 5.13 with lsm=landlock",
        )),
        has_landlock => Ok(has_landlock),
    }
}

fn restrict(allowed: Vec<PathBeneath<File>>) -> Result<bool, RulesetError> {
    let denied = match allowed.is_empty() {
        false => AccessNet::BindTcp | AccessNet::ConnectTcp,
        true => AccessNet::BindTcp.into(),
    };
    let mut ruleset = Ruleset::default()
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(AccessFs::from_all(NEWEST))?
        .handle_access(denied)?
        .scope(Scope::from_all(NEWEST))?
        .create()?;
    for rule in allowed {
        ruleset = ruleset.add_rule(rule)?;
    }
    Ok(ruleset.restrict_self()?.ruleset != RulesetStatus::NotEnforced)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn confined_threads_connect_but_open_nothing() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let confined = std::thread::spawn(move || {
            let has_landlock = thread(None, Needs::Connections).unwrap();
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
        let (has_landlock, [opened, bound], rights, connected) = confined.join().unwrap();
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

    #[test]
    fn a_thread_with_a_directory_writes_only_there() {
        let (own, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let has_landlock = thread(None, Needs::Directory(own.path())).unwrap();
                std::fs::write(own.path().join("a"), "text").unwrap();
                std::fs::rename(own.path().join("a"), own.path().join("b")).unwrap();
                assert_eq!(File::open(own.path().join("b")).is_err(), has_landlock);
                assert_eq!(File::create(other.path().join("a")).is_err(), has_landlock);
            });
        });
    }
}
