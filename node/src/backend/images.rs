//! Images of this node, and registries, for the Engine API.
//!
//! Owns: the conversion between the crates' types and the set of images in use.

use super::DaemonBackend;
use crate::host;
use crate::node::image_events::send_event;
use crate::node::names::{named_images, released_images};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::access::ImageRules;
use wsw_api::event::Action;
use wsw_api::reference::Reference;
use wsw_api::registry::RegistryAuth;
use wsw_api::spec::Platform;
use wsw_api::time::Nanos;
use wsw_api::{Error, Result, TaskId, Time};
use wsw_dockerapi::image_store::{
    Archive, Code, Image, ImageDescriptor, ImageRemoval, ImageStore, Lookup, ProgressStream, Prune,
    Step,
};
use wsw_images::{self as store, ImageUser, Images, Sink};

impl DaemonBackend {
    fn store(&self) -> &Images {
        self.node.runtime.images()
    }

    /// Images that tasks of this node run and that standalone containers were made of, each with one of
    /// its containers. A service may name its image without a digest; what runs may be an older one.
    fn images_in_use(&self) -> BTreeMap<String, ImageUser> {
        let named = self
            .node
            .worker()
            .map(|worker| worker.images_in_use())
            .unwrap_or_default();
        let by_digest = |(name, task): (String, TaskId)| {
            let digest = self.store().of_task(&name).ok()?.digest;
            Some((digest, task))
        };
        let standalones = &self.node.standalones;
        let own = standalones.images_in_use().into_iter();
        let own = own.map(|(digest, id)| (digest, id, standalones.live(id).is_some()));
        let running = self.node.runtime.images_in_use().into_iter();
        let running = running.chain(named.into_iter().filter_map(by_digest));
        let running = running.map(|(digest, id)| (digest, id, true));
        users(own.chain(running))
    }

    /// References by which containers, tasks, services and releases name their images.
    fn used_names(&self) -> Vec<String> {
        let view = self.node.manager().map(|it| it.store()).unwrap_or_default();
        let of_tasks = self.node.worker().into_iter();
        let of_tasks = of_tasks.flat_map(|worker| worker.images_in_use());
        let mut names = self.node.standalones.image_names();
        names.extend(of_tasks.map(|(name, _)| name));
        names.extend(named_images(&view));
        names
    }

    /// Sends the events of removed images.
    fn removed(&self, images: &[Image], done: Vec<ImageRemoval>) -> Vec<ImageRemoval> {
        for step in &done {
            match step {
                ImageRemoval::Untagged(name) => {
                    let image = images.iter().find(|image| {
                        image.tags.contains(name) || image.repo_digests.contains(name)
                    });
                    send_event(
                        &self.node,
                        Action::Untag,
                        image.map_or(name, |image| &image.digest),
                        None,
                    );
                }
                ImageRemoval::Deleted(digest) => {
                    send_event(&self.node, Action::Delete, digest, None)
                }
            }
        }
        done
    }

    /// Removes the images that neither a tag nor a task nor a service has needed for this long.
    pub(super) async fn sweep(&self, period: Nanos) {
        if self.node.standalones.has_unknown_images() {
            // Any image may be the one of a container whose record cannot be read.
            return;
        }
        let running = || self.images_in_use().into_keys().collect::<BTreeSet<_>>();
        let (mut named, services) = match self.node.manager() {
            Ok(manager) => match manager.read().await {
                Ok(view) => {
                    let services = view.all_services().map(|it| it.id);
                    (named_images(&view), Some(BTreeSet::from_iter(services)))
                }
                // Without the services, any image may still be needed.
                Err(_) => return,
            },
            Err(_) => (Vec::new(), None),
        };
        named.extend(self.node.runtime.volumes().awaited_images());
        named.extend(
            self.node
                .worker()
                .into_iter()
                .flat_map(|it| it.awaited_images()),
        );
        if let Err(error) = self.store().release_pins(services).await {
            tracing::warn!(%error, "cannot remove the pins of removed services");
        }
        match self
            .store()
            .collect(running, named, host::now(), period)
            .await
        {
            Ok(0) => {}
            Ok(gone) => tracing::info!(gone, "removed unused images"),
            Err(error) => tracing::warn!(%error, "cannot remove unused images"),
        }
    }
}

