//! The volumes that an image declares, read without its layers: from this node, other nodes, or its
//! registry.

use super::Images;
use super::fetch::read;
use super::peers::{Peers, document};
use super::pull::{PullRequest, platform_of, platforms_of};
use super::sharing::is_vouched_for;
use crate::choose::MAX_ENTRIES;
use crate::layout::parse;
use crate::registry::Failure;
use oci_spec::image::{ImageIndex, ImageManifest};
use wsw_api::reference::Reference;
use wsw_api::registry::RegistryAuth;
use wsw_api::runtime::Error;

impl Images {
    /// Returns the paths of a container image's `VOLUME` instructions. An image of another node or of a
    /// registry has to be named with its digest.
    pub async fn declared_volumes(
        &self,
        name: &str,
        auth: Option<RegistryAuth>,
    ) -> wsw_api::Result<Vec<String>> {
        if let Ok(image) = self.of_repository(name) {
            return Ok(if image.is_linux() {
                image.volumes
            } else {
                Vec::new()
            });
        }
        let reference = Reference::parse(name)?;
        let digest =
            (reference.digest.as_ref()).ok_or_else(|| Error::NoSuchImage(name.to_owned()))?;
        if let Some(peers) = self.peers()
            && let Some(volumes) = at_peers(&*peers, digest).await
            && is_vouched_for(&*peers, &reference, digest).await
        {
            return Ok(volumes);
        }
        let found = Box::pin(self.at_registry(&reference, auth)).await;
        Ok(found.map_err(|failure| Error::Temporary(failure.to_string()))?)
    }

    async fn at_registry(
        &self,
        reference: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Vec<String>, Failure> {
        let mut mirrors = self.trust.mirrors.of(reference);
        let (session, top) = self.locate(&mut mirrors, reference, auth.as_ref()).await?;
        // The image may not be for this node's architecture.
        let index: Option<ImageIndex> = parse(&top.bytes, "index").ok();
        let platforms = index.as_ref().map(platforms_of).unwrap_or_default();
        let request = PullRequest {
            platform: platforms.into_iter().find(|it| it.os == "linux"),
            ..PullRequest::default()
        };
        let manifest: ImageManifest = read(&self.choose(&session, &request, &top).await?)?;
        Ok(volumes(
            &manifest,
            &self.fetch_configuration(&session, &manifest).await?,
        ))
    }
}

/// Reads the image with this digest, or the first one of its index that another node has.
async fn at_peers(peers: &dyn Peers, digest: &str) -> Option<Vec<String>> {
    let mut bytes = Some(get(peers, digest).await?);
    if let Ok(index) = parse::<ImageIndex>(bytes.as_ref()?, "index") {
        bytes = None;
        for entry in index.manifests().iter().take(MAX_ENTRIES) {
            bytes = get(peers, entry.digest().as_ref()).await;
            if bytes.is_some() {
                break;
            }
        }
    }
    let manifest: ImageManifest = parse(&bytes?, "manifest").ok()?;
    Some(volumes(
        &manifest,
        &get(peers, manifest.config().digest().as_ref()).await?,
    ))
}

async fn get(peers: &dyn Peers, digest: &str) -> Option<Vec<u8>> {
    Some(document(peers, digest).await.ok()??.0)
}

fn volumes(manifest: &ImageManifest, config: &[u8]) -> Vec<String> {
    let parsed: serde_json::Value = wsw_gojson::from_slice(config).unwrap_or_default();
    let declared = wsw_gojson::field(wsw_gojson::field(&parsed, "config"), "Volumes").as_object();
    let declared = declared.filter(|_| !platform_of(manifest, config).is_wasm());
    // In the order of a stored image.
    let mut paths: Vec<String> = declared
        .into_iter()
        .flat_map(|all| all.keys().cloned())
        .collect();
    paths.sort();
    paths
}
