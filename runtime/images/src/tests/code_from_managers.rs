//! Compiled code from managers: what a node without a compiler runs, and who may make it.

use crate::fixture::{Store, artifact, code, module};
use crate::{CodeAnswer, PeerBlob, PeerName, Peers};
use async_trait::async_trait;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use wsw_api::code::CodeRequest;
use wsw_api::image::Image;
use wsw_api::runtime::Error;

/// Content that other nodes send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Right,
    /// A worker answers first, with as many zeros.
    ForgedFirst,
    /// Only that worker answers.
    Forged,
}

/// The other nodes of a cluster, of which one has a store.
struct Others {
    store: Arc<Store>,
    content: Content,
    /// Requests for code are never answered.
    is_silent: bool,
}

impl Others {
    fn of(store: &Arc<Store>, content: Content) -> Option<Arc<dyn Peers>> {
        Some(Arc::new(Self {
            store: store.clone(),
            content,
            is_silent: false,
        }))
    }
}

#[async_trait]
impl Peers for Others {
    async fn open(
        &self,
        digest: &str,
        offset: u64,
        avoid: &BTreeSet<String>,
    ) -> io::Result<Option<PeerBlob>> {
        let Some((mut bytes, size)) = self.store.blob_from(digest, offset).await else {
            return Ok(None);
        };
        let from = if self.content != Content::Right && !avoid.contains("worker") {
            bytes.fill(0);
            "worker"
        } else if self.content != Content::Forged && !avoid.contains("store") {
            "store"
        } else {
            return Ok(None);
        };
        Ok(Some(PeerBlob {
            size,
            from: from.into(),
            bytes: Box::new(io::Cursor::new(bytes)),
        }))
    }

    async fn named(&self, _name: &str) -> Option<PeerName> {
        None
    }

    async fn code(&self, request: &CodeRequest, look: bool) -> io::Result<CodeAnswer> {
        if self.is_silent {
            std::future::pending::<()>().await;
        }
        Ok(self.store.images.code_for(request, look, None).await)
    }

    fn is_manager(&self) -> bool {
        false
    }
}

async fn load(store: &Store, text: &str) -> Image {
    store.load(artifact("app:1", &module(text))).await.unwrap();
    store.images.resolve("app:1").unwrap()
}

fn request(store: &Store, image: &Image) -> CodeRequest {
    use crate::compiler::Compile;
    CodeRequest {
        module: image.module_digest.clone(),
        target: store.compiler.engine().target.clone(),
        engine: store.compiler.engine().key.clone(),
    }
}

#[tokio::test]
async fn node_without_compiler_uses_a_managers_code() {
    let (here, manager) = (Store::without_compiler(), Arc::new(Store::new()));
    let image = load(&here, "hello").await;
    assert!(image.wasm_kind.is_some(), "it is described without code");
    let missing = here.images.artifact(&image.module_digest).await.map(drop);
    assert_eq!(
        missing,
        Err(Error::Waiting("waiting for code for pulley32".into()))
    );

    load(&manager, "hello").await;
    here.images.set_peers(Others::of(&manager, Content::Right));
    let (path, _held) = here.images.artifact(&image.module_digest).await.unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), code(&module("hello")));
    assert_eq!(
        manager.compiler.compiled.lock().len(),
        2,
        "once for itself, once for the other engine"
    );

    here.images.set_peers(None);
    let here = here.reopen();
    here.images.artifact(&image.module_digest).await.unwrap();
}

#[tokio::test]
async fn manager_compiles_once_for_many_nodes() {
    let (worker, manager) = (Store::without_compiler(), Store::new());
    let image = load(&manager, "hello").await;
    let request = request(&worker, &image);
    assert_eq!(
        manager.images.code_for(&request, true, None).await,
        CodeAnswer::Missing,
        "a look compiles nothing"
    );
    let asked = (0..20).map(|_| manager.images.code_for(&request, false, None));
    let answers = futures_util::future::join_all(asked).await;
    let CodeAnswer::Offer(offer) = &answers[0] else {
        panic!("{answers:?}");
    };
    assert!(answers.iter().all(|answer| *answer == answers[0]));
    assert_eq!(manager.compiler.compiled.lock().len(), 2);
    let (_, size) = manager
        .images
        .open_blob(&offer.digest)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(size, offer.size);
    assert_eq!(
        manager.images.code_for(&request, true, None).await,
        answers[0]
    );
}

#[tokio::test]
async fn manager_copies_the_module_from_a_worker() {
    let (here, manager) = (Arc::new(Store::without_compiler()), Arc::new(Store::new()));
    let image = load(&here, "hello").await;
    here.images.set_peers(Others::of(&manager, Content::Right));
    for content in [Content::Forged, Content::ForgedFirst] {
        manager.images.set_peers(Others::of(&here, content));
        let got = here.images.artifact(&image.module_digest).await;
        assert_eq!(got.is_ok(), content == Content::ForgedFirst, "{content:?}");
    }
    assert_eq!(manager.images.count(), 0);
    let left = manager.files();
    assert!(
        left.iter().all(|file| file.starts_with("compiled/")),
        "{left:?}"
    );
    manager.images.set_peers(None);
}

#[tokio::test]
async fn refuses_forged_code() {
    let (here, manager) = (Store::without_compiler(), Arc::new(Store::new()));
    load(&manager, "hello").await;
    let image = load(&here, "hello").await;
    here.images.set_peers(Others::of(&manager, Content::Forged));
    let forged = here.images.artifact(&image.module_digest).await.map(drop);
    assert!(matches!(forged, Err(Error::Waiting(_))), "{forged:?}");
    here.images
        .set_peers(Others::of(&manager, Content::ForgedFirst));
    let (path, _held) = here.images.artifact(&image.module_digest).await.unwrap();
    assert_eq!(std::fs::read(path).unwrap(), code(&module("hello")));
}

#[tokio::test]
async fn reports_why_a_manager_refuses_a_module() {
    let (here, manager) = (Arc::new(Store::without_compiler()), Arc::new(Store::new()));
    let image = load(&here, "bad").await;
    here.images.set_peers(Others::of(&manager, Content::Right));
    manager.images.set_peers(Others::of(&here, Content::Right));
    for _ in 0..2 {
        assert_eq!(
            here.images.artifact(&image.module_digest).await.map(drop),
            Err(Error::Invalid("import wasi:nn/tensor is not served".into()))
        );
    }
    assert_eq!(
        manager.compiler.compiled.lock().len(),
        1,
        "a restarted task does not compile it again"
    );
    manager.images.set_peers(None);
}

#[tokio::test]
async fn the_faster_of_compiler_and_managers_wins() {
    let (here, manager) = (Store::new(), Arc::new(Store::new()));
    load(&manager, "hello").await;
    here.images.set_peers(Others::of(&manager, Content::Right));
    here.compiler.stalls.store(true, Ordering::Relaxed);
    let image = load(&here, "hello").await;
    assert!(here.images.artifact(&image.module_digest).await.is_ok());
    assert_eq!(here.compiler.compiled.lock().len(), 0);

    let here = Store::new();
    here.images.set_peers(Some(Arc::new(Others {
        store: manager,
        content: Content::Right,
        is_silent: true,
    })));
    load(&here, "hello").await;
    assert_eq!(here.compiler.compiled.lock().len(), 1);
}
