//! Malicious and invalid container images: layers that refer to files outside, images that
//! contradict their description, and commands that cannot run.

use crate::harness::containers::{config, contained, docker_save, entry, layout, system};
use crate::harness::{Node, Root, require};
use serde_json::{Value, json};
use tar::EntryType::{Block, Char, Directory, Link, Regular, Symlink};

fn load(node: &Node, name: &str, layers: &[Vec<u8>], config: &Value) {
    let file = node.directory().join("bad.tar");
    std::fs::write(&file, docker_save(name, layers, config)).expect("the directory is writable");
    node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
}

/// Creates a service without restarts and returns its task once that has exited.
fn end_of(node: &Node, service: &str, arguments: &[&str]) -> Value {
    node.line_with(
        &format!("service create -d --restart-condition none --name {service}"),
        &[arguments],
    )
    .ok();
    crate::harness::until("the task's exit", || {
        let tasks = node.tasks(service);
        let task = tasks.first().ok_or("there is no task yet")?;
        let state = task["Status"]["State"].as_str().unwrap_or_default();
        if ["failed", "rejected", "complete"].contains(&state) {
            Ok(task.clone())
        } else {
            Err(state.to_owned())
        }
    })
}

fn error_of(task: &Value) -> &str {
    task["Status"]["Err"].as_str().unwrap_or_default()
}

fn settings() -> Value {
    json!({"Cmd": ["tail", "-f", "/dev/null"], "Env": ["PATH=/bin"], "StopSignal": "KILL"})
}

#[test]
fn malicious_layers_stay_inside_the_image() {
    require!(Root);
    let node = Node::swarm();
    let outside = node.directory().join("outside");
    std::fs::create_dir(&outside).expect("the directory is writable");
    std::fs::write(outside.join("kept"), "kept").expect("the directory is writable");
    let out = outside.to_string_lossy().into_owned();
    let file = |name: &str| entry(name, Regular, 0o644, "", b"evil");
    let archive = |entries: &[Vec<u8>]| [entries.concat(), vec![0; 1024]].concat();
    // Rejected: the task's status names the entry.
    for (name, upper, why) in [
        (
            "up",
            archive(&[file("../../evil")]),
            "entry \"../../evil\" leads out of the image",
        ),
        (
            "deep",
            archive(&[file("a/../../evil")]),
            "leads out of the image",
        ),
        (
            "hard",
            archive(&[entry("passwd", Link, 0o644, "../../../etc/passwd", b"")]),
            "leads out of the image",
        ),
        (
            "gone",
            archive(&[entry("copy", Link, 0o644, "no/such/file", b"")]),
            "which is not in the image",
        ),
        ("hides", archive(&[file("etc/.wh...")]), "hides no name"),
        (
            "link",
            archive(&[entry("link", Symlink, 0o777, &out, b""), file("link/evil")]),
            "its directory is a link that leads nowhere in the image",
        ),
        (
            "through",
            archive(&[file("bin/busybox/evil"), file("bin/busybox/evil/more")]),
            "Not a directory",
        ),
    ] {
        let layers = [system(), upper];
        load(
            &node,
            &format!("{name}:1"),
            &layers,
            &config(&layers, &settings()),
        );
        let task = end_of(&node, name, &[&format!("{name}:1")]);
        assert_eq!(task["Status"]["State"], "rejected", "{name}: {task}");
        assert!(
            error_of(&task).contains("layer sha256:") && error_of(&task).contains(why),
            "{name}: {}",
            error_of(&task)
        );
    }
    // Accepted but confined to the image: links resolve to files of the container, not of the node.
    let upper = archive(&[
        entry("up", Symlink, 0o777, "../../../../../../../..", b""),
        file("up/evil2"),
        file("/absolute"),
        entry("dev/", Directory, 0o755, "", b""),
        entry("dev/sda", Block, 0o600, "", b""),
        entry("dev/mem", Char, 0o600, "", b""),
        entry("tmp/", Directory, 0o1777, "", b""),
        entry("etc/.wh.group", Regular, 0o644, "", b""),
        entry("www/.wh..wh..opq", Regular, 0o644, "", b""),
        file("www/new"),
    ]);
    let layers = [system(), upper];
    let file = node.directory().join("good.tar");
    std::fs::write(
        &file,
        layout("kept:1", &layers, &config(&layers, &settings())),
    )
    .expect("the directory is writable");
    node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
    let script = "cat /evil2 /absolute; ls /www; test -e /etc/group || echo no group; cat /dev/sda >/dev/null 2>&1 || echo no disk";
    let task = end_of(&node, "kept", &["kept:1", "sh", "-c", script]);
    assert_eq!(task["Status"]["State"], "complete", "{task}");
    let logs = node.wsw(&["service", "logs", "--raw", "kept"]).ok();
    assert_eq!(logs, "evilevilnew\nno group\nno disk\n");
    assert_eq!(
        std::fs::read_dir(&outside).expect("it exists").count(),
        1,
        "nothing of it is on the node"
    );
    assert!(
        !std::path::Path::new("/evil2").exists() && !std::path::Path::new("/absolute").exists()
    );
    assert!(contained(node.data_root()).is_empty());
}

