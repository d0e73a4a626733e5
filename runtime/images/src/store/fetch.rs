//! Download of one image's blobs, and the step that adds the image to the store.
//!
//! Owns: the names that a pulled image gets, and which blobs are downloaded at once.
//! Invariant: the index changes last, when everything is stored.

use super::Images;
use super::arrivals::Compilation;
use crate::layout::{ArchiveImage, parse};
use crate::limits::{ImageSize, MAX_LAYER};
use crate::progress::{Sink, short};
use crate::registry::downloads::BlobSpec;
use crate::registry::session::ManifestResponse;
use crate::registry::{Failure, Session};
use crate::staging::{MAX_JSON, StagingArea};
use futures_util::{StreamExt, TryStreamExt};
use oci_spec::image::ImageManifest;
use std::collections::BTreeSet;
use wsw_api::access::Provenance;
use wsw_api::image::Arrival;
use wsw_api::reference::Reference;
use wsw_api::runtime::{Error, Result};

/// docker's default for `max-concurrent-downloads`.
const BLOBS_AT_ONCE: usize = 3;

/// Image whose blobs are on this node, but not in the store yet.
pub(super) struct FetchedImage {
    area: StagingArea,
    image: ArchiveImage,
    blobs: Vec<BlobSpec>,
}

impl Images {
    /// Downloads the blobs of an image that gets these names and registry digests.
    pub(super) async fn fetch(
        &self,
        session: &Session,
        image: &ManifestResponse,
        (names, aliases): (Vec<Reference>, Vec<String>),
        sink: &Sink,
    ) -> Result<FetchedImage, Failure> {
        let manifest: ImageManifest = read(image)?;
        let mut area = StagingArea::empty(&self.staging())?;
        let blobs = wants(&manifest)?;
        let jobs = blobs
            .iter()
            .cloned()
            .map(|want| (want, area.next_path()))
            .collect::<Vec<_>>();
        for want in blobs.iter().skip(1) {
            sink.layer(&short(&want.digest), "Pulling fs layer").await;
        }
        // Boxed, because the compiler cannot infer the lifetimes of a stream of these futures
        // otherwise.
        let fetches = jobs.iter().map(|(want, path)| {
            let fetch: futures_util::future::BoxFuture<'_, _> =
                Box::pin(self.fetch_blob(session, want, path, sink));
            fetch
        });
        let all: Vec<()> = futures_util::stream::iter(fetches.collect::<Vec<_>>())
            .buffer_unordered(self.trust.transfers.downloads_or(BLOBS_AT_ONCE))
            .try_collect()
            .await?;
        debug_assert_eq!(all.len(), jobs.len());
        for (want, path) in jobs {
            area.adopt(path, want.digest, want.size);
        }
        let manifest = area.stage_bytes(&image.bytes)?;
        Ok(FetchedImage {
            area,
            image: ArchiveImage {
                manifest,
                names,
                aliases,
                arrival: Arrival::Direct,
            },
            blobs,
        })
    }

    /// Adds a downloaded image to the store. Returns its blobs, the configuration first.
    pub(super) async fn add_fetched(
        &self,
        fetched: FetchedImage,
        compilation: Compilation,
    ) -> Result<Vec<BlobSpec>> {
        let FetchedImage { area, image, blobs } = fetched;
        self.publish_with(area, vec![image], Provenance::Private, compilation)
            .await?;
        self.downloads.forget(blobs.iter().map(|blob| &blob.digest));
        Ok(blobs)
    }
}

/// Names and registry digests of an image that is pulled by `reference`, which has the digest `top`
/// at the registry.
pub(super) fn names_of(reference: &Reference, top: &str) -> (Vec<Reference>, Vec<String>) {
    let names = if reference.digest.is_some() {
        Vec::new()
    } else {
        vec![reference.clone()]
    };
    // Also by the requested digest, which may have another algorithm.
    let digests = std::iter::once(top)
        .chain(reference.digest.as_deref())
        .collect::<BTreeSet<_>>();
    let aliases = digests
        .into_iter()
        .map(|digest| format!("{}@{digest}", reference.name))
        .collect();
    (names, aliases)
}

/// Blobs of an image: the configuration first, then the layers, without duplicates.
pub(super) fn wants(manifest: &ImageManifest) -> Result<Vec<BlobSpec>> {
    let layers = manifest.layers();
    let most = crate::classify::max_layers(manifest);
    if layers.len() > most {
        return Err(Error::Invalid(format!(
            "the manifest lists {} layers; at most {most} are taken",
            layers.len()
        )));
    }
    let (mut wants, mut sum) = (Vec::<BlobSpec>::new(), ImageSize::default());
    for (at, descriptor) in std::iter::once(manifest.config()).chain(layers).enumerate() {
        let (digest, size) = (descriptor.digest().to_string(), descriptor.size());
        let limit = if at == 0 { MAX_JSON } else { MAX_LAYER };
        if !wsw_api::reference::is_digest(&digest) {
            return Err(Error::Invalid(format!(
                "the manifest names {digest:?}; only sha256 and sha512 digests are taken"
            )));
        }
        sum.add(&digest, size, limit)?;
        if !wants.iter().any(|want| want.digest == digest) {
            wants.push(BlobSpec { digest, size });
        }
    }
    Ok(wants)
}

/// Parses a manifest or index of a registry.
pub(super) fn read<T: serde::de::DeserializeOwned>(fetched: &ManifestResponse) -> Result<T> {
    parse(&fetched.bytes, &format!("manifest {}", fetched.digest))
}
