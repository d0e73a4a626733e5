//! Which images of a node a stack may use.

use super::fake_registry::{FakeRegistry, Response, status};
use crate::blobs::digest_of;
use crate::fixture::*;
use crate::{NewImage, PullRequest, Sink};
use serde_json::json;
use std::io::Cursor;
use wsw_api::access::{ImageRules, Name, Provenance};

/// Credentials `{"username":"u","password":"p"}` in base64.
const LOGIN: &str = "eyJ1c2VybmFtZSI6InUiLCJwYXNzd29yZCI6InAifQ==";

/// True if the stack `shop` may use an image without a login, with a share of one repository.
async fn is_usable(store: &Store, reference: &str, shared: &str) -> bool {
    let rules = ImageRules {
        stack: "shop".into(),
        allowed: vec![Name::of_image(shared)],
        // Registries on loopback have to be named.
        registries: Vec::from_iter(reference.split('/').next().map(str::to_owned)),
        ..ImageRules::default()
    };
    let checked = store.images.check_use(reference, &rules, async { None });
    checked.await.is_ok()
}

#[tokio::test]
async fn an_image_that_came_with_a_login_needs_its_registry_or_a_share() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    registry.offer(&module("m"), Response::Send);
    let id = registry.pull(&store, Some(LOGIN)).await.unwrap();
    let [app, own] = ["app", "own"].map(|name| format!("127.0.0.1:{}/{name}", registry.port));
    assert!(is_usable(&store, &format!("{app}:1"), &own).await);

    registry.respond("/v2/app/manifests/1", status(403));
    for reference in [format!("{app}:1"), format!("{app}@{id}"), id.clone()] {
        assert!(!is_usable(&store, &reference, &own).await, "{reference}");
        assert!(is_usable(&store, &reference, &app).await, "{reference}");
    }
    let disguised = format!("{own}@{id}");
    assert!(!is_usable(&store, &disguised, &own).await);

    for (stack, is_own) in [("stack shop (7)", false), ("stack shop", true)] {
        let built = store.images.mark_built(&id, Some(stack.into()));
        built.await.unwrap();
        for reference in [&id, &disguised] {
            assert_eq!(is_usable(&store, reference, &own).await, is_own, "{stack}");
        }
    }
}

#[tokio::test]
async fn a_public_image_needs_no_registry() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    registry.offer(&module("m"), Response::Send);
    registry.pull(&store, None).await.unwrap();
    registry.respond("/v2/app/manifests/1", status(403));
    let name = format!("127.0.0.1:{}/app:1", registry.port);
    assert!(is_usable(&store, &name, "shop-web").await);
}

#[tokio::test]
async fn a_tag_at_a_registry_gives_no_built_image_with_that_name() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    registry.offer(&module("m"), Response::Send);
    let name = format!("127.0.0.1:{}/app:1", registry.port);
    assert!(is_usable(&store, &name, "none").await);

    // It is private from its first moment on, without `mark_built`.
    let built = NewImage {
        config: json!({"architecture": "amd64", "os": "linux"}),
        names: vec![name.clone()],
        ..NewImage::default()
    };
    Box::pin(store.images.assemble(built)).await.unwrap();
    assert!(!is_usable(&store, &name, "none").await);

    let manifest = registry.blobs_of(&module("m"), Response::Send).to_string();
    let digest = digest_of(manifest.as_bytes());
    let path = format!("/v2/app/manifests/{digest}");
    registry.respond(&path, Response::Send(manifest.into_bytes()));
    assert!(is_usable(&store, &format!("{name}@{digest}"), "none").await);
}

/// Makes an image as `import`, `commit` and a build do. Returns its digest.
async fn import(store: &Store, name: &str) -> wsw_api::Result<String> {
    let files = Cursor::new(tar(&[("secret", b"private")]));
    let layer = store.images.import_layer(files).await.unwrap();
    let image = NewImage {
        config: json!({"architecture": crate::choose::native().architecture, "os": "linux"}),
        names: vec![name.to_owned()],
        ..NewImage::default()
    };
    store.images.assemble_with(Some(layer), image).await
}

#[tokio::test]
async fn save_and_load_open_no_built_or_private_image() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    import(&store, "built:1").await.unwrap();
    registry.offer(&module("m"), Response::Send);
    let id = registry.pull(&store, Some(LOGIN)).await.unwrap();
    store.images.tag(&id, "pulled:1").await.unwrap();
    let first = format!("127.0.0.1:{}/app:1", registry.port);
    let removed = store.images.remove(&first, false, Default::default);
    removed.await.unwrap();

    for (name, wanted) in [
        ("built:1", Provenance::Swarm),
        ("pulled:1", Provenance::Private),
    ] {
        store.save_and_load(name).await;
        assert_eq!(store.images.provenance(name), Some(wanted), "{name}");
    }
}

