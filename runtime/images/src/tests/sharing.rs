//! Content that images share, and what a registry gets of it by only naming its digest.

use super::fake_registry::{FakeRegistry, Response, status};
use crate::blobs::digest_of;
use crate::fixture::*;
use crate::notes::Note;
use crate::{CodeAnswer, PeerBlob, PeerName, Peers, PullRequest};
use async_trait::async_trait;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use wsw_api::access::{ImageRules, Provenance};
use wsw_api::code::CodeRequest;
use wsw_api::registry::RegistryAuth;
use wsw_api::{NodeId, ServiceId};

/// Credentials `{"username":"u","password":"p"}` in base64.
const LOGIN: Option<&str> = Some("eyJ1c2VybmFtZSI6InUiLCJwYXNzd29yZCI6InAifQ==");
/// The one service of the swarm.
const SERVICE: ServiceId = ServiceId::from_bytes([1; 16]);

/// A swarm with grants, and its other node.
struct Swarm {
    other: Store,
    /// That node has version 0.4.0.
    is_old: bool,
}

impl Swarm {
    fn with(other: Store) -> Arc<Self> {
        let is_old = false;
        Arc::new(Self { other, is_old })
    }
}

#[async_trait]
impl Peers for Swarm {
    async fn open(
        &self,
        digest: &str,
        offset: u64,
        _avoid: &BTreeSet<String>,
    ) -> io::Result<Option<PeerBlob>> {
        let found = self.other.blob_from(digest, offset).await;
        Ok(found.map(|(bytes, size)| PeerBlob {
            size,
            from: "there".into(),
            bytes: Box::new(io::Cursor::new(bytes)),
        }))
    }

    async fn named(&self, name: &str) -> Option<PeerName> {
        let name = match name.split_once('@') {
            Some((tagged, _)) if self.is_old => tagged,
            _ => name,
        };
        Some(PeerName {
            digest: self.other.images.named(name)?.0,
            is_of_manager: true,
            provenance: self.other.images.provenance(name).unwrap_or_default(),
            is_renamed: self.other.images.is_renamed(name),
            is_own: self.other.images.decides_tag(name),
            ..PeerName::default()
        })
    }

    async fn code(&self, _request: &CodeRequest, _look: bool) -> io::Result<CodeAnswer> {
        Ok(CodeAnswer::Missing)
    }

    fn is_manager(&self) -> bool {
        true
    }

    fn guards_images(&self) -> bool {
        true
    }

    async fn is_removed(&self, service: ServiceId) -> bool {
        service != SERVICE
    }
}

/// Returns a node of a swarm with grants.
fn guarded(other: Store) -> Store {
    let store = Store::new();
    store.images.set_peers(Some(Swarm::with(other)));
    store
}

fn linux(diff_id: &str) -> Value {
    let architecture = crate::choose::native().architecture;
    json!({"architecture": architecture, "os": "linux", "rootfs": {"type": "layers", "diff_ids": [diff_id]}})
}

/// The documents and the layer of an image.
struct Parts {
    manifest: Vec<u8>,
    config: Vec<u8>,
    layer: Vec<u8>,
}

impl Parts {
    /// Returns a container's image and a Wasm artifact.
    fn of_both_kinds() -> [Self; 2] {
        let files = tar(&[("secret", b"private")]);
        let wasm = json!({"architecture": "wasm", "os": "wasip1"});
        let kinds = [
            ((OCI_CONFIG, linux(&digest_of(&files))), LAYER, gzip(&files)),
            ((ARTIFACT_CONFIG, wasm), WASM, module("private")),
        ];
        kinds.map(|(config, media_type, layer)| {
            let text = config.1.to_string();
            let manifest = Layout::default().manifest(config, &[(media_type, &layer[..])]);
            Self {
                manifest: manifest.to_string().into_bytes(),
                config: text.into_bytes(),
                layer,
            }
        })
    }

    /// Offers the image as `REPOSITORY:1` and by its digest. Returns the paths of the configuration and the layer.
    fn offer(&self, registry: &FakeRegistry, repository: &str) -> [String; 2] {
        for name in ["1".to_owned(), digest_of(&self.manifest)] {
            let path = format!("/v2/{repository}/manifests/{name}");
            registry.respond(&path, Response::Send(self.manifest.clone()));
        }
        [&self.config, &self.layer].map(|blob| {
            let path = format!("/v2/{repository}/blobs/{}", digest_of(blob));
            registry.respond(&path, Response::Send(blob.clone()));
            path
        })
    }

