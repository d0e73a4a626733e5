//! `docker build` with docker's first builder (`DOCKER_BUILDKIT=0`).

use crate::harness::containers::{INFINITE, infinite, wait_gone};
use crate::harness::{Node, Root, Run, guest, newest_docker, require, run, until};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Image with a small system under the name that Dockerfiles use.
const BASE: &str = "alpine:latest";

fn node() -> Node {
    with_base(Node::swarm())
}

fn with_base(node: Node) -> Node {
    let file = infinite(node.directory());
    node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
    node.wsw(&["tag", INFINITE, BASE]).ok();
    node
}

/// Creates a context with these files.
fn context(node: &Node, files: &[(&str, &[u8])]) -> PathBuf {
    let directory = node.directory().join("context");
    std::fs::create_dir_all(&directory).expect("the directory is writable");
    for (name, content) in files {
        std::fs::write(directory.join(name), content).expect("the directory is writable");
    }
    directory
}

fn command(node: &Node, context: &Path, words: &[&str]) -> Command {
    let words = [&["build"][..], words, &["."]].concat();
    let mut command = node.client(&newest_docker(), &words);
    command.env("DOCKER_BUILDKIT", "0").current_dir(context);
    command
}

fn build(node: &Node, context: &Path, words: &[&str]) -> Run {
    run(&mut command(node, context, words))
}

fn inspect(node: &Node, image: &str, format: &str) -> String {
    let words = ["image", "inspect", "-f", format, image];
    let shown = run(&mut node.client(&newest_docker(), &words));
    shown.ok().trim().to_owned()
}

#[test]
fn service_runs_an_image_that_was_built_here() {
    require!(Root);
    let node = node();
    let file = b"FROM alpine\nENTRYPOINT tail -f /dev/null\n";
    let directory = context(&node, &[("Dockerfile", file)]);
    let out = build(&node, &directory, &["-t", "eon01/built"]).ok();
    for line in [
        "Step 1/2 : FROM alpine\n",
        "Step 2/2 : ENTRYPOINT tail -f /dev/null\n",
        "Successfully built ",
        "Successfully tagged eon01/built:latest\n",
    ] {
        assert!(out.contains(line), "{line:?} is missing: {out}");
    }
    assert_eq!(
        inspect(&node, "eon01/built", "{{json .Config.Entrypoint}}"),
        r#"["/bin/sh","-c","tail -f /dev/null"]"#
    );
    let words = ["service", "create", "--name", "built", "eon01/built"];
    node.wsw(&words).ok();
}

#[test]
fn builds_wasm_images_without_a_base() {
    let node = Node::swarm();
    let program = std::fs::read(guest("sum")).expect("the guest is built");
    let file = b"FROM scratch\nCOPY app.wasm /\nENTRYPOINT [\"/app.wasm\"]\n";
    let directory = context(&node, &[("Dockerfile", file), ("app.wasm", &program)]);
    let words = ["--platform", "wasi/wasm", "-t", "sum:wasm"];
    build(&node, &directory, &words).ok();
    assert_eq!(
        inspect(&node, "sum:wasm", "{{.Os}}/{{.Architecture}}"),
        "wasi/wasm"
    );
}

#[test]
fn wasm_in_a_linux_image_names_the_missing_platform() {
    require!(Root);
    let node = node();
    let program = std::fs::read(guest("sum")).expect("the guest is built");
    let file = b"FROM scratch\nCOPY app.wasm /\nENTRYPOINT [\"/app.wasm\"]\n";
    let directory = context(&node, &[("Dockerfile", file), ("app.wasm", &program)]);
    build(&node, &directory, &["-t", "sum"]).ok();
    let hint = "build it for the platform wasi/wasm";
    let run = node.line("run --rm sum");
    assert!(run.code == 126 && run.err.contains(hint), "{run}");
    node.line("service create -d --name sum --restart-condition none sum")
        .ok();
    until("the hint in the task's error", || {
        let tasks = node.line("service ps --no-trunc sum").ok();
        tasks.contains(hint).then_some(()).ok_or(tasks)
    });
}

