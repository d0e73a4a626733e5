//! Images that are made on this node: of layers that a container or a build wrote, or of an imported
//! archive.
//!
//! Owns: new layers on their way into the store, and the manifest of a new image.
//! Invariants: a layer is in the store before an image or a build refers to it; a new image is added
//! like a loaded one, completely or not at all.
//! Never: decides what a configuration contains.

use super::Images;
use crate::decompress::buffered;
use crate::index::held::diff_ids;
use crate::layers::pack::{Layer, LayerBlob, pack, unwritten};
use crate::layers::unpack::relative;
use crate::layers::written::WrittenDirectory;
use crate::layout::{
    ArchiveImage, MAX_LAYERS, OCI_CONFIG, OCI_LAYER, OCI_LAYER_GZIP, OCI_MANIFEST, parse,
};
use crate::notes::Note;
use crate::staging::{StagedFile, StagingArea};
use oci_spec::image::ImageManifest;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;
use wsw_api::access::Provenance;
use wsw_api::image::{Arrival, Image};
use wsw_api::reference::Reference;
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;
use wsw_archive::{Compression, Decompressor, MAX_LAYER_ENTRIES, TarReader};

const OCI_LAYER_ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
/// Archives of whole systems are also published with bzip2 and xz.
const IMPORTS: Decompressor = Decompressor::All {
    xz_memory_kib: 128 << 10,
};

/// Image to be made.
#[derive(Debug, Clone, Default)]
pub struct NewImage {
    /// Configuration in the OCI's format. Its `rootfs` is set here.
    pub config: Value,
    /// All layers, the lowest first.
    pub layers: Vec<Layer>,
    /// Names with tags; the images that have them lose them.
    pub names: Vec<String>,
    /// Stack that the names are for.
    pub stack: Option<String>,
}

/// Layer that is not in the store yet. Dropping it deletes its file.
#[derive(Debug)]
pub struct NewLayer {
    area: StagingArea,
    path: PathBuf,
    pub layer: Layer,
}

impl Images {
    /// Returns the layers of an image, the lowest first.
    pub async fn layers_of(&self, image: &Image) -> wsw_api::Result<Vec<Layer>> {
        let (blobs, image) = (self.blobs().clone(), image.clone());
        let layers = files::blocking(move || {
            let pairs = image.layers.iter().zip(&image.diff_ids);
            let layer = |(digest, diff_id): (&String, &String)| {
                let status = std::fs::metadata(blobs.path(digest));
                Ok::<_, Error>(Layer {
                    digest: digest.clone(),
                    size: status
                        .map_err(|error| Error::io(format_args!("read blob {digest}"), &error))?
                        .len(),
                    diff_id: diff_id.clone(),
                })
            };
            pairs.map(layer).collect::<Result<Vec<_>>>()
        });
        Ok(layers.await??)
    }

    /// Reads the configuration of an image.
    pub async fn configuration(&self, image: &Image) -> wsw_api::Result<Value> {
        let manifest: ImageManifest = parse(&self.blob(&image.digest).await?, "manifest")?;
        let config = self.blob(manifest.config().digest().as_ref()).await?;
        Ok(parse(&config, "configuration")?)
    }

    /// Returns the unpacked directories of these layers, the lowest first, for the mount of an overlay.
    /// Missing ones are unpacked.
    pub async fn layer_directories(&self, layers: &[Layer]) -> wsw_api::Result<Vec<PathBuf>> {
        let digests: Vec<String> = layers.iter().map(|layer| layer.digest.clone()).collect();
        let ids = diff_ids(layers);
        let directories = self
            .with_snapshots(move |snapshots, blobs| snapshots.ensure_layers(blobs, &digests, &ids));
        Ok(directories.await??)
    }

    /// Makes a layer of what an overlay's writable directory changes in the layers `parent`. Returns
    /// none if it changes nothing.
    pub async fn pack_layer(
        &self,
        parent: &[Layer],
        directory: WrittenDirectory,
    ) -> wsw_api::Result<Option<NewLayer>> {
        let mut below = self.layer_directories(parent).await?;
        below.reverse();
        let staging = self.staging();
        let packed = files::blocking(move || {
            let area = StagingArea::empty(&staging)?;
            let path = area.next_path();
            let layer = pack(&directory, &below, &path)?;
            Ok::<_, Error>(layer.map(|layer| NewLayer { area, path, layer }))
        });
        Ok(packed.await??)
    }

