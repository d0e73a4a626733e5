//! Layers with a writable directory above them, for files that a build copies into an image.
//!
//! ```text
//! <place>/root     all files          <place>/upper work   what was written
//! ```
//! Invariants: nothing is mounted below the directory once the value is dropped, and the directory is
//! removed. What was written is synced when it becomes a layer. Without layers nothing is mounted, so
//! that images with one layer can also be built by nodes without containers.

use crate::kernel;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;
use wsw_images::{Images, Layer};

/// Mounted layers.
#[derive(Debug)]
pub struct LayerMount {
    place: PathBuf,
    /// Directory with all files.
    root: PathBuf,
}

impl LayerMount {
    /// Mounts the layers at a new directory; missing ones are unpacked first.
    pub async fn open(images: &Images, layers: &[Layer], place: PathBuf) -> wsw_api::Result<Self> {
        let directories = images.layer_directories(layers).await?;
        Ok(files::blocking(move || Self::mount(&directories, place)).await??)
    }

    fn mount(directories: &[PathBuf], place: PathBuf) -> Result<Self> {
        files::directory(&place, 0o700)?;
        if directories.is_empty() {
            let root = place.join("upper");
            files::directory(&root, 0o755)?;
            return Ok(Self { place, root });
        }
        // Made before the mount: dropping it removes what a failure has left.
        let this = Self {
            root: place.join("root"),
            place,
        };
        mount_overlay(directories, &this.place, &this.root)?;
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
        let place = self.place.clone();
        Ok(files::blocking(move || {
            unmount(&place)?;
            Ok::<_, Error>(place.join("upper"))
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
        let place = std::mem::take(&mut self.place);
        let remove = move || {
            if let Err(error) = remove(&place) {
                tracing::warn!(%error, "cannot remove the files of a build");
            }
        };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

#[cfg(feature = "containers")]
fn mount_overlay(directories: &[PathBuf], place: &Path, root: &Path) -> Result<()> {
    crate::oci::bundle::rootfs::mount_unsynced(directories, place, root)
}

#[cfg(not(feature = "containers"))]
fn mount_overlay(_: &[PathBuf], _: &Path, _: &Path) -> Result<()> {
    Err(Error::Unsupported(
        "this program was built without containers: it builds images with a single layer only"
            .into(),
    ))
}

fn unmount(place: &Path) -> Result<()> {
    for point in kernel::mounted_below(place) {
        kernel::detach(&point)
            .map_err(|error| Error::io(format_args!("unmount {}", point.display()), &error))?;
    }
    Ok(())
}

fn remove(place: &Path) -> Result<()> {
    unmount(place)?;
    files::remove_tree(place)
        .map_err(|error| Error::io(format_args!("remove {}", place.display()), &error))
}

#[cfg(all(test, feature = "containers"))]
mod tests {
    use super::*;
    use std::fs;
    use wsw_test_support::prerequisites::Prerequisite;

    #[test]
    fn written_files_are_separate_from_the_layers() {
        wsw_test_support::require!(Prerequisite::Root);
        let dir = tempfile::tempdir().unwrap();
        let (layer, place) = (dir.path().join("layer"), dir.path().join("place"));
        fs::create_dir(&layer).unwrap();
        fs::write(layer.join("old"), "x").unwrap();
        let mounted = LayerMount::mount(std::slice::from_ref(&layer), place.clone()).unwrap();
        let seen = fs::read(mounted.root.join("old"));
        let written = fs::write(mounted.root.join("new"), "y");
        unmount(&place).unwrap();
        assert_eq!(seen.unwrap(), b"x");
        written.unwrap();
        assert!(place.join("upper/new").exists() && !layer.join("new").exists());
        drop(mounted);
        assert!(!place.exists());
    }

    #[test]
    fn no_layers_need_no_mount() {
        let dir = tempfile::tempdir().unwrap();
        let mounted = LayerMount::mount(&[], dir.path().join("place")).unwrap();
        assert_eq!(kernel::mounted_below(dir.path()), Vec::<PathBuf>::new());
        assert!(mounted.root().is_ok());
    }
}
