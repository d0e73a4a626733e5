//! Images from peers. The peer is another store with faults in between.

use super::fake_registry::FakeRegistry;
use crate::fixture::{Store, artifact, module};
use crate::{CodeAnswer, PeerBlob, PeerName, Peers, PullRequest, Sink};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use wsw_api::code::CodeRequest;
use wsw_api::image::Arrival;

/// Fault of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// Disconnects after this many bytes.
    Cut(u64),
    /// Changes one bit.
    Damaged,
    /// Reports a wrong size.
    Size,
    /// Has no blobs.
    Missing,
    /// Returns an error for every request.
    Down,
    /// Returns an error for this many requests, and then works.
    Slow(u64),
    /// Is no manager.
    Worker,
}

struct Peer {
    name: &'static str,
    store: Store,
    fault: Fault,
    opened: AtomicU64,
    offsets: Mutex<Vec<u64>>,
}

#[async_trait]
impl Peers for Peer {
    async fn open(
        &self,
        digest: &str,
        offset: u64,
        avoid: &BTreeSet<String>,
    ) -> io::Result<Option<PeerBlob>> {
        if avoid.contains(self.name) {
            return Ok(None);
        }
        let earlier = self.opened.fetch_add(1, Ordering::Relaxed);
        if self.fault == Fault::Down || matches!(self.fault, Fault::Slow(count) if earlier < count)
        {
            return Err(io::Error::other("nobody answers"));
        }
        let found = self.store.blob_from(digest, offset).await;
        let Some((mut bytes, size)) = found.filter(|_| self.fault != Fault::Missing) else {
            return Ok(None);
        };
        self.offsets.lock().push(offset);
        match self.fault {
            Fault::Cut(after) => bytes.truncate(after as usize),
            Fault::Damaged => bytes[0] ^= 1,
            _ => {}
        }
        let size = size + u64::from(self.fault == Fault::Size);
        Ok(Some(PeerBlob {
            size,
            from: self.name.into(),
            bytes: Box::new(io::Cursor::new(bytes)),
        }))
    }

    async fn named(&self, name: &str) -> Option<PeerName> {
        let (digest, _) = self.store.images.named(name)?;
        (self.fault != Fault::Down).then(|| PeerName {
            digest,
            from: self.name.into(),
            is_of_manager: self.fault != Fault::Worker,
            ..PeerName::default()
        })
    }

    async fn code(&self, _request: &CodeRequest, _look: bool) -> io::Result<CodeAnswer> {
        Ok(CodeAnswer::Missing)
    }

    fn is_manager(&self) -> bool {
        false
    }
}

/// Returns a store, its peer with one image, and the request of a task for that image.
async fn store_with_peer(fault: Fault, text: &str) -> (Store, Arc<Peer>, PullRequest) {
    let there = Store::new();
    there
        .load(artifact("127.0.0.1:1/app:v1", &module(text)))
        .await
        .unwrap();
    let digest = there.images.list().remove(0).digest;
    let peer = Arc::new(Peer {
        name: "there",
        store: there,
        fault,
        opened: AtomicU64::new(0),
        offsets: Mutex::default(),
    });
    let here = Store::new();
    here.images.set_peers(Some(peer.clone()));
    (
        here,
        peer,
        PullRequest {
            reference: format!("127.0.0.1:1/app:v1@{digest}"),
            ..PullRequest::default()
        },
    )
}

#[tokio::test]
async fn copies_an_image_from_a_peer() {
    let (here, peer, request) = store_with_peer(Fault::None, "hello").await;
    let pulled = here.images.ensure(request.clone()).await.unwrap();
    assert_eq!(
        here.images.find(&request.reference).unwrap().digest,
        pulled.image
    );
    assert_eq!(here.images.list(), {
        let mut same = peer.store.images.list();
        for (there, here) in same.iter_mut().zip(here.images.list()) {
            (there.tags, there.repo_digests, there.tagged_at) =
                (here.tags, here.repo_digests, here.tagged_at);
            there.arrival = Arrival::Copied;
        }
        same
    });
    let again = here.reopen();
    assert!(again.images.find(&request.reference).is_ok());
}

