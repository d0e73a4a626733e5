//! Paths of the node that an administrator has granted to a stack.
//!
//! A task that can write to a directory above such a path can put a symbolic link in its place. Neither the owner of
//! a link nor today's grants say who made it: a container is root, and a link outlasts a grant. So a link counts only
//! in a directory that no task can write to without having control of the node.
//! Invariant: the kernel follows no link, so one that appears after the lookup only makes the opening fail.

use super::root::{MAX_SYMLINKS, Root, follow_symlinks};
use crate::path;
use rustix::fs::FileType;
use rustix::io::Errno;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

/// Whoever can replace the entries of these directories controls the node. That is not true of those below them.
const SYSTEM_DIRECTORIES: [&str; 5] = ["/", "/etc", "/run", "/usr", "/var"];
/// `/etc/localtime` leads there, and many zones are links to others.
const TIME_ZONES: &str = "/usr/share/zoneinfo";
/// Mode of a missing directory, before the umask.
const NEW_DIRECTORY: u32 = 0o777;

/// Opens an absolute path as a handle, through no link that a task could have made. With `create`, missing
/// directories are made.
pub fn open_granted(granted: &Path, create: bool) -> io::Result<OwnedFd> {
    let granted = granted.to_str().ok_or(Errno::ILSEQ)?;
    open_in(Root::open(Path::new("/"))?, granted, create)
}

fn open_in(node: Root, granted: &str, create: bool) -> io::Result<OwnedFd> {
    let node = node.without_symlinks();
    let target_of = |path: &str| {
        let found = node.find_link(path.trim_start_matches('/')).ok()?;
        let link = Some(found).filter(|it| it.kind() == FileType::Symlink)?;
        link.link_target().ok()?.into_string().ok()
    };
    let real = follow_symlinks(granted, MAX_SYMLINKS, |path| {
        Ok(target_of(path).filter(|target| is_of_system(path, target)))
    })?;
    let real = real.trim_start_matches('/');

    let ends = real.match_indices('/').map(|(at, _)| at);
    let steps = Vec::from_iter(ends.chain([real.len()]).map(|end| real.split_at(end).0));
    if let Some(link) = steps.iter().find(|step| target_of(step).is_some()) {
        return Err(io::Error::other(format!(
            "/{link} is a symbolic link, which a task may have made; a stack with grants needs the path without it"
        )));
    }

    for step in steps.iter().filter(|_| create) {
        if let Err(Errno::NOENT) = node.find(step) {
            node.create_directory(step.as_bytes(), NEW_DIRECTORY)?;
        }
    }
    // Only the lookup of a directory triggers an automount on it.
    let found = node.find(format!("{real}/")).or_else(|_| node.find(real))?;
    Ok(found.fd)
}

/// True for a link that is the administrator's, or that only chooses a time zone.
fn is_of_system(link: &str, target: &str) -> bool {
    let directory = Path::new(link).parent().and_then(Path::to_str);
    let directory = directory.unwrap_or_default();
    let is_zone = |path: &str| Path::new(path).starts_with(TIME_ZONES);
    let leads_to_zone = || !target.starts_with('/') && is_zone(&path::join(directory, target));
    SYSTEM_DIRECTORIES.contains(&directory) || (is_zone(directory) && leads_to_zone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::{MetadataExt, symlink};

    /// A directory that stands for the root of a node.
    fn node() -> tempfile::TempDir {
        let top = tempfile::tempdir().unwrap();
        for directory in ["etc", "mnt/disk/shop/real", "usr/share/zoneinfo/Etc"] {
            fs::create_dir_all(top.path().join(directory)).unwrap();
        }
        fs::write(top.path().join("usr/share/zoneinfo/Etc/UTC"), "").unwrap();
        for (link, target) in [
            ("srv", "/mnt/disk"),
            ("etc/localtime", "../usr/share/zoneinfo/UTC"),
            ("usr/share/zoneinfo/UTC", "Etc/UTC"),
            ("usr/share/zoneinfo/Out", "../../../etc"),
            ("mnt/disk/shop/out", "/etc"),
            ("mnt/disk/shop/beside", "real"),
            ("mnt/disk/shop/dangling", "/etc/new"),
            ("circle", "circle"),
        ] {
            symlink(target, top.path().join(link)).unwrap();
        }
        top
    }

    fn open(top: &Path, granted: &str, create: bool) -> io::Result<u64> {
        let found = open_in(Root::open(top)?, granted, create)?;
        Ok(fs::File::from(found).metadata()?.ino())
    }

    #[test]
    fn follows_the_links_of_the_system() {
        let top = node();
        for (granted, real, create) in [
            ("/", "", true),
            ("/srv/shop/real/", "mnt/disk/shop/real", false),
            ("/etc/localtime", "usr/share/zoneinfo/Etc/UTC", true),
            ("/srv/shop/new/deep", "mnt/disk/shop/new/deep", true),
        ] {
            let found = open(top.path(), granted, create).unwrap();
            let wanted = top.path().join(real).metadata().unwrap();
            assert_eq!(found, wanted.ino(), "{granted}");
        }
        let missing = open(top.path(), "/srv/missing", false).unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
        assert!(open(top.path(), "/circle", false).is_err());
    }

    #[test]
    fn refuses_the_links_that_a_task_could_have_made() {
        let top = node();
        for (granted, link) in [
            ("/srv/shop/out", "/mnt/disk/shop/out"),
            ("/srv/shop/out/new", "/mnt/disk/shop/out"),
            ("/srv/shop/beside", "/mnt/disk/shop/beside"),
            ("/srv/shop/dangling", "/mnt/disk/shop/dangling"),
            ("/usr/share/zoneinfo/Out", "/usr/share/zoneinfo/Out"),
        ] {
            for create in [false, true] {
                let refusal = open(top.path(), granted, create).unwrap_err().to_string();
                let wanted = format!("{link} is a symbolic link");
                assert!(refusal.starts_with(&wanted), "{granted}: {refusal}");
            }
        }
        assert!(!top.path().join("etc/new").exists());
    }
}
