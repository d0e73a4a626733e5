//! Landlock: limits a thread to a [`View`], and denies abstract sockets and signals to other processes.
//!
//! Invariants: everything that is not listed is denied, including parent directories and links that
//! lead out of listed directories. Rules belong to inodes: a file system mounted later below a listed
//! directory is accessible, a file that replaces a listed one is not.

use super::view::{Ports, Use, View};
use ::landlock::{
    ABI, Access, AccessFs, AccessNet, BitFlags, CompatLevel, Compatible, PathBeneath, PathFd,
    Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetError, RulesetStatus, Scope, make_bitflags,
};
use std::io;

/// Newest version that the crate supports. An older kernel enforces the part that it knows.
const NEWEST: ABI = ABI::V10;

/// Returns true if the kernel has Landlock, and has it enabled.
pub fn has_landlock() -> bool {
    let strict = Ruleset::default().set_compatibility(CompatLevel::HardRequirement);
    strict.handle_access(AccessFs::ReadFile).is_ok()
}

/// Restricts the calling thread and the threads that it starts; returns false without Landlock.
pub fn restrict(view: &View) -> io::Result<bool> {
    let mut rules = Vec::new();
    for (path, what) in view.paths.iter().filter(|(_, what)| *what != Use::Links) {
        let mut rights = rights(*what);
        if !path.is_dir() {
            rights &= AccessFs::from_file(NEWEST);
        }
        let opened = PathFd::new(path).map_err(io::Error::other)?;
        rules.push(PathBeneath::new(opened, rights));
    }
    enforce(rules, view.ports).map_err(|error| io::Error::other(format!("Landlock: {error}")))
}

fn rights(what: Use) -> BitFlags<AccessFs> {
    let read = make_bitflags!(AccessFs::{ ReadFile | ReadDir });
    let write = make_bitflags!(AccessFs::{ WriteFile | Truncate | MakeReg | RemoveFile });
    match what {
        Use::Read => read,
        Use::Tree => {
            read | write | make_bitflags!(AccessFs::{ MakeDir | MakeSym | RemoveDir | Refer })
        }
        Use::Files => read | write,
        Use::Logs => write,
        // Earlier kernels do not restrict sockets, and a rule needs a right that they know.
        Use::Sockets => AccessFs::ResolveUnix | AccessFs::ReadDir,
        Use::Links => BitFlags::EMPTY,
    }
}

fn enforce(rules: Vec<PathBeneath<PathFd>>, ports: Ports) -> Result<bool, RulesetError> {
    let ruleset = Ruleset::default()
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(AccessFs::from_all(NEWEST))?
        .scope(Scope::from_all(NEWEST))?;
    let ruleset = match ports {
        Ports::None => ruleset.handle_access(AccessNet::from_all(NEWEST))?,
        Ports::NoTcp => ruleset.handle_access(AccessNet::BindTcp | AccessNet::ConnectTcp)?,
        Ports::Connect => ruleset.handle_access(AccessNet::BindTcp)?,
        Ports::Any => ruleset,
    };

    let mut created = ruleset.create()?;
    for rule in rules {
        created = created.add_rule(rule)?;
    }
    Ok(created.restrict_self()?.ruleset != RulesetStatus::NotEnforced)
}
