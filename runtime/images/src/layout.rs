//! Finds the images of an unpacked archive and their names.
//!
//! Owns: OCI layouts (`index.json`, nested indexes) and `docker save` archives (`manifest.json`,
//! with or without the OCI files). Older archives have no manifests; those are generated here from
//! the configuration and layers.

use crate::choose::{self, MAX_DEPTH};
use crate::staging::{StagedFile, StagingArea};
use oci_spec::image::{Descriptor, ImageIndex, ImageManifest};
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::Read;
use wsw_api::image::Arrival;
use wsw_api::reference::{Reference, familiar};
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::Platform;

pub(crate) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
pub(crate) const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
pub(crate) const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
pub(crate) const OCI_LAYER_GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
/// Annotation with the full name of an image (containerd, docker).
const FULL_NAME: &str = "io.containerd.image.name";
/// The OCI's own annotation. Most tools store only the tag in it.
const REF_NAME: &str = "org.opencontainers.image.ref.name";
/// Images in one archive. `docker save $(docker images -q)` of a build machine has some hundred.
pub(crate) const MAX_IMAGES: usize = 1_000;
/// Layers of an image. overlayfs supports 128, docker 125.
pub(crate) const MAX_LAYERS: usize = 128;
/// Names of one image in an archive.
const MAX_NAMES: usize = 1_000;

/// One image of an archive.
#[derive(Debug)]
pub(crate) struct ArchiveImage {
    pub manifest: StagedFile,
    pub names: Vec<Reference>,
    /// Registry digests in the form `name@sha256:…`.
    pub aliases: Vec<String>,
    pub arrival: Arrival,
}

impl ArchiveImage {
    /// Name of the image in error messages.
    pub(crate) fn title(&self) -> String {
        match self.aliases.first() {
            Some(alias) if self.names.is_empty() => familiar(alias).to_owned(),
            _ => title(&self.names, &self.manifest.digest),
        }
    }
}

fn title(names: &[Reference], digest: &str) -> String {
    names.first().map_or_else(
        || digest.to_owned(),
        |name| familiar(&name.tagged()).to_owned(),
    )
}

/// One entry of `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerSaveEntry {
    config: String,
    repo_tags: Option<Vec<String>>,
    /// Null for an image without layers.
    layers: Option<Vec<String>>,
}

/// Returns all images of an archive.
pub(crate) fn find_images(
    area: &mut StagingArea,
    asked: Option<&Platform>,
) -> Result<Vec<ArchiveImage>> {
    let saved: Vec<DockerSaveEntry> = document(area, "manifest.json")?.unwrap_or_default();
    check_count("manifest.json: images", saved.len(), MAX_IMAGES)?;
    let found = match document::<ImageIndex>(area, "index.json")? {
        Some(index) => from_index(area, &index, &saved, asked)?,
        None if saved.is_empty() => {
            return Err(Error::Invalid(
                "archive: neither index.json (OCI layout) nor manifest.json (docker save) is in it"
                    .into(),
            ));
        }
        None => saved
            .iter()
            .map(|saved| from_saved(area, saved))
            .collect::<Result<_>>()?,
    };
    if found.is_empty() {
        return Err(Error::Invalid("archive: index.json lists no image".into()));
    }
    check_count("index.json: images", found.len(), MAX_IMAGES)?;
    for image in &found {
        check_count(
            &format!("image {}: names", image.title()),
            image.names.len(),
            MAX_NAMES,
        )?;
    }
    Ok(found)
}

/// Enforces the limit of a list. The error names the list.
pub(crate) fn check_count(what: &str, count: usize, max: usize) -> Result<()> {
    if count > max {
        return Err(Error::Invalid(format!(
            "archive: {what}: there are {count}; at most {max} are taken"
        )));
    }
    Ok(())
}

