//! Exports images as one archive: an OCI layout with docker's `manifest.json` and `repositories`,
//! so that both kinds of tools can load it.
//!
//! Owns: the archive's files and their order. All blobs are opened before the first byte is
//! written, so an image that is removed meanwhile is still exported completely.

use super::Images;
use crate::index::Index;
use crate::layout::{MAX_IMAGES, parse};
use crate::staging::MAX_JSON;
use oci_spec::image::ImageManifest;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::{StreamReader, SyncIoBridge};
use wsw_api::reference::{Reference, familiar};
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::Platform;
use wsw_archive::files;

/// Blobs of one archive. Each one is an open file until it is written.
const MAX_BLOBS: usize = 20_000;
/// Buffer between the writing thread and the client.
const PIPE: usize = 256 * 1024;

/// Content of the archive.
struct Plan {
    index: Vec<Value>,
    manifest: Vec<Value>,
    /// Hex digits of the last layer, by repository and tag.
    repositories: BTreeMap<String, BTreeMap<String, String>>,
    /// Each with its size and the date of its image, in seconds.
    blobs: BTreeMap<String, (File, u64, u64)>,
}

impl Images {
    /// Writes images by name or id to a tar archive. A name without a tag selects all its tags.
    pub async fn save(
        &self,
        references: &[String],
        platform: Option<&Platform>,
    ) -> wsw_api::Result<impl AsyncRead + Send + use<>> {
        if references.is_empty() || references.len() > MAX_IMAGES {
            return Err(wsw_api::Error::invalid(format!(
                "names: 1 to {MAX_IMAGES} images can be saved at a time"
            )));
        }
        let index = self.snapshot();
        let mut wanted = BTreeMap::<String, Vec<String>>::new();
        for text in references {
            for (digest, name) in meant(&index, text)? {
                let image = index
                    .image(&digest)
                    .ok_or_else(|| Error::NoSuchImage(text.clone()))?;
                if platform.is_some_and(|asked| !crate::choose::fits(&image.platform, asked)) {
                    let Platform { os, architecture } = &image.platform;
                    return Err(wsw_api::Error::not_found(format!(
                        "image {text} is for {os}/{architecture} only"
                    )));
                }
                wanted.entry(digest).or_default().extend(name);
            }
        }
        self.archive(wanted).await
    }

    /// Writes one image to a tar archive, in which it has these names.
    pub async fn save_as(
        &self,
        digest: &str,
        names: &[String],
    ) -> wsw_api::Result<impl AsyncRead + Send + use<>> {
        if self.snapshot().image(digest).is_none() {
            return Err(wsw_api::Error::unimplemented(
                "an archive of an image for several platforms is not supported; build one for each",
            ));
        }
        self.archive([(digest.to_owned(), names.to_vec())].into())
            .await
    }

    /// `wanted` has the names of each image, by its digest.
    async fn archive(
        &self,
        wanted: BTreeMap<String, Vec<String>>,
    ) -> wsw_api::Result<impl AsyncRead + Send + use<>> {
        let (index, blobs) = (self.snapshot(), self.blobs().clone());
        let plan = files::blocking(move || {
            let mut plan = Plan {
                index: Vec::new(),
                manifest: Vec::new(),
                repositories: BTreeMap::new(),
                blobs: BTreeMap::new(),
            };
            for (digest, names) in wanted {
                let bytes = blobs.read(&digest, MAX_JSON)?;
                let created = index.image(&digest).and_then(|image| image.created);
                let date = created.unwrap_or_default().0 / wsw_api::time::SECOND;
                for blob in index.blobs_of(&digest) {
                    let file = File::open(blobs.path(&blob))
                        .map_err(|e| Error::io(format_args!("read blob {blob}"), &e))?;
                    let size = file
                        .metadata()
                        .map_err(|e| Error::io(format_args!("read blob {blob}"), &e))?
                        .len();
                    plan.blobs.insert(blob, (file, size, date));
                }
                if plan.blobs.len() > MAX_BLOBS {
                    return Err(Error::Invalid(format!(
                        "names: the images have more than {MAX_BLOBS} layers together; save fewer at a time"
                    )));
                }
                plan.image(&digest, &bytes, &names)?;
            }
            Ok(plan)
        });
        let plan = plan.await??;
        let (reader, writer) = tokio::io::duplex(PIPE);
        let bridge = SyncIoBridge::new(writer);
        // Dropping the writer closes the stream. If the client disconnects, the thread exits with a
        // broken pipe.
        let writing = tokio::task::spawn_blocking(move || plan.write(bridge));
        let outcome = async { writing.await?.map(|()| bytes::Bytes::new()) };
        Ok(
            reader.chain(StreamReader::new(Box::pin(futures_util::stream::once(
                outcome,
            )))),
        )
    }
}

