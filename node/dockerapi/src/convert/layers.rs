//! Changed files of a container, the names of images that are made of it, and the layers that images
//! share.

use crate::error::ApiError;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::image::Image;
use wsw_api::reference::repository;
use wsw_api::standalone::Change;
use wsw_engine_types::image as api;

/// Converts a list of changes; none for an empty one.
pub fn changes(changes: &[Change]) -> Option<Vec<api::FileChange>> {
    let line = |change: &Change| api::FileChange {
        path: Some(change.path.clone()),
        kind: Some(change.kind as u8),
    };
    (!changes.is_empty()).then(|| changes.iter().map(line).collect())
}

/// Joins the parameters `repo` and `tag`. A tag replaces that of the repository's name.
pub fn name(name: &str, tag: &str) -> Result<Option<String>, ApiError> {
    if name.is_empty() {
        return Ok(None);
    }
    if name.contains('@') {
        return Err(ApiError::invalid("cannot import digest reference"));
    }
    Ok(Some(match tag {
        "" => name.to_owned(),
        tag => format!("{}:{tag}", repository(name)),
    }))
}

/// Layers that more than one image has: number of images and size.
#[derive(Debug, Default)]
pub struct SharedLayers<'a>(BTreeMap<&'a str, (u64, u64)>);

impl<'a> SharedLayers<'a> {
    /// `sizes` has the sizes of all layers.
    pub fn new(images: &'a [Image], sizes: &BTreeMap<String, u64>) -> Self {
        let mut layers = BTreeMap::new();
        for image in images {
            for layer in image.layers.iter().collect::<BTreeSet<_>>() {
                let size = sizes.get(layer).copied().unwrap_or_default();
                layers.entry(layer.as_str()).or_insert((0, size)).0 += 1;
            }
        }
        layers.retain(|_, (images, _)| *images > 1);
        Self(layers)
    }

    /// Returns the bytes that an image shares with others.
    pub fn size_in(&self, image: &Image) -> i64 {
        let layers: BTreeSet<&str> = image.layers.iter().map(String::as_str).collect();
        let shared = layers.into_iter().filter_map(|layer| self.0.get(layer));
        let bytes: u64 = shared.map(|(_, size)| size).sum();
        i64::try_from(bytes).unwrap_or(i64::MAX)
    }

    /// Returns the bytes that a sum of the images' sizes counts more than once.
    pub fn repeated(&self) -> u64 {
        let repeated = |(images, size): &(u64, u64)| (images - 1) * size;
        self.0.values().map(repeated).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::standalone::ChangeKind;

    #[test]
    fn joins_repository_and_tag_like_moby() {
        let joined = |repository, tag| name(repository, tag).unwrap();
        assert_eq!(joined("", "v1"), None);
        assert_eq!(joined("app", ""), Some("app".into()));
        assert_eq!(joined("app:v1", ""), Some("app:v1".into()));
        assert_eq!(
            joined("reg:5000/app:v1", "v2"),
            Some("reg:5000/app:v2".into())
        );
        assert!(name("app@sha256:00", "").is_err());
    }

    #[test]
    fn counts_shared_layers_once() {
        let image = |layers: &[&str]| Image {
            layers: layers.iter().map(|layer| (*layer).to_owned()).collect(),
            ..Image::default()
        };
        let images = [image(&["a", "b", "b"]), image(&["a", "c"]), image(&["a"])];
        let sizes = [("a", 10), ("b", 5), ("c", 7)].map(|(name, size)| (name.to_owned(), size));
        let shared = SharedLayers::new(&images, &sizes.into());
        assert_eq!(
            images.each_ref().map(|image| shared.size_in(image)),
            [10; 3]
        );
        assert_eq!(shared.repeated(), 20);
        assert_eq!(shared.size_in(&image(&["c"])), 0);
    }

    #[test]
    fn numbers_changes_like_docker() {
        let change = |path: &str, kind| Change {
            path: path.into(),
            kind,
        };
        let all = [
            change("/etc", ChangeKind::Modified),
            change("/etc/new", ChangeKind::Added),
            change("/old", ChangeKind::Deleted),
        ];
        assert_eq!(
            serde_json::to_string(&changes(&all)).unwrap(),
            r#"[{"Path":"/etc","Kind":0},{"Path":"/etc/new","Kind":1},{"Path":"/old","Kind":2}]"#
        );
        assert_eq!(serde_json::to_string(&changes(&[])).unwrap(), "null");
    }
}