    /// Adds the layer of a writable directory to `parent`, and returns them all. They are kept under
    /// `key` until [`Self::release_layers`], whatever images are removed.
    ///
    /// The directory is taken over as the unpacked layer, so nothing may be mounted on it any more. It
    /// stays where it is if it changes nothing or is on another file system than the images.
    pub async fn add_layer(
        &self,
        key: &str,
        parent: &[Layer],
        directory: WrittenDirectory,
    ) -> wsw_api::Result<Vec<Layer>> {
        let written = directory.path.clone();
        let new = self.pack_layer(parent, directory).await?;
        let mut layers = parent.to_vec();
        let Some(new) = new else {
            self.hold_layers(key, layers.clone()).await?;
            return Ok(layers);
        };
        layers.push(new.layer.clone());
        self.hold_new(key, layers.clone(), new).await?;
        let ids = diff_ids(&layers);
        let adopted = self.with_snapshots(move |snapshots, _| snapshots.adopt(&ids, &written));
        if let Err(error) = adopted.await? {
            tracing::debug!(%error, "new layer will be unpacked when it is needed");
        }
        Ok(layers)
    }

    /// Stores a new layer, and keeps it with those below it under a key.
    pub(super) async fn hold_new(
        &self,
        key: &str,
        layers: Vec<Layer>,
        new: NewLayer,
    ) -> Result<()> {
        let (key, blobs) = (key.to_owned(), self.blobs().clone());
        self.keep(move |index| {
            let NewLayer { area, path, layer } = new;
            Note::DiffId.write(&path, &layer.diff_id);
            blobs
                .take(&[(layer.digest, path)])
                .map_err(|error| Error::io("keep a new layer", &error))?;
            drop(area);
            index.held.add(key, layers);
            Ok(())
        })
        .await
    }

    /// Keeps layers of this node under a key, whatever images are removed.
    pub async fn hold_layers(&self, key: &str, layers: Vec<Layer>) -> wsw_api::Result<()> {
        let (key, blobs) = (key.to_owned(), self.blobs().clone());
        let held = self.keep(move |index| {
            let is_missing = |layer: &&Layer| !blobs.path(&layer.digest).exists();
            if let Some(layer) = layers.iter().find(is_missing) {
                return Err(Error::Conflict(format!(
                    "layer {} was removed from this node",
                    layer.digest
                )));
            }
            index.held.add(key, layers);
            Ok(())
        });
        Ok(held.await?)
    }

    /// Returns the layers that are kept under a key.
    pub fn held_layers(&self, key: &str) -> Option<Vec<Layer>> {
        self.snapshot().held.get(key).cloned()
    }

    /// Returns the keys of all kept layers.
    pub fn held_keys(&self) -> Vec<String> {
        self.snapshot().held.keys().cloned().collect()
    }

    /// Releases layers that were kept, and deletes those that no image has.
    pub async fn release_layers(&self, keys: Vec<String>) -> wsw_api::Result<()> {
        let released = self.change(move |index| {
            keys.iter().for_each(|key| index.held.remove(key));
            Ok(())
        });
        Ok(released.await?)
    }

    /// Reads an archive with the files of a whole system as a layer. It may be compressed with gzip,
    /// bzip2, xz or zstd.
    pub async fn import_layer(
        &self,
        archive: impl AsyncRead + Send + Unpin + 'static,
    ) -> wsw_api::Result<NewLayer> {
        let slot = self.loads.acquire().await;
        let _slot = slot.map_err(|_| Error::Temporary("the image store is closed".into()))?;
        let (bridge, staging) = (SyncIoBridge::new(archive), self.staging());
        let imported = files::blocking(move || {
            let area = StagingArea::empty(&staging)?;
            let path = area.next_path();
            let archive = IMPORTS.open(bridge).map_err(crate::archive::unreadable)?;
            let layer = import(buffered(archive), &path)?;
            Ok::<_, Error>(NewLayer { area, path, layer })
        });
        Ok(imported.await??)
    }

    /// Adds an image of layers that are in the store. Returns its digest.
    pub async fn assemble(&self, image: NewImage) -> wsw_api::Result<String> {
        Ok(self.finish(None, image).await?)
    }

    /// Adds an image whose topmost layer is new. Returns its digest.
    pub async fn assemble_with(
        &self,
        new: Option<NewLayer>,
        mut image: NewImage,
    ) -> wsw_api::Result<String> {
        image.layers.extend(new.iter().map(|new| new.layer.clone()));
        Ok(self.finish(new, image).await?)
    }

