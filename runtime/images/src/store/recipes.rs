//! The recipes of images that sources have built, read without their layers from this node or others.

use super::Images;
use super::peers::document;
use crate::choose::MAX_ENTRIES;
use crate::layout::parse;
use oci_spec::image::{ImageIndex, ImageManifest};
use serde_json::Value;
use std::collections::BTreeSet;
use wsw_api::image::RECIPE;

impl Images {
    /// Returns the [recipe](RECIPE) of each platform of an image. Returns none if one has none, or no node has it.
    pub async fn recipes(&self, digest: &str) -> Option<BTreeSet<String>> {
        let manifests = match parse::<ImageIndex>(&self.document(digest).await?, "index") {
            Ok(index) => Vec::from_iter(index.manifests().iter().map(|it| it.digest().to_string())),
            Err(_) => vec![digest.to_owned()],
        };
        let mut recipes = BTreeSet::new();
        for digest in Some(manifests).filter(|it| it.len() <= MAX_ENTRIES)? {
            let manifest = self.document(&digest).await?;
            let manifest: ImageManifest = parse(&manifest, "manifest").ok()?;
            let config = self.document(manifest.config().digest().as_ref()).await?;
            let config: Value = serde_json::from_slice(&config).ok()?;
            recipes.insert(config.get(RECIPE)?.as_str()?.to_owned());
        }
        Some(recipes)
    }

    async fn document(&self, digest: &str) -> Option<Vec<u8>> {
        match self.blob(digest).await {
            Ok(bytes) => Some(bytes),
            Err(_) => Some(document(&*self.peers()?, digest).await.ok()??.0),
        }
    }
}
