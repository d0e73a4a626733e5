//! `docker attach` with input, with every client: services with open standard input, terminals with
//! size and detach keys, signals, and a restart of the daemon.

use crate::harness::place::{Place, Swarm};
use crate::harness::{self, Follow, Node, WSW, clients, for_each_place, on_a_terminal, until};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

/// Creates a service with one container that runs this script, with additional fields in its
/// specification.
fn serve(node: &Swarm, name: &str, script: &str, more: &Value) -> String {
    let mut container =
        json!({"Image": "eon01/infinite", "Command": ["busybox", "sh", "-c", script]});
    for (key, value) in more.as_object().into_iter().flatten() {
        container[key] = value.clone();
    }
    let body = json!({"Name": name, "TaskTemplate": {"ContainerSpec": container, "RestartPolicy": {"Condition": "none"}}});
    let answer = harness::over_unix(
        &node.socket(),
        "POST",
        "/services/create",
        body.to_string().as_bytes(),
    )
    .expect("the daemon answers");
    assert_eq!(answer.status, 201, "{answer:?}");
    node.container_of(name)
}

/// Client whose input and output the test controls. Killed on drop.
pub struct AttachClient {
    child: Child,
    stdin: Option<ChildStdin>,
    stdout: ChildStdout,
    seen: Vec<u8>,
    name: String,
}

impl AttachClient {
    fn start(node: &Node, client: &Path, words: &[&str]) -> Self {
        let mut command = hung_up_on(&node.client(client, &[&["attach"], words].concat()));
        Self::of(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped()),
        )
    }

    /// Starts the client on a terminal with 33 rows and 99 columns.
    fn on_a_terminal(node: &Node, client: &Path, words: &[&str]) -> Self {
        Self::of(&mut on_a_terminal(
            node,
            client,
            &[&["attach"], words].concat(),
        ))
    }

    pub fn of(command: &mut Command) -> Self {
        let name = format!("{command:?}");
        let mut child = command.spawn().expect("the client starts");
        let (stdin, stdout) = (
            child.stdin.take(),
            child.stdout.take().expect("it is piped"),
        );
        Self {
            child,
            stdin,
            stdout,
            seen: Vec::new(),
            name,
        }
    }

    pub fn types(&mut self, text: &[u8]) {
        let stdin = self.stdin.as_mut().expect("it is open");
        stdin
            .write_all(text)
            .and_then(|()| stdin.flush())
            .expect("it reads");
    }

    pub fn shows(&mut self, mark: &str) {
        let mut byte = [0];
        while !String::from_utf8_lossy(&self.seen).contains(mark) {
            let read = self.stdout.read(&mut byte).expect("it is a pipe");
            if read == 0 {
                self.fail(mark);
            }
            self.seen.push(byte[0]);
        }
    }

    fn assert_running(&mut self) {
        if self.child.try_wait().expect("it is a child").is_some() {
            self.fail("the event of its attachment");
        }
    }

    /// Panics with everything that the client has printed; it has exited.
    fn fail(&mut self, awaited: &str) -> ! {
        let mut errors = String::new();
        if let Some(stderr) = &mut self.child.stderr {
            let _ = stderr.read_to_string(&mut errors);
        }
        let (code, seen) = (self.child.wait(), String::from_utf8_lossy(&self.seen));
        panic!(
            "the client ({}) ended before {awaited:?}: {code:?} {seen:?} {errors:?}",
            self.name
        );
    }

    /// Waits until the client exits. Returns its output and exit code.
    pub fn ends(mut self) -> (String, i32) {
        self.stdout
            .read_to_end(&mut self.seen)
            .expect("it is a pipe");
        let code = wait_for_exit(&mut self.child);
        (String::from_utf8_lossy(&self.seen).into_owned(), code)
    }
}

impl Drop for AttachClient {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Restores the default action for SIGHUP, which all processes ignore if the tests run under
/// `nohup`.
fn hung_up_on(command: &Command) -> Command {
    let mut env = Command::new("env");
    env.arg("--default-signal=HUP")
        .arg(command.get_program())
        .args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => env.env(name, value),
            None => env.env_remove(name),
        };
    }
    env
}

