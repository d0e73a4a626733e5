//! Archives as large or repetitive as real ones, and sizes beyond the limits, which are refused
//! before the bytes are read.

use crate::fixture::*;
use serde_json::json;

/// A header that announces more bytes than follow.
fn announced(size: u64) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_path("layer.tar").unwrap();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_size(size);
    header.set_mode(0o644);
    header.set_cksum();
    header.as_bytes().to_vec()
}

#[tokio::test]
async fn refuses_oversized_entries_by_their_announced_size() {
    for (size, expected) in [
        (65 << 30, "at most 65536 MiB of one are taken"),
        (u64::MAX >> 2, "at most 65536 MiB of one are taken"),
    ] {
        let store = Store::new();
        let error = store.load(gzip(&announced(size))).await.unwrap_err();
        assert!(
            error.contains("layer.tar") && error.contains(expected),
            "{error}"
        );
        assert_eq!(store.files(), Vec::<String>::new());
    }
}

#[tokio::test]
async fn accepts_highly_compressible_layers() {
    let store = Store::new();
    let layer = gzip(&tar(&[
        ("zeros", &vec![0; 80 << 20]),
        ("app.wasm", &module("z")),
    ]));
    let config =
        json!({"architecture": "wasm", "os": "wasi", "config": {"Entrypoint": ["/app.wasm"]}});
    // Compressed twice: a thousand times smaller than the content.
    store
        .load(gzip(&saved(&["zeros:1"], &config, &[layer])))
        .await
        .unwrap();
}

#[tokio::test]
async fn loads_an_image_whose_layers_are_null() {
    let store = Store::new();
    let config = json!({"architecture": crate::choose::native().architecture, "os": "linux", "rootfs": {"type": "layers", "diff_ids": null}}).to_string();
    let manifest = br#"[{"Config":"c.json","RepoTags":["empty:1"],"Layers":null}]"#;
    store
        .load(tar(&[
            ("manifest.json", manifest),
            ("c.json", config.as_bytes()),
        ]))
        .await
        .unwrap();
    assert_eq!(store.images.resolve("empty:1").unwrap().layers.len(), 0);
}

#[tokio::test]
async fn skips_names_that_are_not_utf8() {
    let store = Store::new();
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(0);
    header.set_mode(0o644);
    header.as_gnu_mut().unwrap().name[..4].copy_from_slice(b"caf\xe9");
    header.set_cksum();
    builder.append(&header, &b""[..]).unwrap();
    append(
        &mut builder,
        "app.wasm",
        &module("l"),
        tar::EntryType::Regular,
        None,
    );
    let config =
        json!({"architecture": "wasm", "os": "wasi", "config": {"Entrypoint": ["/app.wasm"]}});
    store
        .load(saved(
            &["latin:1"],
            &config,
            &[builder.into_inner().unwrap()],
        ))
        .await
        .unwrap();
}
