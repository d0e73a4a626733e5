//! Images from other nodes of the swarm: by digest, before the registry is asked; by a manager's name, if
//! the registry does not have them.
//!
//! Owns: the steps of such a transfer. The daemon provides the connections ([`Peers`]).
//! Invariants: peers are not trusted: each blob is verified by its digest, and sizes are checked
//! against the manifest and the general limits; if no peer has an image, the registry is asked as
//! usual.

use super::Images;
use super::fetch::wants;
use super::offers::CodeAnswer;
use super::origins::{self, Fallback, PeerName, Silent, Unnamed};
use super::peer_blobs::RETRY_DELAY;
use super::pull::{PullRequest, PullResult, platform_of, shown};
use super::sharing::is_vouched_for;
use crate::choose::{self, MAX_DEPTH};
use crate::digest::same_kind;
use crate::layout::{ArchiveImage, OCI_MANIFEST, parse};
use crate::registry::downloads::BlobSpec;
use crate::staging::{MAX_JSON, StagingArea};
use async_trait::async_trait;
use futures_util::future::try_join_all;
use oci_spec::image::{ImageIndex, ImageManifest};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt};
use wsw_api::access::Provenance;
use wsw_api::code::CodeRequest;
use wsw_api::image::{Arrival, ImageDescriptor};
use wsw_api::reference::{Reference, name_and_digest};
use wsw_api::runtime::{Error, Result};
use wsw_api::{NodeId, ServiceId};

/// Failed verifications of one blob before the registry is asked.
pub(super) const MAX_DAMAGED: usize = 4;
/// Attempts to copy an image while a peer does not answer. Each waits a few seconds for it.
const SLOW_PEER_ATTEMPTS: usize = 6;

/// Content of a blob.
pub type BlobReader = Box<dyn AsyncRead + Send + Unpin>;

/// A blob offered by a peer.
pub struct PeerBlob {
    /// Size of the whole blob.
    pub size: u64,
    /// Name of the peer.
    pub from: String,
    pub bytes: BlobReader,
}

/// Other nodes that may have parts of images.
#[async_trait]
pub trait Peers: Send + Sync + 'static {
    /// Opens a blob at an offset, from any peer except those in `avoid`. Returns `None` if no other
    /// peer has it. The error `ResourceBusy` means that peers have it but are busy.
    async fn open(
        &self,
        digest: &str,
        offset: u64,
        avoid: &BTreeSet<String>,
    ) -> io::Result<Option<PeerBlob>>;

    /// Returns the image that other nodes have under a full name with a tag or a digest.
    async fn named(&self, name: &str) -> Option<PeerName>;

    /// The same with the answer of each node, also of workers.
    async fn all_named(&self, name: &str) -> Vec<PeerName> {
        Vec::from_iter(self.named(name).await)
    }

    /// The same without a question to workers, or to the managers that are `down`.
    async fn named_by_managers(
        &self,
        name: &str,
        _down: &[NodeId],
    ) -> Result<Option<PeerName>, Silent> {
        Ok(self.named(name).await)
    }

    /// The same for one node.
    async fn named_at(&self, _node: NodeId, _name: &str) -> Option<PeerName> {
        None
    }

    /// Requests the compiled code of a module from the managers, which are trusted to make it. With
    /// `look` none of them compiles it for this request.
    async fn code(&self, request: &CodeRequest, look: bool) -> io::Result<CodeAnswer>;

    /// True while this node is a manager itself.
    fn is_manager(&self) -> bool;

    /// True if the swarm has stacks with grants, so that a digest alone gives no right to content.
    fn guards_images(&self) -> bool {
        false
    }

    /// True if a manager says that the swarm has no such service.
    async fn is_removed(&self, _service: ServiceId) -> bool {
        false
    }

    /// Returns the same peers, of which this node is always asked.
    fn preferring(&self, _node: NodeId) -> Option<Arc<dyn Peers>> {
        None
    }
}

impl Images {
    /// Copies an image from peers by its digest. Returns `None` if it has no digest or no peer has it.
    pub(super) async fn pull_from_peers(
        &self,
        request: &PullRequest,
    ) -> Result<Option<PullResult>> {
        let reference = Reference::parse(&request.reference)?;
        let (Some(peers), Some(top)) = (self.peers(), &reference.digest) else {
            return Ok(None);
        };
        self.complete_from(&*peers, request, Some(&reference), top, None)
            .await
            .inspect_err(|error| {
                tracing::warn!(image = request.reference, %error, "image transfer from other nodes failed");
            })
    }

    /// The same for an image that the registry did not provide: a slow peer may have its only copy.
    pub(super) async fn pull_from_slow_peers(&self, request: &PullRequest) -> Option<PullResult> {
        for _ in 0..SLOW_PEER_ATTEMPTS {
            match Box::pin(self.pull_from_peers(request)).await {
                Err(Error::Temporary(_)) => tokio::time::sleep(RETRY_DELAY).await,
                copied => return copied.ok().flatten(),
            }
        }
        None
    }

