//! Images of this node, and registries: part of [`crate::backend::Backend`].
//!
//! Owns: the trait. Never: Docker's names and formats.

pub use crate::lookup::Lookup;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use std::collections::BTreeMap;
use wsw_api::access::ImageRules;
pub use wsw_api::image::{Code, Image, ImageDescriptor, ImageRemoval, Progress, Prune, Step};
use wsw_api::registry::RegistryAuth;
use wsw_api::spec::Platform;
use wsw_api::{Result, Time};

/// Progress of a pull or push; an `Err` ends the stream.
pub type ProgressStream = BoxStream<'static, Result<Progress>>;
/// Chunks of an archive.
pub type Archive = BoxStream<'static, std::io::Result<Bytes>>;

/// Images of this node.
#[async_trait]
pub trait ImageStore: Send + Sync + 'static {
    async fn images(&self) -> Result<Vec<Image>>;
    /// Finds an image by tag, digest, id or unique prefix of its id.
    async fn image(&self, reference: &str) -> Result<Image>;
    /// Loads an OCI or `docker save` archive, optionally compressed with gzip. Returns the names of
    /// the loaded images.
    async fn image_load(
        &self,
        body: BoxStream<'static, std::io::Result<Bytes>>,
        platform: Option<String>,
    ) -> Result<Vec<String>>;
    async fn image_remove(&self, reference: &str, force: bool) -> Result<Vec<ImageRemoval>>;
    /// Pulls an image. A failure before the first line of progress is returned directly, a later
    /// one ends the stream. A name with neither tag nor digest selects all tags. With `or_copy`,
    /// an image that the registry does not deliver is copied from another node.
    async fn image_pull(
        &self,
        reference: String,
        platform: Option<String>,
        auth: Option<RegistryAuth>,
        or_copy: bool,
    ) -> Result<ProgressStream>;
    async fn image_push(
        &self,
        reference: String,
        auth: Option<RegistryAuth>,
    ) -> Result<ProgressStream>;
    /// Resolves a name: in the swarm for an image that was built or loaded on this node or a manager, otherwise at
    /// its registry.
    async fn image_look(&self, lookup: &Lookup) -> Result<ImageDescriptor>;
    /// Fails if the image of a new service is a Wasm image at a registry that cannot run here. An
    /// image that cannot be checked within seconds is accepted.
    async fn image_check(&self, lookup: &Lookup) -> Result<()>;
    /// Refuses an image that a stack may name, but not use. `auth` is the stack's login.
    async fn image_check_use(
        &self,
        reference: &str,
        rules: &ImageRules,
        auth: Option<RegistryAuth>,
    ) -> Result<()>;
    /// Describes the image that was built or loaded under a tag, on this node or else on a manager.
    async fn image_own(&self, tag: &str) -> Option<ImageDescriptor> {
        let here = self.image(tag).await.ok()?;
        here.is_local().then(|| here.descriptor())
    }
    /// Refuses a tag without a digest while a manager or its registry fails, and a node could start an older image.
    async fn image_check_bare_tag(&self, _tag: &str, _lookup: Option<&Lookup>) -> Result<()> {
        Ok(())
    }
    /// Measures the disk space of images and build steps, packed and unpacked.
    async fn image_disk_usage(&self) -> Option<u64> {
        None
    }
    /// Returns the paths that a container image declares as volumes, without pulling it.
    async fn image_volumes(&self, lookup: &Lookup) -> Result<Vec<String>> {
        Ok(self.image(lookup.reference()).await?.volumes)
    }
    /// True if sources have built the images with these digests from the same inputs, and the swarm has both.
    async fn images_are_alike(&self, _new: &str, _earlier: &str) -> bool {
        false
    }
    /// Lets a second node copy an image that is at no registry. Returns a warning if that fails.
    async fn image_spread(&self, _reference: &str, _platforms: &[Platform]) -> Option<String> {
        None
    }
    /// `stack` is that of a user.
    async fn image_tag(&self, reference: &str, name: &str, stack: Option<&str>) -> Result<()>;
    async fn image_history(&self, reference: &str) -> Result<Vec<Step>>;
    async fn image_save(
        &self,
        references: Vec<String>,
        platform: Option<String>,
    ) -> Result<Archive>;
    /// Removes unused images. Returns the removed images and the number of freed bytes.
    async fn image_prune(&self, prune: Prune) -> Result<(Vec<ImageRemoval>, u64)>;
    /// Returns the stored size of each layer, by the digests that [`Image::layers`] has.
    async fn image_layer_sizes(&self) -> BTreeMap<String, u64> {
        BTreeMap::new()
    }
    /// Returns the cached compiled code of Wasm modules.
    fn image_code(&self) -> Vec<Code>;
    /// Removes compiled code that no task uses and that was last used before `before`. Returns the
    /// removed entries.
    async fn image_code_prune(&self, before: Option<Time>) -> Result<Vec<Code>>;
    /// Checks credentials at a registry.
    async fn registry_login(&self, auth: RegistryAuth) -> Result<()>;
}