#[test]
fn second_build_takes_its_steps_from_the_cache() {
    require!(Root);
    let mut node = node();
    let file = b"FROM alpine AS first\nARG WORD\nWORKDIR /site\nCOPY text .\n\
        RUN cat text > both && echo $WORD >> both\n\
        FROM alpine\nCOPY --from=first /site/both /\nCMD [\"cat\", \"/both\"]\n";
    let directory = context(&node, &[("Dockerfile", file), ("text", b"one\n")]);
    let words = ["-t", "both", "--build-arg", "WORD=two"];
    build(&node, &directory, &words).ok();
    let first = inspect(&node, "both", "{{.Id}}");
    node.terminate();
    node.restart();
    let out = build(&node, &directory, &words).ok();
    assert_eq!(out.matches(" ---> Using cache\n").count(), 6, "{out}");
    assert_eq!(inspect(&node, "both", "{{.Id}}"), first);
    std::fs::write(directory.join("text"), "three\n").expect("the directory is writable");
    build(&node, &directory, &words).ok();
    assert_ne!(inspect(&node, "both", "{{.Id}}"), first);
}

#[test]
fn killed_daemon_leaves_no_build() {
    require!(Root);
    let mut node = with_base(Node::start());
    let file = b"FROM alpine\nRUN tail -f /dev/null\n";
    let directory = context(&node, &[("Dockerfile", file)]);
    let mut client = command(&node, &directory, &[])
        .stdout(std::process::Stdio::null())
        .stderr(std::process::Stdio::null())
        .spawn()
        .expect("the client starts");
    let root = node.data_root().to_owned();
    let count = |directory: &str| {
        let entries = std::fs::read_dir(root.join(directory));
        entries.into_iter().flatten().count()
    };
    until("the command to run", || match count("containers") {
        0 => Err("no container".to_owned()),
        _ => Ok(()),
    });
    let images = node.wsw(&["images", "--all", "--quiet"]).ok();
    node.kill();
    client.wait().expect("it is a child process");
    node.restart();
    for directory in ["containers", "build/running"] {
        until("the files of the build to be removed", || {
            match count(directory) {
                0 => Ok(()),
                left => Err(format!("{left} entries are left in {directory}")),
            }
        });
    }
    assert_eq!(node.wsw(&["images", "--all", "--quiet"]).ok(), images);
}

#[test]
fn failed_command_ends_the_client_with_its_code() {
    require!(Root);
    let node = node();
    let file = b"FROM alpine\nRUN echo said; echo cried >&2; exit 3\n";
    let directory = context(&node, &[("Dockerfile", file)]);
    let failed = build(&node, &directory, &[]);
    assert_eq!(failed.code, 3, "{failed}");
    assert!(failed.out.contains("said\n"), "{failed}");
    let text =
        "The command '/bin/sh -c echo said; echo cried >&2; exit 3' returned a non-zero code: 3";
    assert!(failed.err.contains(text), "{failed}");
    wait_gone(&node);
}

#[test]
fn client_that_hangs_up_ends_its_build() {
    require!(Root);
    let node = node();
    let file = b"FROM alpine\nRUN echo running; tail -f /dev/null\n";
    let directory = context(&node, &[("Dockerfile", file)]);
    let mut client = command(&node, &directory, &[])
        .stdout(std::process::Stdio::null())
        .stderr(std::process::Stdio::null())
        .spawn()
        .expect("the client starts");
    let running = node.data_root().join("containers");
    let count = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().count();
    until("the command to run", || match count(&running) {
        0 => Err("no container".to_owned()),
        _ => Ok(()),
    });
    client.kill().expect("the client runs");
    client.wait().expect("the client runs");
    wait_gone(&node);
    let contexts = node.data_root().join("build/running");
    until("the context to be removed", || match count(&contexts) {
        0 => Ok(()),
        left => Err(format!("{left} directories are left")),
    });
}

mod strict {
    use super::*;

    #[test]
    fn equal_stages_keep_their_own_files() {
        require!(Root);
        let node = node();
        let file = b"FROM alpine AS a\nRUN cat /proc/sys/kernel/random/uuid > /id\n\
        FROM alpine AS b\nRUN cat /proc/sys/kernel/random/uuid > /id\n\
        FROM alpine\nCOPY --from=a /id /a\nCOPY --from=b /id /b\nRUN test -s /a && test -s /b\n";
        let directory = context(&node, &[("Dockerfile", file)]);
        build(&node, &directory, &["--no-cache"]).ok();
    }

    #[test]
    fn network_none_leaves_loopback_alone() {
        require!(Root);
        let node = node();
        let file = b"FROM alpine\nRUN --network=none test ! -e /sys/class/net/eth0\n";
        let directory = context(&node, &[("Dockerfile", file)]);
        build(&node, &directory, &[]).ok();
        let check = "test ! -e /sys/class/net/eth0";
        let words = [
            "run",
            "--rm",
            "--network",
            "none",
            BASE,
            "/bin/sh",
            "-c",
            check,
        ];
        node.wsw(&words).ok();
    }
}
