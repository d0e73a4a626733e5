//! What the index remembers about images of other nodes.

use super::{Index, Record};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use wsw_api::reference::Reference;
use wsw_api::runtime::{Error, Result};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Origin {
    /// Node that the image was copied from.
    node: String,
    /// Full names that the image has only because a worker has them.
    worker_names: BTreeSet<String>,
}

impl Record {
    /// Records that a user or a registry has given the image this name.
    pub(super) fn confirm(&mut self, name: &Reference) {
        if let Some(origin) = &mut self.origin {
            origin.worker_names.remove(&name.tagged());
        }
    }
}

impl Index {
    /// Records where an image came from. One that was found by its name gets that name, which comes
    /// with true if a manager has given it.
    pub(crate) fn set_origin(
        &mut self,
        digest: &str,
        node: String,
        name: Option<(String, bool)>,
    ) -> Result<()> {
        let record = self.record_mut(digest);
        let record = record.ok_or_else(|| Error::NoSuchImage(digest.to_owned()))?;
        let origin = record.origin.get_or_insert_default();
        origin.node = node;
        if let Some((name, is_of_manager)) = name {
            if is_of_manager {
                origin.worker_names.remove(&name);
            } else {
                origin.worker_names.insert(name.clone());
            }
            self.names.insert(name, digest.to_owned());
        }
        Ok(())
    }

    fn origin(&self, digest: &str) -> Option<&Origin> {
        self.images.get(digest)?.origin.as_ref()
    }

    pub(crate) fn copied_from(&self, digest: &str) -> Option<String> {
        Some(self.origin(digest)?.node.clone())
    }

    pub(crate) fn is_named_by_worker(&self, name: &Reference) -> bool {
        let name = name.tagged();
        let origin = self.names.get(&name).and_then(|digest| self.origin(digest));
        origin.is_some_and(|origin| origin.worker_names.contains(&name))
    }
}
