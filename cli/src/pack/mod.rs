//! Packs a local `.wasm` file or a Spin application as an image: an OCI layout in a tar archive. The
//! former becomes the CNCF Wasm artifact, with one `application/wasm` layer.
//!
//! The archive is built in memory and is deterministic, so that loading a file twice changes
//! nothing. The file is only examined as far as the format requires (module or component); the
//! daemon decides whether it can run.

mod built;
mod spin;
mod spin_files;

pub use built::for_service;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{
    errors::{Error, os_text},
    image,
    session::Session,
};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.wasm.config.v0+json";
const SPIN_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/wasm";
/// Wasm's magic number; the version behind it distinguishes modules and components.
const MAGIC: &[u8] = b"\0asm";
const COMPONENT_VERSION: &[u8] = &[0x0d, 0, 1, 0];

/// A packed file.
pub struct WasmImage {
    /// Reference like `name:latest@sha256:…`.
    pub image: String,
    pub archive: Vec<u8>,
}

/// An image that the daemon has got.
pub struct Loaded {
    /// Reference like `name:latest@sha256:…`.
    pub image: String,
    /// Files that went into it.
    pub inputs: Vec<PathBuf>,
}

impl Loaded {
    pub fn id(&self) -> &str {
        self.image.rsplit('@').next().unwrap_or_default()
    }
}

/// Part of an image.
struct Layer {
    descriptor: Value,
    content: Vec<u8>,
}

impl Layer {
    fn new(media_type: &str, content: Vec<u8>) -> Self {
        let descriptor =
            json!({"mediaType": media_type, "digest": digest(&content), "size": content.len()});
        Self {
            descriptor,
            content,
        }
    }
}

/// Reports whether the argument names a file instead of an image.
pub fn is_path(word: &str) -> bool {
    let looks_so = word.ends_with(".wasm")
        || word == "spin.toml"
        || word.starts_with("./")
        || word.starts_with("../")
        || word.starts_with('/');
    // Image names may contain slashes, too: an existing file wins. A name without a slash never is
    // a file.
    looks_so || (word.contains('/') && Path::new(word).is_file())
}

/// Packs a file and loads it into the daemon.
pub async fn load(session: &Session, path: &str) -> Result<Loaded, Error> {
    let (packed, inputs) = if path.ends_with(".toml") {
        let packed = spin::pack(Path::new(path));
        let packed = packed.map_err(|why| Error::Plain(format!("{path}: {why}")))?;
        let rootfs = json!({"type": "layers", "diff_ids": []});
        let config = json!({"architecture": "wasm", "os": "wasip1", "rootfs": rootfs});
        let config = Layer::new(SPIN_CONFIG, config.to_string().into_bytes());
        let name = name_of(&format!("{}.toml", packed.name));
        (assemble(&name, config, packed.layers)?, packed.inputs)
    } else {
        let content = std::fs::read(path)
            .map_err(|error| Error::Plain(format!("open {path}: {}", os_text(&error))))?;
        (pack(&name_of(path), &content)?, vec![path.into()])
    };
    image::load_bytes(session, Bytes::from(packed.archive)).await?;
    let image = packed.image;
    Ok(Loaded { image, inputs })
}

/// Derives the image name from a file name: lower case, with hyphens for invalid characters.
fn name_of(path: &str) -> String {
    let stem = Path::new(path)
        .file_stem()
        .map(|stem| stem.to_string_lossy().to_lowercase())
        .unwrap_or_default();
    let name: String = stem
        .chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() || "._-".contains(c) {
                c
            } else {
                '-'
            }
        })
        .collect();
    let name = name.trim_matches(['.', '_', '-']);
    if name.is_empty() {
        "app".into()
    } else {
        name.to_owned()
    }
}

fn digest(content: &[u8]) -> String {
    let bytes = Sha256::digest(content);
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{digits}")
}

