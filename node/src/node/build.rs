//! Builds images on this node: what the crate `builder` needs of the image store and the runtime.
//!
//! ```text
//! <data root>/build/cache     steps and cache mounts          running   contexts of running builds
//!                   mounts    files that are being copied     (layers are in the image store)
//! ```
//! Owns: that directory; base images, layers and finished images. `container` runs the processes, `git`
//! loads repositories, `remote` builds on other nodes.
//! Never: reads a Dockerfile.

mod container;
pub(super) mod git;
pub(crate) mod remote;
pub(super) mod ssh;
mod submodules;

use super::Node;
use crate::host;
use async_trait::async_trait;
use container::Container;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use wsw_api::Time;
use wsw_api::access::Name;
use wsw_api::event::Action;
use wsw_api::image::Image;
use wsw_api::reference::{Parts, Reference};
use wsw_api::worker_only::Part;
use wsw_builder::git::Repository;
use wsw_builder::host::{
    BaseImage, DownloadedFile, FinishedImage, Host, Layer, OutputSender, Process, WrittenFiles,
};
use wsw_builder::platform::Platform;
use wsw_builder::{Build, Builder, BuiltImage, Client, Error, Options, ProgressSender};
use wsw_images::{self as store, NewImage, PullRequest, WrittenDirectory};
use wsw_runtime::{LayerMount, Runtime};

/// Keys of kept layers begin with this, so that others may keep layers, too.
const KEYS: &str = "build/";

/// Node as a build sees it.
struct BuildHost {
    runtime: Arc<Runtime>,
    data_root: PathBuf,
    platform: Platform,
    hostname: String,
    next: AtomicU64,
    /// For events: the node owns the builder.
    node: Weak<Node>,
}

fn failed(error: wsw_api::Error) -> Error {
    Error::Failed(error.message)
}

fn to_store(layer: &Layer) -> store::Layer {
    store::Layer {
        digest: layer.digest.clone(),
        size: layer.size,
        diff_id: layer.diff_id.clone(),
    }
}

fn all_to_store(layers: &[Layer]) -> Vec<store::Layer> {
    layers.iter().map(to_store).collect()
}

fn from_store(layers: Vec<store::Layer>) -> Vec<Layer> {
    let layer = |layer: store::Layer| Layer {
        digest: layer.digest,
        size: layer.size,
        diff_id: layer.diff_id,
    };
    layers.into_iter().map(layer).collect()
}

impl Node {
    /// Removes what is left of builds that stopped with a previous daemon process.
    pub(crate) async fn clear_builds(self: Arc<Self>) {
        let directory = self.paths.data_root.join("build");
        let has_files = |name: &str| {
            let entries = std::fs::read_dir(directory.join(name));
            entries.is_ok_and(|mut entries| entries.next().is_some())
        };
        if !has_files("running") && !has_files("mounts") {
            return;
        }
        // The builder removes them when it opens.
        if let Err(error) = self.builder().await {
            tracing::warn!(%error, "cannot remove the files of interrupted builds");
        }
    }

    /// Returns the builder of this node. The first call opens it.
    pub async fn builder(self: &Arc<Self>) -> wsw_api::Result<Arc<Builder>> {
        let open = || async {
            let directory = self.paths.data_root.join("build");
            let mounts = directory.join("mounts");
            let cleared = tokio::task::spawn_blocking(move || LayerMount::clear(&mounts));
            cleared
                .await
                .map_err(|error| wsw_api::Error::internal(error.to_string()))??;
            let own = &self.host.platform;
            let platform = Platform::parse(&format!("{}/{}", own.os, own.architecture));
            let host = BuildHost {
                runtime: self.runtime.clone(),
                data_root: self.paths.data_root.clone(),
                platform: platform.map_err(|error| wsw_api::Error::internal(error.to_string()))?,
                hostname: self.host.hostname.clone(),
                next: AtomicU64::new(0),
                node: Arc::downgrade(self),
            };
            let builder = Builder::open(directory, Arc::new(host)).await;
            builder
                .map(Arc::new)
                .map_err(|error| wsw_api::Error::internal(error.to_string()))
        };
        let opened = Part::Builder.run(|| self.builder.get_or_try_init(open));
        opened.await.cloned()
    }
}

/// Files that a `COPY` writes, mounted above the layers.
struct CopiedFiles {
    runtime: Arc<Runtime>,
    below: Vec<store::Layer>,
    mounted: LayerMount,
}

