//! Whether a stack may use the image that a reference stands for.
//!
//! Nodes share their images, and find them by a digest alone. So having an image proves nothing, and neither does
//! knowing its name or digest.
//! Invariant: a stack gets an image only if it has built it, if a node has it in that very repository and the rules
//! accept how it came there, or if its registry shows it to the stack's own login now. A tag at a registry
//! says nothing about another image that has this tag in the swarm.

use super::Images;
use super::origins::PeerName;
use std::time::Duration;
use wsw_api::access::{self, Grant, ImageRules, Name, Provenance};
use wsw_api::image::Image;
use wsw_api::reference::{Reference, is_digest};
use wsw_api::registry::RegistryAuth;
use wsw_api::{Class, Error, Result};

/// Longest wait for a registry. A client waits meanwhile.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);

impl Images {
    /// Returns how the image with this name has come to this node.
    pub fn provenance(&self, reference: &str) -> Option<Provenance> {
        let index = self.snapshot();
        Some(index.provenance(&index.resolve(reference).ok()?))
    }

    /// Records that a registry has given an image out without a login.
    pub(super) async fn mark_public(&self, digest: &str) -> wsw_api::runtime::Result<()> {
        if self.snapshot().provenance(digest) == Provenance::Public {
            return Ok(());
        }
        let digest = digest.to_owned();
        let marked = self.keep(move |index| {
            index.set_provenance(&digest, Provenance::Public);
            Ok(())
        });
        marked.await
    }

    /// Records that a registry has shown an image to a login. A copy from another node is then like a pulled image.
    pub(super) async fn mark_private(&self, digest: &str) -> wsw_api::runtime::Result<()> {
        if !self.snapshot().is_plain_copy(digest) {
            return Ok(());
        }
        let digest = digest.to_owned();
        let marked = self.keep(move |index| {
            index.set_provenance_of_copy(&digest, Some(Provenance::Private));
            Ok(())
        });
        marked.await
    }

    /// Records the stack whose user has built an image.
    pub async fn mark_built(&self, digest: &str, stack: Option<String>) -> Result<()> {
        if let Some(stack) = stack.filter(|it| !self.snapshot().is_built_by(digest, it)) {
            let digest = digest.to_owned();
            let added = self.keep(move |index| {
                index.add_builder(&digest, stack);
                Ok(())
            });
            added.await?;
        }
        Ok(())
    }

    /// Records that an administrator has loaded images that this node had as copies. A copy of a built or private
    /// image stays closed, as the original does.
    pub(super) async fn mark_loaded(&self, names: &[String]) -> wsw_api::runtime::Result<()> {
        let (index, mut copies) = (self.snapshot(), Vec::new());
        for name in names {
            let copy = index.content(name).ok();
            if let Some(digest) = copy.filter(|it| index.copied_from(it).is_some())
                && (index.is_undecided_copy(&digest) || self.is_open_at_peers(name, &digest).await)
            {
                copies.push(digest);
            }
        }
        if copies.is_empty() {
            return Ok(());
        }
        let marked = self.keep(move |index| {
            for digest in &copies {
                index.set_provenance_of_copy(digest, Some(Provenance::Loaded));
            }
            Ok(())
        });
        marked.await
    }

    /// True if a manager has this image under the name, and has it for all stacks.
    async fn is_open_at_peers(&self, name: &str, digest: &str) -> bool {
        let Ok(exact) = Reference::parse(&format!("{name}@{digest}")) else {
            return false;
        };
        let provenance = Box::pin(self.provenance_at_peers(&exact)).await;
        matches!(provenance, Some(Provenance::Loaded | Provenance::Public))
    }