/// Returns the images that a text refers to, with the names to export.
fn meant(index: &Index, text: &str) -> Result<Vec<(String, Option<String>)>> {
    if let Ok(reference) = Reference::parse(text)
        && reference.digest.is_none()
    {
        let named = index.names_of(&reference);
        if !named.is_empty() {
            return Ok(named
                .into_iter()
                .map(|(name, digest)| (digest, Some(name)))
                .collect());
        }
    }
    Ok(vec![(index.resolve(text)?, None)])
}

fn path(digest: &str) -> String {
    format!("blobs/{}", digest.replacen(':', "/", 1))
}

impl Plan {
    fn image(&mut self, digest: &str, bytes: &[u8], names: &[String]) -> Result<()> {
        let manifest: ImageManifest = parse(bytes, "manifest")?;
        for part in manifest.layers().iter().chain([manifest.config()]) {
            let stored = self.blobs.get(part.digest().as_ref());
            if let Some((_, size, _)) = stored.filter(|(_, size, _)| *size < part.size()) {
                let why = io::Error::other(format!("it has {size} of {} bytes", part.size()));
                return Err(Error::io(format_args!("read blob {}", part.digest()), &why));
            }
        }
        let media = manifest
            .media_type()
            .as_ref()
            .map_or(crate::layout::OCI_MANIFEST, |media| media.as_ref())
            .to_owned();
        let descriptor = json!({"mediaType": media, "digest": digest, "size": bytes.len()});
        if names.is_empty() {
            self.index.push(descriptor.clone());
        }
        for name in names {
            let reference = Reference::parse(name)?;
            let tag = reference.tag.clone().unwrap_or_default();
            let mut named = descriptor.clone();
            named["annotations"] =
                json!({"io.containerd.image.name": name, "org.opencontainers.image.ref.name": tag});
            self.index.push(named);
            if let Some(last) = manifest.layers().last() {
                let hex = last
                    .digest()
                    .to_string()
                    .trim_start_matches("sha256:")
                    .to_owned();
                self.repositories
                    .entry(familiar(&reference.name).to_owned())
                    .or_default()
                    .insert(tag, hex);
            }
        }
        let tags = (!names.is_empty())
            .then(|| names.iter().map(|name| familiar(name)).collect::<Vec<_>>());
        let layers = manifest
            .layers()
            .iter()
            .map(|layer| path(layer.digest().as_ref()))
            .collect::<Vec<_>>();
        self.manifest.push(json!({"Config": path(manifest.config().digest().as_ref()), "RepoTags": tags, "Layers": layers}));
        Ok(())
    }

    fn write(self, to: impl Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(to);
        for (digest, (file, size, date)) in self.blobs {
            append(&mut archive, &path(&digest), size, date, file)?;
        }
        let index = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": self.index});
        let documents = [
            ("index.json", index),
            ("manifest.json", Value::from(self.manifest)),
            ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
            ("repositories", json!(self.repositories)),
        ];
        for (name, document) in documents {
            let bytes = document.to_string().into_bytes();
            append(&mut archive, name, bytes.len() as u64, 0, bytes.as_slice())?;
        }
        archive.into_inner()?.flush()
    }
}

fn append(
    archive: &mut tar::Builder<impl Write>,
    name: &str,
    size: u64,
    date: u64,
    content: impl io::Read,
) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(0o644);
    header.set_mtime(date);
    archive.append_data(&mut header, name, content)
}