#[test]
fn whiteouts_apply_in_any_order() {
    require!(Root);
    let node = Node::swarm();
    let tar = |names: &[&str]| {
        let one = |name: &&str| {
            if name.ends_with('/') {
                entry(name, Directory, 0o755, "", b"")
            } else {
                entry(name, Regular, 0o644, "", b"")
            }
        };
        [
            names.iter().map(one).collect::<Vec<_>>().concat(),
            vec![0; 1024],
        ]
        .concat()
    };
    let lower = tar(&["d/", "d/d", "d/e"]);
    for (name, upper, left) in [
        ("nested", &[".wh.d", "d/.wh.d"][..], ""),
        ("nested-first", &["d/.wh.d", ".wh.d"], ""),
        ("without-directory", &[".wh.d", "d/new"], "/d\n/d/new\n"),
        ("made-again", &[".wh.d", "d/", "d/new"], "/d\n/d/new\n"),
        ("made-before", &["d/", "d/new", ".wh.d"], "/d\n/d/new\n"),
        (
            "opaque-last",
            &["d/", "d/new", "d/.wh..wh..opq"],
            "/d\n/d/new\n",
        ),
        ("opaque-alone", &["d/.wh..wh..opq"], "/d\n"),
        (
            "one-file",
            &["d/.wh.e", "d/.wh.nosuch", "none/.wh.x"],
            "/d\n/d/d\n",
        ),
        (
            "opaque-root",
            &[".wh..wh..opq", "d/", "d/new", "bin/", "bin/busybox", "etc/"],
            "",
        ),
    ] {
        let layers = [system(), lower.clone(), tar(upper)];
        load(
            &node,
            &format!("{name}:1"),
            &layers,
            &config(&layers, &settings()),
        );
        let script = "for file in /d /d/* /none; do if test -e $file; then echo $file; fi; done";
        let task = end_of(&node, name, &[&format!("{name}:1"), "sh", "-c", script]);
        if name == "opaque-root" {
            assert!(
                error_of(&task).contains("\"sh\": executable file not found"),
                "the shell is gone: {task}"
            );
            continue;
        }
        assert_eq!(task["Status"]["State"], "complete", "{name}: {task}");
        assert_eq!(
            node.wsw(&["service", "logs", "--raw", name]).ok(),
            left,
            "{name}"
        );
    }
}

