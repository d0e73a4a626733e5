//! What the tag of an image means.
//!
//! The order is: an image that was built or loaded on this node, such an image of another manager, the registry's,
//! and one that a node has pulled earlier. Once an image is pushed, the registry's comes first.
//! Invariant: no other image replaces a running one only because the manager with the tag is away.

use super::Node;
use std::time::Duration;
use wsw_api::image::{Image, ImageDescriptor};
use wsw_api::reference::{Reference, familiar, name_and_digest, repository};
use wsw_api::registry::RegistryAuth;
use wsw_api::{Class, Result, Time, host_labels};
use wsw_dockerapi::image_store::Lookup;
use wsw_images::Silent;

/// Longest wait for a registry to resolve a name before other nodes are tried, too: without outbound
/// access, the DNS lookup of its address alone takes a minute.
const PEER_FALLBACK_DELAY: Duration = Duration::from_secs(5);

impl Node {
    /// Describes the image that a reference means.
    pub(crate) async fn look_up_image(&self, lookup: &Lookup) -> Result<ImageDescriptor> {
        let (images, reference) = (self.runtime.images(), lookup.reference());
        let of_swarm = self.own_image(reference).await;
        if let Ok(Some(own)) = of_swarm {
            let may_be_outdated = images.is_pushed(reference) && !lookup.prefers_own;
            return Ok(match may_be_outdated {
                true => {
                    let look = Box::pin(images.look(reference, lookup.login()));
                    let answer = tokio::time::timeout(PEER_FALLBACK_DELAY, look).await;
                    answer.ok().and_then(Result::ok).unwrap_or(own)
                }
                false => own,
            });
        }
        let here = images.resolve(reference).ok();
        match &here {
            // It cannot have changed at its registry.
            Some(found) if reference.contains('@') => return Ok(found.descriptor()),
            Some(found) if lookup.prefers_own => return Ok(as_pulled(found, reference)),
            _ => {}
        }

        let answer = Box::pin(self.look_at_registry(reference, lookup.login(), here)).await;
        if of_swarm.is_err()
            && let Some(running) = Box::pin(self.running_own_image(lookup, &answer)).await
        {
            return Ok(running);
        }
        answer
    }

    /// Describes the image that was built or loaded under a tag, here or else on another manager. Asks no registry.
    pub(crate) async fn own_image(&self, tag: &str) -> Result<Option<ImageDescriptor>, Silent> {
        let images = self.runtime.images();
        if let Some(list) = images.look_at_list(tag).await {
            return Ok(Some(list));
        }
        if let Ok(here) = images.resolve(tag) {
            return Ok(here.is_local().then(|| here.descriptor()));
        }
        let latest = match self.own_image_of_managers(tag).await {
            Err(Silent {
                latest: Some(latest),
            }) => latest,
            answer => return answer,
        };
        // The service may have its image from the manager that is away.
        let digest = match self.running_image(tag) {
            Some((updated_at, image)) if updated_at > latest.named_at => {
                name_and_digest(&image).1.to_owned()
            }
            _ => latest.digest,
        };
        let described = images.look_at_digest(&digest).await;
        described.map(Some).ok_or_else(Silent::default)
    }

    /// Describes the image that another manager has built or loaded under a tag that this node lacks.
    pub(crate) async fn own_image_of_managers(
        &self,
        tag: &str,
    ) -> Result<Option<ImageDescriptor>, Silent> {
        let view = self.manager().map(|it| it.store()).unwrap_or_default();
        let managers = view.managers().map(|it| it.id);
        let down = Vec::from_iter(managers.filter(|id| view.is_down(id)));
        Box::pin(self.runtime.images().look_at_own_of_managers(tag, &down)).await
    }

    /// Returns `TAG@DIGEST` of the service with this tag that has changed last, and the time of that change.
    fn running_image(&self, tag: &str) -> Option<(Time, String)> {
        let (view, tag) = (
            self.manager().ok()?.store(),
            Reference::parse(tag).ok()?.tagged(),
        );
        let has_tag = |image: &String| {
            Reference::parse(image)
                .is_ok_and(|it| it.tag.is_some() && it.digest.is_some() && it.tagged() == tag)
        };
        let named = view.services().filter_map(|service| {
            let images = host_labels::images(&service.spec.task.container);
            Some((service.meta, images.into_iter().find(has_tag)?))
        });
        let (meta, image) = named.max_by_key(|(meta, _)| meta.version)?;
        Some((meta.updated_at, image))
    }

    /// Describes the image that a service runs under a tag, if the registry does not have it.
    async fn running_own_image(
        &self,
        lookup: &Lookup,
        of_registry: &Result<ImageDescriptor>,
    ) -> Option<ImageDescriptor> {
        let (images, (_, running)) = (
            self.runtime.images(),
            self.running_image(lookup.reference())?,
        );
        let (_, digest) = name_and_digest(&running);
        if let Ok(found) = of_registry {
            let is_missing = async || {
                let answer = images.look(&running, lookup.login()).await;
                answer.is_err_and(|error| error.class != Class::Unavailable)
            };
            if found.digest == digest || !is_missing().await {
                return None;
            }
        }
        images.look_at_digest(digest).await
    }

    /// Asks the registry. Without an answer, the image that this node or a manager has pulled counts.
    async fn look_at_registry(
        &self,
        reference: &str,
        login: Option<&RegistryAuth>,
        here: Option<Image>,
    ) -> Result<ImageDescriptor> {
        let images = self.runtime.images();
        let registry = images.look(reference, login);
        tokio::pin!(registry);
        let answer = match tokio::time::timeout(PEER_FALLBACK_DELAY, &mut registry).await {
            Err(_) if here.is_none() => match images.look_at_peers(reference).await {
                Some(look) => return Ok(look),
                None => registry.await,
            },
            Err(_) => registry.await,
            Ok(Err(error)) if here.is_none() => images.look_at_peers(reference).await.ok_or(error),
            Ok(answer) => answer,
        };
        match (answer, here) {
            (Err(error), Some(found)) if error.class == Class::Unavailable => {
                tracing::warn!(reference, %error, "the registry does not answer; using the local image");
                Ok(found.descriptor())
            }
            (answer, _) => answer,
        }
    }
}

/// Describes a pulled image by the digest of its platform index, which also serves the nodes of other architectures.
fn as_pulled(image: &Image, reference: &str) -> ImageDescriptor {
    let mut aliases = image.repo_digests.iter();
    let alias = aliases.find(|it| repository(it) == repository(familiar(reference)));
    let digest = alias.map_or(image.digest.as_str(), |it| name_and_digest(it).1);
    ImageDescriptor {
        digest: digest.to_owned(),
        ..image.descriptor()
    }
}
