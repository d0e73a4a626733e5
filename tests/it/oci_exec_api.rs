//! Commands in containers over the Engine API: events and refused requests, and exit codes after
//! the end of the client, the container or the daemon.

use crate::harness::place::Place;
use crate::harness::{self, Follow, Node, WSW, for_each_place, until};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

fn container(node: &Node) -> String {
    node.wsw(&["ps", "-q", "--no-trunc"]).ok().trim().to_owned()
}

/// Sends a request to the daemon and returns status and body.
fn post(node: &Node, path: &str, body: &Value) -> (u16, Value) {
    let answer = harness::over_unix(&node.socket(), "POST", path, body.to_string().as_bytes())
        .expect("the daemon answers");
    (
        answer.status,
        if answer.body.trim().is_empty() {
            Value::Null
        } else {
            answer.json()
        },
    )
}

fn create(node: &Node, id: &str, body: &Value) -> String {
    let (status, answer) = post(node, &format!("/containers/{id}/exec"), body);
    assert_eq!(status, 201, "{answer}");
    answer["Id"].as_str().expect("an id").to_owned()
}

/// Starts a command on its own connection.
fn start(node: &Node, exec: &str) -> UnixStream {
    let mut stream = UnixStream::connect(node.socket()).expect("the daemon listens");
    let body = json!({"Detach": false, "Tty": false}).to_string();
    let head = format!(
        "POST /exec/{exec}/start HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(head.as_bytes()).expect("the daemon reads");
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("the daemon answers");
        answer.push(byte[0]);
    }
    assert!(
        answer.starts_with(b"HTTP/1.1 101"),
        "{}",
        String::from_utf8_lossy(&answer)
    );
    stream
}

/// Invalid requests, and requests for missing objects.
fn refuses(node: &Node, id: &str) {
    for (path, body, status) in [
        (format!("/containers/{id}/exec"), json!({}), 400),
        (
            format!("/containers/{id}/exec"),
            json!({"Cmd": "true"}),
            400,
        ),
        (
            "/containers/nosuch/exec".into(),
            json!({"Cmd": ["true"]}),
            404,
        ),
        ("/exec/nosuch/start".into(), json!({}), 404),
        ("/exec/nosuch/resize?h=1&w=1".into(), json!({}), 404),
        ("/exec/nosuch/resize?h=x&w=1".into(), json!({}), 400),
    ] {
        let (found, answer) = post(node, &path, &body);
        assert!(
            found == status
                && answer["message"]
                    .as_str()
                    .is_some_and(|text| !text.is_empty()),
            "{path}: {found} {answer}"
        );
    }
}

fn exit_codes_survive_clients_and_daemon(place: Place) {
    let (mut node, id) = place.with_container(&["--container-label", "team=a"]);
    let events = Follow::start(&mut node.runner().client(
        Path::new(*WSW),
        &[
            "events",
            "--since",
            "1h",
            "--filter",
            "type=container",
            "--format",
            "{{.Action}} {{.Actor.Attributes.exitCode}}",
        ],
    ));
    let body = |script: &str| json!({"AttachStdin": true, "AttachStdout": true, "AttachStderr": true, "Cmd": ["sh", "-c", script]});
    // The client disconnects: the command reads the end of its input and continues.
    let left = create(
        &node,
        &id,
        &body("echo here; cat; echo gone > /tmp/gone; exit 4"),
    );
    let shown = node.json(&format!("/exec/{left}/json"));
    assert_eq!(
        (
            &shown["Running"],
            &shown["ExitCode"],
            &shown["ProcessConfig"]["entrypoint"]
        ),
        (&json!(false), &Value::Null, &json!("sh"))
    );
    let mut stream = start(&node, &left);
    let mut frame = [0; 13];
    stream.read_exact(&mut frame).expect("a frame");
    assert_eq!(&frame, b"\x01\0\0\0\0\0\0\x05here\n");
    let shown = node.json(&format!("/exec/{left}/json"));
    assert!(
        shown["Running"] == true
            && shown["Pid"].as_u64() > Some(0)
            && shown["ContainerID"] == id.as_str(),
        "{shown}"
    );
    assert_eq!(
        post(
            &node,
            &format!("/exec/{left}/start"),
            &json!({"Detach": true})
        )
        .0,
        409,
        "it runs already"
    );
    assert_eq!(
        node.json(&format!("/containers/{id}/json"))["ExecIDs"],
        json!([left])
    );
    drop(stream);
    let exit_code = |node: &Node, exec: &str| {
        until("the command to end", || {
            match &node.json(&format!("/exec/{exec}/json")) {
                shown if shown["Running"] == false && !shown["ExitCode"].is_null() => {
                    Ok(shown["ExitCode"].as_i64())
                }
                shown => Err(shown.to_string()),
            }
        })
    };
    assert_eq!(exit_code(&node, &left), Some(4));
    assert_eq!(node.wsw(&["exec", &id, "cat", "/tmp/gone"]).ok(), "gone\n");
    assert_eq!(
        post(
            &node,
            &format!("/exec/{left}/start"),
            &json!({"Detach": true})
        )
        .0,
        409,
        "it has already run"
    );
    events.line("the creation", |line| {
        line.starts_with("exec_create: sh -c echo here")
    });
    events.line("the start", |line| {
        line.starts_with("exec_start: sh -c echo here")
    });
    events.line("the end", |line| line == "exec_die 4");
    // The daemon is killed: the command continues, and its exit code is known.
    let kept = create(
        &node,
        &id,
        &body("cat > /tmp/in; while ! test -e /tmp/end; do sleep 1; done; exit 6"),
    );
    let mut stream = start(&node, &kept);
    stream.write_all(b"typed").expect("the daemon reads");
    until("what was typed to arrive", || {
        match node.wsw(&["exec", &id, "cat", "/tmp/in"]).out.as_str() {
            "typed" => Ok(()),
            other => Err(other.to_owned()),
        }
    });
    node.restart_runner();
    until("the command to be known", || {
        match harness::over_unix(&node.socket(), "GET", &format!("/exec/{kept}/json"), b"") {
            Ok(answer) if answer.status == 200 && answer.json()["Running"] == true => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    node.wsw(&["exec", &id, "sh", "-c", "echo > /tmp/end"]).ok();
    assert_eq!(exit_code(&node, &kept), Some(6));
    // The container exits, which kills its commands.
    let last = create(&node, &id, &body("sleep 7777"));
    let mut stream = start(&node, &last);
    node.wsw(&["kill", &id]).ok();
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).expect("it ends");
    until("the replacement", || {
        if container(node.runner()) != id && !container(node.runner()).is_empty() {
            Ok(())
        } else {
            Err("none yet".into())
        }
    });
    let message = node.wsw(&["exec", &id, "true"]).failed();
    assert!(
        message.contains("is not running") || message.contains("No such container"),
        "{message}"
    );
    refuses(&node, &node.container_of("box"));
}

for_each_place!(exit_codes_survive_clients_and_daemon);
