//! `wsw volume import` and `export`. Requires root.

use crate::harness::gateway::Kind;
use crate::harness::{Cluster, Node, Root, WSW, for_each_kind, require, run, until_value};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

for_each_kind!(volume_in_use_is_refused);

/// A directory with an owner, a mode, and links of both kinds.
fn source(node: &Node) -> PathBuf {
    let top = node.directory().join("source");
    std::fs::create_dir_all(top.join("inner")).unwrap();
    std::fs::write(top.join("inner/file"), "first").unwrap();
    std::fs::write(top.join("old"), "").unwrap();
    std::fs::hard_link(top.join("inner/file"), top.join("twin")).unwrap();
    symlink("/etc", top.join("outward")).unwrap();
    chown(top.join("inner"), Some(33), Some(34)).unwrap();
    std::fs::set_permissions(&top, PermissionsExt::from_mode(0o750)).unwrap();
    top
}

/// Names, properties and checksums of all files.
fn listing(directory: &Path) -> String {
    let script = "find . -printf '%p %y %U:%G %m %n %l\\n' -type f -exec cksum {} \\; | sort";
    run(Command::new("sh")
        .args(["-c", script])
        .current_dir(directory))
    .ok()
}

/// Starts an import, and returns when it waits after its first pass.
fn waiting(node: &Node, arguments: &[&str]) -> Child {
    let words = [&["volume", "import", "--wait", "-q"], arguments].concat();
    let mut command = node.client(Path::new(*WSW), &words);
    let piped = command.stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().expect("the client starts");
    let mut line = String::new();
    BufReader::new(child.stderr.as_mut().unwrap())
        .read_line(&mut line)
        .unwrap();
    assert!(line.contains("press Enter"), "{line}");
    child
}

#[test]
fn files_go_to_another_node_and_come_back() {
    require!(Root);
    let cluster = Cluster::of(1);
    let (node, worker) = (&cluster.manager, &cluster.workers[0]);
    let (top, id) = (source(node), worker.id());
    let path = top.display();
    // What the application writes before it stops is in the last pass.
    for (name, place) in [
        ("sent", format!("{path} --node {id}")),
        ("copied", format!("{id}:{path}")),
    ] {
        let stop = format!("cd {path}; rm -f old; echo {name} >>twin");
        let shown = node
            .line_with(&format!("volume import {name} {place} --stop"), &[&[&stop]])
            .ok();
        assert!(
            shown.contains("first pass done") && shown.ends_with(&format!("\n{name}\n")),
            "{shown}"
        );
        assert_eq!(listing(&worker.volume(name)), listing(&top));
    }
    assert_eq!(node.line("volume ls --cluster -q").ok(), "copied\nsent\n");
    for (name, prefix) in [("here", String::new()), ("there", format!("{id}:"))] {
        let target = node.directory().join(name);
        let line = format!("volume export -q copied {prefix}{}", target.display());
        node.line(&line).ok();
        assert_eq!(listing(&target), listing(&top));
        assert!(node.line(&line).failed().contains("not empty"));
    }
}

#[test]
fn mistakes_and_interruptions_change_nothing() {
    require!(Root);
    let mut node = Node::swarm();
    let top = source(&node);
    let path = top.to_str().unwrap();
    node.line(&format!("volume import data {path}")).ok();
    let before = listing(&top);
    std::fs::write(top.join("twin"), "second").unwrap();
    for (arguments, why) in [
        (format!("import data {path}"), "use --force"),
        (format!("import -f data {path}/missing"), "no such file"),
        (format!("import -f data self:{path}/missing"), "o such file"),
        (
            format!("import -f data {path} --stop false"),
            "--stop: exit status: 1",
        ),
        (
            format!("import -f data {path} --wait"),
            "the input has ended",
        ),
        (
            "import -f data self:relative".to_owned(),
            "must be absolute",
        ),
        ("import -f data nowhere:/srv".to_owned(), "nowhere"),
        (format!("import a/b {path}"), ""),
        (format!("export missing {path}-new"), "no such volume"),
    ] {
        let error = node.line(&format!("volume {arguments}")).failed();
        assert!(error.contains(why), "{arguments}: {error}");
    }
    let entries = |node: &Node| {
        let all = node.data_root().join("volumes").read_dir().unwrap();
        Vec::from_iter(
            all.map(|it| it.unwrap().file_name())
                .filter(|it| it.to_string_lossy().starts_with(".new")),
        )
    };
    let mut client = waiting(&node, &["-f", "data", path]);
    assert_eq!(entries(&node).len(), 1);
    client.kill().unwrap();
    client.wait().unwrap();
    until_value("the copy to be removed", || entries(&node), Vec::is_empty);

    let mut client = waiting(&node, &["-f", "data", path]);
    node.kill();
    std::io::Write::write_all(client.stdin.as_mut().unwrap(), b"\n").unwrap();
    assert!(!client.wait().unwrap().success());
    node.restart();
    until_value("the copy to be removed", || entries(&node), Vec::is_empty);
    assert_eq!(listing(&node.volume("data")), before);

    let replaced = node.line(&format!("volume import -f data {path}"));
    assert!(
        replaced.err.contains("The earlier files are kept"),
        "{replaced}"
    );
    assert_eq!(listing(&node.volume("data")), listing(&top));
}

fn volume_in_use_is_refused(kind: Kind) {
    let cluster = Cluster::of(0);
    kind.load(&cluster);
    let node = &cluster.manager;
    let top = source(node);
    let path = top.to_str().unwrap();
    // The service starts between the passes.
    let mut client = waiting(node, &["-f", "data", path]);
    let program = match kind {
        Kind::Container => "eon01/infinite",
        Kind::Wasm => "files wait",
    };
    let flags = "--name db --stop-signal KILL --mount source=data,target=/data";
    node.line(&format!("service create -q {flags} {program}"))
        .ok();
    std::io::Write::write_all(client.stdin.as_mut().unwrap(), b"\n").unwrap();
    assert!(!client.wait().unwrap().success());
    let line = format!("volume import -f data {path}");
    assert!(node.line(&line).failed().contains("is in use"));
    assert!(!node.volume("data").join("twin").exists());

    node.line("service stop db").ok();
    node.line(&line).ok();
    node.line("service start db").ok();
    assert!(node.volume("data").join("twin").exists());
}
