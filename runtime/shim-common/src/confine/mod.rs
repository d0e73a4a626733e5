//! Rights that the shims, the gateway and the deployment of a source drop before they read untrusted input.
//!
//! ```text
//! user        another one, without supplementary groups                  each thread
//! rights      no capabilities, no new privileges                         each thread
//! view        files and ports: by `landlock`, or else by `empty_root`    each thread
//! calls       `seccomp`                                                  the whole process
//! process     not dumpable, no core file                                 the whole process
//! ```
//! Invariants: every thread that exists when the process enters the sandbox is confined by itself;
//! later threads inherit it. Descriptors that are open or arrive from the daemon stay usable.

mod empty_root;
pub mod landlock;
pub mod seccomp;
mod view;

pub use view::{Ports, Use, View};

use crate::users::User;
use rustix::process::{DumpableBehavior, Gid, Resource, Rlimit, Uid};
use rustix::thread::{CapabilitySet, CapabilitySets};
use std::io;
use std::path::Path;

/// The one thing that a confined thread may do.
#[derive(Debug, Clone, Copy)]
pub enum Needs<'a> {
    /// Open TCP connections.
    Connections,
    /// Create, write and remove files there.
    Directory(&'a Path),
    /// Read these files, connect to the Unix sockets in a directory, and keep temporary files in another.
    /// This one fails with [`Walls::Missing`].
    Project {
        files: &'a Path,
        sockets: &'a Path,
        scratch: &'a Path,
    },
}

impl Needs<'_> {
    fn view(self) -> View {
        let mut view = View {
            ports: Ports::NoTcp,
            ..View::default()
        };
        match self {
            Self::Connections => view.ports = Ports::Connect,
            Self::Directory(path) => view.allow(path, Use::Logs),
            Self::Project {
                files,
                sockets,
                scratch,
            } => {
                view.allow(files, Use::Read);
                view.allow(sockets, Use::Sockets);
                view.allow(scratch, Use::Files);
            }
        }
        view
    }
}

/// What keeps a thread within its [`View`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Walls {
    Landlock,
    EmptyRoot,
    /// Only its user limits the thread, for this reason.
    Missing(String),
}

/// Confines the calling thread, which is the last one, and the process.
pub fn process(user: Option<User>, needs: Needs<'_>) -> io::Result<()> {
    let walls = thread(user, needs)?;
    if let Walls::Missing(why) = &walls {
        tracing::warn!("access to files is limited by the user only: {why}");
    }
    // A change of the user resets this, so it comes later.
    hide_memory()?;

    // Each connection takes several descriptors.
    let descriptors = rustix::process::getrlimit(Resource::Nofile).maximum;
    rustix::process::setrlimit(Resource::Nofile, limit(descriptors))?;

    if walls != Walls::Landlock {
        let has_unix_sockets = matches!(needs, Needs::Project { .. });
        seccomp::deny_reaching_out(has_unix_sockets)?;
    }
    Ok(())
}

/// Confines the calling thread.
pub fn thread(user: Option<User>, needs: Needs<'_>) -> io::Result<Walls> {
    let walls = enclose(&needs.view())?;
    if let (Walls::Missing(why), Needs::Project { .. }) = (&walls, needs) {
        return Err(io::Error::other(format!(
            "nothing keeps a project from reading the files of this node: {why}"
        )));
    }
    user.map(switch_user).transpose()?;
    drop_capabilities()?;
    Ok(walls)
}

/// Limits the calling thread to a view, which holds once it has [dropped its capabilities](drop_capabilities).
pub fn enclose(view: &View) -> io::Result<Walls> {
    rustix::thread::set_no_new_privs(true)?;
    if landlock::restrict(view)? {
        return Ok(Walls::Landlock);
    }
    Ok(match empty_root::enter(view) {
        Ok(()) => Walls::EmptyRoot,
        Err(error) => Walls::Missing(format!(
            "the kernel has no Landlock, and refuses a mount namespace: {error}"
        )),
    })
}

fn switch_user(user: User) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(user.uid), Gid::from_raw(user.gid));
    rustix::thread::set_thread_groups(&[])?;
    rustix::thread::set_thread_res_gid(gid, gid, gid)?;
    Ok(rustix::thread::set_thread_res_uid(uid, uid, uid)?)
}

/// Makes a process of root with one thread that of a user, as if the user had started it, except that
/// [`enclose`] can still use root's capabilities.
pub fn switch_user_before_enclosing(user: User) -> io::Result<()> {
    rustix::thread::set_keep_capabilities(true)?;
    switch_user(user)?;
    // Otherwise its files in `/proc` would belong to root.
    Ok(rustix::process::set_dumpable_behavior(
        DumpableBehavior::Dumpable,
    )?)
}

/// Drops the capabilities of the calling thread for good.
pub fn drop_capabilities() -> io::Result<()> {
    rustix::thread::set_no_new_privs(true)?;
    rustix::thread::clear_ambient_capability_set()?;
    let none = CapabilitySets {
        effective: CapabilitySet::empty(),
        permitted: CapabilitySet::empty(),
        inheritable: CapabilitySet::empty(),
    };
    Ok(rustix::thread::set_capabilities(None, none)?)
}

/// Keeps other processes of the same user from inspecting this one, also by a core file.
pub fn hide_memory() -> io::Result<()> {
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    Ok(rustix::process::setrlimit(Resource::Core, limit(Some(0)))?)
}

fn limit(value: Option<u64>) -> Rlimit {
    Rlimit {
        current: value,
        maximum: value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ::landlock::{AccessNet, CompatLevel, Compatible, Ruleset, RulesetAttr};
    use std::fs::File;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn confined_threads_connect_but_open_nothing() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let confined = std::thread::spawn(move || {
            let walls = thread(None, Needs::Connections).unwrap();
            let opened = File::open("/etc/passwd").is_ok();
            let bound = TcpListener::bind("127.0.0.1:0").is_ok();
            let rights = rustix::thread::capabilities(None).unwrap();
            (walls, [opened, bound], rights, TcpStream::connect(addr))
        });
        let (walls, [opened, bound], rights, connected) = confined.join().unwrap();
        assert_eq!(opened, matches!(walls, Walls::Missing(_)));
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
                let walls = thread(None, Needs::Directory(own.path())).unwrap();
                std::fs::write(own.path().join("a"), "text").unwrap();
                std::fs::rename(own.path().join("a"), own.path().join("b")).unwrap();
                assert_eq!(
                    File::open(own.path().join("b")).is_err(),
                    walls == Walls::Landlock
                );
                let is_open = matches!(walls, Walls::Missing(_));
                assert_eq!(File::create(other.path().join("a")).is_ok(), is_open);
            });
        });
    }
}