    async fn finish(&self, new: Option<NewLayer>, image: NewImage) -> Result<String> {
        let name = |name: &String| match Reference::parse_new(name)? {
            name if name.digest.is_some() => {
                Err(Error::Invalid("cannot import digest reference".into()))
            }
            name => Ok(name),
        };
        let names = image.names.iter().map(name).collect::<Result<Vec<_>>>()?;
        if image.layers.len() > MAX_LAYERS {
            return Err(Error::Invalid(format!(
                "max depth exceeded: an image has at most {MAX_LAYERS} layers"
            )));
        }
        let stack = image.stack.clone();
        let (blobs, staging) = (self.blobs().clone(), self.staging());
        let staged = files::blocking(move || {
            let mut area = match new {
                Some(NewLayer {
                    mut area,
                    path,
                    layer,
                }) => {
                    area.adopt(path, layer.digest, layer.size);
                    area
                }
                None => StagingArea::empty(&staging)?,
            };
            for layer in &image.layers {
                if area.blob(&layer.digest, "layer").is_ok() {
                    continue;
                }
                let path = area.next_path();
                std::fs::hard_link(blobs.path(&layer.digest), &path).map_err(|error| {
                    Error::io(format_args!("use layer {}", layer.digest), &error)
                })?;
                area.adopt(path, layer.digest.clone(), layer.size);
            }
            let manifest = documents(&mut area, image.config, &image.layers)?;
            Ok::<_, Error>((area, manifest))
        });
        let (area, manifest) = staged.await??;
        let digest = manifest.digest.clone();
        let found = ArchiveImage {
            manifest,
            names,
            aliases: Vec::new(),
            arrival: Arrival::Direct,
        };
        // It has the files of a build or a container, so it is not for every stack, as a loaded image is.
        let published = self.publish(area, vec![found], Provenance::Swarm, stack.as_deref());
        published.await?;
        Ok(digest)
    }
}

/// Stages the configuration and the manifest of a new image. Returns the manifest.
fn documents(area: &mut StagingArea, mut config: Value, layers: &[Layer]) -> Result<StagedFile> {
    let Some(fields) = config.as_object_mut() else {
        return Err(Error::Invalid("configuration: it is not an object".into()));
    };
    fields.insert(
        "rootfs".into(),
        json!({"type": "layers", "diff_ids": diff_ids(layers)}),
    );
    let config = area.stage_bytes(config.to_string().as_bytes())?;
    let mut descriptors = Vec::new();
    for layer in layers {
        let media = media_type(&area.blob(&layer.digest, "layer")?.path)
            .map_err(|error| Error::io(format_args!("read layer {}", layer.digest), &error))?;
        descriptors.push(json!({"mediaType": media, "digest": layer.digest, "size": layer.size}));
    }
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": OCI_MANIFEST,
        "config": {"mediaType": OCI_CONFIG, "digest": config.digest, "size": config.size},
        "layers": descriptors,
    });
    area.stage_bytes(manifest.to_string().as_bytes())
}

/// Media type of a layer by its compression. Layers of older images have types of their own, which
/// mean the same.
fn media_type(path: &Path) -> io::Result<&'static str> {
    let mut head = Vec::new();
    File::open(path)?
        .take(Compression::MAGIC_BYTES)
        .read_to_end(&mut head)?;
    Ok(match Compression::detect(&head) {
        Some(Compression::Gzip) => OCI_LAYER_GZIP,
        Some(Compression::Zstd) => OCI_LAYER_ZSTD,
        _ => OCI_LAYER,
    })
}

/// Stores an uncompressed archive as a layer, after a check of all its entries.
fn import(archive: impl Read, path: &Path) -> Result<Layer> {
    let mut copy = CopyingReader {
        from: archive,
        to: LayerBlob::create(path)?,
        failed: None,
    };
    let checked = check(&mut copy);
    // A full disk is not the archive's fault.
    if let Some(error) = copy.failed {
        return Err(unwritten(&error));
    }
    checked?;
    copy.to.finish()
}

fn check(archive: &mut impl Read) -> Result<()> {
    let mut entries = TarReader::new(&mut *archive, MAX_LAYER_ENTRIES);
    let mut is_empty = true;
    while let Some(entry) = entries.next_entry()? {
        relative(&entry.name)?;
        is_empty = false;
    }
    if is_empty {
        return Err(Error::Invalid(
            "archive: it holds no files; want a tar of a root file system".into(),
        ));
    }
    // The layer's digest includes the bytes after the archive's end.
    io::copy(archive, &mut io::sink()).map_err(crate::archive::unreadable)?;
    Ok(())
}

/// Reader that also writes what it reads.
struct CopyingReader<R> {
    from: R,
    to: LayerBlob,
    failed: Option<io::Error>,
}

impl<R: Read> Read for CopyingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(buffer)?;
        let bytes = buffer.get(..read).unwrap_or_default();
        if let Err(error) = self.to.write_all(bytes) {
            let copy = io::Error::new(error.kind(), error.to_string());
            self.failed = Some(error);
            return Err(copy);
        }
        Ok(read)
    }
}