    /// Copies an image that was built in the swarm from peers, of which this node is asked first. It
    /// gets no name. Returns the digest of the image, which for an index is that for this node.
    ///
    /// `image` is a digest or `NAME@DIGEST`. In a swarm that guards its images, an index needs the name.
    pub async fn copy_from(&self, node: NodeId, image: &str) -> wsw_api::Result<String> {
        let (digest, reference) = match name_and_digest(image) {
            (digest, "") => (digest, None),
            (_, digest) => (digest, Some(Reference::parse(image)?)),
        };
        if let Ok(image) = self.of_task(digest) {
            return Ok(image.digest);
        }
        let missing = || Error::NoSuchImage(digest.to_owned());
        let peers = self.peers().ok_or_else(missing)?;
        let peers = peers.preferring(node).unwrap_or(peers);
        let request = PullRequest::default();
        if peers.guards_images() {
            let chosen = Box::pin(manifest(&*peers, &request, digest)).await?;
            let (entry, ..) = chosen.ok_or_else(missing)?;
            let is_allowed = match &reference {
                _ if entry == digest => true,
                Some(reference) => is_vouched_for(&*peers, reference, &entry).await,
                None => false,
            };
            if !is_allowed {
                return Err(missing().into());
            }
        }
        let copied = Box::pin(self.complete_from(&*peers, &request, None, digest, None));
        Ok(copied.await?.ok_or_else(missing)?.image)
    }

    /// The same for a copy that has to outlive its original, so this node can vouch for the copy afterwards.
    pub async fn keep_copy_from(&self, node: NodeId, image: &str) -> wsw_api::Result<String> {
        let digest = Box::pin(self.copy_from(node, image)).await?;
        let reference = Reference::parse(image).ok();
        if let Some(reference) = reference.filter(|it| it.digest.is_some())
            && self.may_have(&reference, &digest).await
        {
            self.remember_repository(digest.clone(), image.to_owned())
                .await?;
        }
        Ok(digest)
    }

    /// Copies an image that a manager has, by its name. The image gets the name on this node, too.
    pub(super) async fn pull_from_peers_by_name(
        &self,
        request: &PullRequest,
        fallback: Fallback,
    ) -> Result<PullResult, Unnamed> {
        let peers = self.peers().filter(|_| fallback != Fallback::None);
        let (Some(peers), Ok(reference)) = (peers, Reference::parse(&request.reference)) else {
            return Err(Unnamed::default());
        };
        let named = origins::resolve(&*peers, &reference).await?;
        let pulled = self
            .complete_from(
                &*peers,
                request,
                Some(&reference),
                &named.digest,
                Some(&named),
            )
            .await;
        let pulled = pulled.unwrap_or_else(|error| {
            tracing::warn!(image = request.reference, %error, "image transfer from other nodes failed");
            None
        });
        pulled.ok_or_else(Unnamed::default)
    }

    /// Returns the image that another manager has under a tag.
    pub async fn named_by_peers(&self, tag: &str) -> Option<PeerName> {
        let (peers, reference) = (self.peers()?, Reference::parse(tag).ok()?);
        origins::resolve(&*peers, &reference).await.ok()
    }

    /// Copies a blob of unknown size to `target`. Returns false if no peer has one of at most
    /// `limit` bytes.
    pub(crate) async fn copy_from_peers(
        &self,
        peers: &dyn Peers,
        digest: &str,
        limit: u64,
        target: &Path,
    ) -> Result<bool> {
        // Complete since an earlier attempt.
        if std::fs::hard_link(self.downloads.path(digest), target).is_ok() {
            return Ok(true);
        }
        let mut avoid = BTreeSet::new();
        while avoid.len() < MAX_DAMAGED {
            let given = match peers.open(digest, 0, &avoid).await {
                Ok(Some(given)) => given,
                Ok(None) => return Ok(false),
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                    return Err(Error::Waiting(format!("blob {digest}: {error}")));
                }
                Err(error) => return Err(Error::Temporary(format!("blob {digest}: {error}"))),
            };
            let want = BlobSpec {
                digest: digest.to_owned(),
                size: given.size,
            };
            drop(given.bytes);
            let fits = want.size <= limit;
            if fits
                && self
                    .downloads
                    .fetch_from(peers, self.blobs(), &want, target)
                    .await
                    .unwrap_or(false)
            {
                return Ok(true);
            }
            // Its size may have been wrong.
            avoid.insert(given.from);
        }
        Ok(false)
    }

    pub(super) async fn complete_from(
        &self,
        peers: &dyn Peers,
        request: &PullRequest,
        reference: Option<&Reference>,
        top: &str,
        named: Option<&PeerName>,
    ) -> Result<Option<PullResult>> {
        let Some((digest, bytes, sender)) = manifest(peers, request, top).await? else {
            return Ok(None);
        };
        // For the chosen image: an index can list any.
        if let Some(reference) = reference.filter(|_| named.is_none() || digest != top)
            && !is_vouched_for(peers, reference, &digest).await
        {
            return Ok(None);
        }
        let manifest: ImageManifest = parse(&bytes, &format!("manifest {digest}"))?;
        let mut area = StagingArea::empty(&self.staging())?;
        let wants = wants(&manifest)?;
        let paths: Vec<PathBuf> = wants.iter().map(|_| area.next_path()).collect();
        let brought = wants
            .iter()
            .zip(&paths)
            .map(|(want, path)| self.downloads.fetch_from(peers, self.blobs(), want, path));
        if try_join_all(brought).await?.contains(&false) {
            return Ok(None);
        }
        for (want, path) in wants.iter().zip(paths) {
            area.adopt(path, want.digest.clone(), want.size);
        }
        let manifest = area.stage_bytes(&bytes)?;
        let alias = reference
            .filter(|_| named.is_none())
            .map(|it| format!("{}@{top}", it.name));
        let image = ArchiveImage {
            manifest,
            names: Vec::new(),
            aliases: alias.into_iter().collect(),
            // Without a name it is the result of a build on another node, or part of a list.
            arrival: reference.map_or(Arrival::Direct, |_| Arrival::Copied),
        };
        self.publish(area, vec![image], Provenance::Private, None)
            .await?;
        let from = named.map_or(sender, |named| named.from.clone());
        let name = named.and(reference).map(Reference::tagged);
        let names = Vec::from_iter(name.clone());
        let id = digest.clone();
        self.keep(move |index| index.set_origin(&id, from, name))
            .await?;
        if digest != top
            && let Some((list, _)) = document(peers, top).await?
        {
            // Further nodes find their images by it, also when the node that has built them is gone.
            self.keep_list(list, vec![digest.clone()], names).await?;
        }
        self.downloads.forget(wants.iter().map(|want| &want.digest));
        let image = reference.map_or(top, |_| &request.reference);
        tracing::info!(image, "image copied from another node");
        Ok(Some(PullResult {
            image: digest,
            digest: top.to_owned(),
            name: reference.map(shown).unwrap_or_default(),
            newer: true,
        }))
    }
}

