//! Images in a backup of the swarm: a directory with their blobs, each named by its digest, and a
//! `DIGEST.json` for each image with its [`Rights`].
//!
//! Invariant: an image comes back with the digest that services name, also one for several platforms. It is
//! verified like one from another node.

use super::Images;
use super::fetch::wants;
use super::offers::CodeAnswer;
use super::origins::PeerName;
use super::peers::{PeerBlob, Peers};
use super::pull::PullRequest;
use crate::layout::parse;
use crate::staging::MAX_JSON;
use async_trait::async_trait;
use oci_spec::image::{ImageIndex, ImageManifest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::AsyncSeekExt;
use wsw_api::access::{Name, Provenance};
use wsw_api::code::CodeRequest;
use wsw_api::reference::{self, Reference};
use wsw_api::registry::RegistryAuth;
use wsw_api::runtime::{Error, Result};

/// Longest wait for a registry. The image of a slow one is saved.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Name of the directory among the peers.
const SOURCE: &str = "a backup";

/// What decides who may use an image, to which only managers contribute, and what its tag means.
#[derive(Serialize, Deserialize)]
struct Rights {
    provenance: Provenance,
    builders: BTreeSet<String>,
    /// A registry has given it to a node, so its tag follows that registry.
    #[serde(default)]
    is_pulled: bool,
    /// Full names that meant it on the managers.
    #[serde(default)]
    tags: BTreeSet<String>,
}

struct Directory<'a>(&'a Path);

impl Directory<'_> {
    /// None for a text that is no digest, which could lead out of the directory.
    fn path(&self, digest: &str) -> Option<PathBuf> {
        reference::is_digest(digest).then(|| self.0.join(digest.replace(':', "-")))
    }

    /// No blob can have this name.
    fn rights(&self, digest: &str) -> PathBuf {
        self.path(digest).unwrap_or_default().with_extension("json")
    }

    /// None in a backup of version 0.4.0.
    async fn read_rights(&self, digest: &str) -> Result<Option<Rights>> {
        match tokio::fs::read(self.rights(digest)).await {
            Ok(bytes) => Ok(Some(parse(&bytes, "rights of the image")?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("read who may use an image", &error)),
        }
    }

    async fn read(&self, digest: &str) -> Result<Vec<u8>> {
        let path = self.path(digest).unwrap_or_default();
        let read = tokio::fs::read(path).await;
        read.map_err(|error| Error::io(format_args!("read blob {digest}"), &error))
    }
}

/// Returns the digests in a platform index; none for another document.
fn entries(document: &[u8]) -> Option<Vec<String>> {
    let index: ImageIndex = parse(document, "index").ok()?;
    Some(
        index
            .manifests()
            .iter()
            .map(|it| it.digest().to_string())
            .collect(),
    )
}

fn is_of_registry(provenance: Provenance) -> bool {
    matches!(provenance, Provenance::Public | Provenance::Private)
}

impl Images {
    /// True if the image of a service can be pulled again.
    pub async fn is_at_registry(&self, image: &str, auth: Option<&RegistryAuth>) -> bool {
        // An image that was pulled and then tagged is in another repository.
        let is_of_repository = |alias: &String| Name::of_image(alias) == Name::of_image(image);
        match (self.of_task(image), self.copied_from(image).as_deref()) {
            (Ok(here), _) if here.is_pulled() && here.repo_digests.iter().any(is_of_repository) => {
                true
            }
            (Ok(here), None | Some(SOURCE)) if here.is_local() => false,
            _ => matches!(
                tokio::time::timeout(REGISTRY_TIMEOUT, self.look(image, auth)).await,
                Ok(Ok(_))
            ),
        }
    }

