//! Images and Wasm artifacts are exchanged with an independent client, the crate `oci-client`
//! (`tests/oci-peer`), through a real registry.

use crate::harness::archive::{LAYER, OCI_CONFIG, WASM, file, gzip, tar_of};
use crate::harness::{Node, Prerequisite, Registry, digest, guest, require, run};
use serde_json::{Value, json};
use std::io::Read;
use std::process::Command;
use wsw_test_support::programs::built;

/// Media types of a configuration and of its layer.
type MediaTypes = [&'static str; 2];

const IMAGE: MediaTypes = [OCI_CONFIG, LAYER];
const ARTIFACT: MediaTypes = ["application/vnd.wasm.config.v0+json", WASM];

fn peer_binary() -> Prerequisite<'static> {
    Prerequisite::Path(built("oci-peer"), "run make test-long PART=registry")
}

/// A node, and the name under which it exchanges one image with the peer.
struct Exchange {
    node: Node,
    image: String,
    _registry: Registry,
}

impl Exchange {
    fn start() -> Self {
        let registry = Registry::start();
        Self {
            node: Node::start(),
            image: format!("{}/team/app:1", registry.host()),
            _registry: registry,
        }
    }

    fn write(&self, name: &str, content: &[u8]) -> String {
        let path = self.node.directory().join(name);
        std::fs::write(&path, content).expect("the directory is writable");
        path.to_string_lossy().into_owned()
    }

    /// Runs the peer, and returns the digest of the manifest.
    fn peer(&self, verb: &str, types: MediaTypes) -> String {
        let mut command = Command::new(built("oci-peer"));
        command.current_dir(self.node.directory()).env_clear();
        run(command.args([verb, &self.image]).args(types))
            .ok()
            .trim()
            .to_owned()
    }

    /// The peer pushes, and the node pulls.
    fn receive(&self, types: MediaTypes, config: &Value, layer: &[u8]) {
        self.write("config", config.to_string().as_bytes());
        self.write("layer", layer);
        let manifest = self.peer("push", types);
        let output = self.node.wsw(&["pull", &self.image]).ok();
        assert!(
            output.contains(&format!("Digest: {manifest}\n")),
            "{output}"
        );
    }

    /// The node pushes, and the peer pulls. Returns the configuration and the layer.
    fn send(&self, types: MediaTypes) -> (Value, Vec<u8>) {
        let output = self.node.wsw(&["push", &self.image]).ok();
        let manifest = self.peer("pull", types);
        assert!(output.contains(&format!("digest: {manifest} ")), "{output}");
        let read =
            |name: &str| std::fs::read(self.node.directory().join(name)).expect("it was pulled");
        let config = serde_json::from_slice(&read("config")).expect("it is JSON");
        (config, read("layer"))
    }
}

#[test]
fn runs_an_artifact_of_the_peer() {
    require!(Registry::PROGRAM, peer_binary());
    let exchange = Exchange::start();
    let module = std::fs::read(guest("sum")).unwrap();
    let config = json!({"architecture": "wasm", "os": "wasip2", "layerDigests": [digest(&module)]});
    exchange.receive(ARTIFACT, &config, &module);
    let command = ["run", "--rm", &exchange.image, "1", "41"];
    assert_eq!(exchange.node.wsw(&command).ok(), "42\n");
}

#[test]
fn the_peer_pulls_a_packed_module() {
    require!(Registry::PROGRAM, peer_binary());
    let exchange = Exchange::start();
    let module = std::fs::read(guest("sum")).unwrap();
    let path = exchange.write("sum.wasm", &module);
    exchange.node.wsw(&["run", "--rm", &path, "1", "2"]).ok();
    exchange.node.wsw(&["tag", "sum", &exchange.image]).ok();
    let (config, layer) = exchange.send(ARTIFACT);
    assert_eq!(digest(&layer), digest(&module));
    assert_eq!(config["layerDigests"], json!([digest(&module)]));
}

#[test]
fn pulls_an_image_of_the_peer() {
    require!(Registry::PROGRAM, peer_binary());
    let exchange = Exchange::start();
    let tar = tar_of(&[file("greeting", b"hello")]);
    let config = json!({
        "architecture": exchange.node.json("/version")["Arch"],
        "os": "linux",
        "config": {"Cmd": ["greet"]},
        "rootfs": {"type": "layers", "diff_ids": [digest(&tar)]},
    });
    exchange.receive(IMAGE, &config, &gzip(&tar));
    let image = exchange
        .node
        .json(&format!("/images/{}/json", exchange.image));
    assert_eq!(image["RootFS"]["Layers"], config["rootfs"]["diff_ids"]);
    assert_eq!(image["Config"]["Cmd"], config["config"]["Cmd"]);
}

#[test]
fn the_peer_pulls_an_imported_image() {
    require!(Registry::PROGRAM, peer_binary());
    let exchange = Exchange::start();
    let tar = tar_of(&[file("greeting", b"hello")]);
    let path = exchange.write("root.tar", &tar);
    exchange.node.wsw(&["import", &path, &exchange.image]).ok();
    let (config, layer) = exchange.send(IMAGE);
    let mut unpacked = Vec::new();
    let mut decoder = flate2::read::GzDecoder::new(layer.as_slice());
    decoder.read_to_end(&mut unpacked).unwrap();
    assert_eq!(digest(&unpacked), digest(&tar));
    assert_eq!(config["rootfs"]["diff_ids"], json!([digest(&tar)]));
}
