//! Paths of the node that a user could replace by a symbolic link, at each start of a container.
//!
//! A runtime looks its sources up by name. So the daemon opens such a path itself ([`NodePaths`]), mounts it at
//! `<bundle>/m/path-<i>-<j>`, and names that in the runtime spec. The paths come from the container's record, which
//! those of earlier versions have too.
//! Invariants: a copy exists only while the runtime creates the container. A copy with a propagation is a peer of the
//! node's mounts, so it is made private before it is unmounted: otherwise those would be unmounted with it.

use super::{config_file, entries};
use crate::kernel;
use crate::mounts::source::{self, Source};
use crate::mounts::{DIRECTORY, NodePaths, Roots};
use oci_spec::runtime::Mount;
use rustix::io::Errno;
use rustix::mount::MountPropagationFlags;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::{fs, io};
use wsw_api::TaskId;
use wsw_api::mount::Propagation;
use wsw_api::runtime::{Error, Result};

const PREFIX: &str = "path-";

/// The paths of a container, each with its source unless it may be mounted by its name.
pub(crate) struct OpenPaths(Vec<(PathBuf, Option<Source>)>);

impl OpenPaths {
    /// Opens the paths, which have the same order at each start. Blocking.
    pub(crate) fn of(task: TaskId, paths: Vec<PathBuf>, node: &NodePaths) -> Result<Self> {
        let open = |path: PathBuf| {
            let source = source::guarded(&path, node.open(task, &path, false))?;
            Ok((path, source))
        };
        paths.into_iter().map(open).collect::<Result<_>>().map(Self)
    }

    /// True for a container without paths of the node.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Mounts the sources in the bundle, and points the runtime spec at them. Blocking.
    pub(crate) fn hold(&self, bundle: &Path, roots: &Roots) -> Result<()> {
        release(bundle)?;
        config_file::update_sources(bundle, |place, entry| {
            let named = entry.source().as_deref();
            for (index, (path, source)) in self.0.iter().enumerate() {
                let copy = bundle.join(format!("{DIRECTORY}/{PREFIX}{index}-{place}"));
                if named != Some(path.as_path()) && named != Some(copy.as_path()) {
                    continue;
                }
                let Some(source) = source else {
                    return Ok(Some(path.clone()));
                };
                let held = hold(source, entry, copy, roots);
                let failed = |e: io::Error| Error::io(format_args!("mount {}", path.display()), &e);
                return held.map(Some).map_err(failed);
            }
            Ok(None)
        })
    }
}

/// Returns the path from which the runtime mounts a source.
fn hold(source: &Source, entry: &Mount, copy: PathBuf, roots: &Roots) -> io::Result<PathBuf> {
    let words = entry.options().iter().flatten();
    let mut modes = words.filter_map(|word| Propagation::parse(word));
    let follows_node = modes.any(|mode| !mode.is_private());
    let real = fs::read_link(wsw_archive::proc_path(source.fd.as_fd()))?;
    // A copy that follows the node would receive the mounts of other tasks.
    if follows_node && roots.has_tasks(&real) {
        return Ok(real);
    }

    let tree = roots.clone_tree(source.fd.as_fd(), entries::has_option(entry, "rbind"))?;
    // Linux before 5.12 changes only attached mounts.
    if !follows_node && kernel::has_recursive_read_only() {
        kernel::isolate(tree.as_fd())?;
    }
    super::mounts::make_mount_point(source, &copy)?;
    kernel::attach(tree.as_fd(), &copy)?;
    Ok(copy)
}

/// Removes the copies of a bundle. The container keeps its own mounts, with their propagation. Blocking.
pub(crate) fn release(bundle: &Path) -> Result<()> {
    let failed = |e: io::Error| Error::io(format_args!("unmount below {}", bundle.display()), &e);
    let entries = match fs::read_dir(bundle.join(DIRECTORY)) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            return Ok(());
        }
        entries => entries.map_err(failed)?,
    };
    for entry in entries {
        let entry = entry.map_err(failed)?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            remove(&entry.path()).map_err(failed)?;
        }
    }
    Ok(())
}

fn remove(copy: &Path) -> io::Result<()> {
    let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    match rustix::mount::mount_change(copy, private) {
        // Nothing is mounted there.
        Err(Errno::INVAL) => {}
        changed => changed?,
    }
    kernel::detach(copy)?;
    // This also unmounts what has propagated to other namespaces.
    match copy.is_dir() {
        true => fs::remove_dir(copy),
        false => fs::remove_file(copy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::bundle::CONFIG;
    use serde_json::{Value, json};
    use wsw_test_support::prerequisites::Prerequisite;

    #[test]
    fn a_path_stays_what_it_was_when_it_was_opened() {
        wsw_test_support::require!(Prerequisite::Root);
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().canonicalize().unwrap();
        let [granted, bundle] = ["granted", "bundle"].map(|name| top.join(name));
        for directory in [&granted.join("own"), &bundle] {
            fs::create_dir_all(directory).unwrap();
        }
        let entries =
            ["rprivate", "rshared"].map(|mode| entries::bind("/x", &granted, &["rbind", mode]));
        fs::write(bundle.join(CONFIG), json!({"mounts": entries}).to_string()).unwrap();
        let volumes = crate::volumes::Volumes::open(top.join("volumes"), 0o700).unwrap();
        let (node, task) = (NodePaths::new(&top, &volumes), TaskId::default());
        node.note_grants(task);
        let open = || OpenPaths::of(task, vec![granted.clone()], &node);
        let shows = |paths: OpenPaths, name: &str| {
            let held = paths.hold(&bundle, &Roots::default());
            let spec: Value =
                serde_json::from_slice(&fs::read(bundle.join(CONFIG)).unwrap()).unwrap();
            let source =
                |place: usize| Path::new(spec["mounts"][place]["source"].as_str().unwrap());
            let found = [0, 1].map(|place| source(place).join(name).exists());
            release(&bundle).unwrap();
            held.unwrap();
            found
        };

        let opened = open().unwrap();
        fs::rename(&granted, top.join("moved")).unwrap();
        std::os::unix::fs::symlink("bundle", &granted).unwrap();
        assert_eq!(shows(opened, "own"), [true; 2]);
        let refusal = open().err().unwrap().to_string();
        assert!(refusal.contains("granted is a symbolic link"), "{refusal}");

        // The next start gets what has the name by then.
        fs::remove_file(&granted).unwrap();
        fs::create_dir_all(granted.join("new")).unwrap();
        assert_eq!(shows(open().unwrap(), "new"), [true; 2]);
    }
}