#[test]
fn rejects_layers_with_wrong_digests() {
    require!(Root);
    let node = Node::swarm();
    let layers = [system()];
    let mut wrong = config(&layers, &settings());
    wrong["rootfs"]["diff_ids"] = json!([format!("sha256:{}", "0".repeat(64))]);
    load(&node, "wrong:1", &layers, &wrong);
    let task = end_of(&node, "wrong", &["wrong:1"]);
    assert!(
        error_of(&task).contains("it unpacks to sha256:")
            && error_of(&task).contains("the image's configuration says sha256:0000"),
        "{}",
        error_of(&task)
    );
    let mut missing = config(&layers, &settings());
    missing["rootfs"]["diff_ids"] = json!([]);
    load(&node, "missing:1", &layers, &missing);
    assert!(
        error_of(&end_of(&node, "missing", &["missing:1"])).contains("0 diff ids for 1 layers")
    );
    let mut other = config(&layers, &settings());
    other["architecture"] = json!("mips64le");
    load(&node, "other:1", &layers, &other);
    node.line(
        "service create -d --no-resolve-image --restart-condition none --name other \
         other:1",
    )
    .ok();
    let task = node.wait_task("other", "rejected");
    assert!(
        error_of(&task)
            .contains("image other:1 is a Linux image (linux/mips64le); this node is linux/"),
        "{}",
        error_of(&task)
    );
    let left = std::fs::read_dir(node.data_root().join("images/layers"))
        .expect("it exists")
        .count();
    assert_eq!(left, 0, "nothing half unpacked stays");
}

#[test]
fn commands_that_cannot_run_are_reported() {
    require!(Root);
    let node = Node::swarm();
    let layers = [system()];
    load(&node, "box:1", &layers, &config(&layers, &settings()));
    load(&node, "silent:1", &layers, &config(&layers, &json!({})));
    for (service, arguments, state, code, expected) in [
        (
            "nosuch",
            &["box:1", "nosuch"][..],
            "failed",
            Some(127),
            "exec: \"nosuch\": executable file not found in $PATH",
        ),
        (
            "path",
            &["box:1", "/no/such"],
            "failed",
            Some(127),
            "no such file or directory",
        ),
        (
            "text",
            &["box:1", "/etc/passwd"],
            "failed",
            Some(126),
            "exec: \"/etc/passwd\": permission denied",
        ),
        (
            "user",
            &["--user", "nobody9", "box:1"],
            "rejected",
            None,
            "unable to find user nobody9: no matching entries in passwd file",
        ),
        (
            "group",
            &["--user", "web:nope", "box:1"],
            "rejected",
            None,
            "unable to find group nope: no matching entries in group file",
        ),
        (
            "bind",
            &["--mount", "type=bind,source=/no/such,target=/x", "box:1"],
            "rejected",
            None,
            "bind source path does not exist: /no/such",
        ),
        (
            "silent",
            &["silent:1"],
            "rejected",
            None,
            "no command specified",
        ),
        (
            "runtime",
            &["--container-label", "wsw.runtime=/no/shim", "box:1"],
            "rejected",
            None,
            "runtime /no/shim is not on this node",
        ),
        (
            "code",
            &["box:1", "sh", "-c", "exit 3"],
            "failed",
            Some(3),
            "task: non-zero exit (3)",
        ),
        ("fine", &["box:1", "true"], "complete", Some(0), ""),
        (
            "memory",
            &[
                "--limit-memory",
                "8m",
                "box:1",
                "sh",
                "-c",
                "x=x; while true; do x=$x$x; done",
            ],
            "failed",
            Some(137),
            "out of memory",
        ),
    ] {
        let task = end_of(&node, service, arguments);
        assert_eq!(
            (
                task["Status"]["State"].as_str(),
                error_of(&task).contains(expected)
            ),
            (Some(state), true),
            "{service}: {task}"
        );
        if let Some(code) = code {
            assert_eq!(
                task["Status"]["ContainerStatus"]["ExitCode"]
                    .as_i64()
                    .unwrap_or(0),
                code,
                "{service}: {task}"
            );
        }
    }
    assert!(contained(node.data_root()).is_empty());
}
