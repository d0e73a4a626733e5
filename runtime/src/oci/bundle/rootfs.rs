//! A container's root file system: the layers of its image below a writable layer.
//!
//! Owns: the overlay mounts.
//! Invariants: files that a container writes are in `containers/<task id>/` of the data root and
//! are removed with the task; a mount is removed before its directories.
//! Never: changes a layer.

use crate::kernel;
use crate::oci::exited_files;
use rustix::mount::MountFlags;
use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

/// Directory in the working directory of an overlay with which the kernel marks a mount that was not synced.
const UNSYNCED: &str = "work/incompat";
/// Length limit of the options of `mount(2)`: one page.
const MAX_OPTIONS: usize = 4_000;

/// Mounts the layers (the lowest first) with a writable one above them.
pub(crate) fn mount(layers: &[PathBuf], writable: &Path, root: &Path) -> Result<()> {
    mount_with(layers, writable, root, false)
}

/// Mounts layers like [`mount`], for files that nobody needs after a failure of the machine. Otherwise
/// the kernel syncs the whole disk when the overlay is unmounted.
pub(crate) fn mount_unsynced(layers: &[PathBuf], writable: &Path, root: &Path) -> Result<()> {
    mount_with(layers, writable, root, true)
}

/// Makes the directories of a writable layer, one for its files and one for the kernel, and returns them.
pub(crate) fn make_directories(writable: &Path) -> Result<[PathBuf; 2]> {
    files::directory(writable, 0o700)?;
    let directories = ["upper", "work"].map(|name| writable.join(name));
    for directory in &directories {
        files::directory(directory, 0o755)?;
    }
    Ok(directories)
}

fn mount_with(layers: &[PathBuf], writable: &Path, root: &Path, is_unsynced: bool) -> Result<()> {
    let [upper, work] = make_directories(writable)?;
    files::directory(root, 0o755)?;
    let mounted = match layers {
        // An image without layers: the root only contains what the container writes.
        [] => rustix::mount::mount_bind(&upper, root).map_err(io::Error::from),
        layers => {
            let mount = |option: &str| {
                // The kernel refuses to mount the directory again while it is marked.
                files::remove_tree(&work.join(UNSYNCED))?;
                overlay(layers, &upper, &work, root, option)
            };
            // Linux before 5.10 does not know the option.
            match is_unsynced.then(|| mount("volatile")) {
                Some(Ok(())) => Ok(()),
                _ => mount(""),
            }
        }
    };
    mounted.map_err(|error| Error::Temporary(format!("cannot mount the root file system: {error}")))
}

/// `option`: one without a value, or none.
fn overlay(
    layers: &[PathBuf],
    upper: &Path,
    work: &Path,
    root: &Path,
    option: &str,
) -> io::Result<()> {
    let text = |path: &Path| {
        let text = path
            .to_str()
            .filter(|text| !text.contains([',', ':', '\\']));
        text.map(str::to_owned).ok_or_else(|| {
            io::Error::other(format!(
                "{}: an overlay takes no path with ',', ':' or '\\'",
                path.display()
            ))
        })
    };
    let (upper, work) = (text(upper)?, text(work)?);
    let options = |lower: Vec<String>| {
        // Renamed directories and changed files are complete in the writable directory, which becomes a
        // layer of an image, whatever the kernel's defaults are.
        let options = format!(
            "{option},redirect_dir=off,metacopy=off,lowerdir={},upperdir={upper},workdir={work}",
            lower.join(":")
        );
        CString::new(options.trim_start_matches(',')).map_err(io::Error::other)
    };
    let topmost_first = || layers.iter().rev();
    let paths = topmost_first().map(|layer| text(layer));
    let mut data = options(paths.collect::<io::Result<_>>()?)?;
    // Paths of descriptors are short enough for 128 layers; `lowerdir+` would need Linux 6.8.
    let opened: Vec<OwnedFd>;
    if data.count_bytes() > MAX_OPTIONS {
        let descriptors = topmost_first().map(|layer| kernel::open_source(layer));
        opened = descriptors.collect::<io::Result<_>>()?;
        let path = |layer: &OwnedFd| format!("/proc/self/fd/{}", layer.as_raw_fd());
        data = options(opened.iter().map(path).collect())?;
    }
    // The kernel would cut them off.
    if data.count_bytes() > MAX_OPTIONS {
        return Err(io::Error::other("the path of the data root is too long"));
    }
    let flags = MountFlags::empty();
    Ok(rustix::mount::mount(
        "overlay",
        root,
        "overlay",
        flags,
        data.as_c_str(),
    )?)
}

/// True if a root is mounted on the directory.
pub(crate) fn is_mounted(root: &Path) -> bool {
    let device = |path: &Path| {
        fs::symlink_metadata(path)
            .map(|meta| std::os::unix::fs::MetadataExt::dev(&meta))
            .ok()
    };
    let parent = root.parent().and_then(device);
    device(root).is_some_and(|own| parent != Some(own))
}

