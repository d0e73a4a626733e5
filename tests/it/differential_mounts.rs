//! Volumes, bind mounts, logs and streams of standalone containers: the same on wsw and on dockerd.

use crate::harness::archive::tar_of;
use crate::harness::containers::{config, docker_save, entry, system};
use crate::harness::differential::{Engine, Results, compare};
use crate::harness::{Root, WAIT_TIMEOUT, require, until_value};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use tar::EntryType;

/// Command lines, in order. After ` -- ` follows a script for a container of the image `linked`.
/// `DIR` is a directory of the test.
const COMMANDS: &[&str] = &[
    // Filling, and subpaths.
    "run --rm -v site:/www -- stat -c %h /www/a/one; mkdir /www/empty; ln -s /etc /www/out",
    "run --rm --mount src=site,dst=/f,volume-subpath=index.html --mount src=site,dst=/www,volume-subpath=empty -- cat /f; ls /www",
    "run --rm --mount src=site,dst=/f,volume-subpath=out -- true",
    "create --mount src=site,dst=/f,volume-subpath=../x -- true",
    "create --name early --mount src=site,dst=/d,volume-subpath=later,ro -- cat /d/f",
    "start early",
    "run --rm -v site:/v -- mkdir /v/later; echo made >/v/later/f",
    "start -a early",
    "cp early:/d/f DIR/copied",
    // Options of volumes.
    "volume create -o type=tmpfs -o device=tmpfs large",
    "volume create -o type=tmpfs -o device=tmpfs -o o=size=1%,noexec,uid=7,mode=750 small",
    "run --rm -v large:/l -v small:/s -- fallocate -l 70000000 /l/f; echo $?; for d in l s; do cp /bin/busybox /$d/true; /$d/true; echo $?; stat -c %u,%a /$d; done",
    "volume create -o type=none -o o=bind -o device=DIR/device bound",
    "run --rm -v bound:/www -- ls /www",
    "run --rm --mount src=bound,dst=/d,volume-subpath=a -- ls /d",
    // Volumes of other containers.
    "run --name old -v /data -v /own -v /both -- touch /data/f /own/f /both/old",
    "create --name other -v site:/both -- true",
    "create --name new --volumes-from old:ro --volumes-from other -v /data --mount dst=/own -- ls /data /own /both; touch /data/g",
    "rm -v old other",
    "start -a new",
    "inspect -f {{.Mounts|len}} new",
    // Logs.
    "run --name short -- printf abc",
    "start -a short",
    "logs short",
    "logs --tail 1 short",
    "run --name tagged -l ab=1 -l ba=2 -e EF=3 --log-opt tag={{.Name|upper}}/{{.ImageName}}/{{.ID|len}}/{{.ContainerLabels.ba}} --log-opt labels-regex=^a --log-opt env-regex=F --log-opt mode=non-blocking --log-opt max-buffer-size=4m -- echo line",
    "logs --details tagged",
    "run --rm --log-opt tag={{.Nothing}} -- true",
    "run --rm -e A=1 --log-opt env-regex=( -- true",
    "create --log-driver local --log-opt tag=a -- true",
];

fn command(engine: &Engine, line: &str) -> Value {
    let line = line.replace("DIR", &engine.directory().to_string_lossy());
    let (words, script) = line.split_once(" -- ").unwrap_or((&line, ""));
    let mut words: Vec<&str> = words.split(' ').collect();
    if !script.is_empty() {
        words.extend(["--network=none", "linked", "sh", "-c", script]);
    }
    let done = engine.docker(&words);
    let out = if words[0] == "create" { "" } else { &done.out };
    json!({"ok": done.code == 0, "out": out, "message": done.err})
}