fn document<T: serde::de::DeserializeOwned>(area: &StagingArea, name: &str) -> Result<Option<T>> {
    let Some(staged) = area.named(name)? else {
        return Ok(None);
    };
    parse(&area.json(staged, name)?, name).map(Some)
}

/// Parses a JSON document. The error names it.
pub(crate) fn parse<T: serde::de::DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T> {
    let read = wsw_gojson::from_slice(bytes);
    read.map_err(|error| Error::Invalid(format!("archive: {what}: {error}")))
}

fn from_index(
    area: &StagingArea,
    index: &ImageIndex,
    saved: &[DockerSaveEntry],
    asked: Option<&Platform>,
) -> Result<Vec<ArchiveImage>> {
    let mut tags = BTreeMap::<String, Vec<Reference>>::new();
    for row in saved {
        if let Some(config) = area.named(&row.config)? {
            tags.entry(config.digest.clone())
                .or_default()
                .extend(references(row)?);
        }
    }
    check_count(
        "index.json: manifests",
        index.manifests().len(),
        choose::MAX_ENTRIES,
    )?;
    let mut images = Vec::<ArchiveImage>::new();
    // An image with several names has a descriptor for each. It is examined once.
    let mut known = BTreeMap::<String, usize>::new();
    for descriptor in index.manifests() {
        let mut names = annotated(descriptor)?;
        let manifest = resolve(area, descriptor, &names, asked)?;
        if let Some(found) = known
            .get(&manifest.digest)
            .and_then(|at| images.get_mut(*at))
        {
            found.names.extend(names);
            continue;
        }
        if let Ok(parsed) = parse::<ImageManifest>(&area.json(&manifest, "manifest")?, "manifest") {
            names.extend(
                tags.get(parsed.config().digest().as_ref())
                    .into_iter()
                    .flatten()
                    .cloned(),
            );
        }
        known.insert(manifest.digest.clone(), images.len());
        images.push(ArchiveImage {
            manifest,
            names,
            aliases: Vec::new(),
            arrival: Arrival::Direct,
        });
    }
    for image in &mut images {
        image.names.sort();
        image.names.dedup();
    }
    Ok(images)
}

/// Reads the names in a descriptor's annotations.
fn annotated(descriptor: &Descriptor) -> Result<Vec<Reference>> {
    let annotation = |key: &str| {
        descriptor
            .annotations()
            .as_ref()
            .and_then(|all| all.get(key))
            .map(String::as_str)
    };
    // A bare word in the OCI's annotation is a tag without a name.
    let text = annotation(FULL_NAME)
        .or_else(|| annotation(REF_NAME).filter(|text| text.contains([':', '/'])));
    text.map(|text| name("index.json: annotation", text))
        .into_iter()
        .collect()
}

/// Parses a name with an optional tag. Digests are refused: those of the archive itself count.
fn name(field: &str, text: &str) -> Result<Reference> {
    let wrong = |why: &str| Error::Invalid(format!("archive: {field}: {why}"));
    let reference = Reference::parse(text).map_err(|error| wrong(&error.to_string()))?;
    if reference.digest.is_some() {
        Err(wrong(&format!(
            "invalid tag {text:?}: a name in an archive has no digest"
        )))
    } else {
        Ok(reference)
    }
}