/// Chooses one container for each image: one that runs, if there is any, because its image cannot be
/// removed by force either.
fn users(all: impl Iterator<Item = (String, TaskId, bool)>) -> BTreeMap<String, ImageUser> {
    let mut users = BTreeMap::new();
    for (digest, id, is_running) in all {
        let user = ImageUser {
            container: wsw_dockerapi::container_id(id),
            is_running,
        };
        if is_running {
            users.insert(digest, user);
        } else {
            users.entry(digest).or_insert(user);
        }
    }
    users
}

fn platform(text: Option<&str>) -> Result<Option<Platform>> {
    store::parse_platform(text.unwrap_or_default())
        .map_err(|why| Error::invalid(format!("platform: {why}")))
}

/// Runs work that reports progress. A failure before the first line is returned as the answer;
/// dropping the stream cancels the work.
pub(super) async fn follow<F>(work: impl FnOnce(Sink) -> F) -> Result<ProgressStream>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (sink, mut lines) = Sink::channel();
    let running = AbortOnDropHandle::new(tokio::spawn(work(sink)));
    let end = |done: std::result::Result<Result<()>, tokio::task::JoinError>| {
        done.unwrap_or_else(|error| Err(Error::internal(format!("it was cut off: {error}"))))
    };
    let Some(first) = lines.recv().await else {
        end(running.await)?;
        return Ok(stream::empty().boxed());
    };
    let rest = stream::unfold(
        (lines, Some(running)),
        move |(mut lines, running)| async move {
            match lines.recv().await {
                Some(line) => Some((Ok(line), (lines, running))),
                None => end(running?.await)
                    .err()
                    .map(|error| (Err(error), (lines, None))),
            }
        },
    );
    Ok(stream::iter([Ok(first)]).chain(rest).boxed())
}

#[async_trait]
impl ImageStore for DaemonBackend {
    async fn images(&self) -> Result<Vec<Image>> {
        Ok(self.store().list())
    }

    async fn image(&self, reference: &str) -> Result<Image> {
        self.store().resolve(reference)
    }

    async fn image_load(
        &self,
        body: BoxStream<'static, std::io::Result<Bytes>>,
        asked: Option<String>,
    ) -> Result<Vec<String>> {
        let reader = tokio_util::io::StreamReader::new(body.into_stream());
        let names = self
            .store()
            .load(reader, platform(asked.as_deref())?)
            .await?;
        for name in &names {
            let image = self.store().resolve(name);
            send_event(
                &self.node,
                Action::Load,
                image.as_ref().map_or(name, |image| &image.digest),
                None,
            );
        }
        Ok(names)
    }

    async fn image_remove(&self, reference: &str, force: bool) -> Result<Vec<ImageRemoval>> {
        let images = self.store().list();
        let removed = self
            .store()
            .remove(reference, force, || self.images_in_use())
            .await?;
        Ok(self.removed(&images, removed))
    }

    async fn image_pull(
        &self,
        reference: String,
        asked: Option<String>,
        auth: Option<RegistryAuth>,
        or_copy: bool,
    ) -> Result<ProgressStream> {
        let request = store::PullRequest {
            reference,
            platform: platform(asked.as_deref())?,
            auth,
        };
        let node = self.node.clone();
        follow(move |sink| async move {
            let named = Reference::parse(&request.reference).map_err(Error::from)?;
            let pulled = match named.tag.is_none() && named.digest.is_none() {
                true => node.runtime.images().pull_all(&request, &sink).await?,
                false if or_copy => {
                    vec![node.runtime.images().pull_or_copy(&request, &sink).await?]
                }
                false => vec![node.runtime.images().pull(&request, &sink).await?],
            };
            for one in pulled {
                send_event(&node, Action::Pull, &one.name, None);
            }
            Ok(())
        })
        .await
    }

    async fn image_push(
        &self,
        reference: String,
        auth: Option<RegistryAuth>,
    ) -> Result<ProgressStream> {
        let node = self.node.clone();
        follow(move |sink| async move {
            node.runtime
                .images()
                .push(&reference, auth.as_ref(), &sink)
                .await?;
            send_event(&node, Action::Push, &reference, None);
            Ok(())
        })
        .await
    }

    async fn image_look(&self, lookup: &Lookup) -> Result<ImageDescriptor> {
        Box::pin(self.node.look_up_image(lookup)).await
    }

    async fn image_check_use(
        &self,
        reference: &str,
        rules: &ImageRules,
        auth: Option<RegistryAuth>,
    ) -> Result<()> {
        let login = std::future::ready(auth);
        self.store().check_use(reference, rules, login).await
    }

