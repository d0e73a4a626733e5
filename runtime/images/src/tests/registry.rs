//! Pulls from a fake registry: resuming, sharing, credentials, and the removal of unused images.

use super::fake_registry::{FakeRegistry, Response};
use crate::blobs::digest_of;
use crate::fixture::*;
use crate::{PullRequest, Sink};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use wsw_api::image::Prune;

#[tokio::test]
async fn resumes_an_interrupted_download() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    let module = module(&"m".repeat(100_000));
    let path = registry.offer(&module, |content| {
        Response::Sequence(vec![
            Response::Cut(content.clone(), 40_000),
            Response::Send(content),
        ])
    });
    let image = registry.pull(&store, None).await.unwrap();
    assert_eq!(
        store.images.resolve(&image).unwrap().module_digest,
        digest_of(&module)
    );
    let asked = registry.requests(&path);
    assert_eq!(asked.len(), 2, "{asked:?}");
    assert!(
        asked[1].contains("bytes=40000-"),
        "it began where the first connection ended: {asked:?}"
    );
    assert_eq!(
        std::fs::read_dir(store.dir.path().join("downloads"))
            .unwrap()
            .count(),
        0
    );
}

#[tokio::test]
async fn resumes_or_replaces_partial_downloads_after_a_restart() {
    for is_damaged in [false, true] {
        let (store, registry) = (Store::new(), FakeRegistry::start().await);
        let module = module(&"m".repeat(10_000));
        let path = registry.offer(&module, Response::Send);
        let part = store
            .dir
            .path()
            .join(format!("downloads/{}.part", &digest_of(&module)[7..]));
        std::fs::write(
            part,
            if is_damaged {
                vec![0; 6_000]
            } else {
                module[..6_000].to_vec()
            },
        )
        .unwrap();
        registry.pull(&store, None).await.unwrap();
        let asked = registry.requests(&path);
        assert!(asked[0].contains("bytes=6000-"), "{asked:?}");
        assert_eq!(asked.len(), if is_damaged { 2 } else { 1 }, "{asked:?}");
    }
}

