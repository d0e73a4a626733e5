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
use crate::staging::{StagedFile, StagingArea};
use crate::{module_search, spin};
use oci_spec::image::{Descriptor, ImageManifest};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use time::format_description::well_known::Rfc3339;
use wsw_api::Time;
use wsw_api::application::{Application, Component};
use wsw_api::health::HealthConfig;
use wsw_api::image::Image;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{Description, Kind};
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
    /// Complete except for what the compiler determines ([`add_description`]).
    pub image: Image,
    /// In the order of [`Image::modules`].
    pub modules: Vec<StagedFile>,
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
    let application =
        application(area, &manifest, &layers).map_err(|error| named(&title, error))?;
    let (application, mut modules) = application.unzip();
    if modules.is_none() {
        let at = module_layer(&manifest, &title)?;
        modules = at
            .and_then(|at| layers.get(at))
            .map(|own| vec![own.clone()]);
    }
    if modules.is_none() && is_wasm(&manifest, &own) {
        let program = entrypoint.first().or(cmd.first()).map(String::as_str);
        let (name, module) = module_search::find_module(area, &layers, program, &working_dir)
            .map_err(|error| named(&title, error))?;
        if entrypoint.is_empty() && cmd.is_empty() {
            entrypoint = vec![format!("/{name}")];
        }
        modules = Some(vec![module]);
    }
    let modules = modules.unwrap_or_default();
    let module = modules.first();
    if module.is_some() && entrypoint.is_empty() && cmd.is_empty() {
        let name = manifest
            .layers()
            .iter()
            .find_map(|layer| annotations(layer.annotations().as_ref(), TITLE));
        entrypoint = vec![name.unwrap_or_else(|| DEFAULT_NAME.to_owned())];
    }
    for module in &modules {
        check_module(module, &title)?;
    }

    let image = Image {
        digest: found.manifest.digest.clone(),
        tags: Vec::new(),
        repo_digests: found.aliases.clone(),
        arrival: found.arrival,
        platform: module.map_or(own, |_| wasm_platform()),
        size: found.manifest.size
            + staged.size
            + layers.iter().map(|layer| layer.size).sum::<u64>(),
        created: config.created.as_deref().and_then(timestamp),
        labels: labels(process.labels, &manifest),
        wasm_kind: None,
        module_digest: module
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
        application: application.map(Arc::new),
        unserved: Vec::new(),
    };
    let blobs = [found.manifest.clone(), staged]
        .into_iter()
        .chain(layers)
        .chain(modules.clone())
        .collect();
    Ok(ClassifiedImage {
        image,
        modules,
        blobs,
    })
}

fn wasm_platform() -> Platform {
    Platform {
        os: "wasi".into(),
        architecture: "wasm".into(),
    }
}

/// Reads the manifest of a Spin application, and finds the module of each component.
fn application(
    area: &StagingArea,
    manifest: &ImageManifest,
    layers: &[StagedFile],
) -> Result<Option<(Application, Vec<StagedFile>)>> {
    let Some(locked) = spin::manifest_of(manifest) else {
        return Ok(None);
    };
    let what = "Spin manifest";
    let invalid = |why: String| Error::Invalid(format!("{what}: {why}"));
    let json = area.json(&checked(area, locked, what)?, what)?;
    let (application, _) = spin::read(&json).map_err(invalid)?;
    let module = |component: &Component| {
        let found = layers.iter().find(|layer| layer.digest == component.module);
        let missing = || {
            invalid(format!(
                "component {}: no layer has its source",
                component.id
            ))
        };
        found.cloned().ok_or_else(missing)
    };
    let modules = application.components.iter().map(module);
    let modules = modules.collect::<Result<_>>()?;
    Ok(Some((application, modules)))
}

/// Records what the compiler has found in the module at this position.
pub(crate) fn add_description(
    image: &mut Image,
    position: usize,
    found: Result<Description>,
) -> Result<()> {
    let application = image.application.as_deref();
    let is_server = application.map(|application| !application.routes.is_empty());
    let found = found.and_then(|found| match (is_server, found.kind == Kind::Http) {
        (Some(true), false) => Err(Error::Invalid("it exports no handler of wasi:http".into())),
        (Some(false), true) => Err(Error::Invalid("it is a server, not a command".into())),
        _ => Ok(found),
    });
    let component = application.and_then(|application| application.components.get(position));
    let found = found.map_err(|error| match (error, component) {
        (Error::Invalid(why), Some(own)) => Error::Invalid(format!("component {}: {why}", own.id)),
        (other, _) => other,
    })?;
    image.wasm_kind = Some(found.kind);
    for import in found.unserved {
        if !image.unserved.contains(&import) {
            image.unserved.push(import);
        }
    }
    Ok(())
}

/// Largest number of layers of such an image.
pub(crate) fn max_layers(manifest: &ImageManifest) -> usize {
    spin::manifest_of(manifest).map_or(MAX_LAYERS, |_| spin::MAX_SPIN_LAYERS)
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

pub(crate) fn named(title: &str, error: Error) -> Error {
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
        max_layers(&manifest),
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
    let modules = manifest
        .layers()
        .iter()
        .enumerate()
        .filter(|(_, layer)| is_module(layer))
        .map(|(at, _)| at)
        .collect::<Vec<_>>();
    let config = manifest.config().media_type().to_string();
    let artifact = config == ARTIFACT_CONFIG || config == LEGACY_CONFIG;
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
