//! Layers that are kept although no image has them: steps of builds, which later builds continue.
//!
//! Owns: the table of them in the index.
//! Never: removes an entry by itself; the caller that added it does.

use crate::layers::pack::Layer;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// Stacks of layers, the lowest first, by the keys of those who keep them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct HeldLayers(OrdMap<String, Vec<Layer>>);

impl HeldLayers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add(&mut self, key: String, layers: Vec<Layer>) {
        self.0.insert(key, layers);
    }

    pub(crate) fn remove(&mut self, key: &str) {
        self.0.remove(key);
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Vec<Layer>> {
        self.0.get(key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Digests of their blobs.
    pub(crate) fn digests(&self) -> impl Iterator<Item = &String> {
        self.0.values().flatten().map(|layer| &layer.digest)
    }

    /// Digests of the uncompressed layers of each stack.
    pub(crate) fn diff_ids(&self) -> impl Iterator<Item = Vec<String>> {
        self.0.values().map(|layers| diff_ids(layers))
    }
}

pub(crate) fn diff_ids(layers: &[Layer]) -> Vec<String> {
    layers.iter().map(|layer| layer.diff_id.clone()).collect()
}
