//! Names, ids and removal, with Docker's error texts.

use crate::fixture::*;
use crate::{ImageUser, Layer};
use std::collections::BTreeMap;
use wsw_api::image::{ImageRemoval, Prune};
use wsw_api::spec::Platform;

fn no_tasks() -> BTreeMap<String, ImageUser> {
    BTreeMap::new()
}

#[tokio::test]
async fn temporary_images_are_in_no_list() {
    let store = Store::new();
    let digest = format!("sha256:{}", "1".repeat(64));
    let layer = Layer {
        digest: "sha256:a".into(),
        size: 1,
        diff_id: "sha256:b".into(),
    };
    let layers = [layer];
    let temporary = store
        .images
        .add_temporary(&digest, Platform::default(), &layers);
    let image = store.images.of_standalone(&digest).unwrap();
    assert_eq!(
        (&image.layers[0][..], &image.diff_ids[0][..]),
        ("sha256:a", "sha256:b")
    );
    assert!(store.images.list().is_empty());
    assert!(store.images.resolve(&digest).is_err());
    drop(temporary);
    assert!(store.images.of_standalone(&digest).is_err());
}

#[tokio::test]
async fn finds_images_by_name_digest_and_id_prefix() {
    let store = Store::new();
    store
        .load(artifact("app:latest", &module("m")))
        .await
        .unwrap();
    let digest = store.images.resolve("app").unwrap().digest;
    let hex = &digest[7..];
    for reference in [
        "app",
        "app:latest",
        "docker.io/library/app:latest",
        &format!("app@{digest}"),
        &format!("app:latest@{digest}"),
        &digest,
        hex,
        &hex[..12],
        &format!("sha256:{}", &hex[..6]),
    ] {
        assert_eq!(
            store.images.resolve(reference).unwrap().digest,
            digest,
            "{reference}"
        );
    }
    let other = "sha256:".to_owned() + &"0".repeat(64);
    for reference in ["app:v2", "other", &other, &format!("app:latest@{other}")] {
        let error = store.images.resolve(reference).unwrap_err();
        assert_eq!(
            (error.class, error.message),
            (
                wsw_api::Class::NotFound,
                format!("No such image: {reference}")
            )
        );
    }
    assert_eq!(
        store.images.resolve("App").unwrap_err().class,
        wsw_api::Class::InvalidArgument
    );
}

#[tokio::test]
async fn moves_a_name_and_keeps_the_older_image() {
    let store = Store::new();
    store
        .load(artifact("app:latest", &module("one")))
        .await
        .unwrap();
    let first = store.images.resolve("app").unwrap();
    store
        .load(artifact("app:latest", &module("two")))
        .await
        .unwrap();
    assert_ne!(store.images.resolve("app").unwrap().digest, first.digest);
    // A pinned service needs it; a user can find it by its digest.
    let old = store
        .images
        .of_task(&format!("app:latest@{}", first.digest))
        .unwrap();
    assert_eq!(
        (
            old.tags,
            store.images.resolve(&first.digest).unwrap().digest
        ),
        (Vec::<String>::new(), first.digest.clone())
    );
    assert_eq!(
        store
            .images
            .remove(&first.digest, false, no_tasks)
            .await
            .unwrap(),
        [ImageRemoval::Deleted(first.digest)]
    );
}

#[tokio::test]
async fn accepts_digests_only_in_the_image_s_repository() {
    let store = Store::new();
    store
        .load(artifact("app:latest", &module("m")))
        .await
        .unwrap();
    let digest = store.images.resolve("app").unwrap().digest;
    let other = format!("other@{digest}");
    for name in ["other:v1", "other:v2"] {
        store.images.tag("app", name).await.unwrap();
    }
    assert_eq!(store.images.resolve(&other).unwrap().digest, digest);
    let untagged = ["other:v1", "other:v2"].map(|name| ImageRemoval::Untagged(name.into()));
    assert_eq!(
        store.images.remove(&other, true, no_tasks).await.unwrap(),
        untagged,
        "the names of this repository and no others"
    );
    let missing = format!("No such image: {other}");
    assert_eq!(store.images.resolve(&other).unwrap_err().message, missing);
    assert_eq!(
        store
            .images
            .remove(&other, true, no_tasks)
            .await
            .unwrap_err()
            .message,
        missing
    );
    assert_eq!(
        store
            .images
            .tag(&other, "third:1")
            .await
            .unwrap_err()
            .message,
        missing
    );
    assert_eq!(
        store.images.history(&other).await.unwrap_err().message,
        missing
    );
    assert_eq!(
        store
            .images
            .save(std::slice::from_ref(&other), None)
            .await
            .err()
            .unwrap()
            .message,
        missing
    );
    assert_eq!(store.images.resolve("app").unwrap().tags, ["app:latest"]);
}

