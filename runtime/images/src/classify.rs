//! Classifies a manifest: a Wasm image in one of the known formats, or an image of another
//! platform.
//!
//! Formats (names as in wasm-to-oci, wkg, runwasi, buildx): the CNCF artifact and its older forms
//! store the module as a layer; images "from scratch" store it as a file in a tar layer. The checks
//! are, in this order: media type of the configuration, its architecture, media types of the
//! layers, annotations, and finally the first bytes of the module. Images of other platforms are
//! stored as they are.

use crate::layout::{
    ArchiveImage, DOCKER_MANIFEST, MAX_LAYERS, OCI_MANIFEST, annotations, check_count, checked,
    head, parse,
};
use crate::limits::{ImageSize, MAX_LAYER};
use crate::module_search;
use crate::staging::{StagedFile, StagingArea};
use oci_spec::image::{Descriptor, ImageManifest};
use serde::Deserialize;
use std::collections::BTreeMap;
use time::format_description::well_known::Rfc3339;
use wsw_api::Time;
use wsw_api::health::HealthConfig;
use wsw_api::image::Image;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::Platform;

/// The CNCF Wasm artifact, which has exactly one layer.
const ARTIFACT_CONFIG: &str = "application/vnd.wasm.config.v0+json";
/// Configuration type of wasm-to-oci and krustlet.
const LEGACY_CONFIG: &str = "application/vnd.wasm.config.v1+json";
/// Beginning of both types.
const CONFIGS: &str = "application/vnd.wasm.config.";
/// Media types of layers that are the module itself.
const MODULE_LAYERS: [&str; 4] = [
    "application/wasm",
    "application/vnd.bytecodealliance.wasm.component.layer.v0+wasm",
    "application/vnd.wasm.content.layer.v1+wasm",
    "application/vnd.module.wasm.content.layer.v1+wasm",
];
const SPIN: &str = "application/vnd.fermyon.spin.";
const TITLE: &str = "org.opencontainers.image.title";
/// Annotations that mark a Wasm image whose platform says otherwise (crun).
const COMPAT: [(&str, &[&str]); 2] = [
    ("module.wasm.image/variant", &["compat", "compat-smart"]),
    ("run.oci.handler", &["wasm", "wasm-smart"]),
];
/// Entry point of a module without a name.
const DEFAULT_NAME: &str = "app.wasm";
/// Largest module. Compiling one of 13 MB takes half a GB of memory.
pub(crate) const MAX_MODULE: u64 = 256 << 20;

/// An image with the files it consists of.
#[derive(Debug)]
pub(crate) struct ClassifiedImage {
    /// Complete except for `wasm_kind`, which the compiler determines.
    pub image: Image,
    /// `None` for an image that is not Wasm.
    pub module: Option<StagedFile>,
    /// Manifest, configuration, layers and module.
    pub blobs: Vec<StagedFile>,
}

