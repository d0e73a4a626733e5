//! Names of images: adding and removing them.
//!
//! Never: changes an image.

use super::{Images, now};
use crate::index::ImageUser;
use std::collections::BTreeMap;
use wsw_api::image::ImageRemoval;
use wsw_api::reference::Reference;

impl Images {
    /// Removes a name, or an image with all its names. Its files are deleted if no other image
    /// needs them. `in_use` maps each image in use to one of its containers.
    pub async fn remove(
        &self,
        reference: &str,
        force: bool,
        in_use: impl FnOnce() -> BTreeMap<String, ImageUser>,
    ) -> wsw_api::Result<Vec<ImageRemoval>> {
        let reference = reference.to_owned();
        let mut removal = self.claims.begin_removal();
        let in_use = in_use();
        let changed = self.change(move |index| {
            let done = removal.choose(index, in_use, |index, in_use| {
                index.remove(&reference, force, in_use)
            })?;
            Ok((done, removal))
        });
        let (done, _removal) = changed.await?;
        Ok(done)
    }

    /// Adds a name to an image.
    pub async fn tag(&self, reference: &str, name: &str) -> wsw_api::Result<String> {
        let (reference, name) = (reference.to_owned(), Reference::parse_new(name)?);
        if name.digest.is_some() {
            return Err(wsw_api::Error::invalid(
                "refusing to create a tag with a digest reference",
            ));
        }
        Ok(self
            .change(move |index| index.tag(&reference, &name, now()))
            .await?)
    }
}
