//! Pulls that spare Docker Hub's limit: mirrors, and no download of an unchanged manifest.

use crate::harness::{Node, Registry, Setup, free_tcp_port, guest, require, until_value};
use serde_json::json;

#[test]
fn pulls_from_the_first_mirror_that_has_the_whole_image() {
    require!(Registry::PROGRAM);
    let (broken, complete) = (Registry::start(), Registry::start());
    let module = std::fs::read(guest("sum")).unwrap();
    for registry in [&broken, &complete] {
        registry.artifact("library/sum", "1", &guest("sum"));
    }
    let layer = format!("/v2/library/sum/blobs/{}", crate::harness::digest(&module));
    assert_eq!(broken.ask("DELETE", &layer, "", b"").unwrap().0, 202);
    let ports = [free_tcp_port(), broken.port(), complete.port()];
    let mirrors = ports.map(|port| format!("http://127.0.0.1:{port}/"));
    let flags = mirrors.iter().map(|url| format!("--registry-mirror={url}"));
    let node = Node::start_with(Setup {
        flags: flags.chain(["--debug".into()]).collect(),
        ..Setup::default()
    });
    let info = node.json("/info");
    assert_eq!(info["RegistryConfig"]["Mirrors"], json!(mirrors));
    assert_eq!(info["Debug"], true);
    node.json("/distribution/sum:1/json");
    node.line("pull sum:1").ok();
    assert_eq!(node.json("/images/json")[0]["RepoTags"], json!(["sum:1"]));
    // The last source is Docker Hub, behind a proxy address at which nothing listens.
    let message = node.line("pull sum:2").failed();
    assert!(message.contains("Get \"https://"), "{message}");
    // Mirrors do not stand in for other registries.
    complete.artifact("team/sum", "1", &guest("sum"));
    node.line(&format!("pull {}/team/sum:1", broken.host()))
        .failed();
}

#[test]
fn an_unchanged_manifest_is_not_downloaded_again() {
    require!(Registry::PROGRAM);
    let (registry, mut node) = (Registry::start(), Node::start());
    let mut entry = registry.artifact("sum", "", &guest("sum"));
    entry["platform"] = json!({"os": "wasip2", "architecture": "wasm"});
    let index = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": [entry]});
    registry.manifest("sum", "1", &index);
    let pull = format!("pull {}/sum:1", registry.host());
    let expect = |wanted: [usize; 2]| {
        let count = |method| registry.requests(&format!("{method} /v2/sum/manifests/"));
        until_value(
            "requests for manifests",
            || ["GET", "HEAD"].map(count),
            |seen| *seen == wanted,
        );
    };
    node.line(&pull).ok();
    node.terminate();
    node.restart();
    assert!(node.line(&pull).ok().contains("up to date"));
    expect([2, 2]);
    for file in std::fs::read_dir(node.data_root().join("images/manifests")).unwrap() {
        std::fs::write(file.unwrap().path(), "damaged").unwrap();
    }
    node.line(&pull).ok();
    expect([4, 4]);
    let moved = registry.artifact("sum", "1", &guest("sum"));
    assert!(
        node.line(&pull)
            .ok()
            .contains(moved["digest"].as_str().unwrap())
    );
    expect([5, 5]);
}
