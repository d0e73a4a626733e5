//! Secrets and configs: both clients, refusals, the files of Wasm tasks and containers, and versions.

use crate::harness::containers::node_with_image;
use crate::harness::{
    Cluster, Comparison, Node, Response, Root, clients, guest, lab, newest_docker, processes_below,
    require, run, run_with_input, until, wait_body,
};
use crate::strict::mounts::steps;
use crate::strict::rolling::wait_update;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

const KINDS: [&str; 2] = ["secret", "config"];
/// Content, and the same in base64.
const CONTENT: [&str; 2] = ["the-content-of-a-file", "dGhlLWNvbnRlbnQtb2YtYS1maWxl"];

/// Writes a file for a client to read, and returns its path.
pub fn write(directory: &Path, name: &str, content: &str) -> String {
    let path = directory.join(name);
    std::fs::write(&path, content).expect("the directory is writable");
    path.to_string_lossy().into_owned()
}

/// Files below a directory that have the content or its base64 form.
fn traces(directory: &Path) -> String {
    let found = Command::new("grep")
        .args(["-rlaF", "-e", CONTENT[0], "-e", CONTENT[1]])
        .arg(directory)
        .output();
    String::from_utf8_lossy(&found.expect("grep runs").stdout).into_owned()
}

/// Sends an update of the object `taken`, as docker's `stack deploy` does.
fn send_update(
    node: &Node,
    kind: &str,
    version: &Value,
    labels: Value,
    data: Option<&str>,
) -> Response {
    let body = json!({"Name": "taken", "Labels": labels, "Data": data});
    let path = format!("/{kind}s/taken/update?version={version}");
    node.api("POST", &path, body.to_string().as_bytes())
}

#[test]
fn both_clients_manage_secrets_and_configs() {
    let node = Node::swarm();
    let file = write(node.directory(), "file", CONTENT[0]);
    for kind in KINDS {
        for program in &clients() {
            let client = |words: &[&str]| run(&mut node.client(program, words)).ok();
            let id = client(&[kind, "create", "--label", "tier=back", "made", &file]);
            assert_eq!(id.trim().len(), 25, "{id}");
            let mut piped = node.client(program, &[kind, "create", "piped", "-"]);
            let (_, code) = run_with_input(&mut piped, CONTENT[0].as_bytes());
            assert_eq!(code, 0);
            let shown = client(&[kind, "inspect", "made"]) + &client(&[kind, "ls"]);
            // Only the content of a config is shown.
            assert_eq!(shown.contains(CONTENT[1]), kind == "config", "{shown}");
            assert!(!shown.contains(CONTENT[0]) && shown.contains("piped"));
            assert_eq!(client(&[kind, "rm", "made", "piped"]), "made\npiped\n");
        }
        // Only labels can be changed.
        node.wsw(&[kind, "create", "taken", &file]).ok();
        let object = || node.json(&format!("/{kind}s/taken"));
        let (version, labels) = (object()["Version"]["Index"].take(), json!({"a": "b"}));
        let refused = send_update(&node, kind, &version, json!({}), Some("b3RoZXI="));
        assert_eq!(
            (refused.status, refused.message().as_str()),
            (
                400,
                "rpc error: code = InvalidArgument desc = only updates to Labels are allowed"
            )
        );
        for data in [None, Some(CONTENT[1])] {
            let version = object()["Version"]["Index"].take();
            let changed = send_update(&node, kind, &version, labels.clone(), data);
            assert_eq!(changed.status, 200, "{changed:?}");
            assert_eq!(object()["Spec"]["Labels"], labels);
        }
        let late = send_update(&node, kind, &version, json!({}), None);
        assert!(
            late.message().contains("update out of sequence"),
            "{late:?}"
        );
    }
    let flags = [
        "--secret",
        "taken",
        "--secret",
        "source=taken,target=/etc/app/key",
        "--config",
        "taken",
    ];
    let asked = [
        "read:/run/secrets/taken",
        "read:/etc/app/key",
        "read:/taken",
        "list:/run/secrets",
        "write:/run/secrets/taken:x",
        "write:/run/secrets/new:x",
        "rm:/etc/app/key",
    ];
    let lines = steps(&node, "reader", &flags, &asked);
    for (line, step) in lines.iter().zip(asked).take(3) {
        assert_eq!(*line, format!("{step} = {}", CONTENT[0]));
    }
    assert_eq!(lines[3], "list:/run/secrets = taken");
    for (line, step) in lines.iter().zip(asked).skip(4) {
        assert!(line.starts_with(&format!("{step} ! ")), "{line}");
    }
}