    /// Puts the blobs of a service's image into a directory, from this node or from others. Returns its
    /// digest; none if no node has it.
    pub async fn export(&self, image: &str, to: &Path) -> Result<Option<String>> {
        let (to, reference) = (Directory(to), Reference::parse(image)?);
        let here =
            || (self.snapshot().list_of(image)).or_else(|| Some(self.of_task(image).ok()?.digest));
        let top = match reference.digest.clone().or_else(here) {
            Some(top) => top,
            None if let Some(found) = self.named_by_peers(image).await => found.digest,
            None => return Ok(None),
        };
        if !self.put(&top, MAX_JSON, &to).await? {
            return Ok(None);
        }
        let mut has_any = false;
        for digest in entries(&to.read(&top).await?).unwrap_or_else(|| vec![top.clone()]) {
            let is_saved = self.put_image(&digest, &to).await?;
            // A restore would give the name to any entry that it finds in the directory.
            let is_checked = is_saved && (reference.digest.is_some() || digest != top);
            if is_checked && !self.may_have(&reference, &digest).await {
                return Ok(None);
            }
            has_any |= is_saved;
        }
        if has_any {
            self.put_rights(&reference, &top, &to).await?;
        }
        Ok(has_any.then_some(top))
    }

    async fn put_rights(&self, reference: &Reference, top: &str, to: &Directory<'_>) -> Result<()> {
        let (index, here) = (self.snapshot(), self.of_task(top).ok());
        let provenance = match here.as_ref().map(|it| index.provenance(&it.digest)) {
            // Another manager may have the original.
            None | Some(Provenance::Swarm) => self.provenance_at_peers(reference).await,
            known => known,
        };
        let is_pulled = match (&here, provenance) {
            (Some(here), _) if here.is_pulled() => true,
            (Some(here), _) if here.is_own() => false,
            (_, Some(known)) => is_of_registry(known),
            (_, None) => self.is_pulled_at_peers(reference, top).await,
        };
        // Services can name one image in several ways.
        let mut tags = (to.read_rights(top).await?.map(|it| it.tags)).unwrap_or_default();
        let meant = match self.named(&reference.tagged()) {
            Some((digest, _)) => Some(digest),
            None => self.named_at_peers(reference).await.map(|it| it.digest),
        };
        tags.extend(meant.filter(|it| it == top).map(|_| reference.tagged()));
        let rights = Rights {
            is_pulled,
            tags,
            provenance: provenance.unwrap_or(Provenance::Swarm),
            builders: (here.map(|it| index.builders(&it.digest))).unwrap_or_default(),
        };
        let written = match serde_json::to_vec(&rights) {
            Ok(bytes) => tokio::fs::write(to.rights(top), bytes).await,
            Err(error) => Err(error.into()),
        };
        written.map_err(|error| Error::io("save who may use an image", &error))
    }

    /// True if another node has pulled an image. A worker's word is enough: it opens the image to nobody, and the tag
    /// then means what it would mean without the image.
    async fn is_pulled_at_peers(&self, reference: &Reference, top: &str) -> bool {
        let Some(peers) = self.peers() else {
            return false;
        };
        let all = peers
            .all_named(&format!("{}@{top}", reference.tagged()))
            .await;
        all.iter()
            .any(|it| it.digest == top && !it.is_own && is_of_registry(it.provenance))
    }

    /// Returns false if a part is missing. The directory then lacks its manifest.
    async fn put_image(&self, digest: &str, to: &Directory<'_>) -> Result<bool> {
        if !self.put(digest, MAX_JSON, to).await? {
            return Ok(false);
        }
        let manifest: ImageManifest = parse(&to.read(digest).await?, "manifest")?;
        for blob in wants(&manifest)? {
            if !self.put(&blob.digest, blob.size, to).await? {
                let removed = std::fs::remove_file(to.path(digest).unwrap_or_default());
                return removed
                    .map(|()| false)
                    .map_err(|error| Error::io("remove a blob", &error));
            }
        }
        Ok(true)
    }

