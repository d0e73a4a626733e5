//! The files of a project that a task's volumes get before it starts.

use super::Runtime;
use crate::executor::TaskRequest;
use crate::task_image;
use crate::volumes::project_files::ProjectFiles;
use std::path::PathBuf;
use wsw_api::host_labels;
use wsw_api::labels::PROJECT_FILES;
use wsw_api::reference::name_and_digest;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::MountKind;
use wsw_archive::files;

impl Runtime {
    /// Gets the images that the labels of a task name for its volumes.
    pub(super) async fn project_files(&self, request: &TaskRequest) -> Result<Vec<ProjectFiles>> {
        let (container, mut all) = (&request.spec.container, Vec::new());
        for (volume, name, is_tracked) in host_labels::project_files(container) {
            // A user has taken the mount away, and left the label.
            if !(container.mounts.iter())
                .any(|it| it.kind == MountKind::Volume && it.source == volume)
            {
                continue;
            }
            let (image, layer) = self.only_layer(request, volume, name).await?;
            let (volumes, own) = (self.volumes.clone(), volume.to_owned());
            let of_copy = files::blocking(move || volumes.image_of_copy(&own)).await?;
            let mut layer_of_copy = None;
            if let Some(digest) = of_copy.filter(|it| *it != image) {
                let earlier = format!("{}@{digest}", name_and_digest(name).0);
                let found = Box::pin(self.only_layer(request, volume, &earlier)).await;
                layer_of_copy = found.ok().map(|(_, layer)| layer);
            }
            all.push(ProjectFiles {
                volume: volume.to_owned(),
                service: request.service_name.clone(),
                service_id: request.service,
                restarts: request.spec.force_update,
                image,
                layer,
                layer_of_copy,
                is_tracked,
            });
        }
        Ok(all)
    }

    /// Returns the digest of an image of files, and their directory.
    async fn only_layer(
        &self,
        request: &TaskRequest,
        volume: &str,
        name: &str,
    ) -> Result<(String, PathBuf)> {
        let image = task_image::by_name(&self.images, name, request.auth.clone()).await?;
        let Ok([layer]) = <[_; 1]>::try_from(self.images.layers(&image).await?) else {
            let why = format!("label {PROJECT_FILES}{volume}: the image must have one layer");
            return Err(Error::Invalid(why));
        };
        // That of an index is the same on all nodes.
        let named = Some(name_and_digest(name).1).filter(|it| !it.is_empty());
        Ok((named.map_or(image.digest, str::to_owned), layer))
    }

    /// Puts them there. The earlier writers of the volumes have exited.
    pub(super) async fn follow_project(&self, request: &TaskRequest) -> Result<()> {
        for wanted in self.project_files(request).await? {
            let volumes = self.volumes.clone();
            files::blocking(move || {
                let failed = |error| Error::Refused(format!("volume {}: {error}", wanted.volume));
                volumes.follow_project(&wanted).map_err(failed)
            })
            .await??;
        }
        Ok(())
    }
}