#[tokio::test]
async fn deletes_files_with_the_last_image_using_them() {
    let store = Store::new();
    store
        .load(artifact("app:latest", &module("m")))
        .await
        .unwrap();
    store
        .load(saved(
            &["other:1"],
            &serde_json::json!({"architecture": "wasm", "os": "wasi"}),
            &[tar(&[("a.wasm", &module("m"))])],
        ))
        .await
        .unwrap();
    let (app, other) = (
        store.images.resolve("app").unwrap(),
        store.images.resolve("other:1").unwrap(),
    );
    assert_eq!(app.module_digest, other.module_digest);
    let removed = store.images.remove("app", false, no_tasks).await.unwrap();
    assert_eq!(
        removed,
        [
            ImageRemoval::Untagged("app:latest".into()),
            ImageRemoval::Deleted(app.digest)
        ]
    );
    assert!(
        store
            .files()
            .iter()
            .any(|file| file.starts_with("compiled/"))
    );
    let store = store.reopen();
    store
        .images
        .remove(&other.digest[7..19], false, no_tasks)
        .await
        .unwrap();
    assert_eq!((store.files(), store.images.list()), (vec![], vec![]));
    assert_eq!(
        store
            .images
            .remove("app", true, no_tasks)
            .await
            .unwrap_err()
            .message,
        "No such image: app"
    );
}

#[tokio::test]
async fn keeps_images_in_use() {
    let store = Store::new();
    let config = serde_json::json!({"architecture": "wasm", "os": "wasi"});
    store
        .load(saved(
            &["a:1", "a:2"],
            &config,
            &[tar(&[("a.wasm", &module("m"))])],
        ))
        .await
        .unwrap();
    let digest = store.images.resolve("a:1").unwrap().digest;
    let in_use = BTreeMap::from([(digest.clone(), container("0123456789abcdef", true))]);
    assert_eq!(
        store
            .images
            .remove(&digest, false, no_tasks)
            .await
            .unwrap_err()
            .class,
        wsw_api::Class::Conflict
    );
    assert_eq!(
        store
            .images
            .remove("a:2", false, || in_use.clone())
            .await
            .unwrap(),
        [ImageRemoval::Untagged("a:2".into())]
    );
    let error = store
        .images
        .remove("a:1", false, || in_use.clone())
        .await
        .unwrap_err();
    assert_eq!(error.class, wsw_api::Class::Conflict);
    let short = &digest[7..19];
    let wanted = format!(
        "conflict: unable to remove repository reference \"a:1\" (must force) - container 0123456789ab is using its referenced image {short}"
    );
    assert_eq!(error.message, wanted);
    let error = store
        .images
        .remove(&digest, true, || in_use.clone())
        .await
        .unwrap_err();
    assert_eq!(
        error.message,
        format!(
            "conflict: unable to delete {short} (cannot be forced) - image is being used by running container 0123456789ab"
        )
    );
    // Removed by force, an image in use loses its names and is kept.
    assert_eq!(
        store
            .images
            .remove("a:1", true, || in_use.clone())
            .await
            .unwrap(),
        [ImageRemoval::Untagged("a:1".into())]
    );
    assert_eq!(
        store.images.resolve(&digest).unwrap().tags,
        Vec::<String>::new()
    );
    let prune = || Prune::default();
    assert_eq!(
        store.images.prune(prune(), || in_use).await.unwrap(),
        (vec![], 0)
    );
    let (gone, freed) = store.images.prune(prune(), no_tasks).await.unwrap();
    assert_eq!(gone, [ImageRemoval::Deleted(digest)]);
    assert!(freed > 0 && store.files().is_empty());
}

