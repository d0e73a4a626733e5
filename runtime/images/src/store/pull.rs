//! Pull: gets the manifest, chooses the platform, downloads the blobs, and adds the image to the
//! store like a load.
//!
//! Owns: that order and docker's progress lines.
//! Invariants: the index changes last, when everything is stored; tasks that need the same image
//! share one pull.

use super::Images;
use super::arrivals::Compilation;
use super::fetch::{names_of, read};
use super::origins::Fallback;
use super::pull_counts::PullCounts;
use crate::choose::{self, MAX_DEPTH};
use crate::classify::is_wasm_image;
use crate::progress::{Sink, short};
use crate::registry::downloads::BlobSpec;
use crate::registry::session::ManifestResponse;
use crate::registry::{Failure, Rights, Session};
use crate::source::Source;
use crate::staging::{MAX_JSON, StagingArea};
use oci_spec::image::{Descriptor, ImageIndex, ImageManifest};
use wsw_api::image::ImageDescriptor;
use wsw_api::reference::{DEFAULT_TAG, Reference, familiar};
use wsw_api::registry::RegistryAuth;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::Platform;

/// An image to pull.
#[derive(Debug, Clone, Default)]
pub struct PullRequest {
    /// Name with tag or digest. The default tag is `latest`.
    pub reference: String,
    pub platform: Option<Platform>,
    pub auth: Option<RegistryAuth>,
}

/// Result of a pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullResult {
    /// Digest of the image in the store.
    pub image: String,
    /// Digest of the name at the registry: the same, or that of the platform index.
    pub digest: String,
    /// Name as docker prints it.
    pub name: String,
    /// False if the image was already complete on this node.
    pub newer: bool,
}

/// Last part of the manifest's address.
pub(super) fn tag_or_digest(reference: &Reference) -> &str {
    reference
        .digest
        .as_deref()
        .or(reference.tag.as_deref())
        .unwrap_or(DEFAULT_TAG)
}

/// Name for errors, as the user writes it: `app:v1`, `app@sha256:…`.
pub(crate) fn shown(reference: &Reference) -> String {
    match &reference.digest {
        Some(digest) => format!("{}@{digest}", familiar(&reference.name)),
        None => familiar(&reference.tagged()).to_owned(),
    }
}

/// Platforms of the entries of an index.
pub(super) fn platforms_of(index: &ImageIndex) -> Vec<Platform> {
    let platform = |entry: &Descriptor| {
        entry.platform().as_ref().map(|p| Platform {
            os: p.os().to_string(),
            architecture: choose::with_variant(
                &p.architecture().to_string(),
                p.variant().as_deref().unwrap_or_default(),
            ),
        })
    };
    index
        .manifests()
        .iter()
        .take(choose::MAX_ENTRIES)
        .filter_map(platform)
        .collect()
}

impl Images {
    /// Opens a session that may pull the image.
    pub(super) async fn session(
        &self,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
    ) -> Result<Session, Failure> {
        Session::open(
            self.transport.clone(),
            &self.trust,
            reference,
            Rights::Pull,
            auth,
        )
        .await
    }

    /// Requests the manifest of a name from the registry.
    pub async fn look(
        &self,
        text: &str,
        auth: Option<&RegistryAuth>,
    ) -> wsw_api::Result<ImageDescriptor> {
        let reference = Reference::parse(text)?;
        let named =
            |failure: Failure| failure.of_pull(familiar(&reference.name), &shown(&reference));
        let mut mirrors = self.trust.mirrors.of(&reference);
        let (session, fetched) = self
            .locate(&mut mirrors, &reference, auth)
            .await
            .map_err(named)?;
        let media_type = media_type(&fetched);
        let platforms = if choose::is_index(&media_type) {
            platforms_of(&read(&fetched)?)
        } else {
            let manifest: ImageManifest = read(&fetched)?;
            vec![self.platform(&session, &manifest).await.map_err(named)?]
        };
        Ok(ImageDescriptor {
            media_type,
            digest: fetched.digest,
            size: fetched.bytes.len() as u64,
            platforms,
        })
    }

    /// Reads the platform from the image's configuration.
    pub(super) async fn platform(
        &self,
        session: &Session,
        manifest: &ImageManifest,
    ) -> Result<Platform, Failure> {
        Ok(platform_of(
            manifest,
            &self.fetch_configuration(session, manifest).await?,
        ))
    }

    /// Downloads the configuration of an image.
    pub(super) async fn fetch_configuration(
        &self,
        session: &Session,
        manifest: &ImageManifest,
    ) -> Result<Vec<u8>, Failure> {
        let config = manifest.config();
        if config.size() > MAX_JSON {
            return Err(Error::Invalid(format!(
                "configuration {}: larger than {} MiB",
                config.digest(),
                MAX_JSON >> 20
            ))
            .into());
        }
        let area = StagingArea::empty(&self.staging())?;
        let path = area.next_path();
        let want = BlobSpec {
            digest: config.digest().to_string(),
            size: config.size(),
        };
        self.fetch_blob(session, &want, &path, &Sink::default())
            .await?;
        Ok(std::fs::read(&path).map_err(|e| Error::io("read a configuration", &e))?)
    }