/// Sends a request. Returns the head of the response, and the connection.
fn upgrade(
    engine: &Engine,
    request: &str,
    headers: &str,
    body: &str,
) -> (String, BufReader<UnixStream>) {
    let mut stream = UnixStream::connect(engine.directory().join("s")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let length = body.len();
    let text = format!(
        "{request} HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\n{headers}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(text.as_bytes()).unwrap();
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).unwrap() > 2 {}
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    (head, stream)
}

fn post(engine: &Engine, path: &str, body: &Value) -> String {
    let answer = engine.api("POST", path, &[], body.to_string().as_bytes());
    answer.json()["Id"].as_str().unwrap().to_owned()
}

fn create(engine: &Engine, script: &str) -> String {
    let body = json!({"Image": "linked", "Cmd": ["sh", "-c", script], "OpenStdin": true, "HostConfig": {"NetworkMode": "none"}});
    format!("/containers/{}", post(engine, "/containers/create", &body))
}

fn streams(engine: &Engine, results: &mut Results) {
    let get = |path: String| engine.api("GET", &path, &[], b"");
    for logs in [0, 1] {
        let path = create(engine, "printf x; exit 3");
        let request = format!("POST {path}/attach?stream=1&stdout=1&logs={logs}");
        let (_, stream) = upgrade(engine, &request, "Upgrade: tcp", "");
        engine.api("POST", &format!("{path}/start"), &[], b"");
        let output = std::io::read_to_string(stream).unwrap();
        let state = &get(format!("{path}/json")).json()["State"];
        let result = json!([output, state["Status"], state["ExitCode"]]);
        results.insert(format!("state after attach with logs={logs}"), result);
    }

    let path = create(engine, "echo old; read line; echo got $line >&2");
    engine.api("POST", &format!("{path}/start"), &[], b"");
    for (created, started) in [(true, false), (true, true), (false, true)] {
        let body =
            json!({"Cmd": ["echo", "-n", "0123456789"], "Tty": created, "AttachStdout": true});
        let request = format!(
            "POST /exec/{}/start",
            post(engine, &format!("{path}/exec"), &body)
        );
        let body = json!({"Tty": started}).to_string();
        let (_, stream) = upgrade(engine, &request, "Upgrade: tcp", &body);
        let output = std::io::read_to_string(stream).unwrap();
        results.insert(
            format!("exec with Tty {created}, then {started}"),
            output.into(),
        );
    }

    until_value(
        "the first line",
        || get(format!("{path}/logs?stdout=1")).body,
        |log| log.contains("old"),
    );
    let plain = get(format!("{path}/attach/ws"));
    results.insert("websocket without handshake".into(), plain.status.into());
    let request = format!("GET {path}/attach/ws?logs=1&stream=1&stdin=1&stdout=1&stderr=1");
    let headers = "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";
    let (head, mut stream) = upgrade(engine, &request, headers, "");
    let accept = head.split_whitespace().find(|word| word.ends_with('='));
    let mut exchange = |sent: &[u8]| {
        stream.get_mut().write_all(sent).unwrap();
        let mut header = [0; 2];
        stream.read_exact(&mut header).unwrap();
        let mut payload = vec![0; header[1].into()];
        stream.read_exact(&mut payload).unwrap();
        json!([header[0], payload.escape_ascii().to_string()])
    };
    // The log, the answers to a ping and to a text, and the end.
    let (ping, text) = (b"\x89\x81\0\0\0\0p", b"\x81\x82\0\0\0\0a\n");
    let frames = [exchange(b""), exchange(ping), exchange(text), exchange(b"")];
    results.insert("websocket".into(), json!([accept, frames]));
}

fn cases(engine: &Engine) -> Results {
    let mut files = vec![
        entry("www/a/one", EntryType::Regular, 0o644, "", b"x"),
        entry("www/two", EntryType::Link, 0o644, "www/a/one", b""),
    ];
    let link = |name| {
        entry(
            &format!("bin/{name}"),
            EntryType::Symlink,
            0o777,
            "busybox",
            b"",
        )
    };
    files.extend(["cp", "fallocate", "ln", "mkdir", "touch"].map(link));
    let layers = [system(), tar_of(&files)];
    let image = docker_save("linked:latest", &layers, &config(&layers, &json!({})));
    engine.api("POST", "/images/load", &[], &image);
    std::fs::create_dir(engine.directory().join("device")).unwrap();
    let run = |line: &&str| ((*line).to_owned(), command(engine, line));
    let mut results = COMMANDS.iter().map(run).collect();
    streams(engine, &mut results);
    results
}

#[test]
fn volumes_logs_and_streams_are_those_of_dockerd() {
    require!(Root);
    compare("mounts", &[], cases);
}
