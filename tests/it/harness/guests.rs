//! Wasm guests: the built examples, modules assembled from WAT, and image archives for `docker
//! load`.

use super::Prerequisite;
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use wsw_tidy::root;

/// Directory with the built guests: `WSW_GUESTS`, or that of the checkout.
fn directory() -> PathBuf {
    let default = || root().join("guest-examples/target");
    std::env::var_os("WSW_GUESTS").map_or_else(default, PathBuf::from)
}

/// Built example `name` (`tick`, `sum`, `hello_http`, or `legacy`, which is a wasip1 module).
pub fn guest(name: &str) -> PathBuf {
    built(
        if name == "legacy" {
            "wasm32-wasip1"
        } else {
            "wasm32-wasip2"
        },
        name,
    )
}

/// Path of a built example as an argument of a command.
pub fn guest_path(name: &str) -> String {
    guest(name).to_string_lossy().into_owned()
}

/// Wasip1 module of an example that is built for both targets.
pub fn module(name: &str) -> PathBuf {
    built("wasm32-wasip1", name)
}

fn built(target: &str, name: &str) -> PathBuf {
    let file = directory().join(format!("{target}/release/{name}.wasm"));
    assert!(
        file.is_file(),
        "{} is missing: run `make guests`",
        file.display()
    );
    file
}

/// Guest of another toolchain (`c_hello`, `c_foreign_import`, `python`, `javascript`).
pub fn foreign_guest(name: &str) -> PathBuf {
    directory().join(format!("foreign/{name}.wasm"))
}

/// Prerequisite of tests that use [`foreign_guest`]. Fetching the toolchains takes long.
pub fn foreign(name: &str) -> Prerequisite<'static> {
    Prerequisite::Path(foreign_guest(name), "run scripts/guests-foreign")
}

/// Assembles `guest-examples/limits/<name>.wat` into `directory`.
pub fn wat(directory: &Path, name: &str) -> PathBuf {
    let source = root().join(format!("guest-examples/limits/{name}.wat"));
    let file = directory.join(format!("{name}.wasm"));
    std::fs::write(
        &file,
        wat::parse_file(&source).expect("the example is valid WAT"),
    )
    .expect("the directory is writable");
    file
}

/// The guest `tick` with an unused, incompressible section of `bytes` bytes.
pub fn large_guest(directory: &Path, bytes: usize, seed: u64) -> PathBuf {
    let mut module = std::fs::read(guest("tick")).expect("the guest is readable");
    let mut body = vec![4, b'f', b'i', b'l', b'l'];
    let mut state = seed;
    while body.len() < bytes {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        body.extend_from_slice(&(state >> 16).to_le_bytes()[..4]);
    }
    // Custom section: ID 0, length, name.
    module.push(0);
    let mut length = body.len();
    while length >= 0x80 {
        module.push((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    module.push(length as u8);
    module.extend_from_slice(&body);
    let path = directory.join("large.wasm");
    std::fs::write(&path, module).expect("the directory is writable");
    path
}

/// OCI layout archive of one CNCF Wasm artifact named `name:latest`, as `docker save` writes it.
pub fn image_tar(directory: &Path, name: &str, wasm: &Path) -> PathBuf {
    let module = std::fs::read(wasm).expect("the guest is readable");
    let component = module.get(4..8) == Some(&[0x0d, 0, 1, 0]);
    let os = if component { "wasip2" } else { "wasip1" };
    let mut files: Vec<(String, Vec<u8>)> = Vec::new();
    let mut blob = |media_type: &str, bytes: Vec<u8>| {
        let digest = hex(&Sha256::digest(&bytes));
        let descriptor = serde_json::json!({"mediaType": media_type, "digest": format!("sha256:{digest}"), "size": bytes.len()});
        files.push((format!("blobs/sha256/{digest}"), bytes));
        descriptor
    };
    let layer = blob("application/wasm", module);
    let config = serde_json::json!({
        "created": "2026-01-01T00:00:00Z", "architecture": "wasm", "os": os, "layerDigests": [layer["digest"]],
        "component": component.then(|| serde_json::json!({"exports": [], "imports": [], "target": null})),
    });
    let config = blob(
        "application/vnd.wasm.config.v0+json",
        config.to_string().into_bytes(),
    );
    let manifest_type = "application/vnd.oci.image.manifest.v1+json";
    let manifest = serde_json::json!({"schemaVersion": 2, "mediaType": manifest_type, "config": config, "layers": [layer]});
    let mut entry = blob(manifest_type, manifest.to_string().into_bytes());
    entry["annotations"] = serde_json::json!({
        "io.containerd.image.name": format!("docker.io/library/{name}:latest"), "org.opencontainers.image.ref.name": "latest",
    });
    entry["platform"] = serde_json::json!({"architecture": "wasm", "os": os});
    let index = serde_json::json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": [entry]});
    files.push(("index.json".into(), index.to_string().into_bytes()));
    files.push((
        "oci-layout".into(),
        br#"{"imageLayoutVersion":"1.0.0"}"#.to_vec(),
    ));

    let path = directory.join(format!("{name}.tar"));
    let mut archive =
        tar::Builder::new(std::fs::File::create(&path).expect("the directory is writable"));
    for (name, bytes) in &files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        archive
            .append_data(&mut header, name, bytes.as_slice())
            .expect("the archive is writable");
    }
    archive.finish().expect("the archive is writable");
    path
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