/// Mounts a root that is mounted elsewhere at a second path. A second overlay with the same writable
/// layer would have undefined contents.
pub(crate) fn share(mounted: &Path, root: &Path) -> Result<()> {
    files::directory(root, 0o755)?;
    let shared = kernel::clone_of(mounted).and_then(|tree| {
        kernel::isolate(tree.as_fd())?;
        kernel::attach(tree.as_fd(), root)
    });
    shared.map_err(|error| Error::Temporary(format!("cannot share the root file system: {error}")))
}

/// Removes all mounts below a directory.
pub(crate) fn unmount(directory: &Path) -> Result<()> {
    // Each start does this for what an interrupted one may have left. Reading the table of mounts is
    // slow if many containers run.
    if !directory.exists() {
        return Ok(());
    }
    for point in kernel::mounted_below(directory) {
        kernel::detach(&point)
            .map_err(|e| Error::io(format_args!("unmount {}", point.display()), &e))?;
    }
    Ok(())
}

/// Removes the files that a container wrote.
pub(crate) fn remove(writable: &Path) -> Result<()> {
    let Ok(entries) = fs::read_dir(writable) else {
        return Ok(());
    };
    // Its root may be mounted here for a copy. Checked first, because reading the table of mounts
    // is slow if many containers run.
    let own = ["upper", "work", exited_files::NOTE];
    if entries
        .flatten()
        .any(|entry| !own.iter().any(|name| entry.file_name() == *name))
    {
        unmount(writable)?;
    }
    files::remove_tree(writable)
        .map_err(|e| Error::io(format_args!("remove {}", writable.display()), &e))
}

/// Checks whether overlays work in this directory.
pub(crate) fn probe(directory: &Path) -> Result<()> {
    files::directory(directory, 0o700)?;
    let scratch = directory.join(".probe");
    files::remove_tree(&scratch)
        .and_then(|()| fs::create_dir_all(scratch.join("lower")))
        .map_err(|e| Error::io("try overlayfs", &e))?;
    let done = mount(
        &[scratch.join("lower")],
        &scratch.join("w"),
        &scratch.join("root"),
    );
    let gone = kernel::detach(&scratch.join("root")).and_then(|()| files::remove_tree(&scratch));
    done.and(gone.map_err(|e| Error::io("try overlayfs", &e)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_test_support::prerequisites::Prerequisite;

    #[test]
    fn shared_root_shows_the_same_files() {
        wsw_test_support::require!(Prerequisite::Root);
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let done = mount(&[], &path("own"), &path("root"))
            .and_then(|()| share(&path("root"), &path("copy")));
        let written = fs::write(path("copy/file"), "x");
        let read = fs::read(path("root/file"));
        // Before the checks: the directory cannot be removed with mounts in it.
        unmount(dir.path()).unwrap();
        done.unwrap();
        written.unwrap();
        assert_eq!(read.unwrap(), b"x");
        assert!(path("own/upper/file").exists());
    }

    #[test]
    fn unsynced_directories_are_mounted_again() {
        wsw_test_support::require!(Prerequisite::Root);
        let dir = tempfile::tempdir().unwrap();
        let layer = dir.path().join("layer");
        fs::create_dir(&layer).unwrap();
        let (layers, own, root) = ([layer], dir.path().join("own"), dir.path().join("root"));
        for mount in [mount_unsynced, mount_unsynced, mount] {
            let done = mount(&layers, &own, &root);
            let written = fs::write(root.join("file"), "x");
            // Before the checks: the directory cannot be removed with mounts in it.
            unmount(dir.path()).unwrap();
            done.unwrap();
            written.unwrap();
            assert_eq!(fs::read(own.join("upper/file")).unwrap(), b"x");
        }
    }

    #[test]
    fn mounts_128_layers_without_options_of_new_kernels() {
        wsw_test_support::require!(Prerequisite::Root);
        let dir = tempfile::tempdir().unwrap();
        let layer = |number: u32| {
            let layer = dir.path().join(format!("{number:064}"));
            fs::create_dir(&layer).unwrap();
            fs::write(layer.join("top"), number.to_string()).unwrap();
            fs::write(layer.join(number.to_string()), "").unwrap();
            layer
        };
        let layers: Vec<PathBuf> = (1..=128).map(layer).collect();
        let root = dir.path().join("root");
        let done = mount(&layers, &dir.path().join("own"), &root);
        let top = fs::read_to_string(root.join("top"));
        let count = fs::read_dir(&root).map(Iterator::count);
        let table = fs::read_to_string("/proc/self/mountinfo");
        // Before the checks: the directory cannot be removed with mounts in it.
        unmount(dir.path()).unwrap();
        done.unwrap();
        assert_eq!((top.unwrap().as_str(), count.unwrap()), ("128", 129));
        let table = table.unwrap();
        let own = table
            .lines()
            .find(|line| line.contains(root.to_str().unwrap()));
        assert!(!own.unwrap().contains("lowerdir+"));
    }

    #[test]
    fn detects_mounted_roots() {
        assert!(is_mounted(Path::new("/proc")));
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_mounted(&dir.path().join("missing")));
    }
}