/// Resolves a descriptor to a manifest. Of an index, the entry for the requested platform is
/// chosen.
fn resolve(
    area: &StagingArea,
    descriptor: &Descriptor,
    names: &[Reference],
    asked: Option<&Platform>,
) -> Result<StagedFile> {
    let digest = descriptor.digest().to_string();
    let mut staged = checked(area, descriptor, "manifest")?;
    let mut media = descriptor.media_type().to_string();
    for _ in 0..=MAX_DEPTH {
        if !choose::is_index(&media) {
            return Ok(if staged.digest.starts_with("sha256:") {
                staged
            } else {
                area.by_sha256(staged)
            });
        }
        let index: ImageIndex = parse(&area.json(&staged, "index")?, &format!("index {digest}"))?;
        // `docker save` of one platform keeps the index but omits the blobs of the others.
        let kept = index
            .manifests()
            .iter()
            .filter(|entry| area.blob(entry.digest().as_ref(), "manifest").is_ok())
            .cloned()
            .collect::<Vec<_>>();
        let mut index = index;
        if !kept.is_empty() {
            index.set_manifests(kept);
        }
        let entry = choose::choose(&index, asked).map_err(|known| {
            let asked = asked.map_or("this node".to_owned(), |asked| {
                format!("{}/{}", asked.os, asked.architecture)
            });
            Error::Unsupported(format!(
                "image {} has nothing for {asked}; it is for {known}",
                title(names, &digest)
            ))
        })?;
        staged = checked(area, entry, "manifest")?;
        media = entry.media_type().to_string();
    }
    Err(Error::Invalid(format!(
        "archive: index {digest} leads to indexes more than {MAX_DEPTH} levels deep"
    )))
}

/// Returns the file of a descriptor after checking its size.
pub(crate) fn checked(
    area: &StagingArea,
    descriptor: &Descriptor,
    what: &str,
) -> Result<StagedFile> {
    let digest = descriptor.digest().to_string();
    let staged = area.blob(&digest, what)?;
    if staged.size != descriptor.size() {
        return Err(Error::Invalid(format!(
            "archive: {what} {digest} has {} bytes, its descriptor says {}",
            staged.size,
            descriptor.size()
        )));
    }
    Ok(staged.clone())
}

fn references(saved: &DockerSaveEntry) -> Result<Vec<Reference>> {
    saved
        .repo_tags
        .iter()
        .flatten()
        .map(|tag| name("manifest.json: RepoTags", tag))
        .collect()
}

/// Generates the manifest that older `docker save` archives lack.
fn from_saved(area: &mut StagingArea, saved: &DockerSaveEntry) -> Result<ArchiveImage> {
    let names = saved.layers.as_deref().unwrap_or_default();
    check_count("manifest.json: Layers", names.len(), MAX_LAYERS)?;
    let file = |name: &str| {
        area.named(name)?.cloned().ok_or_else(|| {
            Error::Invalid(format!(
                "archive: {name:?}, named in manifest.json, is missing"
            ))
        })
    };
    let config = file(&saved.config)?;
    let layers = names
        .iter()
        .map(|name| file(name))
        .collect::<Result<Vec<_>>>()?;
    let describe = |media: &str, staged: &StagedFile| serde_json::json!({"mediaType": media, "digest": staged.digest, "size": staged.size});
    let layers = layers
        .iter()
        .map(|layer| {
            Ok(describe(
                if is_gzip(layer)? {
                    OCI_LAYER_GZIP
                } else {
                    OCI_LAYER
                },
                layer,
            ))
        })
        .collect::<Result<Vec<_>>>()?;
    let manifest = serde_json::json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": describe(OCI_CONFIG, &config), "layers": layers});
    Ok(ArchiveImage {
        manifest: area.stage_bytes(manifest.to_string().as_bytes())?,
        names: references(saved)?,
        aliases: Vec::new(),
        arrival: Arrival::Direct,
    })
}

fn is_gzip(staged: &StagedFile) -> Result<bool> {
    Ok(head(staged)?.starts_with(&[0x1f, 0x8b]))
}

/// Reads the first bytes of a file.
pub(crate) fn head(staged: &StagedFile) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = File::open(&staged.path).and_then(|file| file.take(8).read_to_end(&mut bytes));
    read.map(|_| bytes)
        .map_err(|e| Error::io("read an unpacked file", &e))
}

/// Returns an annotation unless it is empty.
pub(crate) fn annotations(found: Option<&HashMap<String, String>>, key: &str) -> Option<String> {
    found
        .and_then(|all| all.get(key))
        .filter(|text| !text.is_empty())
        .cloned()
}
