//! Images of containers and archives with the stock client: `docker diff`, `commit`, `export` and
//! `import`.

use crate::harness::containers::{container_of, node_with_container};
use crate::harness::{Node, Root, newest_docker, require, run, until_value};

fn docker(node: &Node, words: &[&str]) -> String {
    run(&mut node.client(&newest_docker(), words)).ok()
}

/// Output of a service's only task once it has some.
fn output(node: &Node, service: &str) -> String {
    let logs = || node.wsw(&["service", "logs", "--raw", service]).ok();
    until_value("the service's output", logs, |logs| !logs.is_empty())
}

#[test]
fn commits_and_exports_running_containers() {
    require!(Root);
    let (node, id) = node_with_container(&[]);
    let script = "echo new > /www/new && busybox rm /www/index.html";
    node.wsw(&["exec", "-u", "0", &id, "sh", "-c", script]).ok();
    assert_eq!(
        docker(&node, &["diff", &id]),
        "C /www\nD /www/index.html\nA /www/new\n"
    );

    let program = "CMD [\"/bin/busybox\", \"cat\", \"/www/new\"]";
    let commit = [
        "commit",
        "-a",
        "me",
        "-m",
        "note",
        "-c",
        program,
        "-c",
        "ENTRYPOINT []",
        &id,
        "made:1",
    ];
    let image = docker(&node, &commit);
    let format = "{{.ID}} {{.Author}} {{.Comment}} {{len .RootFS.Layers}}";
    let made = docker(&node, &["image", "inspect", "-f", format, "made:1"]);
    assert_eq!(made, format!("{} me note 2\n", image.trim()));
    let state = docker(&node, &["inspect", "-f", "{{.State.Status}}", &id]);
    assert_eq!(state, "running\n", "it is not frozen any more");
    let service = ["service", "create", "-d", "--name", "made", "made:1"];
    // Detached: the task runs for a moment only, which the client may miss.
    node.wsw(&service).ok();
    assert!(output(&node, "made").starts_with("new\n"));

    let archive = node.directory().join("all.tar");
    let archive = archive.to_string_lossy();
    docker(&node, &["export", "-o", &archive, &id]);
    docker(&node, &["import", "-c", program, &archive, "copy:1"]);
    let layers = ["image", "inspect", "-f", "{{len .RootFS.Layers}}", "copy:1"];
    assert_eq!(docker(&node, &layers), "1\n");
    let service = ["service", "create", "-d", "--name", "copy", "copy:1"];
    node.wsw(&service).ok();
    assert!(output(&node, "copy").starts_with("new\n"));
    assert!(!container_of(&node, "box").is_empty());
}
