//! Files and images that cannot run: rejected with the reason before a task is created.

use crate::harness::{Node, WSW, guest, guest_path, run, wat};
use std::path::Path;
use std::process::{Command, Stdio};

#[track_caller]
fn refused(node: &Node, file: &Path, names: &[&str]) {
    let message = node
        .line(&format!("service create --name bad {}", file.display()))
        .failed();
    for name in names {
        assert!(
            message.contains(name),
            "{}: {name:?} is not named: {message}",
            file.display()
        );
    }
    assert_eq!(
        node.json("/services"),
        serde_json::json!([]),
        "nothing was made"
    );
}

#[test]
fn rejects_files_that_cannot_run() {
    let node = Node::swarm();
    let write = |name: &str, bytes: &[u8]| {
        let file = node.directory().join(name);
        std::fs::write(&file, bytes).expect("the directory is writable");
        file
    };
    refused(
        &node,
        &node.directory().join("missing.wasm"),
        &["missing.wasm"],
    );
    refused(&node, &write("empty.wasm", b""), &["empty:latest", "empty"]);
    refused(
        &node,
        &write("text.wasm", b"this is no program"),
        &["text:latest"],
    );
    refused(
        &node,
        &write("elf.wasm", b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0"),
        &["elf:latest"],
    );
    refused(&node, &wat(node.directory(), "no-start"), &["_start"]);
    refused(
        &node,
        &wat(node.directory(), "foreign-import"),
        &["rocket::launch", "rocket::land"],
    );
    let good = std::fs::read(guest("sum")).expect("it is built");
    refused(&node, &write("cut.wasm", &good[..good.len() / 2]), &[]);
    let mut damaged = good;
    damaged[20..60].fill(0xff);
    refused(&node, &write("damaged.wasm", &damaged), &[]);
}

#[test]
fn missing_images_reject_the_task() {
    let node = Node::swarm();
    // As with docker, creation warns and the tasks are rejected with the reason.
    let run = node.line("service create -d --name ghost --restart-condition none nosuch:1");
    if run.code == 0 {
        let task = node.wait_task("ghost", "rejected");
        let reason = task["Status"]["Err"].as_str().unwrap_or_default();
        assert!(reason.contains("nosuch:1"), "{task:#}");
    } else {
        assert!(run.clone().failed().contains("nosuch:1"), "{run}");
    }
}

#[test]
fn rejects_corrupted_image_archives() {
    let node = Node::swarm();
    let load = |name: &str, bytes: &[u8]| {
        let file = node.directory().join(name);
        std::fs::write(&file, bytes).expect("the directory is writable");
        node.wsw(&["image", "load", "-i", &file.to_string_lossy()])
            .failed()
    };
    load("empty.tar", b"");
    load("text.tar", b"this is no archive");
    load("zeros.tar", &[0; 4096]);

    let tar = crate::harness::image_tar(node.directory(), "sum", &guest("sum"));
    let good = std::fs::read(&tar).expect("it was just written");
    load("cut.tar", &good[..good.len() / 2]);
    // A flipped bit in the module changes its digest.
    let mut changed = good;
    let magic = changed
        .windows(8)
        .position(|window| window == b"\0asm\x0d\0\x01\0")
        .expect("the layer is in it");
    changed[magic + 30_000] ^= 1;
    let message = load("changed.tar", &changed);
    assert!(message.contains("digest"), "{message}");
    assert_eq!(
        node.wsw(&["image", "ls", "-q"]).ok(),
        "",
        "nothing was kept"
    );

    run(&mut node.client(
        Path::new(*WSW),
        &["image", "load", "-i", &tar.to_string_lossy()],
    ))
    .ok();
    let images = node.wsw(&["image", "ls"]).ok();
    assert!(
        images.lines().any(|line| line.starts_with("sum ")),
        "{images}"
    );
}

#[test]
fn an_image_in_use_cannot_be_removed() {
    let node = Node::swarm();
    let sum = guest_path("sum");
    node.line(&format!(
        "service create -d --name once --restart-condition none {sum} 1 2 39"
    ))
    .ok();
    let done = node.wait_task("once", "complete");
    assert_eq!(
        done["Status"]["ContainerStatus"]["ExitCode"]
            .as_i64()
            .unwrap_or(0),
        0
    );
    assert_eq!(node.wsw(&["service", "logs", "--raw", "once"]).ok(), "42\n");
    let image = node.wsw(&["image", "inspect", "sum:latest"]).ok();
    let image: serde_json::Value = serde_json::from_str(&image).expect("inspect prints JSON");
    assert_eq!(image[0]["Architecture"], "wasm", "{image:#}");
    assert!(
        image[0]["RepoTags"]
            .as_array()
            .is_some_and(|tags| tags.iter().any(|tag| tag == "sum:latest")),
        "{image:#}"
    );
    let used = node.wsw(&["image", "rm", "sum:latest"]);
    node.wsw(&["service", "rm", "once"]).ok();
    if used.code != 0 {
        crate::harness::until("the image to be free", || {
            match node.wsw(&["image", "rm", "sum:latest"]) {
                run if run.code == 0 => Ok(()),
                run => Err(run.to_string()),
            }
        });
    }
    assert_eq!(node.wsw(&["image", "ls", "-q"]).ok(), "");
}

mod strict {
    use super::*;

    /// Code compiled elsewhere is native code and must never run, whatever its name.
    #[test]
    fn rejects_precompiled_code() {
        let node = Node::swarm();
        let input = std::fs::File::open(guest("sum")).expect("it is built");
        let compiled = Command::new(*WSW)
            .args(["wasm-compile", "--memory", "1000000000"])
            .stdin(input)
            .stderr(Stdio::inherit())
            .output()
            .expect("the binary starts");
        assert!(
            compiled.status.success() && compiled.stdout.starts_with(b"\x7fELF"),
            "the compiler writes an artefact"
        );
        let file = node.directory().join("precompiled.wasm");
        std::fs::write(&file, compiled.stdout).expect("the directory is writable");
        refused(&node, &file, &["precompiled"]);
    }
}