    async fn image_own(&self, tag: &str) -> Option<ImageDescriptor> {
        self.node.own_image(tag).await.ok()?
    }

    async fn image_check_bare_tag(&self, tag: &str, lookup: Option<&Lookup>) -> Result<()> {
        Box::pin(self.node.check_bare_tag(tag, lookup)).await
    }

    async fn image_volumes(&self, lookup: &Lookup) -> Result<Vec<String>> {
        let (reference, auth) = (lookup.reference(), lookup.login().cloned());
        self.store().declared_volumes(reference, auth).await
    }

    async fn images_are_alike(&self, new: &str, earlier: &str) -> bool {
        let recipes = self.store().recipes(new).await;
        recipes.is_some() && recipes == self.store().recipes(earlier).await
    }

    async fn image_spread(&self, reference: &str, platforms: &[Platform]) -> Option<String> {
        let here = self.store().of_task(reference).ok();
        here.filter(|image| image.is_local() && reference.contains('@'))?;
        crate::node::build::remote::spread(&self.node, reference, platforms).await
    }

    async fn image_check(&self, lookup: &Lookup) -> Result<()> {
        // Only a manager accepts services.
        self.node.manager()?;
        let (images, reference) = (self.node.runtime.images(), lookup.reference());
        images.check_for_service(reference, lookup.login()).await?;
        images.compile_ahead(reference);
        Ok(())
    }

    async fn image_tag(&self, reference: &str, name: &str, stack: Option<&str>) -> Result<()> {
        let digest = self.store().tag_for(stack, reference, name).await?;
        send_event(&self.node, Action::Tag, &digest, Some(name));
        Ok(())
    }

    async fn image_history(&self, reference: &str) -> Result<Vec<Step>> {
        self.store().history(reference).await
    }

    async fn image_save(&self, references: Vec<String>, asked: Option<String>) -> Result<Archive> {
        let reader = self
            .store()
            .save(&references, platform(asked.as_deref())?.as_ref())
            .await?;
        for image in references
            .iter()
            .filter_map(|name| self.store().resolve(name).ok())
        {
            send_event(&self.node, Action::Save, &image.digest, None);
        }
        Ok(tokio_util::io::ReaderStream::new(reader).boxed())
    }

    async fn image_prune(&self, mut prune: Prune) -> Result<(Vec<ImageRemoval>, u64)> {
        prune.used_names = self.used_names();
        let images = self.store().list();
        let in_use = || {
            let view = self.node.manager().map(|it| it.store()).unwrap_or_default();
            let released =
                released_images(&view).filter_map(|name| self.store().of_task(&name).ok());
            // A service that is stopped or sleeps has no task, and no registry may have its image.
            let named = named_images(&view)
                .into_iter()
                .filter_map(|name| self.store().of_task(&name).ok());
            let kept = released.chain(named.filter(Image::is_local));
            let mut all = users(kept.map(|image| (image.digest, TaskId::default(), false)));
            all.extend(self.images_in_use());
            all
        };
        let (done, freed) = self.store().prune(prune, in_use).await?;
        Ok((self.removed(&images, done), freed))
    }

    async fn image_disk_usage(&self) -> Option<u64> {
        Some(self.store().disk_usage().await)
    }

    async fn image_layer_sizes(&self) -> BTreeMap<String, u64> {
        self.store().layer_sizes().await
    }

    fn image_code(&self) -> Vec<Code> {
        self.store().code()
    }

    async fn image_code_prune(&self, before: Option<Time>) -> Result<Vec<Code>> {
        Ok(self.store().prune_code(before))
    }

    async fn registry_login(&self, auth: RegistryAuth) -> Result<()> {
        self.store().login(&auth).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_containers_precede_exited_ones() {
        let [exited, running] = [1, 2].map(|byte| TaskId::from_bytes([byte; 16]));
        let uses = [(exited, false), (running, true), (exited, false)];
        let uses = uses.map(|(id, is_running)| ("sha256:a".to_owned(), id, is_running));
        let wanted = ImageUser {
            container: wsw_dockerapi::container_id(running),
            is_running: true,
        };
        let wanted = BTreeMap::from([("sha256:a".to_owned(), wanted)]);
        assert_eq!(users(uses.into_iter()), wanted);
    }
}
