//! Location of the cgroups: the hierarchies that this daemon can write, and the groups of
//! one data root in them.
//!
//! Owns: reading the tables of mounts and groups, and making room for groups if the daemon runs in a
//! container.

use super::Kind;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Group for the other processes of a container in which the daemon runs.
const OWN: &str = "init";
/// Maximum number of passes: processes that are moved may start others meanwhile.
const ROUNDS: usize = 8;

/// Reads what [`write`] has written.
pub(super) fn read(text: &str) -> Vec<(Kind, PathBuf)> {
    let line = |line: &str| {
        let (word, path) = line.split_once(' ')?;
        Kind::ALL
            .into_iter()
            .find(|(_, name)| *name == word)
            .map(|(kind, _)| (kind, PathBuf::from(path)))
    };
    text.lines().filter_map(line).collect()
}

/// Formats the locations for a later daemon process.
pub(super) fn write(bases: &[(Kind, PathBuf)]) -> String {
    let word = |kind: Kind| {
        Kind::ALL
            .into_iter()
            .find(|(other, _)| *other == kind)
            .map_or("", |(_, name)| name)
    };
    bases
        .iter()
        .map(|(kind, path)| format!("{} {}\n", word(*kind), path.display()))
        .collect()
}

/// Finds the hierarchies and makes the groups of one data root in them.
pub(super) fn make_bases(id: &str) -> Vec<(Kind, PathBuf)> {
    let text = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let found = locate(
        &text("/proc/self/mountinfo"),
        &text("/proc/self/cgroup"),
        |mount| text(&mount.join("cgroup.controllers").to_string_lossy()),
    );
    let usable = |(kind, parent): &(Kind, PathBuf)| match make_base(*kind, parent, id) {
        Ok(path) => Some((*kind, path)),
        Err(error) => {
            tracing::warn!(path = %parent.display(), %error, "cannot create cgroups for Wasm shims");
            None
        }
    };
    found.iter().filter_map(usable).collect()
}

fn make_base(kind: Kind, parent: &Path, id: &str) -> io::Result<PathBuf> {
    let all = parent.join("wsw");
    let own = parent.join("wsw").join(id);
    fs::create_dir_all(&own)?;
    if kind == Kind::Unified {
        enable_controllers(parent).or_else(|error| {
            if error.kind() == io::ErrorKind::ResourceBusy {
                vacate_group(parent).and_then(|()| enable_controllers(parent))
            } else {
                Err(error)
            }
        })?;
        enable_controllers(&all)?;
        enable_controllers(&own)?;
    }
    Ok(own)
}

/// Enables the controllers for the groups below one of version 2.
fn enable_controllers(directory: &Path) -> io::Result<()> {
    fs::write(directory.join("cgroup.subtree_control"), "+memory +pids")
}

/// Moves the processes of the topmost visible group into a group of their own, as systemd and
/// Docker in Docker do. In a container the daemon and its parents are in that group, and a group
/// with processes cannot enable controllers for those below it. The machine's own root group has no
/// such rule.
fn vacate_group(top: &Path) -> io::Result<()> {
    let own = top.join(OWN);
    fs::create_dir_all(&own)?;
    for _ in 0..ROUNDS {
        let text = fs::read_to_string(top.join("cgroup.procs"))?;
        // 0 is a process outside our pid namespace; writing it would move ourselves.
        let found: Vec<&str> = text.lines().filter(|pid| *pid != "0").collect();
        if found.is_empty() {
            break;
        }
        // A process that has exited meanwhile need not be moved.
        found
            .into_iter()
            .for_each(|pid| drop(fs::write(own.join("cgroup.procs"), pid)));
    }
    tracing::info!(path = %own.display(), "the processes of this cgroup have moved to one of their own, so that others can be below it");
    Ok(())
}

/// Determines the directories for the groups from the tables of mounts and of this process's groups.
fn locate(mounts: &str, own: &str, controllers: impl Fn(&Path) -> String) -> Vec<(Kind, PathBuf)> {
    let mut old = Vec::new();
    for line in mounts.lines() {
        let Some((fields, tail)) = line.split_once(" - ") else {
            continue;
        };
        let mut fields = fields.split(' ').skip(3);
        let (Some(root), Some(point)) = (fields.next(), fields.next()) else {
            continue;
        };
        let filesystem = tail.split(' ').next().unwrap_or_default();
        let options = tail.rsplit(' ').next().unwrap_or_default();
        let point = Path::new(point);
        if filesystem == "cgroup2"
            && controllers(point)
                .split_whitespace()
                .any(|name| name == "memory")
        {
            return vec![(Kind::Unified, point.to_owned())];
        }
        for (kind, name) in [(Kind::Memory, "memory"), (Kind::Pids, "pids")] {
            if filesystem == "cgroup"
                && options.split(',').any(|option| option == name)
                && !old.iter().any(|(other, _)| *other == kind)
            {
                old.push((kind, point.join(below(root, own, name))));
            }
        }
    }
    old
}

/// This process's group of a controller, relative to a mount that shows `root`.
fn below(root: &str, own: &str, controller: &str) -> PathBuf {
    let path = own.lines().find_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let controllers = fields.next()?;
        let path = fields.next()?;
        controllers
            .split(',')
            .any(|name| name == controller)
            .then_some(path)
    });
    let inside = path.and_then(|path| Path::new(path).strip_prefix(root).ok());
    inside.map(Path::to_owned).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locates_hierarchies_of_both_versions() {
        let old = "30 29 0:26 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n31 29 0:27 /box /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids\n\
                   32 29 0:28 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        let own = "4:memory:/box/a\n8:pids:/box/b\n0::/\n";
        let found = locate(old, own, |_| "hugetlb".into());
        assert_eq!(
            found,
            [
                (Kind::Memory, "/sys/fs/cgroup/memory/box/a".into()),
                (Kind::Pids, "/sys/fs/cgroup/pids/b".into())
            ]
        );
        let new =
            "25 20 0:22 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(
            locate(new, "0::/system.slice/wsw.service\n", |_| "cpu memory pids"
                .into()),
            [(Kind::Unified, "/sys/fs/cgroup".into())]
        );
        assert_eq!(locate("", own, |_| String::new()), []);
        assert_eq!(read(&write(&found)), found);
    }
}