    /// Pulls an image and reports each step.
    pub async fn pull(&self, request: &PullRequest, sink: &Sink) -> wsw_api::Result<PullResult> {
        self.check_name(None, &request.reference)?;
        Ok(self.pull_image(request, sink).await?)
    }

    /// Pulls the image of a standalone container. If that fails, copies it from another node and says
    /// so.
    pub async fn pull_or_copy(
        &self,
        request: &PullRequest,
        sink: &Sink,
    ) -> wsw_api::Result<PullResult> {
        self.check_name(None, &request.reference)?;
        let mut error = match Box::pin(self.pull_image(request, sink)).await {
            Ok(pulled) => return Ok(pulled),
            Err(error) => wsw_api::Error::from(error),
        };
        let copied = match self.pull_from_slow_peers(request).await {
            None => Box::pin(self.pull_from_peers_by_name(request, Fallback::Managers)).await,
            Some(by_digest) => Ok(by_digest),
        };
        let copied = match copied {
            Ok(copied) => copied,
            Err(unnamed) => {
                unnamed.explain(&mut error.message);
                return Err(error);
            }
        };
        PullCounts::count(&self.pull_counts.node);
        let node = self.copied_from(&copied.image).unwrap_or_default();
        sink.message("", format!("Cannot pull: {}", error.message))
            .await;
        sink.message(
            "",
            format!("Status: Copied {} from node {node}", copied.name),
        )
        .await;
        Ok(copied)
    }

    /// Pulls all tags of a repository one after the other.
    pub async fn pull_all(
        &self,
        request: &PullRequest,
        sink: &Sink,
    ) -> wsw_api::Result<Vec<PullResult>> {
        self.check_name(None, &request.reference)?;
        let reference = Reference::parse(&request.reference)?;
        let named =
            |failure: Failure| failure.of_pull(familiar(&reference.name), &shown(&reference));
        let session = self
            .session(&reference, request.auth.as_ref())
            .await
            .map_err(named)?;
        let mut pulled = Vec::new();
        for tag in session.tags().await.map_err(named)? {
            let one = PullRequest {
                reference: format!("{}:{tag}", reference.name),
                ..request.clone()
            };
            pulled.push(self.pull_image(&one, sink).await?);
        }
        Ok(pulled)
    }

    /// Pulls the image of a task if it is missing. Tasks that need the same image share one pull.
    pub async fn ensure(&self, request: PullRequest) -> Result<PullResult> {
        self.ensure_with(request, Fallback::Managers).await
    }

    pub(super) async fn ensure_with(
        &self,
        request: PullRequest,
        fallback: Fallback,
    ) -> Result<PullResult> {
        let key = format!(
            "{} {fallback:?} {:?} {:?}",
            request.reference,
            request.platform,
            request.auth.as_ref().map(RegistryAuth::fingerprint)
        );
        let bring = Box::pin(async {
            // One attempt, so that a dead node hardly delays a pull from the registry.
            let copied = self.pull_from_peers(&request).await;
            if let Ok(Some(pulled)) = copied {
                PullCounts::count(&self.pull_counts.node);
                return Ok(pulled);
            }
            if let Some(stored) = Box::pin(self.take_vouched(&request.reference)).await {
                return Ok(stored);
            }
            let found = match self.pull_image(&request, &Sink::default()).await {
                Err(error) if matches!(copied, Err(Error::Temporary(_))) => {
                    self.pull_from_slow_peers(&request).await.ok_or(error)
                }
                Err(mut error) => {
                    let copied = self.pull_from_peers_by_name(&request, fallback).await;
                    copied.map_err(|unnamed| {
                        if let Error::NotThere(text) | Error::Temporary(text) = &mut error {
                            unnamed.explain(text);
                        }
                        error
                    })
                }
                pulled => return pulled,
            };
            if found.is_ok() {
                PullCounts::count(&self.pull_counts.node);
            }
            found
        });
        self.pulls.run(&key, bring).await
    }

    /// Pulls an image from its registry, and counts the result.
    async fn pull_image(&self, request: &PullRequest, sink: &Sink) -> Result<PullResult> {
        let pulled = self.pull_from_registry(request, sink).await;
        let counts = &self.pull_counts;
        let counter = match &pulled {
            Ok(_) => &counts.registry,
            Err(_) => &counts.failed,
        };
        PullCounts::count(counter);
        pulled
    }

