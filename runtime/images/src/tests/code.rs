//! Compiled code: its size limit, its users, and compiling it again.

use crate::fixture::*;
use std::collections::BTreeMap;

/// A module whose code takes this fraction of the limit.
fn large(name: &str, part: u64) -> Vec<u8> {
    module(&name.repeat((CODE_LIMIT / part) as usize / name.len()))
}

fn code(store: &Store) -> usize {
    store
        .files()
        .iter()
        .filter(|file| file.starts_with("compiled/"))
        .count()
}

#[tokio::test]
async fn removes_and_recompiles_code_beyond_the_limit() {
    let store = Store::new();
    for name in ["a", "b", "c"] {
        store
            .load(artifact(&format!("{name}:1"), &large(name, 5)))
            .await
            .unwrap();
    }
    let found = |name: &str| store.images.resolve(&format!("{name}:1")).unwrap();
    // The oldest code is in use, the next one was just used.
    let (path_a, held) = store
        .images
        .artifact(&found("a").module_digest)
        .await
        .unwrap();
    let (path_b, unused) = store
        .images
        .artifact(&found("b").module_digest)
        .await
        .unwrap();
    drop(unused);
    store.load(artifact("d:1", &large("d", 2))).await.unwrap();
    assert!(path_a.exists() && path_b.exists());
    assert_eq!(code(&store), 3, "that of c went: it was used longest ago");
    assert_eq!(store.images.count(), 4, "the image stays");
    let (path_c, _) = store
        .images
        .artifact(&found("c").module_digest)
        .await
        .unwrap();
    assert!(path_c.exists(), "it is made again when a task wants it");
    assert!(path_a.exists(), "what a task has stays");
    drop(held);
    let mut tasks = store.images.code().into_iter().map(|code| code.tasks);
    assert!(tasks.all(|tasks| tasks == 0));
}

#[tokio::test]
async fn pruning_keeps_code_in_use() {
    let store = Store::new();
    for name in ["a", "b"] {
        store
            .load(artifact(&format!("{name}:1"), &module(name)))
            .await
            .unwrap();
    }
    let image = store.images.resolve("a:1").unwrap();
    let held = store.images.artifact(&image.module_digest).await.unwrap();
    let again = store.images.hold_code(&image.module_digest);
    assert_eq!(
        store
            .images
            .code()
            .iter()
            .map(|code| code.tasks)
            .sum::<u64>(),
        2
    );
    drop(again);
    assert_eq!(store.images.prune_code(Some(wsw_api::Time(0))).len(), 0);
    assert_eq!(store.images.prune_code(None).len(), 1);
    assert!(held.0.exists());
    drop(held);
    assert_eq!((store.images.prune_code(None).len(), code(&store)), (1, 0));
    // The code is removed together with the image.
    store.images.artifact(&image.module_digest).await.unwrap();
    store
        .images
        .remove("a:1", false, BTreeMap::new)
        .await
        .unwrap();
    assert_eq!(code(&store), 0);
}

#[tokio::test]
async fn removes_leftovers_of_a_previous_daemon_process() {
    let store = Store::new();
    store
        .load(artifact("kept:1", &module("kept")))
        .await
        .unwrap();
    let files = store.files();
    let stray = format!("{:064}", 7);
    for path in [
        format!("compiled/{stray}"),
        format!("blobs/sha256/{stray}"),
        ".tmp-1-1".into(),
        "tmp/0".into(),
    ] {
        std::fs::write(store.dir.path().join(path), "x").unwrap();
    }
    std::fs::write(store.dir.path().join("downloads").join(&stray), "damaged").unwrap();
    let store = store.reopen();
    assert_eq!(store.files(), files);
    assert!(!store.dir.path().join(".tmp-1-1").exists());
    // Complete, but possibly not on disk when the previous daemon process exited.
    let left = std::fs::read_dir(store.dir.path().join("downloads"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(left.collect::<Vec<_>>(), [format!("{stray}.part")]);
}

#[tokio::test]
async fn other_nodes_get_neither_damaged_code_nor_that_of_a_damaged_module() {
    use crate::CodeAnswer;
    use crate::compiler::Compile;
    let store = Store::new();
    store.load(artifact("a:1", &module("a"))).await.unwrap();
    let image = store.images.resolve("a:1").unwrap();
    let engine = store.compiler.engine();
    let request = wsw_api::code::CodeRequest {
        module: image.module_digest.clone(),
        target: engine.target.clone(),
        engine: engine.key.clone(),
    };
    let path = store.compiler.artifact(&image.module_digest);
    std::fs::write(&path, "").unwrap();
    let answer = store.images.code_for(&request, false, None).await;
    assert!(matches!(answer, CodeAnswer::Offer(offer) if offer.size > 0));

    std::fs::write(&path, "").unwrap();
    std::fs::write(store.images.blobs().path(&request.module), module("b")).unwrap();
    let answer = store.images.code_for(&request, false, None).await;
    assert_eq!(answer, CodeAnswer::Missing);
    let error = store
        .images
        .artifact(&image.module_digest)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("is damaged; remove its image"), "{error}");
}
