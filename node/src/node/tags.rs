//! What the tag of an image means.
//!
//! The order is: an image that was built or loaded on this node, such an image of another manager, the registry's,
//! and one that a node has pulled earlier. Once an image is pushed, the registry's comes first.
//!
//! A manager or a registry that does not answer may have the newest image. If a service runs another one than those
//! that are left, the tag has no meaning for now, and the callers keep what runs.
//! Invariant: a service never gives a tag its meaning, because a user can write any digest behind any tag.

use super::Node;
use std::collections::BTreeMap;
use std::time::Duration;
use wsw_api::image::{Image, ImageDescriptor};
use wsw_api::reference::{Reference, familiar, name_and_digest, repository};
use wsw_api::registry::RegistryAuth;
use wsw_api::{Class, Error, Result, Time, host_labels};
use wsw_dockerapi::image_store::Lookup;
use wsw_images::Silent;

/// Longest wait for a registry to resolve a name before other nodes are tried, too: without outbound
/// access, the DNS lookup of its address alone takes a minute.
const PEER_FALLBACK_DELAY: Duration = Duration::from_secs(5);
/// Running images of one tag that a registry is asked about. With more, the tag has no meaning while a manager is away.
const MAX_RUNNING_IMAGES: usize = 16;

/// The error for a tag that may mean an image of a manager that does not answer.
fn away(tag: &str) -> Error {
    Error::unavailable(format!(
        "image {tag}: a manager that may have built or loaded it does not answer; wait for it, or add the digest to the name"
    ))
}

impl Node {
    /// Describes the image that a reference means.
    pub(crate) async fn look_up_image(&self, lookup: &Lookup) -> Result<ImageDescriptor> {
        let (images, reference) = (self.runtime.images(), lookup.reference());
        let is_manager_away = match self.own_image(reference).await {
            Ok(Some(own)) if images.is_pushed(reference) && !lookup.prefers_own => {
                return Box::pin(self.look_up_pushed(lookup, own)).await;
            }
            Ok(Some(own)) => return Ok(own),
            Ok(None) => false,
            Err(Silent { latest: None }) => true,
            Err(Silent { latest: Some(_) }) => return Err(away(reference)),
        };
        let here = images.resolve(reference).ok();
        match &here {
            // It cannot have changed at its registry.
            Some(found) if reference.contains('@') => return Ok(found.descriptor()),
            Some(found) if lookup.prefers_own => return Ok(as_pulled(found, reference)),
            _ => {}
        }

        let found = Box::pin(self.look_at_registry(reference, lookup.login(), here)).await?;
        match is_manager_away && Box::pin(self.runs_unregistered(lookup, &found.digest)).await {
            true => Err(away(reference)),
            false => Ok(found),
        }
    }

    /// Refuses a tag without a digest while it has no meaning, because a node could then start an older image. `lookup`
    /// is `None` if the client may not have the registry asked.
    pub(crate) async fn check_bare_tag(&self, tag: &str, lookup: Option<&Lookup>) -> Result<()> {
        let (images, own) = (self.runtime.images(), self.own_image(tag).await);
        if let Err(Silent { latest: Some(_) }) = own {
            return Err(away(tag));
        }
        if self.other_running_images(tag, "").is_empty() {
            return Ok(());
        }
        let is_doubtful = match own {
            Err(_) => true,
            Ok(Some(_)) if !images.is_pushed(tag) => false,
            Ok(_) => match images.named(tag) {
                Some((digest, named_at)) => self.may_be_outdated(tag, &digest, named_at),
                None => (images.named_by_peers(tag).await)
                    .is_none_or(|it| self.may_be_outdated(tag, &it.digest, it.named_at)),
            },
        };
        let cause = match lookup {
            _ if !is_doubtful => return Ok(()),
            Some(lookup) => match Box::pin(self.look_up_image(lookup)).await {
                Ok(_) => return Ok(()),
                Err(error) => format!("; {error}"),
            },
            None => String::new(),
        };
        Err(match own {
            Err(_) => away(tag),
            Ok(_) => Error::unavailable(format!(
                "image {tag}: the swarm may have an older image with this tag than a service runs, so add the digest to the name{cause}"
            )),
        })
    }

