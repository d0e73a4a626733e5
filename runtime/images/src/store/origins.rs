//! Images of other nodes: who may say what a name means, and where a copy is from.
//!
//! Invariant: only a manager's name counts on another node. A worker could give any name to any program, which
//! would then get the secrets, mounts and privileges of whatever runs that name. Its images are found by their
//! digests. `wsw_archive::untrusted` has the same rule for files.
//!
//! A *pin* is the one exception. It lets one service on this node go on with the image that it has run: on the home of
//! its volume, or here before an upgrade. It is a tag that no registry can have, so it outlasts the daemon. It ends
//! with its service.

use super::Images;
use super::peers::{Peers, describe};
use super::pull::shown;
use crate::index::origins::{UNPINNED, pin, pin_of_earlier};
use std::collections::BTreeSet;
use wsw_api::access::Provenance;
use wsw_api::image::{Image, ImageDescriptor};
use wsw_api::reference::{Reference, is_digest};
use wsw_api::{NodeId, ServiceId, Time};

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
    /// What [`Images::is_renamed`] says on that node.
    pub is_renamed: bool,
    /// What [`Images::decides_tag`] says on that node.
    pub is_own: bool,
    /// When the image got the name, by the clock of that node.
    pub named_at: Time,
}

impl PeerName {
    /// True if the image is closed to users, and has not come from the repository of the name.
    pub(super) fn is_namesake(&self) -> bool {
        // A pulled image is its node's own once it has lost the names of its registry.
        let is_private = self.provenance == Provenance::Private;
        self.provenance == Provenance::Swarm || self.is_renamed || (is_private && self.is_own)
    }
}

/// A manager that may have a name has not answered.
#[derive(Debug, Clone, Default)]
pub struct Silent {
    /// The answer of the others, which may be outdated.
    pub latest: Option<PeerName>,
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

/// Returns the image that a manager has under a name with tag. No other caller of [`Peers::named`] asks for a tag.
pub(super) async fn resolve(peers: &dyn Peers, name: &Reference) -> Result<PeerName, Unnamed> {
    if name.digest.is_some() {
        return Err(Unnamed::default());
    }
    let named = peers.named(&name.tagged()).await;
    match named.filter(|it| is_digest(&it.digest)) {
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
    /// Describes the image that was built or loaded under a tag on another manager, unless this node has
    /// more than a copy under it. It comes before a registry's image, as it does on that manager. `down` nodes are not
    /// asked.
    pub async fn look_at_own_of_managers(
        &self,
        tag: &str,
        down: &[NodeId],
    ) -> Result<Option<ImageDescriptor>, Silent> {
        let here = self.find(tag).ok();
        let is_undecided = here.is_none_or(|it| !it.is_own() && !it.is_pulled());
        let name = Reference::parse(tag).ok();
        let name = name.filter(|it| it.digest.is_none() && is_undecided);
        let Some((name, peers)) = name.zip(self.peers()) else {
            return Ok(None);
        };
        let is_own = |it: &PeerName| it.is_of_manager && it.is_own && is_digest(&it.digest);
        match peers.named_by_managers(&name.tagged(), down).await {
            Ok(Some(named)) if is_own(&named) => {
                let described = describe(&*peers, named.digest).await;
                described.map(Some).ok_or_else(Silent::default)
            }
            Ok(_) => Ok(None),
            Err(Silent { latest }) => Err(Silent {
                latest: latest.filter(is_own),
            }),
        }
    }

    /// True if a tag stands for an image that was built or loaded here, and not pushed since.
    pub fn decides_tag(&self, tag: &str) -> bool {
        self.find(tag).is_ok_and(|it| it.is_own()) && !self.is_pushed(tag)
    }

    /// True if this node has pushed a tag since it last gave it. Another image in the registry is then a later one.
    pub fn is_pushed(&self, tag: &str) -> bool {
        let name = Reference::parse(tag).ok().filter(|it| it.digest.is_none());
        name.is_some_and(|it| self.snapshot().is_pushed(&it.tagged()))
    }

    /// Describes an image that this node or another one has, by its digest.
    pub async fn look_at_digest(&self, digest: &str) -> Option<ImageDescriptor> {
        match (self.look_at_list(digest).await, self.find(digest)) {
            (Some(list), _) => Some(list),
            (None, Ok(here)) => Some(here.descriptor()),
            (None, Err(_)) => describe(&*self.peers()?, digest.to_owned()).await,
        }
    }

    /// Returns the image that a name without a digest is pinned to for a service.
    pub fn pinned(&self, service: ServiceId, name: &str) -> Option<Image> {
        let name = Reference::parse(name)
            .ok()
            .filter(|it| it.digest.is_none())?;
        self.find(&pin(service, &name.tagged())).ok()
    }

    /// Pins a name for a service to the image that the home of its volume runs. Without an answer, an earlier pin
    /// stays.
    pub async fn pin_from_home(
        &self,
        home: NodeId,
        service: ServiceId,
        name: &str,
    ) -> Option<Image> {
        let copied = async {
            let parsed = Reference::parse(name)
                .ok()
                .filter(|it| it.digest.is_none())?;
            let (peers, full) = (self.peers()?, parsed.tagged());
            let pin = pin(service, &full);
            let named = match peers.named_at(home, &full).await {
                None => peers.named_at(home, &pin).await,
                named => named,
            };
            let named = named.filter(|it| is_digest(&it.digest))?;
            let exact = format!("{full}@{}", named.digest);
            let digest = Box::pin(self.copy_from(home, &exact)).await.ok()?;
            self.set_pin(&digest, &pin).await;
            Some(())
        };
        copied.await;
        self.pinned(service, name)
    }

    /// Pins the names that an earlier version has taken from workers for a service that runs the image.
    pub async fn pin_running(&self, service: ServiceId, digest: &str) {
        let tags = self.find(digest).map(|it| it.tags).unwrap_or_default();
        for tag in tags.iter().filter(|it| it.starts_with(UNPINNED)) {
            self.set_pin(digest, &pin_of_earlier(service, tag)).await;
        }
    }

    /// Removes the pins of services that are gone, after which their images are collected like others. A manager
    /// names all services of the swarm; a worker asks the managers, and keeps its pins without an answer.
    pub async fn release_pins(&self, services: Option<BTreeSet<ServiceId>>) -> wsw_api::Result<()> {
        let (pinned, mut gone) = (self.snapshot().pinned_services(), BTreeSet::new());
        for service in pinned {
            let is_removed = match (&services, self.peers()) {
                (Some(services), _) => !services.contains(&service),
                (None, Some(peers)) => peers.is_removed(service).await,
                (None, None) => false,
            };
            gone.extend(is_removed.then_some(service));
        }
        if gone.is_empty() {
            return Ok(());
        }
        let removed = self.change(move |index| {
            index.remove_pins(&gone);
            Ok(())
        });
        Ok(removed.await?)
    }

    async fn set_pin(&self, digest: &str, pin: &str) {
        let is_set = self.find(pin).is_ok_and(|it| it.digest == digest);
        if !is_set && let Err(error) = self.tag(digest, pin).await {
            tracing::warn!(digest, %error, "cannot pin the image of a service");
        }
    }

    /// Returns the node from which the image of a task was copied.
    pub fn copied_from(&self, reference: &str) -> Option<String> {
        let index = self.snapshot();
        index.copied_from(&index.content(reference).ok()?)
    }
}
