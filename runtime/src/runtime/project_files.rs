//! The files of a project that a task's volumes get before it starts.

use super::Runtime;
use crate::executor::TaskRequest;
use crate::task_image;
use crate::volumes::project_files::ProjectFiles;
use wsw_api::host_labels;
use wsw_api::labels::PROJECT_FILES;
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
            let image = task_image::by_name(&self.images, name, request.auth.clone()).await?;
            let Ok([layer]) = <[_; 1]>::try_from(self.images.layers(&image).await?) else {
                let why = format!("label {PROJECT_FILES}{volume}: the image must have one layer");
                return Err(Error::Invalid(why));
            };
            all.push(ProjectFiles {
                volume: volume.to_owned(),
                service: request.service_name.clone(),
                restarts: request.spec.force_update,
                image: image.digest,
                layer,
                is_tracked,
            });
        }
        Ok(all)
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