    /// Refuses an image that a stack may name, but not use. `login` is that of the stack, and is awaited only if
    /// the registry has to be asked.
    pub async fn check_use(
        &self,
        reference: &str,
        rules: &ImageRules,
        login: impl Future<Output = Option<RegistryAuth>>,
    ) -> Result<()> {
        let stack = &rules.stack;
        let is_granted = rules.is_granted(reference);
        // Other nodes may choose any image of the repository from such an index.
        let is_pretext = !is_granted && self.snapshot().is_foreign_index(reference);
        // One build is the context of another by its ID, and a later build takes the tag of an earlier one.
        let is_exact = is_digest(reference) || reference.contains('@');
        let is_own = |image: Image| self.snapshot().is_built_by(&image.digest, &rules.owner());
        // The name counts too: nodes ask its registry, and other readers take the image for one of that repository.
        let here = match is_granted {
            true => self.of_task(reference),
            false => self.find(reference),
        };
        if is_exact && !is_pretext && here.is_ok_and(is_own) {
            return Ok(());
        }
        if is_digest(reference) {
            return self.check_id(reference, rules);
        }
        let parsed = Reference::parse(reference)?;
        let accepts = |provenance| rules.accepts(reference, provenance);
        if (is_granted && parsed.digest.is_none())
            || (!is_pretext && self.provenance(reference).is_some_and(accepts))
        {
            return Ok(());
        }
        let at_peers = self.named_at_peers(&parsed).await;
        if at_peers.as_ref().is_some_and(|it| accepts(it.provenance)) {
            return Ok(());
        }
        let answer = match rules.may_pull(reference) {
            true => self.ask_registry(reference, login.await).await,
            false => Err(Error::forbidden("the stack may not pull from there")),
        };
        let answer = answer.and_then(|digest| {
            match parsed.digest.is_none() && self.has_namesake(reference, &digest, at_peers) {
                true => Err(Error::forbidden(format!(
                    "the swarm has another image with this name, so add @{digest}"
                ))),
                false => Ok(()),
            }
        });
        answer.map_err(|error| {
            let advice = match is_granted {
                true => "Leave its digest out, or build it again".to_owned(),
                false => format!(
                    "Check its name, and send a login with --with-registry-auth. If version 0.4.0 has loaded it, load it again. An administrator allows it in any case with: {}",
                    access::command(stack, [&Grant::Share(Name::of_image(reference))])
                ),
            };
            let text = format!(
                "stack {stack} cannot get the image {reference} from its registry: {}. {advice}",
                error.message
            );
            match error.class {
                Class::Unavailable => Error::unavailable(text),
                _ => Error::forbidden(text),
            }
        })
    }

    /// True if a tag stands for an image that was pulled with a login from other repositories than the tag's.
    pub fn is_renamed(&self, tag: &str) -> bool {
        let is_of_repository = |name: &String| Name::of_image(name) == Name::of_image(tag);
        let sources = self.find(tag).map(|it| it.repo_digests).unwrap_or_default();
        self.provenance(tag) == Some(Provenance::Private)
            && !sources.is_empty()
            && !sources.iter().any(is_of_repository)
    }

    /// An ID is as good as the best name of its image.
    fn check_id(&self, id: &str, rules: &ImageRules) -> Result<()> {
        let accepts = |tag: &String| self.provenance(id).is_some_and(|it| rules.accepts(tag, it));
        match self.find(id).is_ok_and(|it| it.tags.iter().any(accepts)) {
            true => Ok(()),
            false => Err(Error::forbidden(format!(
                "stack {} has no image with the ID {id}; use the name of the image",
                rules.stack
            ))),
        }
    }

    /// True if a tag stands for an image, here or on a manager, that has not come from the tag's repository. `digest`
    /// is what the registry has.
    fn has_namesake(&self, tag: &str, digest: &str, at_peers: Option<PeerName>) -> bool {
        let is_of_repository = |name: &String| Name::of_image(name) == Name::of_image(tag);
        // A restored copy does not know from where its node has pulled it.
        let is_pulled_copy =
            self.copied_from(tag).is_some() && self.provenance(tag) == Some(Provenance::Private);
        let is_here = self.find(tag).is_ok_and(|it| {
            let is_pulled = match it.is_local() {
                true => is_pulled_copy,
                false => it.repo_digests.iter().any(is_of_repository),
            };
            it.digest != digest && !is_pulled
        });
        is_here || at_peers.is_some_and(|it| it.is_namesake() && it.digest != digest)
    }

    pub(super) async fn provenance_at_peers(&self, reference: &Reference) -> Option<Provenance> {
        Some(self.named_at_peers(reference).await?.provenance)
    }

    pub(super) async fn named_at_peers(&self, reference: &Reference) -> Option<PeerName> {
        let (peers, name) = (self.peers()?, Reference::parse(&reference.tagged()).ok()?);
        let named = super::origins::resolve(&*peers, &name).await.ok()?;
        let is_meant = (reference.digest.as_ref()).is_none_or(|it| *it == named.digest);
        is_meant.then_some(named)
    }

    /// Returns the digest that the registry has.
    async fn ask_registry(&self, reference: &str, login: Option<RegistryAuth>) -> Result<String> {
        let look = Box::pin(self.look(reference, login.as_ref()));
        let answer = tokio::time::timeout(REGISTRY_TIMEOUT, look).await;
        answer
            .map_err(|_| Error::unavailable("it does not answer"))?
            .map(|found| found.digest)
    }
}