/// Command lines that are refused, with the same error for both clients, and a part of that error.
/// `KIND` stands for both kinds.
const REFUSED: &[(&str, &str)] = &[
    (
        "KIND create taken FILE",
        "code = AlreadyExists desc = KIND taken already exists",
    ),
    (
        "KIND create a/b FILE",
        "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]",
    ),
    (
        "KIND create large LARGE",
        "KIND data must be larger than 0 and less than SIZE bytes",
    ),
    ("KIND create empty EMPTY", "data is empty"),
    ("KIND create missing FILE.no", "no such file or directory"),
    (
        "KIND create --template-driver jinja other FILE",
        "unknown template driver",
    ),
    (
        "KIND create --label wsw.version-of=nosuch other FILE",
        "label wsw.version-of: KIND nosuch not found",
    ),
    (
        "KIND rm taken",
        "code = InvalidArgument desc = KIND 'taken' is in use by the following service: user",
    ),
    ("KIND rm nosuch", "KIND nosuch not found"),
    (
        "service create --KIND nosuch tick",
        "KIND not found: nosuch",
    ),
    (
        "service create --KIND taken --KIND source=taken,target=taken tick",
        "duplicate KIND target for taken not allowed",
    ),
    (
        "service create --no-resolve-image --KIND taken --KIND source=taken,target=./taken tick",
        "KIND references 'taken' and 'taken' have a conflicting target",
    ),
    (
        "service create --no-resolve-image --KIND source=taken,uid=web tick",
        "web",
    ),
    (
        "service create --KIND source=taken,mode=rw tick",
        "invalid mode specified",
    ),
    ("service create --KIND target=x tick", "source is required"),
];

/// New versions from both clients, and a rollback. Nodes keep the content in memory only.
#[test]
fn new_versions_reach_the_tasks() {
    let cluster = Cluster::of(1);
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    let file = |content: &str| write(manager.directory(), "file", content);
    for kind in KINDS {
        manager
            .wsw(&[kind, "create", "key", &file(CONTENT[0])])
            .ok();
    }
    let flags = [
        "--constraint",
        "node.role==worker",
        "--secret",
        "key",
        "--config",
        "key",
        "--update-monitor",
        "1s",
        "--rollback-monitor",
        "1s",
    ];
    let address = SocketAddr::from((manager.addr(), lab(manager, &flags)));
    let serves = |path: &str, content| wait_body(address, &format!("/file{path}"), content);
    serves("/run/secrets/key", CONTENT[0]);
    serves("/key", CONTENT[0]);
    for node in [manager, worker] {
        assert_eq!(traces(node.data_root()), "");
        for pid in processes_below(node.directory()) {
            for name in ["cmdline", "environ"] {
                let text = std::fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default();
                let text = String::from_utf8_lossy(&text);
                assert!(!text.contains(CONTENT[0]), "{pid}: {text}");
            }
        }
        let log = node.log();
        assert!(CONTENT.iter().all(|text| !log.contains(text)), "{log}");
    }

    let names = |kind: &str| manager.wsw(&[kind, "ls", "--format", "{{.Name}}"]).ok();
    manager
        .wsw(&["secret", "update", "key", &file("second")])
        .ok();
    serves("/run/secrets/key", "second");
    wait_update(manager, "lab", "completed");
    assert_eq!(names("secret"), "key\nkey.v1\n");
    manager.wsw(&["service", "rollback", "lab"]).ok();
    serves("/run/secrets/key", CONTENT[0]);
    wait_update(manager, "lab", "rollback_completed");

    // A new object of docker's client with the label; the file keeps its name.
    let (docker, third) = (newest_docker(), file("third"));
    let docker = |words: &[&str]| run(&mut manager.client(&docker, words));
    let label = ["secret", "create", "--label", "wsw.version-of=key"];
    docker(&[&label[..], &["newest", &third]].concat()).ok();
    serves("/run/secrets/key", "third");
    wait_update(manager, "lab", "completed");
    let refused = docker(&["secret", "rm", "newest"]).failed();
    assert!(
        refused.contains("secret 'newest' is in use by the following service: lab"),
        "{refused}"
    );
    // Only the previous spec has the first version.
    docker(&["secret", "rm", "key", "key.v1"]).ok();
    assert_eq!(names("secret"), "newest\n");
    let refused = docker(&["service", "rollback", "lab"]).failed();
    assert!(refused.contains("secret not found: key"), "{refused}");

    manager
        .wsw(&["config", "update", "key", &file("page two")])
        .ok();
    serves("/key", "page two");
    manager.wsw(&["service", "rm", "lab"]).ok();
    until("the files to be removed", || {
        let left = worker
            .payload_directories()
            .into_iter()
            .filter_map(|directory| std::fs::read_dir(directory).ok())
            .flatten()
            .count();
        if left == 0 {
            Ok(())
        } else {
            Err(format!("{left} tasks have files"))
        }
    });
    manager.wsw(&["secret", "rm", "newest"]).ok();
}

