//! Check of a service's image at a registry before the service exists.

use super::fake_registry::{FakeRegistry, Response, status};
use crate::blobs::digest_of;
use crate::fixture::*;
use serde_json::{Value, json};

/// Makes the response from the content that is offered.
type Offer = fn(Vec<u8>) -> Response;

/// Offers a manifest by its digest. Returns the name by which a service refers to the image.
fn pinned(registry: &FakeRegistry, manifest: &Value, offer: Offer) -> String {
    let bytes = manifest.to_string().into_bytes();
    let digest = digest_of(&bytes);
    registry.respond(&format!("/v2/app/manifests/{digest}"), offer(bytes));
    format!("127.0.0.1:{}/app:1@{digest}", registry.port)
}

#[tokio::test]
async fn refuses_a_module_that_cannot_run() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    let manifest = registry.blobs_of(&module("unserved"), Response::Send);
    let image = pinned(&registry, &manifest, Response::Send);
    let checked = store.images.check_for_service(&image, None).await;
    let message = checked.unwrap_err().message;
    let name = image.replace(":1@", "@");
    assert_eq!(
        message,
        format!("image {name}: import env::x is not served")
    );
    assert!(store.images.list().is_empty());
    assert_eq!(store.files(), Vec::<String>::new());
}

#[tokio::test]
async fn tasks_use_the_downloaded_image() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    let module = module("served");
    let manifest = registry.blobs_of(&module, Response::Send);
    let image = pinned(&registry, &manifest, Response::Send);
    for _ in 0..2 {
        let checked = store.images.check_for_service(&image, None).await;
        checked.unwrap();
    }
    let compiled = store.compiler.compiled.lock().len();
    assert_eq!(compiled, 0, "the client does not wait for the compiler");
    let found = store.images.of_task(&image).unwrap();
    let (code, _held) = store.images.artifact(&found.module_digest).await.unwrap();
    assert!(code.exists());
    let path = format!("/v2/app/blobs/{}", digest_of(&module));
    assert_eq!(registry.requests(&path).len(), 1);
}

#[tokio::test]
async fn accepts_images_that_it_cannot_check() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    let module = module("unserved");
    let manifest = registry.blobs_of(&module, Response::Send);
    let mut large = manifest.clone();
    large["layers"][0]["size"] = json!(65 << 20);
    let config = br#"{"architecture":"amd64","os":"linux"}"#;
    let config_digest = digest_of(config);
    let path = format!("/v2/app/blobs/{config_digest}");
    registry.respond(&path, Response::Send(config.to_vec()));
    let mut container = manifest.clone();
    container["config"] =
        json!({"mediaType": OCI_CONFIG, "digest": config_digest, "size": config.len()});
    container["layers"][0]["mediaType"] = json!(LAYER);
    let mut private = manifest.clone();
    private["annotations"] = json!({"a": "b"});
    let cases: [(&str, Value, Offer); 4] = [
        ("large", large, Response::Send),
        ("container", container, Response::Send),
        ("private", private, |_| status(403)),
        ("interrupted", manifest, |bytes| Response::Cut(bytes, 0)),
    ];
    for (why, manifest, offer) in cases {
        let image = pinned(&registry, &manifest, offer);
        let checked = store.images.check_for_service(&image, None).await;
        assert_eq!(checked, Ok(()), "{why}");
    }
    let path = format!("/v2/app/blobs/{}", digest_of(&module));
    assert_eq!(registry.requests(&path), Vec::<String>::new());
    assert!(store.images.list().is_empty());
}