#[tokio::test]
async fn each_name_that_a_client_gives_is_checked() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    registry.offer(&module("m"), Response::Send);
    let taken = format!("127.0.0.1:{}/app:1", registry.port);
    let owned = Name::of_image(&taken);
    let check =
        move |stack: Option<&str>, name: &Name| match *name == owned && stack != Some("shop") {
            true => Err(wsw_api::Error::conflict("taken")),
            false => Ok(()),
        };
    store.images.set_name_check(Box::new(check));
    let (images, sink) = (&store.images, Sink::default());
    let id = import(&store, "free:1").await.unwrap();
    let (ids, names) = ([id.clone()], [taken.clone()]);
    let request = PullRequest {
        reference: taken.clone(),
        ..PullRequest::default()
    };

    let archive = Cursor::new(artifact(&taken, &module("m")));
    let answers = [
        images.load(archive, None).await.err(),
        import(&store, &taken).await.err(),
        images.tag(&id, &taken).await.err(),
        images.join(None, &ids, &names).await.err(),
        Box::pin(images.pull(&request, &sink)).await.err(),
        Box::pin(images.pull_all(&request, &sink)).await.err(),
        Box::pin(images.pull_or_copy(&request, &sink)).await.err(),
    ];
    for (at, error) in answers.into_iter().enumerate() {
        assert_eq!(error.map(|it| it.message).as_deref(), Some("taken"), "{at}");
    }
    assert!(images.find(&taken).is_err());

    // A task and the owner get the name.
    Box::pin(images.ensure(request)).await.unwrap();
    images.tag(&taken, "other:1").await.unwrap_err();
    images.tag_for(Some("shop"), &id, &taken).await.unwrap();
}

/// Returns a new node with an image from the backup of another. `is_old` leaves out what version 0.4.0 did not save.
async fn restored(from: &Store, image: &str, is_old: bool) -> Store {
    let (store, backup) = (Store::new(), tempfile::tempdir().unwrap());
    let saved = Box::pin(from.images.export(image, backup.path())).await;
    let top = saved.unwrap().unwrap();
    if is_old {
        std::fs::remove_file(backup.path().join(top.replace(':', "-") + ".json")).unwrap();
    }
    let imported = Box::pin(store.images.import(image, &top, backup.path()));
    let had_tag = imported.await.unwrap();
    let tag = image.split('@').next().unwrap();
    let means_it = from
        .images
        .named(tag)
        .is_some_and(|(digest, _)| digest == top);
    assert_eq!(had_tag, means_it && !is_old);
    store.reopen()
}

#[tokio::test]
async fn a_restored_image_counts_as_pulled_only_if_it_was() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    registry.offer(&module("m"), Response::Send);
    registry.pull(&store, None).await.unwrap();
    let [pulled, loaded] = ["app", "own"].map(|it| format!("127.0.0.1:{}/{it}:1", registry.port));
    store.load(artifact(&loaded, &module("own"))).await.unwrap();

    for (name, is_pulled) in [(pulled, true), (loaded, false)] {
        let image = format!("{name}@{}", store.images.find(&name).unwrap().digest);
        let new = restored(&store, &image, false).await;
        for tag in [name.as_str(), "second:1"] {
            new.images.tag(&image, tag).await.unwrap();
            assert_eq!(new.images.find(tag).unwrap().is_own(), !is_pulled, "{tag}");
        }
        let saved_again = !new.images.is_at_registry(&image, None).await;
        assert_eq!(saved_again, !is_pulled, "{name}");
        assert!(is_usable(&new, &image, "none").await, "{name}");
    }
}

#[tokio::test]
async fn a_copy_counts_as_pulled_once_its_registry_has_given_it() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    registry.offer(&module("m"), Response::Send);
    let digest = registry.pull(&store, None).await.unwrap();
    let name = format!("127.0.0.1:{}/app:1", registry.port);
    let image = format!("{name}@{digest}");

    let new = restored(&store, &image, true).await;
    new.images.tag(&image, &name).await.unwrap();
    assert!(new.images.find(&name).unwrap().is_own());
    registry.pull(&new, None).await.unwrap();
    assert!(new.reopen().images.find(&name).unwrap().is_pulled());
}

#[tokio::test]
async fn a_pulled_image_under_a_new_name_is_saved() {
    let (store, registry) = (Store::new(), FakeRegistry::start().await);
    registry.offer(&module("m"), Response::Send);
    let digest = registry.pull(&store, None).await.unwrap();
    // No registry listens at the second one.
    let (pulled, renamed) = (
        format!("127.0.0.1:{}/app:1", registry.port),
        "127.0.0.1:1/app:1",
    );
    store.images.tag(&digest, renamed).await.unwrap();
    assert!(store.images.is_at_registry(&pulled, None).await);
    assert!(!store.images.is_at_registry(renamed, None).await);
}

#[tokio::test]
async fn a_restored_image_has_the_users_that_it_had() {
    // No registry listens there.
    let (store, [base, built]) = (Store::new(), ["127.0.0.1:1/base:1", "127.0.0.1:1/built:1"]);
    let archive = artifact(base, &module("base"));
    store.load(archive.clone()).await.unwrap();
    let by_digest = format!("{base}@{}", store.images.find(base).unwrap().digest);
    for image in [base, by_digest.as_str()] {
        let first = restored(&store, image, false).await;
        let second = restored(&first, image, false).await;
        assert!(is_usable(&second, image, "none").await, "{image}");
    }

    let old = restored(&store, base, true).await;
    assert!(!is_usable(&old, base, "none").await);
    old.load(archive).await.unwrap();
    assert!(is_usable(&old, base, "none").await);

    let id = import(&store, built).await.unwrap();
    let marked = store.images.mark_built(&id, Some("stack shop".into()));
    marked.await.unwrap();
    let new = restored(&store, built, false).await;
    assert!(!is_usable(&new, built, "none").await);
    assert!(is_usable(&new, &id, "none").await);
}