#[tokio::test]
async fn waits_for_a_slow_peer_that_has_the_only_copy() {
    let (here, _peer, request) = store_with_peer(Fault::Slow(3), "task").await;
    here.images.ensure(request.clone()).await.unwrap();
    assert!(here.images.find(&request.reference).is_ok());

    let (here, _peer, request) = store_with_peer(Fault::Slow(3), "standalone").await;
    let sink = Sink::default();
    here.images.pull_or_copy(&request, &sink).await.unwrap();
    assert!(here.images.find(&request.reference).is_ok());
}

#[tokio::test]
async fn checks_no_image_that_a_peer_has() {
    let (here, _peer, request) = store_with_peer(Fault::None, "hello").await;
    let registry = FakeRegistry::start().await;
    let host = format!("127.0.0.1:{}/", registry.port);
    let image = request.reference.replace("127.0.0.1:1/", &host);
    let checked = here.images.check_for_service(&image, None).await;
    checked.unwrap();
    assert_eq!(registry.requests("/v2/"), Vec::<String>::new());
}

#[tokio::test]
async fn resumes_an_interrupted_transfer() {
    let (here, peer, request) = store_with_peer(Fault::Cut(700), &"x".repeat(3_000)).await;
    here.images.ensure(request.clone()).await.unwrap();
    assert!(here.images.find(&request.reference).is_ok());
    let offsets = peer.offsets.lock().clone();
    assert!(
        [700, 1_400, 2_100, 2_800]
            .iter()
            .all(|offset| offsets.contains(offset)),
        "{offsets:?}"
    );
}

/// Several peers, asked in turn. The next one is asked after a disconnect or if one is busy.
struct Several {
    peers: Vec<Arc<Peer>>,
    next: AtomicU64,
    busy: AtomicU64,
}

#[async_trait]
impl Peers for Several {
    async fn open(
        &self,
        digest: &str,
        offset: u64,
        avoid: &BTreeSet<String>,
    ) -> io::Result<Option<PeerBlob>> {
        if offset > 0
            && self
                .busy
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                    left.checked_sub(1)
                })
                .is_ok()
        {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        let first = self.next.fetch_add(1, Ordering::Relaxed) as usize;
        for at in 0..self.peers.len() {
            if let Some(given) = self.peers[(first + at) % self.peers.len()]
                .open(digest, offset, avoid)
                .await?
            {
                return Ok(Some(given));
            }
        }
        Ok(None)
    }

    async fn named(&self, name: &str) -> Option<PeerName> {
        self.peers[0].named(name).await
    }

    async fn code(&self, _request: &CodeRequest, _look: bool) -> io::Result<CodeAnswer> {
        Ok(CodeAnswer::Missing)
    }

    fn is_manager(&self) -> bool {
        false
    }
}

#[tokio::test]
async fn switches_peers_after_an_error() {
    for faults in [
        [Fault::Cut(700), Fault::None],
        [Fault::Damaged, Fault::None],
        [Fault::Size, Fault::None],
        [Fault::Damaged, Fault::Cut(900)],
    ] {
        let (here, first, request) = store_with_peer(faults[0], &"x".repeat(3_000)).await;
        let there = Store::new();
        there
            .load(artifact("127.0.0.1:1/app:v1", &module(&"x".repeat(3_000))))
            .await
            .unwrap();
        let second = Arc::new(Peer {
            name: "second",
            store: there,
            fault: faults[1],
            opened: AtomicU64::new(0),
            offsets: Mutex::default(),
        });
        let several = Several {
            peers: vec![first.clone(), second.clone()],
            next: AtomicU64::new(0),
            busy: AtomicU64::new(2),
        };
        here.images.set_peers(Some(Arc::new(several)));
        here.images
            .ensure(request.clone())
            .await
            .unwrap_or_else(|error| panic!("{faults:?}: {error}"));
        assert!(here.images.find(&request.reference).is_ok(), "{faults:?}");
        assert!(second.opened.load(Ordering::Relaxed) > 0, "{faults:?}");
    }
}