#[tokio::test]
async fn sends_credentials_only_to_registry_and_token_server() {
    let (store, registry, storage) = (
        Store::new(),
        FakeRegistry::start().await,
        FakeRegistry::start().await,
    );
    let secret = module("secret");
    let elsewhere = format!("http://127.0.0.1:{}/stored?signature=s", storage.port);
    storage.respond("/stored", Response::Send(secret.clone()));
    let path = registry.offer(&secret, |_| Response::Redirect(elsewhere));
    let challenge = format!(
        "WWW-Authenticate: Bearer realm=\"http://127.0.0.1:{}/token\",service=\"reg\"\r\n",
        registry.port
    );
    registry.respond("/v2/", Response::Status(401, challenge, String::new()));
    registry.respond(
        "/token",
        Response::Send(br#"{"access_token":"t0ken"}"#.to_vec()),
    );
    // Credentials `{"username":"u","password":"p"}` in base64.
    registry
        .pull(&store, Some("eyJ1c2VybmFtZSI6InUiLCJwYXNzd29yZCI6InAifQ=="))
        .await
        .unwrap();
    assert!(
        registry.requests("/token")[0].contains("Basic dTpw"),
        "the token server is shown the name"
    );
    assert!(registry.requests("/v2/app/manifests/1")[0].contains("Bearer t0ken"));
    assert!(registry.requests(&path)[0].contains("Bearer t0ken"));
    assert_eq!(
        storage.requests("/stored"),
        ["/stored None None"],
        "nothing of it reached the storage"
    );
}

#[tokio::test]
async fn tasks_share_one_pull_of_an_image() {
    let (store, registry) = (Arc::new(Store::new()), FakeRegistry::start().await);
    let path = registry.offer(&module("shared"), Response::Send);
    let pulls = (0..50).map(|_| {
        let (store, reference) = (store.clone(), format!("127.0.0.1:{}/app:1", registry.port));
        tokio::spawn(async move {
            store
                .images
                .ensure(PullRequest {
                    reference,
                    ..PullRequest::default()
                })
                .await
        })
    });
    for pull in pulls.collect::<Vec<_>>() {
        pull.await.unwrap().unwrap();
    }
    assert_eq!(registry.requests(&path).len(), 1);
}

#[tokio::test]
async fn concurrent_pulls_share_each_blob() {
    let (store, registry) = (Arc::new(Store::new()), FakeRegistry::start().await);
    let path = registry.offer(&module("shared"), Response::Send);
    let pulls = (0..20).map(|_| {
        let (store, reference) = (store.clone(), format!("127.0.0.1:{}/app:1", registry.port));
        tokio::spawn(async move {
            store
                .images
                .pull(
                    &PullRequest {
                        reference,
                        ..PullRequest::default()
                    },
                    &Sink::default(),
                )
                .await
        })
    });
    for pull in pulls.collect::<Vec<_>>() {
        pull.await.unwrap().unwrap();
    }
    assert_eq!(registry.requests(&path).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_during_a_pull_keeps_needed_blobs() {
    let (store, registry) = (Arc::new(Store::new()), FakeRegistry::start().await);
    // Two images that share a layer: one is removed while the other needs it.
    registry.offer(&module("shared"), Response::Send);
    let mut second = registry.blobs_of(&module("shared"), Response::Send);
    second["annotations"] = serde_json::json!({"a": "b"});
    registry.respond(
        "/v2/app/manifests/2",
        Response::Send(second.to_string().into_bytes()),
    );
    let used = digest_of(second.to_string().as_bytes());
    for round in 0..30 {
        let pull = |tag: &str| PullRequest {
            reference: format!("127.0.0.1:{}/app:{tag}", registry.port),
            ..PullRequest::default()
        };
        let prune = Prune {
            all: true,
            ..Prune::default()
        };
        let (first, sink) = (pull("1"), Sink::default());
        let (second, _, pruned) = tokio::join!(
            // A task's image is in use before it is pulled.
            store.images.ensure(pull("2")),
            store.images.pull(&first, &sink),
            store.images.prune(prune, || BTreeMap::from([(
                used.clone(),
                container("task", true)
            )]))
        );
        pruned.unwrap();
        let image = store
            .images
            .resolve(&second.unwrap().image)
            .unwrap_or_else(|error| panic!("{round}: {error}"));
        let (code, _held) = store.images.artifact(&image.module_digest).await.unwrap();
        assert!(code.exists());
        for image in store.images.list() {
            for blob in store.images.snapshot().blobs_of(&image.digest) {
                store
                    .images
                    .blob(&blob)
                    .await
                    .unwrap_or_else(|error| panic!("{round}: {error}"));
            }
        }
        store
            .images
            .prune(
                Prune {
                    all: true,
                    ..Prune::default()
                },
                BTreeMap::new,
            )
            .await
            .unwrap();
        assert_eq!(store.files(), Vec::<String>::new(), "{round}");
    }
}

#[tokio::test]
async fn removes_unused_images_after_a_delay() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    registry.offer(&module("unused"), Response::Send);
    let image = registry.pull(&store, None).await.unwrap();
    let name = format!("127.0.0.1:{}/app:1", registry.port);
    let later =
        |hours: u64| wsw_api::Time(crate::store::now().0 + hours * 3_600 * wsw_api::time::SECOND);
    let collect = |running: &[&str], named: &[&str], now| {
        let running = running.iter().map(|text| (*text).to_owned()).collect();
        store.images.collect(
            move || running,
            named.iter().map(|text| (*text).to_owned()).collect(),
            now,
            wsw_api::time::HOUR,
        )
    };
    assert_eq!(
        collect(&[], &[], later(9)).await.unwrap(),
        0,
        "it has a tag"
    );
    store.images.tag(&image, "kept:1").await.unwrap();
    store
        .images
        .remove(&name, false, BTreeMap::new)
        .await
        .unwrap();
    store
        .images
        .remove("kept:1", true, || {
            BTreeMap::from([(image.clone(), container("t", true))])
        })
        .await
        .unwrap();
    // Each write of the index replaces the file.
    let index = || std::fs::metadata(store.dir.path().join("index.json")).map(|data| data.ino());
    let before = index().unwrap();
    let tagged = || store.images.find(&image).unwrap().tagged_at;
    let tagged_before = tagged();
    assert_eq!(
        collect(&[&image], &[], later(20)).await.unwrap(),
        0,
        "a task runs it"
    );
    assert_eq!(
        collect(&[], &[&image], later(40)).await.unwrap(),
        0,
        "a service names it"
    );
    assert_eq!(
        collect(&[], &[], later(40)).await.unwrap(),
        0,
        "it was just in use"
    );
    assert_eq!(index().unwrap(), before, "nothing was written");
    assert_eq!(tagged(), tagged_before, "a use is no tag");
    assert_eq!(collect(&[], &[], later(42)).await.unwrap(), 1);
    assert_eq!(store.files(), Vec::<String>::new());
}
