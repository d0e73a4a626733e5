//! The root directory of a Wasm guest: the files of its image, a mount, the working directory.

use crate::harness::containers::{config, entry, layout, node_with_image};
use crate::harness::{Node, Root, Setup, guest, image_tar, module, require, until_value, wat};
use serde_json::json;
use std::fs;
use std::path::Path;
use tar::EntryType;

fn file(name: &str, content: &[u8]) -> Vec<u8> {
    entry(name, EntryType::Regular, 0o600, "", content)
}

/// Loads an image `app` with the guest `files` and several layers.
fn load(node: &Node, program: &Path) {
    let link = |name, target| entry(name, EntryType::Symlink, 0o777, target, b"");
    let outside = node.directory().display().to_string();
    let layers = [
        vec![
            file("app.wasm", &fs::read(program).expect("it is built")),
            file("srv/page", b"old"),
            file("srv/gone", b"x"),
            file("etc/own", b"image"),
            link("etc/out", outside.as_str()),
        ],
        Vec::new(),
        vec![
            file("srv/page", b"new"),
            file("srv/.wh.gone", b""),
            link("srv/link", "/srv/page"),
            file("etc/out/escaped", b"inside"),
        ],
    ]
    .map(|entries| [entries.concat(), vec![0; 1_024]].concat());
    let mut config = config(&layers, &json!({"Entrypoint": ["/app.wasm"]}));
    config["os"] = json!("wasi");
    config["architecture"] = json!("wasm");
    let path = node.directory().join("app.tar");
    fs::write(&path, layout("app:latest", &layers, &config)).expect("it is writable");
    node.line(&format!("load -i {}", path.display())).ok();
}

/// Runs the steps that these lines begin with, and compares the beginnings of their results.
#[track_caller]
fn expect(node: &Node, flags: &str, lines: &[&str]) {
    let steps: Vec<&str> = lines
        .iter()
        .filter_map(|line| line.split(' ').next())
        .collect();
    let out = node
        .line_with(&format!("run --rm {flags} app"), &[&steps])
        .ok();
    for line in lines {
        assert!(out.contains(line), "{flags}: no {line:?} in\n{out}");
    }
}

fn has_a_root_directory(node: &Node) {
    expect(
        node,
        "-w /",
        &[
            "read:/srv/page = new",
            "read:srv/link = new",
            "list:/srv = link page",
            "read:/etc/out/escaped = inside",
            "write:/srv/page:x !",
            "write:/x:x !",
            "read:/../../index.json !",
        ],
    );
    assert!(!node.directory().join("escaped").exists());
    expect(
        node,
        "-w /srv",
        &[
            "read:page = new",
            "read:link = new",
            "read:/etc/own = image",
            "write:x:x !",
        ],
    );
    expect(
        node,
        "-v data:/",
        &["write:a:1 = done", "mkdir:/sub = done", "list:/ = a sub"],
    );
    expect(
        node,
        "-v data:/data -w /data/sub",
        &[
            "write:b:2 = done",
            "read:/data/sub/b = 2",
            "read:/srv/page = new",
        ],
    );

    let setting = node.directory().join("setting");
    fs::write(&setting, "given").expect("it is writable");
    node.line(&format!("config create setting {}", setting.display()))
        .ok();
    node.line("service create -q --name app --config setting --config src=setting,target=/etc/own app read:/setting read:/etc/own list:/etc read:/srv/link wait").ok();
    let log = until_value(
        "all steps",
        || node.line("service logs --raw app").ok(),
        |log| log.contains("/srv/link"),
    );
    let results: Vec<_> = log
        .lines()
        .filter_map(|line| line.split(" = ").nth(1))
        .collect();
    assert_eq!(results, ["given", "given", "out own", "new"], "{log}");
    node.line("service rm app").ok();
    until_value(
        "the task to end",
        || node.line("ps -aq").ok(),
        |ids| ids.trim().is_empty(),
    );
}

#[test]
fn a_module_has_a_root_directory_without_root() {
    let node = Node::swarm_with(Setup {
        ordinary_user: true,
        ..Setup::default()
    });
    load(&node, &module("files"));
    has_a_root_directory(&node);

    let unpacked = || {
        fs::read_dir(node.data_root().join("images/layers"))
            .expect("it exists")
            .count()
    };
    node.line("service create -q --no-resolve-image --name user app wait")
        .ok();
    let newer = image_tar(node.directory(), "app", &wat(node.directory(), "copy"));
    node.line(&format!("load -i {}", newer.display())).ok();
    node.line("image prune -af").ok();
    assert_eq!(unpacked(), 1, "a running task keeps its files");
    node.line("service rm user").ok();
    until_value(
        "the task to end",
        || node.line("ps -aq").ok(),
        |ids| ids.trim().is_empty(),
    );
    node.line("image prune -af").ok();
    assert_eq!(unpacked(), 0);
}

#[test]
fn a_component_has_a_root_directory() {
    require!(Root);
    let node = node_with_image();
    load(&node, &guest("files"));
    has_a_root_directory(&node);
    let bind = format!("-v {}/setting:/srv/added", node.directory().display());
    expect(
        &node,
        &bind,
        &[
            "read:/srv/added = given",
            "read:/srv/page = new",
            "write:/srv/page:x !",
        ],
    );
    expect(&node, "--tmpfs /", &["write:a:1 = done", "list:/ = a"]);
    expect(&node, "-v data:/data", &["symlink:../..:/data/up = done"]);
    expect(&node, "-v data:/data -w /data/up", &["read:config.json !"]);

    let create = "service create -d --restart-condition none --mount src=data,dst=/";
    node.line(&format!("{create} --name guest app hold:a:1"))
        .ok();
    node.wait_task("guest", "complete");
    node.line(&format!("{create} --name linux eon01/infinite"))
        .ok();
    let task = node.wait_task("linux", "rejected").to_string();
    for error in [task, node.line("run -v data:/ eon01/infinite").failed()] {
        assert!(error.contains("destination can't be '/'"), "{error}");
    }
}
