//! The images that a user gives to services: each gets its digest, and the stack has to be allowed to use it.
//!
//! Invariant: a user's service has a tag without a digest only if its stack owns or shares the repository, or the
//! service had that tag before. Any node could later get a built or private image of others under another tag.

use super::ownership::look_up_image;
use crate::call::Call;
use crate::error::ApiError;
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;
use wsw_api::access::{ImageRules, stack_of};
use wsw_api::reference::is_digest;
use wsw_api::registry::RegistryAuth;
use wsw_api::spec::ServiceSpec;
use wsw_api::{Error, host_labels};
use wsw_planner::{Store, access};

/// Requests to registries at a time.
const LOOKUPS: usize = 4;

/// The request of a user for the services of one stack.
pub(super) struct Admission<'a> {
    call: &'a Call,
    whole: &'a Store,
    rules: ImageRules,
}

impl<'a> Admission<'a> {
    /// None for an administrator. The planner refuses the services of other stacks than the user's.
    pub(super) fn new(call: &'a Call, whole: &'a Store, stack: &str) -> Option<Self> {
        call.restricted().filter(|it| it.has_stack(Some(stack)))?;
        let rules = access::image_rules(whole, stack);
        Some(Self { call, whole, rules })
    }

    /// Returns the images that a service has or has had.
    pub(super) fn known(&self, spec: &ServiceSpec) -> BTreeSet<String> {
        access::images_of(self.whole, &self.rules.stack, spec)
    }

    /// Returns the login of the request, or else the one that the service has stored.
    fn login(&self, service: &str, given: Option<RegistryAuth>) -> Option<RegistryAuth> {
        let current = self.whole.service_by_name(service);
        let stack = Some(self.rules.stack.as_str());
        let current = current.filter(|it| stack_of(&it.spec.annotations.labels) == stack);
        given.or_else(|| self.whole.registry_auth(&current?.id)?.current)
    }

    /// False for an image that has been checked, and for a name that the planner refuses.
    pub(super) fn is_new(&self, image: &str, known: &BTreeSet<String>) -> bool {
        !known.contains(image) && self.rules.missing(image).is_none()
    }

    fn lacks_digest(&self, image: &str) -> bool {
        !image.contains('@') && !is_digest(image) && !self.rules.is_granted(image)
    }

    /// True for a tag that is new to a service, and that the stack may name only with a digest.
    fn needs_digest(&self, image: &str, known: &BTreeSet<String>) -> bool {
        self.is_new(image, known) && self.lacks_digest(image)
    }

    /// None if nobody has the image. [`Self::check`] then refuses it with the cause.
    async fn digest(&self, tag: &str, login: Option<RegistryAuth>) -> Option<String> {
        Some(look_up_image(self.call, tag, login).await.ok()?.digest)
    }

    /// Refuses the images that are new to their services, unless the stack may use them. Each service comes with the
    /// login of the request.
    pub(super) async fn check(
        &self,
        services: Vec<(&ServiceSpec, Option<RegistryAuth>)>,
    ) -> Result<(), Error> {
        let mut new = Vec::new();
        for (spec, given) in services {
            let (known, login) = (self.known(spec), self.login(&spec.annotations.name, given));
            for image in host_labels::images(&spec.task.container) {
                let wanted = (image, login.clone());
                if self.is_new(&wanted.0, &known) && !new.contains(&wanted) {
                    new.push(wanted);
                }
            }
        }
        let checks = (new.into_iter()).map(|(image, login)| self.check_image(image, login));
        let answers = stream::iter(Vec::from_iter(checks)).buffered(LOOKUPS);
        let answers: Vec<_> = answers.collect().await;
        answers.into_iter().collect()
    }

    async fn check_image(&self, image: String, login: Option<RegistryAuth>) -> Result<(), Error> {
        (self
            .call
            .backend
            .image_check_use(&image, &self.rules, login))
        .await?;
        match self.lacks_digest(&image) {
            true => Err(Error::forbidden(format!(
                "stack {} cannot use the image {image} without a digest, and its registry has given none; name it as {image}@DIGEST",
                self.rules.stack
            ))),
            false => Ok(()),
        }
    }
}

/// Adds a digest to the tag with which a text begins.
pub(super) fn add_digest(text: &mut String, tag: &str, digest: Option<String>) {
    if let Some(digest) = digest {
        text.insert_str(tag.len(), &format!("@{digest}"));
    }
}

/// Adds the digests to the images of one service, and checks them.
pub(super) async fn admit(
    call: &Call,
    spec: &mut ServiceSpec,
    given: Option<RegistryAuth>,
) -> Result<(), ApiError> {
    let Some(stack) = stack_of(&spec.annotations.labels).filter(|_| call.restricted().is_some())
    else {
        return Ok(());
    };
    let whole = call.backend.view().await?;
    let Some(admission) = Admission::new(call, &whole, stack) else {
        return Ok(());
    };
    let known = admission.known(spec);
    let login = admission.login(&spec.annotations.name, given);
    let container = &mut spec.task.container;
    let labels = container.labels.iter_mut();
    let mounts =
        labels.filter_map(|(name, value)| Some((host_labels::mounted_image(name, value)?, value)));
    let own = (container.image.clone(), &mut container.image);
    for (tag, text) in Vec::from_iter(mounts.chain([own])) {
        if admission.needs_digest(&tag, &known) {
            add_digest(text, &tag, admission.digest(&tag, login.clone()).await);
        }
    }
    Ok(admission.check(vec![(spec, login)]).await?)
}