#[async_trait]
impl WrittenFiles for CopiedFiles {
    async fn keep(self: Box<Self>, key: &str) -> Result<Vec<Layer>, Error> {
        let path = self.mounted.unmount().await.map_err(failed)?;
        let directory = WrittenDirectory {
            path,
            had_container: false,
        };
        let images = self.runtime.images();
        let key = format!("{KEYS}{key}");
        let layers = images.add_layer(&key, &self.below, directory).await;
        layers.map(from_store).map_err(failed)
    }
}

/// True if the platform of an image, `OS/ARCHITECTURE[/VARIANT]`, is the wanted one. An empty variant fits any other.
fn fits(of_image: &str, wanted: &Platform) -> bool {
    Platform::parse(of_image).is_ok_and(|own| {
        own.os == wanted.os
            && own.architecture == wanted.architecture
            && (own.variant == wanted.variant
                || own.variant.is_empty()
                || wanted.variant.is_empty())
    })
}

impl BuildHost {
    /// Returns an image of this node if it is for the platform.
    fn local(&self, name: &str, platform: &Platform, pull: bool) -> Option<Image> {
        let images = self.runtime.images();
        let image = images.resolve(name).ok()?;
        // No registry knows an ID.
        if image.digest == name {
            return Some(image);
        }
        if pull {
            return None;
        }
        let own = format!("{}/{}", image.platform.os, image.platform.architecture);
        let own = match image.variant.as_str() {
            "" => own,
            variant => format!("{own}/{variant}"),
        };
        fits(&own, platform).then_some(image)
    }

    fn send_event(&self, action: Action, digest: &str, name: Option<&str>) {
        if let Some(node) = self.node.upgrade() {
            super::image_events::send_event(&node, action, digest, name);
        }
    }
}

#[async_trait]
impl Host for BuildHost {
    fn platform(&self) -> Platform {
        self.platform.clone()
    }

    fn now(&self) -> Time {
        host::now()
    }

    async fn exact_name(&self, name: &str, platform: &Platform) -> Option<String> {
        let own = self
            .node
            .upgrade()?
            .own_image_of_managers(name)
            .await
            .ok()??;
        let mut platforms = own.platforms.iter();
        let is_fit = platforms.any(|it| fits(&format!("{}/{}", it.os, it.architecture), platform));
        is_fit.then(|| format!("{name}@{}", own.digest))
    }

    async fn base(
        &self,
        name: &str,
        platform: &Platform,
        pull: bool,
        client: &Arc<dyn Client>,
    ) -> Result<BaseImage, Error> {
        let images = self.runtime.images();
        let image = match self.local(name, platform, pull) {
            Some(image) => image,
            None => {
                let reference = Reference::parse(name).map_err(|error| failed(error.into()))?;
                let (registry, _) = reference.domain_and_path();
                let request = PullRequest {
                    reference: name.to_owned(),
                    platform: store::parse_platform(&platform.to_string())
                        .map_err(Error::Failed)?,
                    auth: client.credentials(registry).await,
                };
                images.pull_base(request, pull).await.map_err(failed)?
            }
        };
        let config = images.configuration(&image).await.map_err(failed)?;
        let layers = images.layers_of(&image).await.map_err(failed)?;
        Ok(BaseImage {
            digest: image.digest,
            config,
            layers: from_store(layers),
        })
    }

    async fn check_base(
        &self,
        name: &str,
        options: &Options,
        client: &Arc<dyn Client>,
    ) -> Result<(), Error> {
        let node = self.node.upgrade();
        let node = node.ok_or_else(|| Error::Failed("the daemon is stopping".into()))?;
        if !options.pull
            && node
                .own_image_of_managers(name)
                .await
                .is_err_and(|it| it.latest.is_some())
        {
            return Err(Error::Failed(format!(
                "{name} was built or loaded on another manager, and one that does not answer may have a newer image; wait for it, add the digest to the name, or load the image on this node"
            )));
        }
        let Some(rules) = options.rules.as_ref().map(|it| &it.images) else {
            let checked = node.check_meant(options.stack(), &Name::of_image(name));
            return checked.map_err(failed);
        };
        let parts = Parts::split(name);
        let login = client.credentials(parts.domain_and_path().0);
        let checked = self.runtime.images().check_use(name, rules, login);
        checked.await.map_err(failed)
    }