    /// Starts a registry that has the image as `app:1`.
    async fn registry(&self) -> (FakeRegistry, [String; 2]) {
        let registry = FakeRegistry::start().await;
        let paths = self.offer(&registry, "app");
        (registry, paths)
    }

    /// Says 200 for a blob, but has other bytes.
    fn pretence(blob: &[u8]) -> Response {
        Response::Send(vec![b'x'; blob.len()])
    }

    fn reference(&self, registry: &FakeRegistry, repository: &str) -> String {
        let digest = digest_of(&self.manifest);
        format!("127.0.0.1:{}/{repository}@{digest}", registry.port)
    }
}

async fn ensure(store: &Store, reference: &str) -> Result<(), String> {
    let request = PullRequest {
        reference: reference.to_owned(),
        platform: None,
        auth: LOGIN.map(|text| RegistryAuth::new(text).or_for_image(reference)),
    };
    let pulled = Box::pin(store.images.ensure(request)).await;
    pulled.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_registry_gets_no_private_blob_that_it_cannot_send() {
    for parts in Parts::of_both_kinds() {
        let (store, (owner, _)) = (guarded(Store::new()), parts.registry().await);
        owner.pull(&store, LOGIN).await.unwrap();
        for (at, blob) in [&parts.config, &parts.layer].into_iter().enumerate() {
            let (other, paths) = parts.registry().await;
            other.respond(&paths[at], Parts::pretence(blob));
            let error = other.pull(&store, LOGIN).await.unwrap_err();
            assert!(error.contains("verification failed"), "{error}");
            let by_digest = parts.reference(&other, "app");
            assert!(store.images.of_repository(&by_digest).is_err());

            other.respond(&paths[at], Response::Send(blob.clone()));
            other.pull(&store, LOGIN).await.unwrap();
            store.images.of_repository(&by_digest).unwrap();
        }
    }
}

#[tokio::test]
async fn a_registry_does_not_complete_the_download_of_another() {
    let [parts, _] = Parts::of_both_kinds();
    let (store, (owner, paths)) = (guarded(Store::new()), parts.registry().await);
    let end = parts.layer.len() - 1;
    owner.respond(&paths[1], Response::Cut(parts.layer.clone(), end));
    owner.pull(&store, LOGIN).await.unwrap_err();
    let name = digest_of(&parts.layer).replace("sha256:", "downloads/") + ".part";
    assert!(store.dir.path().join(name).exists());

    let (other, _) = parts.registry().await;
    let mut guess = vec![b'x'; end];
    guess.push(parts.layer[end]);
    other.respond(&paths[1], Response::Send(guess));
    let error = other.pull(&store, LOGIN).await.unwrap_err();
    assert!(error.contains("verification failed"), "{error}");
}

#[tokio::test]
async fn public_blobs_and_those_of_a_swarm_without_grants_come_once() {
    for parts in Parts::of_both_kinds() {
        for (store, login) in [(guarded(Store::new()), None), (Store::new(), LOGIN)] {
            let ((first, _), (second, _)) = (parts.registry().await, parts.registry().await);
            first.pull(&store, login).await.unwrap();
            second.pull(&store, LOGIN).await.unwrap();
            assert_eq!(second.requests("/v2/app/blobs"), Vec::<String>::new());
        }
    }
}

#[tokio::test]
async fn the_word_of_a_registry_counts_for_what_it_has_sent() {
    let [parts, _] = Parts::of_both_kinds();
    let (store, (registry, _)) = (guarded(Store::new()), parts.registry().await);
    registry.pull(&store, LOGIN).await.unwrap();
    let [_, layer] = parts.offer(&registry, "other");
    let reference = parts.reference(&registry, "other");
    registry.respond(&layer, status(404));
    ensure(&store, &reference).await.unwrap_err();

    // A download would fail.
    registry.respond(&layer, Parts::pretence(&parts.layer));
    ensure(&store, &reference).await.unwrap();
}

#[tokio::test]
async fn other_nodes_give_an_image_only_for_its_repository() {
    for parts in Parts::of_both_kinds() {
        let (there, (owner, paths)) = (Store::new(), parts.registry().await);
        owner.pull(&there, LOGIN).await.unwrap();
        let (here, (other, _)) = (guarded(there), parts.registry().await);
        for registry in [&owner, &other] {
            registry.respond(&paths[1], status(404));
        }
        let (own, foreign) = (
            parts.reference(&owner, "app"),
            parts.reference(&other, "app"),
        );
        ensure(&here, &foreign).await.unwrap_err();
        assert_eq!(here.images.count(), 0);

        ensure(&here, &own).await.unwrap();
        ensure(&here, &foreign).await.unwrap_err();
        let here = here.reopen();
        here.images.guard_early();
        for (reference, is_own) in [(own, true), (foreign, false)] {
            assert_eq!(here.images.of_repository(&reference).is_ok(), is_own);
            let backup = tempfile::tempdir().unwrap();
            let saved = Box::pin(here.images.export(&reference, backup.path())).await;
            assert_eq!(saved.unwrap().is_some(), is_own, "{reference}");
        }
    }
}

/// Loads an image without files. Returns its digest.
async fn load_for(store: &Store, architecture: &str, name: &str) -> String {
    let files = tar(&[("empty", b"")]);
    let mut config = linux(&digest_of(&files));
    config["architecture"] = architecture.into();
    let archive = saved(&[name], &config, &[files]);
    store.load(archive).await.unwrap();
    store.images.find(name).unwrap().digest
}

/// A node on which a name means an index, whose entry for this platform is the image `pay-app:1`.
struct Listed {
    store: Store,
    index: String,
    entry: String,
}

impl Listed {
    /// Both entries were built under the name.
    async fn built(name: &str) -> Self {
        let (store, native) = (Store::new(), crate::choose::native().architecture);
        let entry = load_for(&store, &native, "pay-app:1").await;
        let images = [entry.clone(), load_for(&store, "riscv64", "other:1").await];
        let names = [name.to_owned()];
        let index = store.images.join(None, &images, &names).await.unwrap();
        Self {
            store,
            index,
            entry,
        }
    }

    /// Only the other entry has come with the index, from the repository `x`, and has then got the name.
    async fn copied(registry: &FakeRegistry, name: &str) -> Self {
        let first = format!("127.0.0.1:{}/x:1", registry.port);
        let built = Box::pin(Self::built(&first)).await;
        let (store, exact) = (guarded(built.store), format!("{first}@{}", built.index));
        let request = PullRequest {
            reference: exact.clone(),
            platform: crate::parse_platform("linux/riscv64").unwrap(),
            auth: None,
        };
        Box::pin(store.images.ensure(request)).await.unwrap();
        store.images.tag(&exact, name).await.unwrap();
        load_for(&store, &crate::choose::native().architecture, "pay-app:1").await;
        Self {
            store,
            index: built.index,
            entry: built.entry,
        }
    }
}

#[tokio::test]
async fn an_index_gives_only_the_entries_that_its_repository_has() {
    // Official names take the ways that ask no registry.
    let registry = FakeRegistry::start().await;
    let own = format!("127.0.0.1:{}/shop-web:1", registry.port);
    for (way, name) in [
        ("digest", own.as_str()),
        ("tag", own.as_str()),
        ("spare copy", "shop-web:1"),
        ("backup", "shop-web:1"),
    ] {
        for is_built in [false, true] {
            let there = match is_built {
                true => Box::pin(Listed::built(name)).await,
                false => Box::pin(Listed::copied(&registry, name)).await,
            };
            let (here, backup) = (guarded(there.store), tempfile::tempdir().unwrap());
            let (images, exact) = (&here.images, format!("{name}@{}", there.index));
            let has_entry = match way {
                "digest" => ensure(&here, &exact).await.is_ok(),
                "tag" => ensure(&here, name).await.is_ok(),
                "backup" => {
                    let saved = Box::pin(images.export(name, backup.path())).await;
                    saved.unwrap().is_some()
                }
                _ => {
                    let copied = Box::pin(images.keep_copy_from(NodeId::default(), &exact));
                    copied.await.is_ok()
                }
            };
            assert_eq!(has_entry, is_built, "{way}");
            let vouches = images.named(&format!("{name}@{}", there.entry)).is_some();
            assert_eq!(vouches, is_built && way != "backup", "{way}");
        }
    }
}

#[tokio::test]
async fn an_official_name_with_the_digest_of_an_image_needs_no_node_to_vouch() {
    let there = Store::new();
    there.load(artifact("other:1", &module("m"))).await.unwrap();
    let exact = format!("redis:7@{}", there.images.find("other:1").unwrap().digest);
    let (here, backup) = (guarded(there), tempfile::tempdir().unwrap());
    let saved = Box::pin(here.images.export(&exact, backup.path())).await;
    assert!(saved.unwrap().is_some());
}

fn rules_of_shop() -> ImageRules {
    ImageRules {
        stack: "shop".into(),
        ..ImageRules::default()
    }
}

#[tokio::test]
async fn an_own_entry_opens_no_other_repository_to_its_index() {
    let (registry, rules) = (FakeRegistry::start().await, rules_of_shop());
    let Listed { store, index, .. } = Box::pin(Listed::copied(&registry, "shop-web:1")).await;
    let own = store.images.find("shop-web:1").unwrap().digest;
    let marked = store.images.mark_built(&own, Some(rules.owner()));
    marked.await.unwrap();
    for (repository, digest, is_usable) in [
        ("x", &index, true),
        ("x", &own, true),
        ("private", &own, false),
        ("private", &index, false),
    ] {
        let reference = format!("127.0.0.1:{}/{repository}@{digest}", registry.port);
        let checked = store.images.check_use(&reference, &rules, async { None });
        assert_eq!(Box::pin(checked).await.is_ok(), is_usable, "{reference}");
    }
}

#[tokio::test]
async fn a_node_of_the_last_release_vouches_by_the_tag() {
    // No registry listens there.
    let (other, name) = (Store::new(), "127.0.0.1:1/app:1");
    other.load(artifact(name, &module("m"))).await.unwrap();
    let digest = other.images.find(name).unwrap().digest;
    let (here, is_old) = (Store::new(), true);
    (here.images).set_peers(Some(Arc::new(Swarm { other, is_old })));
    let foreign = format!("127.0.0.1:1/other:1@{digest}");
    ensure(&here, &foreign).await.unwrap_err();
    ensure(&here, &format!("{name}@{digest}")).await.unwrap();
}

#[tokio::test]
async fn an_image_without_a_repository_goes_to_what_an_earlier_service_called_it() {
    let (here, manager) = (Store::new(), Store::new());
    let mut layout = Layout::default();
    let config = json!({"architecture": "wasm", "os": "wasip1"});
    layout.image(None, (ARTIFACT_CONFIG, config), &[(WASM, &module("m")[..])]);
    let digest = here.load(layout.tar()).await.unwrap().remove(0);
    // No registry listens there, and the manager does not have the image.
    let [own, foreign] = ["app:1", "other:1"].map(|it| format!("127.0.0.1:1/{it}@{digest}"));
    (manager.images.keep_earlier(vec![own.clone()]).await).unwrap();
    here.images.set_peers(Some(Swarm::with(manager.reopen())));

    for (reference, is_own) in [(foreign, false), (own, true)] {
        assert!(here.images.of_repository(&reference).is_err());
        assert_eq!(ensure(&here, &reference).await.is_ok(), is_own);
        assert_eq!(here.images.of_repository(&reference).is_ok(), is_own);
    }
}

#[tokio::test]
async fn a_copy_that_is_pulled_with_a_login_is_private() {
    let [parts, _] = Parts::of_both_kinds();
    let (there, (registry, _)) = (Store::new(), parts.registry().await);
    registry.pull(&there, LOGIN).await.unwrap();
    let (here, exact) = (guarded(there), parts.reference(&registry, "app"));
    ensure(&here, &exact).await.unwrap();
    assert_eq!(here.images.provenance(&exact), Some(Provenance::Swarm));
    registry.pull(&here, LOGIN).await.unwrap();
    assert_eq!(here.images.provenance(&exact), Some(Provenance::Private));
}

#[tokio::test]
async fn a_load_opens_a_copy_only_if_its_original_is_open() {
    let [parts, _] = Parts::of_both_kinds();
    let (there, (registry, _)) = (Store::new(), parts.registry().await);
    let private = registry.pull(&there, LOGIN).await.unwrap();
    there.images.tag(&private, "private:1").await.unwrap();
    there.load(artifact("open:1", &module("m"))).await.unwrap();
    let open = there.images.find("open:1").unwrap().digest;
    let here = guarded(there);

    for (name, digest, wanted) in [
        ("private:1", private, Provenance::Swarm),
        ("open:1", open, Provenance::Loaded),
    ] {
        let copied = Box::pin(here.images.copy_from(NodeId::default(), &digest));
        copied.await.unwrap();
        here.images.tag(&digest, name).await.unwrap();
        here.save_and_load(name).await;
        assert_eq!(here.images.provenance(name), Some(wanted), "{name}");
    }
}

#[tokio::test]
async fn an_unpacked_layer_goes_to_images_whose_blob_has_its_content() {
    let (store, files) = (Store::new(), tar(&[("secret", b"private")]));
    let (diff_id, own) = (digest_of(&files), tar(&[("own", b"")]));
    // Unpacking needs root, and is not what this is about.
    let unpacked = store.dir.path().join("layers").join(&diff_id[7..39]);
    let beside = store.dir.path().join("beside");
    for directory in [&unpacked, &beside] {
        std::fs::create_dir(directory).unwrap();
    }
    for (claimed, layer, refusal) in [
        (diff_id.as_str(), gzip(&files), None),
        (diff_id.as_str(), zstd(&files), None),
        (diff_id.as_str(), own.clone(), Some("it unpacks to")),
        ("sha256:../beside", own.clone(), Some("is no digest")),
        ("sha256:./beside", own, Some("is no digest")),
    ] {
        let archive = saved(&["app:1"], &linux(claimed), &[layer]);
        store.load(archive).await.unwrap();
        let image = store.images.find("app:1").unwrap();
        match (store.images.layers(&image).await, refusal) {
            (Ok(found), None) => assert_eq!(found, std::slice::from_ref(&unpacked)),
            (Err(error), Some(why)) => {
                assert!(error.to_string().contains(why), "{error}");
                let blob = store.images.blobs().path(&image.layers[0]);
                assert_eq!(Note::DiffId.read(&blob), None);
            }
            (found, _) => panic!("{claimed}: {found:?}"),
        }
    }
    assert!(beside.is_dir());
}

#[tokio::test]
async fn the_text_of_a_chain_id_is_no_layer() {
    let store = Store::new();
    let text = format!("{} {}", digest_of(b"lower"), digest_of(b"upper"));
    let chain = digest_of(text.as_bytes());
    std::fs::create_dir(store.dir.path().join("layers").join(&chain[7..39])).unwrap();
    let archive = saved(&["app:1"], &linux(&chain), &[gzip(text.as_bytes())]);
    store.load(archive).await.unwrap();
    let image = store.images.find("app:1").unwrap();
    let error = store.images.layers(&image).await.unwrap_err();
    assert!(error.to_string().contains("too short"), "{error}");
}

#[tokio::test]
async fn an_archive_gets_no_blob_that_it_leaves_out() {
    let (store, private) = (Store::new(), module("private"));
    store.load(artifact("pay:1", &private)).await.unwrap();
    let mut layout = Layout::default();
    let config = json!({"architecture": "wasm", "os": "wasip1"});
    layout.image(
        Some("own:1"),
        (ARTIFACT_CONFIG, config),
        &[(WASM, &private[..])],
    );
    layout.blobs.retain(|blob| *blob != private);
    let error = store.load(layout.tar()).await.unwrap_err();
    assert!(error.contains("is missing"), "{error}");
}

#[tokio::test]
async fn a_pin_ends_with_its_service() {
    let store = Store::new();
    store.load(artifact("own:1", &module("m"))).await.unwrap();
    let services = [SERVICE, ServiceId::from_bytes([2; 16])];
    for service in services {
        let tag = pin(service, "docker.io/library/app:1");
        store.images.tag("own:1", &tag).await.unwrap();
    }
    let pinned = || services.map(|it| store.images.pinned(it, "app:1").is_some());
    store.images.release_pins(None).await.unwrap();
    assert_eq!(pinned(), [true, true], "no manager has answered");

    store.images.set_peers(Some(Swarm::with(Store::new())));
    store.images.release_pins(None).await.unwrap();
    assert_eq!(pinned(), [true, false]);

    let of_manager = store.images.release_pins(Some(BTreeSet::new()));
    of_manager.await.unwrap();
    assert_eq!(pinned(), [false, false]);
}