#[tokio::test]
async fn tasks_share_one_transfer() {
    let (here, peer, request) = store_with_peer(Fault::None, "many").await;
    let ensured = (0..20).map(|_| here.images.ensure(request.clone()));
    for done in futures_util::future::join_all(ensured).await {
        done.unwrap();
    }
    assert_eq!(
        peer.opened.load(Ordering::Relaxed),
        3,
        "manifest, configuration and module, each once"
    );
}

#[tokio::test]
async fn refuses_damaged_and_missing_blobs_of_peers() {
    for fault in [Fault::Damaged, Fault::Size, Fault::Missing, Fault::Down] {
        let (here, peer, request) = store_with_peer(fault, "hello").await;
        // The registry that is asked afterwards does not exist.
        assert!(here.images.ensure(request).await.is_err(), "{fault:?}");
        assert!(
            peer.opened.load(Ordering::Relaxed) > 0 && here.images.list().is_empty(),
            "{fault:?}"
        );
        assert_eq!(here.files(), Vec::<String>::new(), "{fault:?}");
    }
}

#[tokio::test]
async fn copies_an_image_by_name_without_a_registry() {
    let (here, peer, request) = store_with_peer(Fault::None, "loaded").await;
    let name = request.reference.split('@').next().unwrap().to_owned();
    let there = peer.store.images.resolve(&name).unwrap();
    let named = here.images.named_by_peers(&name).await.unwrap();
    let look = here.images.look_at_digest(&named.digest).await.unwrap();
    assert_eq!(
        (look.digest.as_str(), look.platforms.len(), look.size),
        (there.digest.as_str(), 1, there.manifest_size)
    );
    let pulled = here
        .images
        .ensure(PullRequest {
            reference: name.clone(),
            ..PullRequest::default()
        })
        .await
        .unwrap();
    let image = here.images.resolve(&name).unwrap();
    assert_eq!(
        (&image.digest, &image.tags, image.repo_digests.len()),
        (&pulled.image, &vec![name], 0),
        "it is here as one that was loaded"
    );
    assert!(
        here.images
            .named_by_peers("127.0.0.1:1/other:v1")
            .await
            .is_none()
    );
}

#[tokio::test]
async fn takes_a_workers_image_by_digest_only() {
    let (here, _peer, by_digest) = store_with_peer(Fault::Worker, "theirs").await;
    let name = by_digest.reference.split('@').next().unwrap();
    let by_name = PullRequest {
        reference: name.to_owned(),
        ..PullRequest::default()
    };
    let (images, sink) = (&here.images, Sink::default());
    let of_task = images.ensure(by_name.clone()).await.unwrap_err();
    let of_run = images.pull_or_copy(&by_name, &sink).await.unwrap_err();
    for error in [of_task.to_string(), of_run.message] {
        assert!(error.ends_with(&by_digest.reference), "{error}");
    }
    assert!(images.named_by_peers(name).await.is_none() && images.list().is_empty());
    images.ensure(by_digest.clone()).await.unwrap();
    assert!(images.resolve(name).is_err());
}

#[tokio::test]
async fn serves_only_blobs_of_images() {
    let (_, peer, _) = store_with_peer(Fault::None, "hello").await;
    let images = &peer.store.images;
    for wrong in [
        "",
        "sha256:",
        "sha256:../../index.json",
        "../index.json",
        &format!("sha256:{}", "0".repeat(64)),
    ] {
        assert!(images.open_blob(wrong).await.unwrap().is_none(), "{wrong}");
    }
}

#[tokio::test]
async fn a_tag_does_not_make_a_copy_this_nodes_own_but_a_load_does() {
    let (here, _peer, request) = store_with_peer(Fault::None, "hello").await;
    let copied = here.images.ensure(request.clone()).await.unwrap().image;
    here.images.tag(&copied, "keep:1").await.unwrap();
    assert!(!here.images.find(&copied).unwrap().is_local());

    let archive = here.images.save(&["keep:1".into()], None).await.unwrap();
    here.images.load(archive, None).await.unwrap();
    assert!(here.reopen().images.find(&copied).unwrap().is_own());
}
