//! How each image has come to this node, which decides who may use it.
//!
//! Invariant: an image from a registry is private unless it is known to have come without a login.

use super::Index;
use wsw_api::access::Provenance;

impl Index {
    pub(crate) fn provenance(&self, digest: &str) -> Provenance {
        let Some(record) = self.images.get(digest) else {
            return Provenance::Private;
        };
        match record.provenance {
            Some(known @ (Provenance::Public | Provenance::Swarm)) => known,
            _ if self.copied_from(digest).is_some() => Provenance::Swarm,
            _ if !record.image.repo_digests.is_empty() => Provenance::Private,
            // An earlier version has loaded or built it.
            known => known.unwrap_or(Provenance::Swarm),
        }
    }

    pub(crate) fn is_built_by(&self, digest: &str, stack: &str) -> bool {
        (self.images.get(digest)).is_some_and(|record| record.builders.contains(stack))
    }

    pub(crate) fn add_builder(&mut self, digest: &str, stack: String) {
        if let Some(record) = self.record_mut(digest) {
            record.builders.insert(stack);
        }
    }

    pub(crate) fn set_provenance(&mut self, digest: &str, provenance: Provenance) {
        if let Some(record) = self.record_mut(digest) {
            record.provenance = Some(provenance);
        }
    }
}