    async fn put(&self, digest: &str, limit: u64, to: &Directory<'_>) -> Result<bool> {
        let Some(target) = to.path(digest) else {
            return Ok(false);
        };
        let own = self.blobs().path(digest);
        // The directory may be on another file system.
        let is_there = target.exists()
            || std::fs::hard_link(&own, &target).is_ok()
            || (own.exists() && tokio::fs::copy(&own, &target).await.is_ok());
        match self.peers().filter(|_| !is_there) {
            Some(peers) => self.copy_from_peers(&*peers, digest, limit, &target).await,
            None => Ok(is_there),
        }
    }

    /// Takes an image from such a directory, for all platforms that it has there. Returns true if its tag is known to
    /// have meant it.
    pub async fn import(&self, image: &str, top: &str, from: &Path) -> Result<bool> {
        Box::pin(self.take_blobs(image, top, from)).await?;
        let (rights, reference) = (
            Directory(from).read_rights(top).await?,
            Reference::parse(image)?,
        );
        let has_tag = (rights.as_ref()).is_some_and(|it| it.tags.contains(&reference.tagged()));
        let is_pulled = rights.as_ref().is_some_and(|it| it.is_pulled);
        let pulled_as = is_pulled.then(|| format!("{}@{top}", reference.name));

        let digest = self.of_task(top)?.digest;
        let restored = self.change(move |index| {
            index.set_provenance_of_copy(&digest, rights.as_ref().map(|it| it.provenance));
            index.set_restored(&digest, pulled_as);
            for stack in rights.into_iter().flat_map(|it| it.builders) {
                index.add_builder(&digest, stack);
            }
            Ok(has_tag)
        });
        restored.await
    }

    async fn take_blobs(&self, image: &str, top: &str, from: &Path) -> Result<()> {
        let (source, reference) = (Source(from.to_owned()), Reference::parse(image)?);
        let (from, request) = (Directory(from), PullRequest::default());
        let named = reference.digest.is_none().then(|| PeerName {
            digest: top.to_owned(),
            from: SOURCE.into(),
            is_of_manager: true,
            ..PeerName::default()
        });
        let own = self.complete_from(&source, &request, Some(&reference), top, named.as_ref());
        let (own, document) = (own.await, from.read(top).await?);
        let missing = || Error::NoSuchImage(image.to_owned());
        let Some(entries) = entries(&document) else {
            return own?.map(drop).ok_or_else(missing);
        };
        let mut images = Vec::from_iter(own.ok().flatten().map(|it| it.image));
        for digest in entries {
            if !images.contains(&digest) {
                let other = self.complete_from(&source, &request, None, &digest, None);
                images.extend(other.await?.map(|it| it.image));
            }
        }
        // The list may have no image for this node, which would have got the name.
        let first = images.first().ok_or_else(missing)?.clone();
        self.remember_repository(first, image.to_owned()).await?;
        let names = named.map(|_| reference.tagged());
        self.keep_list(document, images, Vec::from_iter(names))
            .await
            .map(drop)
    }
}

/// The directory as the only peer.
struct Source(PathBuf);

#[async_trait]
impl Peers for Source {
    async fn open(
        &self,
        digest: &str,
        offset: u64,
        avoid: &BTreeSet<String>,
    ) -> io::Result<Option<PeerBlob>> {
        let path = Directory(&self.0).path(digest);
        let Some(path) = path.filter(|path| avoid.is_empty() && path.is_file()) else {
            return Ok(None);
        };
        let mut file = tokio::fs::File::open(path).await?;
        file.seek(SeekFrom::Start(offset)).await?;
        Ok(Some(PeerBlob {
            size: file.metadata().await?.len(),
            from: SOURCE.into(),
            bytes: Box::new(file),
        }))
    }

    async fn named(&self, _: &str) -> Option<PeerName> {
        None
    }

    async fn code(&self, _: &CodeRequest, _: bool) -> io::Result<CodeAnswer> {
        Ok(CodeAnswer::Missing)
    }

    fn is_manager(&self) -> bool {
        true
    }
}
