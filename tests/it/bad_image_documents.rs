//! Image archives with invalid contents: blobs, indexes, manifests and configurations that contradict
//! each other. Checked in the same way as those of `bad_archives`.

use crate::harness::archive::{
    ARTIFACT_CONFIG, Layout, OCI_MANIFEST, WASM, entry, file, saved, tar_of,
};
use crate::harness::digest;
use crate::strict::bad_archives::{module, refused};
use serde_json::{Value, json};
use tar::EntryType;

#[test]
fn rejects_invalid_blobs_and_documents() {
    let good = Layout::artifact("app:1", &module());
    let changed = |change: &dyn Fn(&mut Layout)| {
        let mut layout = good.clone();
        change(&mut layout);
        layout.tar()
    };
    // Files are in the order of their creation: configuration, layer, manifest.
    let without = |at: usize| changed(&|layout| drop(layout.files.remove(at)));
    let descriptor =
        |key: &str, value: Value| changed(&|layout| layout.manifests[0][key] = value.clone());
    // Archive of this manifest, named `app:1`.
    let manifest = |document: Value| {
        let mut layout = good.clone();
        layout.manifests.clear();
        let found = layout.blob(OCI_MANIFEST, document.to_string().as_bytes());
        layout.name(found, "app:1");
        layout.tar()
    };
    let (config, layer) = (
        good.clone()
            .blob(ARTIFACT_CONFIG, br#"{"architecture":"wasm","os":"wasip1"}"#),
        good.clone().blob(WASM, &module()),
    );
    let of = |config: &Value, layers: Value| {
        manifest(
            json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": layers}),
        )
    };
    let with = |value: &Value, key: &str, to: Value| {
        let mut value = value.clone();
        value[key] = to;
        value
    };
    refused(vec![
        (
            "another content",
            changed(&|layout| layout.files[1].1[10] ^= 1),
            "does not match its digest",
        ),
        (
            "without its manifest",
            without(2),
            "archive: manifest sha256:",
        ),
        (
            "without its configuration",
            without(0),
            "archive: configuration sha256:",
        ),
        ("without its layer", without(1), "archive: layer sha256:"),
        (
            "a size too small",
            descriptor("size", json!(1)),
            "its descriptor says 1",
        ),
        (
            "a size too large",
            descriptor("size", json!(1_u64 << 60)),
            "its descriptor says 1152921504606846976",
        ),
        (
            "a size below nothing",
            descriptor("size", json!(-1)),
            "index.json: ",
        ),
        (
            "a digest that is none",
            descriptor("digest", json!("sha256:xyz")),
            "index.json: ",
        ),
        (
            "a digest of another kind",
            descriptor("digest", json!(format!("md5:{}", "0".repeat(32)))),
            "archive: ",
        ),
        (
            "a name that is none",
            descriptor(
                "annotations",
                json!({"io.containerd.image.name": "UPPER:1"}),
            ),
            "index.json: annotation: invalid reference format",
        ),
        (
            "a name with a digest",
            descriptor(
                "annotations",
                json!({"io.containerd.image.name": format!("a@{}", digest(b"x"))}),
            ),
            "invalid tag",
        ),
        (
            "a manifest of another kind",
            manifest(
                json!({"schemaVersion": 1, "mediaType": "text/plain", "config": config, "layers": []}),
            ),
            "of type text/plain are not",
        ),
        (
            "a manifest that is none",
            manifest(json!({"schemaVersion": 2})),
            "archive: manifest sha256:",
        ),
        (
            "a manifest that is a number",
            manifest(json!(7)),
            "archive: manifest sha256:",
        ),
        (
            "a layer of another size",
            of(&config, json!([with(&layer, "size", json!(5))])),
            "its descriptor says 5",
        ),
        (
            "a layer that is not there",
            of(
                &config,
                json!([with(&layer, "digest", json!(digest(b"x")))]),
            ),
            "is missing",
        ),
        (
            "a layer of another kind",
            of(
                &config,
                json!([with(&layer, "mediaType", json!("text/plain"))]),
            ),
            "1 layers, 0 of them Wasm",
        ),
        (
            "two modules",
            of(&config, json!([layer, layer])),
            "2 layers, 2 of them Wasm",
        ),
        (
            "no layer",
            of(&config, json!([])),
            "0 layers, 0 of them Wasm",
        ),
        (
            "a configuration that is a layer",
            of(&layer, json!([layer])),
            "archive: configuration sha256:",
        ),
        (
            "a module that is text",
            Layout::artifact("app:1", b"hello").tar(),
            "image app:1: the module is not Wasm",
        ),
        (
            "a module that is native",
            Layout::artifact("app:1", b"\x7fELF\x02\x01").tar(),
            "image app:1: the module is a native or precompiled (ELF) file",
        ),
        (
            "a module that is empty",
            Layout::artifact("app:1", b"").tar(),
            "image app:1: the module is empty",
        ),
        (
            "a module that is cut off",
            Layout::artifact("app:1", &module()[..20]).tar(),
            "image app:1: ",
        ),
    ]);
}

#[test]
fn rejects_invalid_docker_save_manifests() {
    let config =
        json!({"architecture": "wasm", "os": "wasi", "config": {"Entrypoint": ["/app.wasm"]}})
            .to_string();
    let layer = tar_of(&[file("app.wasm", &module())]);
    let row = |row: Value| {
        saved(
            &json!([row]),
            &[("c.json", config.as_bytes()), ("l/layer.tar", &layer)],
        )
    };
    let tagged =
        |tag: &str| row(json!({"Config": "c.json", "RepoTags": [tag], "Layers": ["l/layer.tar"]}));
    let documents = |manifest: Value| saved(&manifest, &[("c.json", config.as_bytes())]);
    let layered = |layer: Vec<u8>| {
        saved(
            &json!([{"Config": "c.json", "RepoTags": ["app:1"], "Layers": ["l"]}]),
            &[("c.json", config.as_bytes()), ("l", &layer)],
        )
    };
    refused(vec![
        (
            "large letters",
            tagged("UPPER:1"),
            "manifest.json: RepoTags: invalid reference format",
        ),
        (
            "no name",
            tagged(""),
            "manifest.json: RepoTags: invalid reference format",
        ),
        (
            "a name with a space",
            tagged("a b:1"),
            "manifest.json: RepoTags: ",
        ),
        (
            "a name that leads up",
            tagged("../x:1"),
            "manifest.json: RepoTags: ",
        ),
        ("two colons", tagged("a:b:c"), "manifest.json: RepoTags: "),
        (
            "a digest",
            tagged(&format!("app@{}", digest(b"x"))),
            "manifest.json: RepoTags: invalid tag",
        ),
        (
            "a long name",
            tagged(&"a".repeat(5_000)),
            "manifest.json: RepoTags: ",
        ),
        (
            "no list",
            documents(json!({"Config": "c.json"})),
            "manifest.json: ",
        ),
        ("an empty list", documents(json!([])), "neither index.json"),
        ("null", documents(Value::Null), "neither index.json"),
        (
            "no configuration",
            documents(json!([{"RepoTags": [], "Layers": []}])),
            "manifest.json: [0]: missing field `Config`",
        ),
        (
            "a configuration that leads out",
            documents(json!([{"Config": "../c.json", "Layers": []}])),
            "leads out of the archive",
        ),
        (
            "a configuration of the machine",
            documents(json!([{"Config": "/etc/passwd", "Layers": []}])),
            "has an absolute path",
        ),
        (
            "a configuration that is missing",
            documents(json!([{"Config": "d.json", "Layers": []}])),
            "\"d.json\", named in manifest.json, is missing",
        ),
        (
            "a layer that is missing",
            documents(json!([{"Config": "c.json", "Layers": ["l"]}])),
            "\"l\", named in manifest.json, is missing",
        ),
        (
            "a configuration that is no JSON",
            saved(&json!([{"Config": "c", "Layers": []}]), &[("c", b"<html>")]),
            "archive: configuration sha256:",
        ),
        (
            "an image without its program",
            documents(json!([{"Config": "c.json", "RepoTags": ["app:1"], "Layers": []}])),
            "image app:1: its entry point /app.wasm is in none of its layers",
        ),
        (
            "a layer that leads out",
            layered(tar_of(&[file("../app.wasm", &module())])),
            "image app:1: layer sha256:",
        ),
        (
            "a layer with a hard link that leads out",
            layered(tar_of(&[entry(
                b"app.wasm",
                EntryType::Link,
                "../../etc/passwd",
                0,
                b"",
            )])),
            "leads out of the archive",
        ),
        (
            "a layer with a link to the machine",
            layered(tar_of(&[entry(
                b"app.wasm",
                EntryType::Symlink,
                "/etc/passwd",
                0,
                b"",
            )])),
            "/etc/passwd is in none of its layers",
        ),
        (
            "a program that is a device",
            layered(tar_of(&[entry(b"app.wasm", EntryType::Char, "", 0, b"")])),
            "/app.wasm is a directory",
        ),
        (
            "a layer that is no tar",
            layered(b"hello".to_vec()),
            "image app:1: layer sha256:",
        ),
        (
            "a layer that is cut off",
            layered(layer[..700].to_vec()),
            "ends in the middle of an entry",
        ),
    ]);
}