#[tokio::test]
async fn pruning_leaves_an_image_in_use_its_used_tags_or_else_its_last() {
    let store = Store::new();
    store.load(artifact("a:1", &module("m"))).await.unwrap();
    for name in ["a:2", "a:3", "b:1"] {
        store.images.tag("a:1", name).await.unwrap();
    }
    let digest = store.images.resolve("a:1").unwrap().digest;
    let in_use = BTreeMap::from([(digest.clone(), container("0123456789ab", false))]);
    for (all, used, left) in [
        (false, &[][..], &["a:1", "a:2", "a:3", "b:1"][..]),
        (true, &["a:1", "a:2"], &["a:1", "a:2"]),
        (true, &[digest.as_str()], &["a:2"]),
    ] {
        let prune = Prune {
            all,
            used_names: used.iter().map(ToString::to_string).collect(),
            ..Prune::default()
        };
        store.images.prune(prune, || in_use.clone()).await.unwrap();
        assert_eq!(store.images.resolve(&digest).unwrap().tags, left);
    }
}

#[tokio::test]
async fn forced_removal_untags_images_of_exited_containers() {
    let store = Store::new();
    store
        .load(artifact("app:latest", &module("m")))
        .await
        .unwrap();
    let digest = store.images.resolve("app").unwrap().digest;
    let short = &digest[7..19];
    let in_use = || BTreeMap::from([(digest.clone(), container("0123456789abcdef", false))]);
    let refusals = [
        (
            "app",
            format!(
                "conflict: unable to remove repository reference \"app\" (must force) - container 0123456789ab is using its referenced image {short}"
            ),
        ),
        (
            short,
            format!(
                "conflict: unable to delete {short} (must be forced) - image is being used by stopped container 0123456789ab"
            ),
        ),
    ];
    for (reference, wanted) in refusals {
        let refused = store.images.remove(reference, false, in_use).await;
        assert_eq!(refused.unwrap_err().message, wanted);
    }
    let removed = store.images.remove(short, true, in_use).await.unwrap();
    assert_eq!(removed, [ImageRemoval::Untagged("app:latest".into())]);
    // The container finds it for its next start.
    let kept = store.images.of_standalone(&digest).unwrap();
    assert_eq!(kept.tags, Vec::<String>::new());
    let again = store.images.remove(short, true, in_use).await.unwrap();
    assert!(again.is_empty(), "{again:?}");
}

#[tokio::test]
async fn keeps_images_of_containers_being_created() {
    let store = Store::new();
    store
        .load(artifact("app:latest", &module("m")))
        .await
        .unwrap();
    let claimed = store.images.claim("app").unwrap();
    let digest = claimed.digest().to_owned();
    let refused = store.images.remove(&digest, true, no_tasks).await;
    assert_eq!(refused.unwrap_err().class, wsw_api::Class::Conflict);
    let all = || Prune {
        all: true,
        ..Prune::default()
    };
    // The container is complete after the list of images in use was made.
    let late = move || {
        let list = no_tasks();
        drop(claimed);
        list
    };
    let (kept, _) = store.images.prune(all(), late).await.unwrap();
    assert!(kept.is_empty());
    let (gone, _) = store.images.prune(all(), no_tasks).await.unwrap();
    assert!(gone.contains(&ImageRemoval::Deleted(digest)));
    let missing = store.images.claim("app").unwrap_err();
    assert_eq!(missing.message, "No such image: app");
}

#[tokio::test]
async fn removes_leftovers_and_refuses_a_newer_index() {
    let store = Store::new();
    store
        .load(artifact("app:latest", &module("m")))
        .await
        .unwrap();
    let files = store.files();
    std::fs::write(store.dir.path().join("blobs/sha256/debris"), b"x").unwrap();
    std::fs::create_dir(store.dir.path().join("tmp/load")).unwrap();
    let store = store.reopen();
    assert_eq!(store.files(), files);
    std::fs::write(store.dir.path().join("index.json"), r#"{"version":2}"#).unwrap();
    let error = crate::index::Index::read(&store.dir.path().join("index.json")).unwrap_err();
    assert!(error.to_string().contains("newer version"), "{error}");
}