    async fn pull_from_registry(&self, request: &PullRequest, sink: &Sink) -> Result<PullResult> {
        let reference = Reference::parse(&request.reference)?;
        let named =
            |failure: Failure| failure.of_pull(familiar(&reference.name), &shown(&reference));
        let (_, path) = reference.domain_and_path();
        let mut mirrors = self.trust.mirrors.of(&reference);
        let pulled = loop {
            let (session, top) = self
                .locate(&mut mirrors, &reference, request.auth.as_ref())
                .await
                .map_err(named)?;
            sink.message(tag_or_digest(&reference), format!("Pulling from {path}"))
                .await;
            match self
                .complete(&session, request, &reference, &top, sink)
                .await
            {
                Err(failure) if session.is_mirror => {
                    crate::registry::mirrors::skip(&reference, &failure)
                }
                Ok(pulled) if session.source() == Source::Public => {
                    self.mark_public(&pulled.image).await?;
                    break pulled;
                }
                done => {
                    let pulled = done.map_err(named)?;
                    self.mark_private(&pulled.image).await?;
                    break pulled;
                }
            }
        };
        sink.message("", format!("Digest: {}", pulled.digest)).await;
        let what = if pulled.newer {
            "Downloaded newer image for"
        } else {
            "Image is up to date for"
        };
        sink.message("", format!("Status: {what} {}", pulled.name))
            .await;
        Ok(pulled)
    }

    async fn complete(
        &self,
        session: &Session,
        request: &PullRequest,
        reference: &Reference,
        top: &ManifestResponse,
        sink: &Sink,
    ) -> Result<PullResult, Failure> {
        let image = self.choose(session, request, top).await?;
        let name = shown(reference);
        let pulled = |newer| PullResult {
            image: image.digest.clone(),
            digest: top.digest.clone(),
            name: name.clone(),
            newer,
        };
        let (names, aliases) = names_of(reference, &top.digest);
        if self.knows(&image.digest, &names, &aliases) {
            return Ok(pulled(false));
        }
        let fetched = self.fetch(session, &image, (names, aliases), sink).await?;
        let blobs = self.add_fetched(fetched, Compilation::AtOnce).await?;
        for blob in blobs.iter().skip(1) {
            sink.layer(&short(&blob.digest), "Pull complete").await;
        }
        Ok(pulled(true))
    }

    /// Returns the manifest of one image. Of an index, the entry for the requested platform is
    /// chosen.
    pub(super) async fn choose(
        &self,
        session: &Session,
        request: &PullRequest,
        top: &ManifestResponse,
    ) -> Result<ManifestResponse, Failure> {
        let mut found = top.clone();
        for _ in 0..=MAX_DEPTH {
            if !choose::is_index(&media_type(&found)) {
                return Ok(found);
            }
            let index: ImageIndex = read(&found)?;
            let entry = choose::choose(&index, request.platform.as_ref()).map_err(|known| {
                let asked = request.platform.clone().unwrap_or(Platform {
                    os: "wasi".into(),
                    architecture: "wasm".into(),
                });
                Error::NotThere(format!(
                    "no matching manifest for {}/{} in the manifest list entries ({known})",
                    asked.os, asked.architecture
                ))
            })?;
            found = self
                .downloads
                .manifests
                .current(session, entry.digest().as_ref())
                .await?;
        }
        Err(Error::Invalid(format!(
            "index {}: it leads to indexes more than {MAX_DEPTH} levels deep",
            top.digest
        ))
        .into())
    }
}

/// Reads the platform from a configuration. All Wasm platforms are reported as one.
pub(super) fn platform_of(manifest: &ImageManifest, config: &[u8]) -> Platform {
    let parsed: serde_json::Value = wsw_gojson::from_slice(config).unwrap_or_default();
    let text = |key: &str| {
        wsw_gojson::field(&parsed, key)
            .as_str()
            .unwrap_or_default()
            .to_lowercase()
    };
    let found = Platform {
        os: text("os"),
        architecture: choose::with_variant(&text("architecture"), &text("variant")),
    };
    if is_wasm_image(manifest, &found) {
        Platform {
            os: "wasi".into(),
            architecture: "wasm".into(),
        }
    } else {
        found
    }
}

/// Returns the media type in the document itself, else derives it from the document's fields, else
/// from the response header.
pub(super) fn media_type(fetched: &ManifestResponse) -> String {
    let parsed: serde_json::Value = wsw_gojson::from_slice(&fetched.bytes).unwrap_or_default();
    let own = wsw_gojson::field(&parsed, "mediaType").as_str();
    match own.filter(|own| !own.is_empty()) {
        Some(own) => own.to_owned(),
        None if !wsw_gojson::field(&parsed, "manifests").is_null() => choose::INDEXES
            .first()
            .copied()
            .unwrap_or_default()
            .to_owned(),
        None if fetched.media_type.is_empty() => crate::layout::OCI_MANIFEST.to_owned(),
        None => fetched.media_type.clone(),
    }
}