fn wait_for_exit(child: &mut Child) -> i32 {
    until("the client to end", || {
        child
            .try_wait()
            .expect("it is a child process")
            .ok_or_else(|| "it runs".to_owned())
    })
    .code()
    .unwrap_or(-1)
}

/// Starts a client and waits for the event of its attachment.
fn attach(events: &Follow, start: impl FnOnce() -> AttachClient) -> AttachClient {
    let mut attached = start();
    until("the client to be attached", || {
        while let Some(line) = events.next_line() {
            if line == "attach" {
                return Ok(());
            }
        }
        attached.assert_running();
        Err("no event".to_owned())
    });
    attached
}

fn follow_events(node: &Node) -> Follow {
    let words = [
        "events",
        "--since",
        "1h",
        "--filter",
        "type=container",
        "--format",
        "{{.Action}}",
    ];
    Follow::start(&mut node.client(Path::new(*WSW), &words))
}

const ECHO: &str = "while read -r line; do echo \"got $line\"; done; echo over";

fn input_reaches_the_container(place: Place) {
    let mut node = place.swarm();
    let id = serve(&node, "echo", ECHO, &json!({"OpenStdin": true}));
    let events = follow_events(node.runner());
    for (number, client) in clients().iter().enumerate() {
        let mut first = attach(&events, || AttachClient::start(&node, client, &[&id]));
        first.types(format!("one {number}\n").as_bytes());
        first.shows(&format!("got one {number}\n"));
        // A second client sees the same output, and either can detach.
        let mut second = attach(&events, || AttachClient::start(&node, client, &[&id[..12]]));
        second.types(b"two\n");
        second.shows("got two\n");
        first.shows("got two\n");
        drop(first);
        second.types(b"three\n");
        second.shows("got three\n");
        // Closing the client's input does not close the container's.
        drop(second.stdin.take());
        drop(second);
        // Attached without input, next to a client with input.
        let mut looks = attach(&events, || {
            AttachClient::start(&node, client, &["--no-stdin", &id])
        });
        let mut types = attach(&events, || AttachClient::start(&node, client, &[&id]));
        types.types(b"four\n");
        looks.shows("got four\n");
    }
    assert!(
        node.wsw(&["logs", &id]).ok().contains("got four"),
        "the log has it, too"
    );
    node.restart_runner();
    until("the container to be known", || {
        let found = harness::over_unix(
            &node.socket(),
            "GET",
            &format!("/containers/{id}/json"),
            b"",
        );
        found
            .ok()
            .filter(|found| found.status == 200 && found.json()["State"]["Running"] == true)
            .map(drop)
            .ok_or_else(|| "not yet".to_owned())
    });
    let events = follow_events(node.runner());
    for client in &clients() {
        let mut later = attach(&events, || AttachClient::start(&node, client, &[&id]));
        later.types(b"after all\n");
        later.shows("got after all\n");
    }
    assert_eq!(node.container_of("echo"), id, "it never read an end");
}

fn terminals_support_sizes_and_detach_keys(place: Place) {
    let node = place.swarm();
    for (number, client) in clients().iter().enumerate() {
        let name = format!("term{number}");
        let id = serve(
            &node,
            &name,
            "while :; do read -r line; eval \"$line\"; done",
            &json!({"OpenStdin": true, "TTY": true}),
        );
        for (words, keys) in [
            (vec![id.as_str()], &b"\x10\x11"[..]),
            (vec!["--detach-keys", "ctrl-x,x", &id], b"\x18x"),
        ] {
            let mut attached = AttachClient::on_a_terminal(&node, client, &words);
            attached.types(b"echo $((6*7)) $TERM\n");
            attached.shows("42 xterm");
            attached.types(
                b"until test \"$(busybox stty size)\" = \"33 99\"; do sleep 1; done; echo sized\n",
            );
            attached.shows("\nsized");
            attached.types(keys);
            let (shown, code) = attached.ends();
            assert!(
                code == 1 && (shown.contains("read escape sequence") || !shown.contains("rror")),
                "{code}: {shown}"
            );
        }
        let (status, _) = post(&node, &format!("/containers/{id}/resize?h=7&w=8"));
        assert_eq!(status, 200);
        let mut last = AttachClient::on_a_terminal(&node, client, &[&id]);
        last.types(b"echo here; exit 5\n");
        last.shows("here");
        let (shown, code) = last.ends();
        assert_eq!(code, 5, "{shown}");
    }
}

