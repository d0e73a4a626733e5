//! The writable directory of a container, from which images are made.
//!
//! Owns: finding it, whether the container runs or not.
//! Never: mounts or changes anything.

use crate::oci::{Containers, exited_files};
use wsw_api::TaskId;
use wsw_api::image::Image;
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;
use wsw_images::WrittenDirectory;

impl Containers {
    /// Returns a container's image and the directory with everything that it wrote.
    pub(crate) async fn written(&self, task: TaskId) -> Result<(Image, WrittenDirectory)> {
        let writable = self.writable.join(task.to_string());
        let directory = writable.clone();
        let digest = files::blocking(move || {
            exited_files::image_of(&directory).ok_or_else(|| exited_files::no_note(&directory))
        });
        let digest = digest.await??;
        let image = self
            .images
            .of_task(&digest)
            .map_err(|_| Error::Conflict(format!("its image {digest} was removed")))?;
        let directory = WrittenDirectory {
            path: writable.join("upper"),
            had_container: true,
        };
        Ok((image, directory))
    }
}