    async fn open(&self, layers: &[Layer]) -> Result<(OwnedFd, Box<dyn WrittenFiles>), Error> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let mounts = self.data_root.join("build/mounts");
        let below = all_to_store(layers);
        let images = self.runtime.images();
        let made = tokio::fs::create_dir_all(&mounts).await;
        made.map_err(|error| Error::Failed(format!("mkdir {}: {error}", mounts.display())))?;
        let mount_point = mounts.join(number.to_string());
        let mounted = LayerMount::open(images, &below, mount_point)
            .await
            .map_err(failed)?;
        let root = mounted.root().map_err(failed)?;
        let files = CopiedFiles {
            runtime: self.runtime.clone(),
            below,
            mounted,
        };
        Ok((root, Box::new(files)))
    }

    fn new_container(&self) -> String {
        wsw_dockerapi::container_id(container::new_id())
    }

    async fn run(
        &self,
        layers: &[Layer],
        process: Process,
        container: &str,
        output: OutputSender,
    ) -> Result<(u32, Box<dyn WrittenFiles>), Error> {
        let below = all_to_store(layers);
        let node_parts = container::NodeParts {
            runtime: self.runtime.clone(),
            data_root: self.data_root.clone(),
            hostname: self.hostname.clone(),
            platform: self.platform.clone(),
        };
        let standalones = self.node.upgrade().map(|node| node.standalones.clone());
        if let Some(standalones) = standalones {
            // Until then, the container would be removed like one of a previous daemon process.
            standalones.adopted().await;
        }
        let running = Container::create(node_parts, container, below, process).await?;
        let code = running.run(output).await?;
        Ok((code, Box::new(running)))
    }

    async fn keep(&self, key: &str, layers: &[Layer]) -> Result<(), Error> {
        let images = self.runtime.images();
        let key = format!("{KEYS}{key}");
        let kept = images.hold_layers(&key, all_to_store(layers));
        kept.await.map_err(failed)
    }

    fn kept(&self, key: &str) -> Option<Vec<Layer>> {
        let layers = self.runtime.images().held_layers(&format!("{KEYS}{key}"));
        layers.map(from_store)
    }

    fn kept_keys(&self) -> Vec<String> {
        let keys = self.runtime.images().held_keys().into_iter();
        keys.filter_map(|key| key.strip_prefix(KEYS).map(str::to_owned))
            .collect()
    }

    fn is_in_image(&self, layers: &[Layer]) -> bool {
        let ids: Vec<&String> = layers.iter().map(|layer| &layer.diff_id).collect();
        let begins = |image: &Image| {
            image.diff_ids.len() >= ids.len()
                && image.diff_ids.iter().zip(&ids).all(|(a, b)| a == *b)
        };
        self.runtime.images().list().iter().any(begins)
    }

    async fn release(&self, keys: Vec<String>) -> Result<(), Error> {
        let keys = keys.into_iter().map(|key| format!("{KEYS}{key}"));
        let images = self.runtime.images();
        images.release_layers(keys.collect()).await.map_err(failed)
    }

    async fn assemble(&self, image: FinishedImage) -> Result<(String, String), Error> {
        let images = self.runtime.images();
        let new = NewImage {
            config: image.config,
            layers: all_to_store(&image.layers),
            names: image.names.clone(),
            stack: image.stack,
        };
        let digest = images.assemble(new).await.map_err(failed)?;
        let marked = images.mark_built(&digest, image.builder).await;
        marked.map_err(failed)?;
        for name in &image.names {
            self.send_event(Action::Tag, &digest, Some(name));
        }
        self.send_event(Action::Create, &digest, None);
        let stored = images.resolve(&digest).map_err(failed)?;
        Ok((digest, stored.config_digest))
    }

    async fn join(&self, images: &[String], options: &Options) -> Result<String, Error> {
        let names = &options.names;
        let digest = self
            .runtime
            .images()
            .join(options.stack(), images, names)
            .await
            .map_err(failed)?;
        for name in names {
            self.send_event(Action::Tag, &digest, Some(name));
        }
        Ok(digest)
    }

    async fn build_elsewhere(
        &self,
        platform: &Platform,
        build: &Build,
        client: &Arc<dyn Client>,
        progress: &ProgressSender,
    ) -> Option<Result<BuiltImage, Error>> {
        let platform = store::parse_platform(&platform.to_string()).ok()??;
        if store::runnable()
            .iter()
            .any(|own| store::fits(own, &platform))
        {
            return None;
        }
        let node = self.node.upgrade()?;
        remote::build(&node, platform, build, &**client, progress).await
    }

    async fn download(&self, url: &str, file: &Path) -> Result<DownloadedFile, Error> {
        let modified = self.runtime.images().download(url, file).await;
        Ok(DownloadedFile {
            modified: modified.map_err(failed)?,
        })
    }

    async fn commit(&self, repository: &Repository) -> Result<String, Error> {
        git::commit(repository.into(), git::TAGS_FIRST).await
    }

    async fn check_out(
        &self,
        repository: &Repository,
        commit: &str,
        keeps_git_directory: bool,
        directory: &Path,
    ) -> Result<(), Error> {
        git::check_out(repository.into(), commit, keeps_git_directory, directory).await
    }
}