fn post(node: &Node, path: &str) -> (u16, String) {
    let answer = harness::over_unix(&node.socket(), "POST", path, b"").expect("the daemon answers");
    (answer.status, answer.body)
}

fn signals_are_forwarded_to_the_container(place: Place) {
    let node = place.swarm();
    let id = serve(
        &node,
        "box",
        "trap 'echo hup' HUP; read -r line && echo \"got $line\"; echo ready; while :; do sleep 1; done",
        &json!({}),
    );
    // A signal before the script has set its traps would end the container.
    until("it to be ready", || {
        Some(node.wsw(&["logs", &id]).out)
            .filter(|log| log.contains("ready"))
            .map(drop)
            .ok_or_else(|| "not yet".to_owned())
    });
    let events = follow_events(node.runner());
    for (number, client) in clients().iter().enumerate() {
        let mut attached = attach(&events, || AttachClient::start(&node, client, &[&id]));
        let pid = attached.child.id() as i32;
        harness::kill(pid, rustix::process::Signal::HUP);
        attached.shows("hup\n");
        let mut deaf = attach(&events, || {
            AttachClient::start(&node, client, &["--sig-proxy=false", &id])
        });
        harness::kill(deaf.child.id() as i32, rustix::process::Signal::HUP);
        wait_for_exit(&mut deaf.child);
        assert_eq!(
            node.wsw(&["logs", &id]).ok().matches("hup").count(),
            number + 1,
            "it is the client that ends"
        );
    }
    // Client that sends input although the container has none.
    let mut stream = UnixStream::connect(node.socket()).expect("the daemon listens");
    let head = format!(
        "POST /containers/{id}/attach?stream=1&stdin=1&stdout=1 HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).expect("the daemon reads");
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("the daemon answers");
        answer.push(byte[0]);
    }
    stream.write_all(b"ignored\n").expect("the daemon reads");
    node.wsw(&["kill", "-s", "HUP", &id]).ok();
    let mut frame = [0; 12];
    stream.read_exact(&mut frame).expect("a frame");
    assert_eq!(&frame, b"\x01\0\0\0\0\0\0\x04hup\n");
    let log = node.wsw(&["logs", &id]).ok();
    assert!(log.contains("ready") && !log.contains("got"), "{log}");
    for (path, status, message) in [
        (
            "/containers/nosuch/attach?stream=1".to_owned(),
            404,
            "No such container: nosuch",
        ),
        (
            format!("/containers/{id}/attach?stream=1&detachKeys=ctrl-1"),
            400,
            "Invalid escape keys (ctrl-1) provided",
        ),
        (
            format!("/containers/{id}/resize?h=x&w=1"),
            400,
            "invalid value for",
        ),
        (
            "/containers/nosuch/resize?h=1&w=1".into(),
            404,
            "No such container: nosuch",
        ),
    ] {
        let (found, body) = post(&node, &path);
        assert!(
            found == status && body.contains(message),
            "{path}: {found} {body}"
        );
    }
    node.wsw(&["stop", "-t", "0", &id]).ok();
    for path in [
        format!("/containers/{id}/resize?h=1&w=1"),
        format!("/containers/{id}/attach?stream=1"),
    ] {
        let (found, body) = post(&node, &path);
        assert!(
            found == 409 && body.contains("is not running"),
            "{path}: {found} {body}"
        );
    }
}

for_each_place!(
    input_reaches_the_container,
    terminals_support_sizes_and_detach_keys,
    signals_are_forwarded_to_the_container
);