    /// Describes the image that was built or loaded under a tag, here or else on another manager. Asks no registry.
    pub(crate) async fn own_image(&self, tag: &str) -> Result<Option<ImageDescriptor>, Silent> {
        let images = self.runtime.images();
        if let Some(list) = images.look_at_list(tag).await {
            return Ok(Some(list));
        }
        if let Some(here) = images.resolve(tag).ok().filter(Image::is_own) {
            return Ok(Some(here.descriptor()));
        }
        let latest = match self.own_image_of_managers(tag).await {
            Err(Silent {
                latest: Some(latest),
            }) => latest,
            answer => return answer,
        };
        let described = match self.may_be_outdated(tag, &latest.digest, latest.named_at) {
            true => None,
            false => images.look_at_digest(&latest.digest).await,
        };
        described.map(Some).ok_or(Silent {
            latest: Some(latest),
        })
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

    /// Asks the registry for a tag that this node has pushed. Its own image stands in for an answer, unless a service
    /// runs one that others may have pushed later.
    async fn look_up_pushed(
        &self,
        lookup: &Lookup,
        own: ImageDescriptor,
    ) -> Result<ImageDescriptor> {
        let (images, tag) = (self.runtime.images(), lookup.reference());
        let look = Box::pin(images.look(tag, lookup.login()));
        let late = |_| {
            Err(Error::unavailable(format!(
                "image {tag}: its registry does not answer"
            )))
        };
        let answer = tokio::time::timeout(PEER_FALLBACK_DELAY, look).await;
        (answer.unwrap_or_else(late))
            .or_else(|error| self.is_current_here(tag).then_some(own).ok_or(error))
    }

    /// True if a service may have got a later image for a tag than this one, which has the tag since `named_at`.
    fn may_be_outdated(&self, tag: &str, digest: &str, named_at: Time) -> bool {
        let images = self.runtime.images();
        let is_same = |image: &str| images.of_task(image).is_ok_and(|it| it.digest == digest);
        let mut others = self.other_running_images(tag, digest).into_iter();
        others.any(|(image, changed_at)| changed_at >= named_at && !is_same(&image))
    }

    /// True if this node has an image under a tag that can stand in for the registry's.
    fn is_current_here(&self, tag: &str) -> bool {
        let named = self.runtime.images().named(tag);
        named.is_some_and(|(digest, named_at)| !self.may_be_outdated(tag, &digest, named_at))
    }

    /// Describes the image of another manager that can stand in for the registry's.
    async fn current_of_peers(&self, tag: &str) -> Option<ImageDescriptor> {
        let images = self.runtime.images();
        let named = images.named_by_peers(tag).await?;
        match self.may_be_outdated(tag, &named.digest, named.named_at) {
            true => None,
            false => images.look_at_digest(&named.digest).await,
        }
    }

    /// True if a service runs an image under a tag that the tag's registry does not have.
    async fn runs_unregistered(&self, lookup: &Lookup, of_registry: &str) -> bool {
        let others = self.other_running_images(lookup.reference(), of_registry);
        if others.len() > MAX_RUNNING_IMAGES {
            return true;
        }
        for image in others.keys() {
            if self
                .runtime
                .images()
                .look(image, lookup.login())
                .await
                .is_err()
            {
                return true;
            }
        }
        false
    }

    /// Returns each `TAG@DIGEST` of services that has this tag and another digest, with the last time that one may have got it.
    fn other_running_images(&self, tag: &str, digest: &str) -> BTreeMap<String, Time> {
        let view = self.manager().map(|it| it.store()).unwrap_or_default();
        let tag = Reference::parse(tag).ok().map(|it| it.tagged());
        let is_other = |image: &Reference| {
            image.digest.as_ref().is_some_and(|it| it != digest) && Some(image.tagged()) == tag
        };
        let mut others = BTreeMap::<String, Time>::new();
        for service in view.services() {
            let images = host_labels::images(&service.spec.task.container).into_iter();
            for image in images.filter(|it| Reference::parse(it).is_ok_and(|it| is_other(&it))) {
                let changed_at = others.entry(image).or_default();
                *changed_at = view.images_since(service).max(*changed_at);
            }
        }
        others
    }

    /// Asks the registry. Without an answer, the image that this node or a manager has under the tag counts.
    async fn look_at_registry(
        &self,
        reference: &str,
        login: Option<&RegistryAuth>,
        here: Option<Image>,
    ) -> Result<ImageDescriptor> {
        let registry = self.runtime.images().look(reference, login);
        tokio::pin!(registry);
        let answer = match tokio::time::timeout(PEER_FALLBACK_DELAY, &mut registry).await {
            Err(_) if here.is_none() => match self.current_of_peers(reference).await {
                Some(found) => return Ok(found),
                None => registry.await,
            },
            Err(_) => registry.await,
            Ok(Err(error)) if here.is_none() => self.current_of_peers(reference).await.ok_or(error),
            Ok(answer) => answer,
        };
        // A service that has a digest would lose it, and with it the proof of which image is the later one.
        let is_pinned = || !self.other_running_images(reference, "").is_empty();
        match (answer, here) {
            (Err(error), Some(found))
                if (error.class == Class::Unavailable || found.is_local() || is_pinned())
                    && self.is_current_here(reference) =>
            {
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