/// Classifies all images of an archive.
pub(crate) fn classify_all(
    mut area: StagingArea,
    found: Vec<ArchiveImage>,
) -> Result<(StagingArea, Vec<(ArchiveImage, ClassifiedImage)>)> {
    let images = found
        .into_iter()
        .map(|found| classify(&mut area, &found).map(|classified| (found, classified)))
        .collect::<Result<_>>()?;
    Ok((area, images))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    architecture: Option<String>,
    variant: Option<String>,
    os: Option<String>,
    created: Option<String>,
    author: Option<String>,
    comment: Option<String>,
    docker_version: Option<String>,
    config: Option<Process>,
    rootfs: Option<RootFs>,
    history: Option<Vec<Step>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Step {
    comment: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RootFs {
    diff_ids: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Process {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    working_dir: Option<String>,
    user: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    stop_signal: Option<String>,
    volumes: Option<BTreeMap<String, serde_json::Value>>,
    exposed_ports: Option<BTreeMap<String, serde_json::Value>>,
    on_build: Option<Vec<String>>,
    healthcheck: Option<Healthcheck>,
    shell: Option<Vec<String>>,
}

/// Durations in nanoseconds. Negative values are ignored.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Healthcheck {
    test: Option<Vec<String>>,
    interval: i64,
    timeout: i64,
    start_period: i64,
    start_interval: i64,
    retries: i64,
}

impl From<Healthcheck> for HealthConfig {
    fn from(found: Healthcheck) -> Self {
        let nanos = |value: i64| u64::try_from(value).unwrap_or_default();
        Self {
            test: found.test.unwrap_or_default(),
            interval: nanos(found.interval),
            timeout: nanos(found.timeout),
            start_period: nanos(found.start_period),
            start_interval: nanos(found.start_interval),
            retries: u32::try_from(found.retries).unwrap_or_default(),
        }
    }
}

/// Classifies one image of an archive or a pull.
pub(crate) fn classify(area: &mut StagingArea, found: &ArchiveImage) -> Result<ClassifiedImage> {
    let title = found.title();
    let (manifest, config, staged) = documents(area, found)?;
    let process = config.config.unwrap_or_default();
    let last_comment = config
        .history
        .unwrap_or_default()
        .pop()
        .and_then(|step| step.comment);
    let mut entrypoint = process.entrypoint.unwrap_or_default();
    let cmd = process.cmd.unwrap_or_default();
    let working_dir = process.working_dir.unwrap_or_default();
    let layers = manifest
        .layers()
        .iter()
        .map(|layer| checked(area, layer, "layer"))
        .collect::<Result<Vec<_>>>()?;

    let own = Platform {
        os: config.os.unwrap_or_default().to_lowercase(),
        architecture: config.architecture.unwrap_or_default().to_lowercase(),
    };
    let module = match module_layer(&manifest, &title)? {
        Some(at) => Some(
            layers
                .get(at)
                .cloned()
                .ok_or_else(|| Error::Invalid(format!("image {title}: layer {at} is missing")))?,
        ),
        None if !is_wasm(&manifest, &own) => None,
        None => {
            let program = entrypoint.first().or(cmd.first()).map(String::as_str);
            let (name, module) = module_search::find_module(area, &layers, program, &working_dir)
                .map_err(|error| named(&title, error))?;
            if entrypoint.is_empty() && cmd.is_empty() {
                entrypoint = vec![format!("/{name}")];
            }
            Some(module)
        }
    };
    if module.is_some() && entrypoint.is_empty() && cmd.is_empty() {
        let name = manifest
            .layers()
            .iter()
            .find_map(|layer| annotations(layer.annotations().as_ref(), TITLE));
        entrypoint = vec![name.unwrap_or_else(|| DEFAULT_NAME.to_owned())];
    }
    if let Some(module) = &module {
        check_module(module, &title)?;
    }

    let image = Image {
        digest: found.manifest.digest.clone(),
        tags: Vec::new(),
        repo_digests: found.aliases.clone(),
        platform: if module.is_some() {
            Platform {
                os: "wasi".into(),
                architecture: "wasm".into(),
            }
        } else {
            own
        },
        size: found.manifest.size
            + staged.size
            + layers.iter().map(|layer| layer.size).sum::<u64>(),
        created: config.created.as_deref().and_then(timestamp),
        labels: labels(process.labels, &manifest),
        wasm_kind: None,
        module_digest: module
            .as_ref()
            .map(|module| module.digest.clone())
            .unwrap_or_default(),
        entrypoint,
        cmd,
        env: process.env.unwrap_or_default(),
        working_dir,
        manifest_media_type: manifest
            .media_type()
            .as_ref()
            .map_or(OCI_MANIFEST, |media| media.as_ref())
            .to_owned(),
        manifest_size: found.manifest.size,
        layers: layers.iter().map(|layer| layer.digest.clone()).collect(),
        config_digest: staged.digest.clone(),
        diff_ids: config
            .rootfs
            .unwrap_or_default()
            .diff_ids
            .unwrap_or_default(),
        author: config.author.unwrap_or_default(),
        user: process.user.unwrap_or_default(),
        stop_signal: process.stop_signal.unwrap_or_default(),
        volumes: process.volumes.unwrap_or_default().into_keys().collect(),
        healthcheck: process.healthcheck.map(HealthConfig::from),
        shell: process.shell.unwrap_or_default(),
        exposed_ports: process
            .exposed_ports
            .unwrap_or_default()
            .into_keys()
            .collect(),
        on_build: process.on_build.unwrap_or_default(),
        comment: config.comment.or(last_comment).unwrap_or_default(),
        docker_version: config.docker_version.unwrap_or_default(),
        tagged_at: None,
        variant: if module.is_some() {
            String::new()
        } else {
            config.variant.unwrap_or_default()
        },
    };
    let blobs = [found.manifest.clone(), staged]
        .into_iter()
        .chain(layers)
        .chain(module.clone())
        .collect();
    Ok(ClassifiedImage {
        image,
        module,
        blobs,
    })
}

/// Labels of the configuration, and the manifest's annotations.
fn labels(
    of_config: Option<BTreeMap<String, String>>,
    manifest: &ImageManifest,
) -> BTreeMap<String, String> {
    let mut labels = of_config.unwrap_or_default();
    let annotations = manifest.annotations().iter().flatten();
    labels.extend(annotations.map(|(key, value)| (key.clone(), value.clone())));
    labels
}

fn named(title: &str, error: Error) -> Error {
    match error {
        Error::Invalid(text) => Error::Invalid(format!("image {title}: {text}")),
        Error::Unsupported(text) => Error::Unsupported(format!("image {title}: {text}")),
        other => other,
    }
}

fn documents(
    area: &StagingArea,
    found: &ArchiveImage,
) -> Result<(ImageManifest, Config, StagedFile)> {
    let what = format!("manifest {}", found.manifest.digest);
    let manifest: ImageManifest = parse(&area.json(&found.manifest, &what)?, &what)?;
    let media = manifest
        .media_type()
        .as_ref()
        .map(|media| media.as_ref().to_owned());
    if media
        .as_deref()
        .is_some_and(|media| media != OCI_MANIFEST && media != DOCKER_MANIFEST)
    {
        return Err(Error::Unsupported(format!(
            "image {}: manifests of type {} are not supported",
            found.title(),
            media.unwrap_or_default()
        )));
    }
    check_count(
        &format!("manifest {}: layers", found.manifest.digest),
        manifest.layers().len(),
        MAX_LAYERS,
    )?;
    let mut sum = ImageSize::default();
    manifest
        .layers()
        .iter()
        .try_for_each(|layer| sum.add(layer.digest().as_ref(), layer.size(), MAX_LAYER))?;
    let config = checked(area, manifest.config(), "configuration")?;
    let parsed = parse(
        &area.json(&config, "configuration")?,
        &format!("configuration {}", config.digest),
    )?;
    Ok((manifest, parsed, config))
}

/// True for a layer that is a module itself.
fn is_module(layer: &Descriptor) -> bool {
    MODULE_LAYERS.contains(&layer.media_type().to_string().as_str())
}

/// Index of the layer that is the module itself; `None` if the layers are file systems.
fn module_layer(manifest: &ImageManifest, title: &str) -> Result<Option<usize>> {
    let media = |layer: &Descriptor| layer.media_type().to_string();
    let modules = manifest
        .layers()
        .iter()
        .enumerate()
        .filter(|(_, layer)| is_module(layer))
        .map(|(at, _)| at)
        .collect::<Vec<_>>();
    let config = manifest.config().media_type().to_string();
    let artifact = config == ARTIFACT_CONFIG || config == LEGACY_CONFIG;
    // A Spin application runs here only if it is a single component: triggers, files and further
    // components are not supported.
    if manifest
        .layers()
        .iter()
        .any(|layer| media(layer).starts_with(SPIN))
    {
        let others = manifest
            .layers()
            .iter()
            .filter(|layer| !is_module(layer) && !media(layer).starts_with(SPIN))
            .count();
        return match (modules.as_slice(), others) {
            ([only], 0) => Ok(Some(*only)),
            (several, files) => Err(Error::Unsupported(format!(
                "image {title} is a Spin application of {} components and {files} files; only those of exactly one component (wasi:http or wasi:cli) run here",
                several.len()
            ))),
        };
    }
    match (modules.as_slice(), artifact) {
        ([only], false) => Ok(Some(*only)),
        ([only], true) if manifest.layers().len() == 1 => Ok(Some(*only)),
        ([], false) => Ok(None),
        _ => Err(Error::Invalid(format!(
            "image {title}: {} layers, {} of them Wasm; a Wasm artifact has exactly one",
            manifest.layers().len(),
            modules.len()
        ))),
    }
}

/// True if the platform or an annotation marks an image of file system layers as Wasm.
fn is_wasm(manifest: &ImageManifest, platform: &Platform) -> bool {
    let compat = COMPAT.iter().any(|(key, values)| {
        annotations(manifest.annotations().as_ref(), key)
            .is_some_and(|value| values.contains(&value.as_str()))
    });
    platform.is_wasm() || compat
}

/// True if the manifest, or the platform in its configuration, says that the image is Wasm.
pub(crate) fn is_wasm_image(manifest: &ImageManifest, platform: &Platform) -> bool {
    let config = manifest.config().media_type().to_string();
    config.starts_with(CONFIGS)
        || manifest.layers().iter().any(is_module)
        || is_wasm(manifest, platform)
}

/// Checks size and first bytes (`\0asm`) of a module. No other file reaches the compiler.
fn check_module(module: &StagedFile, title: &str) -> Result<()> {
    if module.size > MAX_MODULE {
        return Err(Error::Invalid(format!(
            "image {title}: the module has {} MiB; at most {} are taken",
            module.size >> 20,
            MAX_MODULE >> 20
        )));
    }
    let head = head(module)?;
    if head.starts_with(b"\0asm") {
        return Ok(());
    }
    let what = match head.as_slice() {
        [0x7f, b'E', b'L', b'F', ..] => {
            "is a native or precompiled (ELF) file; modules are compiled on the node, and only from Wasm"
        }
        [] => "is empty",
        _ => "is not Wasm (it does not begin with \"\\0asm\")",
    };
    Err(Error::Invalid(format!("image {title}: the module {what}")))
}

pub(crate) fn timestamp(text: &str) -> Option<Time> {
    let nanos = time::OffsetDateTime::parse(text, &Rfc3339)
        .ok()?
        .unix_timestamp_nanos();
    u64::try_from(nanos).ok().map(Time)
}
