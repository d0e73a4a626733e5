//! Images in memory only: the root of a build's `RUN`, which needs layers and a platform, but no
//! manifest, no name and no entry in a list.
//!
//! Invariant: such an image is removed with its [`TemporaryImage`], and with the process.
//! Never: keeps layers; the caller does (`Images::hold_layers`).

use super::Images;
use crate::index::held::diff_ids;
use crate::layers::pack::Layer;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::image::Image;
use wsw_api::runtime::Result;
use wsw_api::spec::Platform;

/// Temporary images by their digests.
#[derive(Debug, Clone, Default)]
pub(super) struct TemporaryImages(Arc<Mutex<BTreeMap<String, Image>>>);

impl TemporaryImages {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Image>> {
        self.0.lock()
    }
}

/// Temporary image. Dropping it removes it.
#[derive(Debug)]
pub struct TemporaryImage {
    images: TemporaryImages,
    digest: String,
}

impl Drop for TemporaryImage {
    fn drop(&mut self) {
        self.images.lock().remove(&self.digest);
    }
}

impl Images {
    /// Makes an image of layers that the caller keeps. Only standalone containers find it, by this
    /// digest, which the caller chooses.
    pub fn add_temporary(
        &self,
        digest: &str,
        platform: Platform,
        layers: &[Layer],
    ) -> TemporaryImage {
        let image = Image {
            digest: digest.to_owned(),
            platform,
            layers: layers.iter().map(|layer| layer.digest.clone()).collect(),
            diff_ids: diff_ids(layers),
            ..Image::default()
        };
        self.temporary.lock().insert(digest.to_owned(), image);
        TemporaryImage {
            images: self.temporary.clone(),
            digest: digest.to_owned(),
        }
    }

    /// Returns the image of a standalone container.
    pub fn of_standalone(&self, reference: &str) -> Result<Image> {
        let temporary = self.temporary.lock().get(reference).cloned();
        temporary.map_or_else(|| self.find(reference), Ok)
    }
}
