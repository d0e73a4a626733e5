//! Landlock: limits the files that a process can reach, and denies abstract sockets and signals to
//! other processes.
//!
//! Owns: the rules.
//! Invariants: everything that is not listed is denied, including parent directories and links that
//! lead out of listed directories. Rules belong to inodes: a file system mounted later below a listed
//! directory is accessible, a file that replaces a listed one is not.

use super::Error;
use landlock::{
    ABI, Access, AccessFs, AccessNet, BitFlags, CompatLevel, Compatible, PathBeneath, PathFd,
    Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetStatus, Scope, make_bitflags,
};
use std::io;
use std::path::{Path, PathBuf};
use wsw_api::shim::Network;

/// Newest version that the crate supports. An older kernel enforces the part that it knows.
const NEWEST: ABI = ABI::V10;

/// Files that the C library reads to resolve a name.
const NAME_FILES: [&str; 7] = [
    "/etc/resolv.conf",
    "/etc/hosts",
    "/etc/nsswitch.conf",
    "/etc/gai.conf",
    "/etc/host.conf",
    "/etc/services",
    "/etc/protocols",
];

/// Parts of the file system that stay accessible; none by default.
#[derive(Debug, Default)]
pub struct AccessRules<'a> {
    /// Directories with full access, except for devices, sockets and programs.
    pub write: Vec<&'a Path>,
    /// Directories for regular files directly below them.
    pub keep: Vec<&'a Path>,
    /// Directories to read.
    pub read: Vec<&'a Path>,
    /// Existing files, or directories that contain them, to read.
    pub names: Vec<PathBuf>,
    pub network: Network,
}

/// Returns the files of name resolution. A service that keeps `resolv.conf` outside of `/etc`
/// replaces it by renaming, so its directory is returned instead.
pub fn names() -> Vec<PathBuf> {
    let real = |path: &&str| {
        let real = Path::new(path).canonicalize().ok()?;
        let elsewhere = !real.starts_with("/etc");
        if elsewhere {
            real.parent().map(Path::to_owned)
        } else {
            Some(real)
        }
    };
    NAME_FILES.iter().filter_map(real).collect()
}

/// Restricts the calling thread and the threads that it starts; returns false when the kernel has
/// no Landlock.
pub fn restrict(rules: &AccessRules<'_>) -> Result<bool, Error> {
    let write = make_bitflags!(AccessFs::{
        ReadFile | ReadDir | WriteFile | Truncate | MakeReg | MakeDir | MakeSym | RemoveFile | RemoveDir | Refer
    });
    let keep = make_bitflags!(AccessFs::{ ReadFile | ReadDir | WriteFile | Truncate | MakeReg | RemoveFile });
    let read = make_bitflags!(AccessFs::{ ReadFile | ReadDir });
    let mut ruleset = Ruleset::default()
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(AccessFs::from_all(NEWEST))?
        .scope(Scope::from_all(NEWEST))?;
    if rules.network == Network::None {
        ruleset = ruleset.handle_access(AccessNet::from_all(NEWEST))?;
    }
    let mut created = ruleset.create()?;
    let directories = [
        (&rules.write, write),
        (&rules.keep, keep),
        (&rules.read, read),
    ];
    for (path, access) in directories
        .iter()
        .flat_map(|(paths, access)| paths.iter().map(move |path| (*path, *access)))
    {
        let opened = PathFd::new(path).map_err(|error| Error::Path {
            path: path.display().to_string(),
            source: io::Error::other(error),
        })?;
        created = created.add_rule(PathBeneath::new(opened, access))?;
    }
    for path in &rules.names {
        let access: BitFlags<AccessFs> = if path.is_dir() {
            read
        } else {
            AccessFs::ReadFile.into()
        };
        if let Ok(opened) = PathFd::new(path) {
            created = created.add_rule(PathBeneath::new(opened, access))?;
        }
    }
    Ok(created.restrict_self()?.ruleset != RulesetStatus::NotEnforced)
}
