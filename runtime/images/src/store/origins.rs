//! Origin of images that were copied from other nodes.
//!
//! Invariant: a name that a worker has given stays marked on every node that copies it, until a user
//! or a registry gives it again.

use super::Images;
use wsw_api::reference::Reference;

/// Nodes whose image is taken by its name when the registry fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fallback {
    None,
    Managers,
    AnyNode,
}

/// Image that another node has under a name.
#[derive(Debug, Clone, Default)]
pub struct PeerName {
    pub digest: String,
    /// That node, like [`super::peers::PeerBlob::from`].
    pub from: String,
    /// False if the name goes back to a worker.
    pub is_of_manager: bool,
}

impl Images {
    /// Returns true if this node has the name only because a worker has it.
    pub fn is_named_by_worker(&self, name: &str) -> bool {
        let name = Reference::parse(name)
            .ok()
            .filter(|name| name.digest.is_none());
        name.is_some_and(|name| self.snapshot().is_named_by_worker(&name))
    }

    /// Returns the node from which the image of a task was copied.
    pub fn copied_from(&self, reference: &str) -> Option<String> {
        let index = self.snapshot();
        index.copied_from(&index.content(reference).ok()?)
    }
}
