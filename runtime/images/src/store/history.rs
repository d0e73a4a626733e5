//! Build history of an image, read from its configuration (`docker history`).

use super::Images;
use crate::classify::timestamp;
use crate::layout::parse;
use oci_spec::image::ImageManifest;
use serde::Deserialize;
use wsw_api::image::Step;
use wsw_api::runtime::Result;

/// Steps shown. Some images have hundreds.
const MAX_STEPS: usize = 10_000;
/// docker's placeholder for the id of a step whose image is not stored.
const MISSING: &str = "<missing>";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    history: Vec<Row>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Row {
    created: Option<String>,
    created_by: String,
    comment: String,
    empty_layer: bool,
}

impl Images {
    /// Returns the build steps, the newest first. An artifact without a history is a single step.
    pub async fn history(&self, reference: &str) -> wsw_api::Result<Vec<Step>> {
        let image = self.find(reference)?;
        let manifest: ImageManifest = parse(&self.blob(&image.digest).await?, "manifest")?;
        let config: Result<Config> = parse(
            &self.blob(manifest.config().digest().as_ref()).await?,
            "configuration",
        );
        let mut sizes = manifest.layers().iter().map(|layer| layer.size());
        let mut steps = Vec::new();
        for row in config
            .unwrap_or_default()
            .history
            .into_iter()
            .take(MAX_STEPS)
        {
            let size = if row.empty_layer {
                0
            } else {
                sizes.next().unwrap_or_default()
            };
            let created = row.created.as_deref().and_then(timestamp);
            steps.push(Step {
                id: MISSING.into(),
                created,
                created_by: row.created_by,
                comment: row.comment,
                size,
                tags: Vec::new(),
            });
        }
        if steps.is_empty() {
            let size = sizes.sum();
            steps.push(Step {
                id: MISSING.into(),
                created: image.created,
                created_by: String::new(),
                comment: String::new(),
                size,
                tags: Vec::new(),
            });
        }
        if let Some(newest) = steps.last_mut() {
            (newest.id, newest.tags) = (image.digest, image.tags);
        }
        steps.reverse();
        Ok(steps)
    }
}
