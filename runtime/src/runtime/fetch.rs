//! Images that are fetched, and unpacked or compiled, before their tasks come.

use super::Runtime;
use crate::task_image;
use std::time::Duration;
use wsw_api::fetch::{Fetch, FetchProgress};
use wsw_api::runtime::Result;
use wsw_images::Meter;

/// Pause between two reports of a transfer.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

impl Runtime {
    /// Fetches the images of a service's next version.
    pub(super) async fn fetch_ahead(
        &self,
        fetch: &Fetch,
        report: &(dyn Fn(FetchProgress) + Sync),
    ) -> Result<()> {
        let meter = Meter::default();
        let mut work = Box::pin(meter.count(async {
            for name in &fetch.key.images {
                let found = task_image::ahead(&self.images, name, fetch.auth.clone()).await;
                let pinned = || self.images.pinned(fetch.pinned_for?, name);
                let image = found.or_else(|error| pinned().ok_or(error))?;
                task_image::prepare(&self.images, &image).await?;
            }
            Ok(())
        }));
        loop {
            if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
                return result;
            }
            let (bytes, total) = meter.read();
            report(FetchProgress::Fetching { bytes, total });
        }
    }

    /// Fetches the images of the tasks that will follow a volume to this node, and unpacks or compiles
    /// them, so that the tasks do not wait for that.
    pub async fn fetch_images(&self, volume: &str) -> Result<()> {
        for wanted in self.volumes.images(volume) {
            let found = task_image::by_name(&self.images, &wanted.name, wanted.auth).await;
            let image = match (found, self.volumes.home(volume).zip(wanted.from_home)) {
                (Err(error), Some((home, service))) => {
                    let pinned = self.images.pin_from_home(home, service, &wanted.name);
                    Box::pin(pinned).await.ok_or(error)?
                }
                (found, _) => found?,
            };
            // A task tries again.
            if let Err(error) = Box::pin(task_image::prepare(&self.images, &image)).await {
                tracing::warn!(volume, %error, "cannot prepare an image for the volume's tasks");
            }
        }
        Ok(())
    }
}
