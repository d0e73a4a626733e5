//! Images of other nodes: who may say what a name means, and where a copy is from.
//!
//! Invariant: only a manager's name counts on another node. A worker could give any name to any program, which
//! would then get the secrets, mounts and privileges of whatever runs that name. Its images are found by their
//! digests. `wsw_archive::untrusted` has the same rule for files.

use super::Images;
use super::peers::Peers;
use super::pull::shown;
use wsw_api::access::Provenance;
use wsw_api::reference::Reference;

/// Nodes whose image is taken by its name when the registry fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fallback {
    None,
    Managers,
}

/// Image that another node has under a name.
#[derive(Debug, Clone, Default)]
pub struct PeerName {
    pub digest: String,
    /// That node, like [`super::peers::PeerBlob::from`].
    pub from: String,
    /// False if the name goes back to a worker.
    pub is_of_manager: bool,
    pub provenance: Provenance,
}

/// Why other nodes have no image for a name.
#[derive(Debug, Default)]
pub(super) struct Unnamed {
    /// What to do, if a worker has the name.
    advice: Option<String>,
}

impl Unnamed {
    /// Adds the advice to the error of the registry.
    pub(super) fn explain(self, error: &mut String) {
        error.extend(self.advice);
    }
}

/// Returns the image that a manager has under a name with tag. This is the only caller of [`Peers::named`].
pub(super) async fn resolve(peers: &dyn Peers, name: &Reference) -> Result<PeerName, Unnamed> {
    if name.digest.is_some() {
        return Err(Unnamed::default());
    }
    let named = peers.named(&name.tagged()).await;
    match named.filter(|it| wsw_api::reference::is_digest(&it.digest)) {
        Some(named) if named.is_of_manager => Ok(named),
        named => Err(Unnamed {
            advice: named.map(|PeerName { digest, from, .. }| {
                format!(
                    "; node {from} has an image of this name, but a worker's names count only there. Load it on a manager, or if you trust it, name it {}@{digest}",
                    shown(name)
                )
            }),
        }),
    }
}

impl Images {
    /// Returns the node from which the image of a task was copied.
    pub fn copied_from(&self, reference: &str) -> Option<String> {
        let index = self.snapshot();
        index.copied_from(&index.content(reference).ok()?)
    }
}
