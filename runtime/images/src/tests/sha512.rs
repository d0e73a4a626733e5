//! Images with SHA-512 digests.

use super::fake_registry::{FakeRegistry, Response};
use crate::blobs::digest_of;
use crate::fixture::*;
use crate::{PullRequest, Sink};
use serde_json::json;

/// Pulls and loads an image whose layer and configuration have SHA-512 digests.
#[tokio::test]
async fn pulls_and_loads_images_with_sha512_digests() {
    let long = |bytes: &[u8]| crate::digest::same_kind("sha512:", bytes);
    let (module, config) = (
        module("long"),
        json!({"architecture": "wasm", "os": "wasip1"})
            .to_string()
            .into_bytes(),
    );
    let manifest = json!({
        "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": {"mediaType": ARTIFACT_CONFIG, "digest": long(&config), "size": config.len()},
        "layers": [{"mediaType": WASM, "digest": long(&module), "size": module.len()}],
    });
    let manifest = manifest.to_string().into_bytes();
    let registry = FakeRegistry::start().await;
    for content in [&module, &config] {
        registry.respond(
            &format!("/v2/app/blobs/{}", long(content)),
            Response::Send(content.clone()),
        );
    }
    registry.respond(
        &format!("/v2/app/manifests/{}", long(&manifest)),
        Response::Send(manifest.clone()),
    );
    let (store, reference) = (
        Store::new(),
        format!("127.0.0.1:{}/app@{}", registry.port, long(&manifest)),
    );
    let request = PullRequest {
        reference: reference.clone(),
        ..PullRequest::default()
    };
    store.images.pull(&request, &Sink::default()).await.unwrap();
    let pulled = store.images.resolve(&reference).unwrap();
    assert_eq!(pulled.digest, digest_of(&manifest));

    let blob = |content: &[u8]| {
        (
            format!("blobs/{}", long(content).replace(':', "/")),
            content.to_vec(),
        )
    };
    let index = json!({"schemaVersion": 2, "manifests": [{"mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": long(&manifest), "size": manifest.len()}]});
    let files = [
        ("index.json".to_owned(), index.to_string().into_bytes()),
        blob(&manifest),
        blob(&config),
        blob(&module),
    ];
    let other = Store::new();
    let mut builder = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        builder
            .append_data(&mut header, name, content.as_slice())
            .unwrap();
    }
    other.load(builder.into_inner().unwrap()).await.unwrap();
    let loaded = other.reopen();
    assert_eq!(
        loaded.images.resolve(&pulled.digest).unwrap().layers,
        pulled.layers
    );
}