/// Builds the archive of a module or component.
pub fn pack(name: &str, wasm: &[u8]) -> Result<WasmImage, Error> {
    let is_component = wasm.get(MAGIC.len()..8) == Some(COMPONENT_VERSION);
    let os = if is_component { "wasip2" } else { "wasip1" };
    let mut layer = Layer::new(LAYER, wasm.to_vec());
    let digests = [&layer.descriptor["digest"]];
    let mut config = json!({"architecture": "wasm", "os": os, "layerDigests": digests});
    if is_component {
        // The format requires this member; the daemon reads the actual lists from the component.
        config["component"] = json!({"exports": [], "imports": []});
    }
    layer.descriptor["annotations"] =
        json!({"org.opencontainers.image.title": format!("{name}.wasm")});
    assemble(
        name,
        Layer::new(CONFIG, config.to_string().into_bytes()),
        vec![layer],
    )
}

fn assemble(name: &str, config: Layer, layers: Vec<Layer>) -> Result<WasmImage, Error> {
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": config.descriptor,
        "layers": layers.iter().map(|layer| &layer.descriptor).collect::<Vec<_>>(),
    });
    let mut manifest = Layer::new(MANIFEST, manifest.to_string().into_bytes());
    manifest.descriptor["annotations"] = json!({"io.containerd.image.name": format!("docker.io/library/{name}:latest"), "org.opencontainers.image.ref.name": "latest"});
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [manifest.descriptor]})
        .to_string();
    let mut files = BTreeMap::from([
        (
            "oci-layout".to_owned(),
            br#"{"imageLayoutVersion":"1.0.0"}"#.as_slice(),
        ),
        ("index.json".to_owned(), index.as_bytes()),
    ]);
    for blob in layers.iter().chain([&config, &manifest]) {
        let digest = blob.descriptor["digest"].as_str().unwrap_or_default();
        files.insert(format!("blobs/{}", digest.replace(':', "/")), &blob.content);
    }
    let archive = archive(files)
        .map_err(|error| Error::Plain(format!("the archive of {name} cannot be made: {error}")))?;
    Ok(WasmImage {
        image: format!("{name}:latest@{}", digest(&manifest.content)),
        archive,
    })
}

fn archive<'a>(files: impl IntoIterator<Item = (String, &'a [u8])>) -> std::io::Result<Vec<u8>> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        builder.append_data(&mut header, path, content)?;
    }
    builder.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packs_a_component_as_oci_artifact() {
        let wasm = b"\0asm\x0d\0\x01\0";
        let packed = pack("hello", wasm).unwrap();
        let mut files = std::collections::BTreeMap::new();
        for entry in tar::Archive::new(packed.archive.as_slice())
            .entries()
            .unwrap()
        {
            let mut entry = entry.unwrap();
            let mut content = Vec::new();
            std::io::Read::read_to_end(&mut entry, &mut content).unwrap();
            files.insert(entry.path().unwrap().display().to_string(), content);
        }
        let index: Value = serde_json::from_slice(&files["index.json"]).unwrap();
        let manifest_digest = index["manifests"][0]["digest"]
            .as_str()
            .unwrap()
            .trim_start_matches("sha256:")
            .to_owned();
        assert_eq!(
            packed.image,
            format!("hello:latest@sha256:{manifest_digest}")
        );
        let manifest: Value =
            serde_json::from_slice(&files[&format!("blobs/sha256/{manifest_digest}")]).unwrap();
        assert_eq!(manifest["layers"][0]["mediaType"], LAYER);
        let config = manifest["config"]["digest"]
            .as_str()
            .unwrap()
            .trim_start_matches("sha256:");
        let config: Value =
            serde_json::from_slice(&files[&format!("blobs/sha256/{config}")]).unwrap();
        assert_eq!(config["os"], "wasip2");
        assert_eq!(
            files[&format!("blobs/{}", digest(wasm).replace(':', "/"))],
            wasm
        );
    }

    #[test]
    fn packing_is_deterministic() {
        assert_eq!(
            pack("a", b"x").unwrap().archive,
            pack("a", b"x").unwrap().archive
        );
    }

    #[test]
    fn distinguishes_names_from_paths() {
        assert_eq!(name_of("/x/Hello World.wasm"), "hello-world");
        assert_eq!(name_of("hello_http.wasm"), "hello_http");
        assert!(
            is_path("app.wasm")
                && is_path("./app")
                && !is_path("app:latest")
                && !is_path("registry/app")
        );
    }
}