/// Describes an image or a platform index of other nodes.
pub(super) async fn describe(peers: &dyn Peers, digest: String) -> Option<ImageDescriptor> {
    let (bytes, _) = document(peers, &digest).await.ok()??;
    if let Some(list) = super::lists::describe(digest.clone(), &bytes) {
        return Some(list);
    }
    let manifest: ImageManifest = parse(&bytes, "manifest").ok()?;
    let (config, _) = document(peers, manifest.config().digest().as_ref())
        .await
        .ok()??;
    let media_type = manifest
        .media_type()
        .as_ref()
        .map_or(OCI_MANIFEST, |media| media.as_ref())
        .to_owned();
    Some(ImageDescriptor {
        media_type,
        digest,
        size: bytes.len() as u64,
        platforms: vec![platform_of(&manifest, &config)],
    })
}

/// Returns the verified manifest of one image. Of an index, the entry for the requested platform is
/// chosen.
async fn manifest(
    peers: &dyn Peers,
    request: &PullRequest,
    top: &str,
) -> Result<Option<(String, Vec<u8>, String)>> {
    let mut digest = top.to_owned();
    for _ in 0..=MAX_DEPTH {
        let Some((bytes, sender)) = document(peers, &digest).await? else {
            return Ok(None);
        };
        let document: serde_json::Value = parse(&bytes, &format!("manifest {digest}"))?;
        let media_type = document.get("mediaType").and_then(|value| value.as_str());
        let is_index = media_type.map_or(document.get("manifests").is_some(), choose::is_index);
        if !is_index {
            return Ok(Some((digest, bytes, sender)));
        }
        let index: ImageIndex = parse(&bytes, &format!("index {digest}"))?;
        let entry = choose::choose(&index, request.platform.as_ref())
            .map_err(|known| Error::NotThere(format!("no manifest fits here ({known})")))?;
        digest = entry.digest().to_string();
    }
    Err(Error::Invalid(format!(
        "index {top}: it leads to indexes more than {MAX_DEPTH} levels deep"
    )))
}

/// Reads a whole document and verifies it. Returns it with the peer that sent it.
pub(super) async fn document(peers: &dyn Peers, digest: &str) -> Result<Option<(Vec<u8>, String)>> {
    let unreadable = |error: io::Error| Error::Temporary(format!("manifest {digest}: {error}"));
    let mut avoid = BTreeSet::new();
    while avoid.len() < MAX_DAMAGED {
        let Some(PeerBlob {
            size,
            from,
            bytes: reader,
        }) = peers.open(digest, 0, &avoid).await.map_err(unreadable)?
        else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        let read = reader
            .take(size.min(MAX_JSON))
            .read_to_end(&mut bytes)
            .await;
        match read.map(|_| same_kind(digest, &bytes)) {
            Ok(found) if found == digest => return Ok(Some((bytes, from))),
            Ok(found) => tracing::warn!(
                peer = from,
                manifest = digest,
                found,
                "peer returned a manifest with the wrong digest"
            ),
            Err(error) => {
                tracing::debug!(peer = from, manifest = digest, %error, "peer interrupted a transfer")
            }
        }
        avoid.insert(from);
    }
    Err(Error::Invalid(format!(
        "manifest {digest}: what came from other nodes is not what its digest says"
    )))
}
