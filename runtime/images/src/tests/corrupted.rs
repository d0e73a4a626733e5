//! Fuzzing of archives: bytes of the tar, and JSON with correct sizes and digests. An archive is
//! loaded, or refused without leaving anything behind.

use crate::fixture::*;
use serde_json::{Value, json};
use wsw_test_support::corrupt::{Input, Mutator, cases};

/// Inputs in a plain `cargo test`, which take a second or two.
const FEW: usize = 150;

fn config() -> Value {
    json!({"architecture": "wasm", "os": "wasip1", "created": "2026-01-02T03:04:05Z", "rootfs": {"type": "layers", "diff_ids": []},
        "config": {"Entrypoint": ["/app.wasm"], "Cmd": ["a"], "Env": ["A=b"], "WorkingDir": "/", "Labels": {"a": "b"}, "User": "1",
            "Healthcheck": {"Test": ["CMD", "true"], "Interval": 5}, "StopSignal": "SIGINT", "Volumes": {"/d": {}}},
        "history": [{"created": "2026-01-02T03:04:05Z", "created_by": "COPY", "empty_layer": true}]})
}

/// An OCI layout. Its JSON may be corrupted before the digest is computed.
fn layout(mutator: &mut Mutator) -> Vec<u8> {
    let which = mutator.below(4);
    let config = if which == 0 {
        mutator.json(&config())
    } else {
        config()
    };
    let layer = tar(&[("app.wasm", &module("app"))]);
    let mut made = Layout::default();
    let mut manifest = made.manifest((OCI_CONFIG, config), &[(LAYER, &gzip(&layer))]);
    if which == 1 {
        manifest = mutator.json(&manifest);
    }
    let mut descriptor = made.blob(
        "application/vnd.oci.image.manifest.v1+json",
        manifest.to_string().as_bytes(),
    );
    descriptor["annotations"] = json!({"org.opencontainers.image.ref.name": "app:1"});
    made.manifests.push(if which == 2 {
        mutator.json(&descriptor)
    } else {
        descriptor
    });
    if which == 3 {
        let layout = mutator.json(&json!({"imageLayoutVersion": "1.0.0"}));
        made.extra
            .push(("oci-layout".into(), layout.to_string().into_bytes()));
    }
    made.tar()
}

/// An archive of the older `docker save`.
fn older(mutator: &mut Mutator) -> Vec<u8> {
    let layer = tar(&[("app.wasm", &module("app"))]);
    let config = if mutator.below(2) == 0 {
        mutator.json(&config())
    } else {
        config()
    };
    let manifest = mutator
        .json(&json!([{"Config": "c.json", "RepoTags": ["app:1"], "Layers": ["0/layer.tar"]}]));
    tar(&[
        ("manifest.json", manifest.to_string().as_bytes()),
        ("c.json", config.to_string().as_bytes()),
        ("0/layer.tar", &layer),
    ])
}

#[tokio::test]
async fn corrupted_archives_are_loaded_or_refused_completely() {
    let mut mutator = Mutator::new(1);
    let store = Store::new();
    store
        .load(artifact("kept:1", &module("kept")))
        .await
        .unwrap();
    let valid = [
        artifact("app:1", &module("app")),
        gzip(&artifact("app:1", &module("app"))),
        saved(
            &["app:1"],
            &config(),
            &[tar(&[("app.wasm", &module("app"))])],
        ),
    ];
    let (mut loaded, mut refused) = (0, 0);
    for number in cases(FEW) {
        let archive = match number % 5 {
            0 => layout(&mut mutator),
            1 => older(&mut mutator),
            which => mutator.mutant(&valid[which - 2]),
        };
        let given = archive.clone();
        let _given = Input {
            what: "an archive",
            bytes: &given,
        };
        let (files, count) = (store.files(), store.images.count());
        match store.load(archive).await {
            Ok(names) => {
                loaded += 1;
                assert!(store.images.count() >= count, "{names:?}");
            }
            Err(error) => {
                refused += 1;
                assert!(!error.is_empty());
                assert_eq!(
                    (store.files(), store.images.count()),
                    (files, count),
                    "{error}"
                );
            }
        }
    }
    assert!(
        loaded > 0 && refused > loaded,
        "{loaded} were loaded, {refused} refused"
    );
    assert!(
        store.reopen().images.count() > 0,
        "another start reads the index"
    );
}
