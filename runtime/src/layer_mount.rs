//! Layers with a writable directory above them, for files that a build copies into an image.
//!
//! ```text
//! <base_dir>/root     all files          <base_dir>/upper work   what was written
//! ```
//! Invariants: nothing is mounted below the directory once the value is dropped, and the directory is
//! removed. What was written is synced when it becomes a layer. Without layers nothing is mounted, so
//! that images with one layer can also be built by nodes without containers.

use crate::kernel;
use crate::oci::bundle::rootfs::mount_unsynced;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;
use wsw_images::{Images, Layer};

/// Mounted layers.
#[derive(Debug)]
pub struct LayerMount {
    base_dir: PathBuf,
    /// Directory with all files.
    root: PathBuf,
}

impl LayerMount {
    /// Mounts the layers at a new directory; missing ones are unpacked first.
    pub async fn open(
        images: &Images,
        layers: &[Layer],
        base_dir: PathBuf,
    ) -> wsw_api::Result<Self> {
        let directories = images.layer_directories(layers).await?;
        Ok(files::blocking(move || Self::mount(&directories, base_dir)).await??)
    }

    fn mount(directories: &[PathBuf], base_dir: PathBuf) -> Result<Self> {
        files::directory(&base_dir, 0o700)?;
        if directories.is_empty() {
            let root = base_dir.join("upper");
            files::directory(&root, 0o755)?;
            return Ok(Self { base_dir, root });
        }
        // Made before the mount: dropping it removes what a failure has left.
        let this = Self {
            root: base_dir.join("root"),
            base_dir,
        };
        mount_unsynced(directories, &this.base_dir, &this.root)?;
        Ok(this)
    }

    /// Opens the top directory. It is to be closed before [`Self::unmount`].
    pub fn root(&self) -> wsw_api::Result<OwnedFd> {
        let opened = kernel::open_source(&self.root);
        Ok(opened.map_err(|error| Error::io("open the files of a build", &error))?)
    }

    /// Unmounts the layers. Returns the directory with what was written, which is removed with this
    /// value unless it was moved.
    pub async fn unmount(&self) -> wsw_api::Result<PathBuf> {
        let base_dir = self.base_dir.clone();
        Ok(files::blocking(move || {
            unmount(&base_dir)?;
            Ok::<_, Error>(base_dir.join("upper"))
        })
        .await??)
    }

    /// Removes what an interrupted daemon process has left in the directory of all mounts. Blocking.
    pub fn clear(directory: &Path) -> wsw_api::Result<()> {
        Ok(remove(directory)?)
    }
}

impl Drop for LayerMount {
    fn drop(&mut self) {
        let base_dir = std::mem::take(&mut self.base_dir);
        let remove = move || {
            if let Err(error) = remove(&base_dir) {
                tracing::warn!(%error, "cannot remove the files of a build");
            }
        };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

fn unmount(base_dir: &Path) -> Result<()> {
    for point in kernel::mounted_below(base_dir) {
        kernel::detach(&point)
            .map_err(|error| Error::io(format_args!("unmount {}", point.display()), &error))?;
    }
    Ok(())
}

fn remove(base_dir: &Path) -> Result<()> {
    unmount(base_dir)?;
    files::remove_tree(base_dir)
        .map_err(|error| Error::io(format_args!("remove {}", base_dir.display()), &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use wsw_test_support::prerequisites::Prerequisite;

    #[test]
    fn written_files_are_separate_from_the_layers() {
        wsw_test_support::require!(Prerequisite::Root);
        let dir = tempfile::tempdir().unwrap();
        let (layer, base_dir) = (dir.path().join("layer"), dir.path().join("place"));
        fs::create_dir(&layer).unwrap();
        fs::write(layer.join("old"), "x").unwrap();
        let mounted = LayerMount::mount(std::slice::from_ref(&layer), base_dir.clone()).unwrap();
        let seen = fs::read(mounted.root.join("old"));
        let written = fs::write(mounted.root.join("new"), "y");
        unmount(&base_dir).unwrap();
        assert_eq!(seen.unwrap(), b"x");
        written.unwrap();
        assert!(base_dir.join("upper/new").exists() && !layer.join("new").exists());
        drop(mounted);
        assert!(!base_dir.exists());
    }

    #[test]
    fn no_layers_need_no_mount() {
        let dir = tempfile::tempdir().unwrap();
        let mounted = LayerMount::mount(&[], dir.path().join("place")).unwrap();
        assert_eq!(kernel::mounted_below(dir.path()), Vec::<PathBuf>::new());
        assert!(mounted.root().is_ok());
    }
}