#[test]
fn containers_get_files_as_specified() {
    require!(Root);
    let mut node = node_with_image();
    let golang = ["--template-driver", "golang"];
    let create = |kind: &str, name: &str, flags: &[&str], content: &str| {
        let file = write(node.directory(), "file", content);
        node.line_with(&format!("{kind} create"), &[flags, &[name, &file]])
            .ok();
    };
    create("secret", "key", &[], CONTENT[0]);
    let page = r#"{{.Service.Name}}.{{.Task.Slot}} for {{env "WHO"}}: {{secret "key"}}"#;
    create("config", "page", &golang, page);
    for kind in KINDS {
        create(kind, "odd", &golang, "not-to-be-shown\n{{.Nosuch}}");
    }
    let files = [
        "--secret",
        "key",
        "--secret",
        "source=key,target=/etc/app/key,uid=33,gid=34,mode=0400",
        "--config",
        "source=page,target=/www/page",
    ];
    let words = ["service", "create", "--name", "box", "--env", "WHO=me"];
    node.wsw(&[&words[..], &files, &["eon01/infinite"]].concat())
        .ok();
    let id = node.wsw(&["ps", "-q", "--no-trunc"]).ok().trim().to_owned();
    let script = "for file in /run/secrets/key /etc/app/key /www/page; do stat -c '%u:%g %a' $file; stat -f -c %T $file; cat $file; echo; echo x > $file || echo read-only; done 2> /dev/null";
    let content = CONTENT[0];
    let wanted = format!(
        "0:0 444\ntmpfs\n{content}\nread-only\n33:34 400\ntmpfs\n{content}\nread-only\n0:0 444\ntmpfs\nbox.1 for me: {content}\nread-only\n"
    );
    let shown = |node: &Node| node.wsw(&["exec", &id, "sh", "-c", script]).ok();
    assert_eq!(shown(&node), wanted);
    assert_eq!(traces(node.data_root()), "");
    node.kill();
    node.restart();
    assert_eq!(shown(&node), wanted, "the task runs on with its files");

    for kind in KINDS {
        let (name, flag) = (format!("odd-{kind}"), format!("--{kind}"));
        node.line_with(
            "service create -d --restart-condition none",
            &[&["--name", &name, &flag, "odd", "eon01/infinite"]],
        )
        .ok();
        let task = node.wait_task(&name, "rejected");
        let why = task["Status"]["Err"].as_str().unwrap_or_default();
        assert!(
            why.contains(&format!("{kind} odd")) && why.contains("{{.Nosuch}}"),
            "{why}"
        );
        let log = node.log();
        assert!(!why.contains("not-to-be-shown") && !log.contains("not-to-be-shown"));
    }
}

mod long {
    use super::*;

    #[test]
    fn invalid_requests_name_the_reason() {
        let node = Node::swarm();
        let file = write(node.directory(), "file", "x");
        let empty = write(node.directory(), "empty", "");
        let mut comparison = Comparison::new(&newest_docker());
        for (kind, limit) in KINDS.into_iter().zip([500 << 10, 1_000 << 10]) {
            let large = write(node.directory(), "large", &"x".repeat(limit));
            let largest = write(node.directory(), "largest", &"x".repeat(limit - 1));
            for (name, file) in [("taken", &file), ("largest", &largest)] {
                node.wsw(&[kind, "create", name, file]).ok();
            }
            let (flag, tick) = (format!("--{kind}"), guest("tick"));
            let tick = tick.to_string_lossy();
            let words = ["service", "create", "-d", "--name", "user", "--replicas"];
            node.wsw(&[&words[..], &["0", &flag, "taken", &tick]].concat())
                .ok();
            let state = || (node.json("/services"), node.json(&format!("/{kind}s")));
            let before = state();
            for (line, wanted) in REFUSED {
                let named = |text: &str| text.replace("KIND", kind);
                let line = named(line)
                    .replace("LARGE", &large)
                    .replace("EMPTY", &empty)
                    .replace("FILE", &file);
                let words: Vec<&str> = line.split(' ').collect();
                let message = comparison.words(&node, &words).failed();
                let wanted = named(wanted).replace("SIZE", &limit.to_string());
                assert!(message.contains(&wanted), "{line}: {wanted:?} in {message}");
            }
            assert_eq!(state(), before, "refused requests change nothing");
            node.wsw(&["service", "rm", "user"]).ok();
            node.wsw(&[kind, "rm", "taken", "largest"]).ok();
        }
        comparison.finish();
    }
}
