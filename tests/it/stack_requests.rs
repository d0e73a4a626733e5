//! Requests of `stack deploy`, which must be those of docker's client, recorded by an API server of the
//! test.

use crate::harness::{WSW, newest_docker, run};
use crate::stack::shop;
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// Features that this daemon does not support.
const MORE: &str =
    "    healthcheck: {test: curl, interval: 1m30s, timeout: 1s, retries: 3, start_period: 5s}
    extra_hosts: [\"db:10.0.0.9\"]
    dns: [10.0.0.53]
    dns_search: example.com
    cap_add: [net_admin]
    cap_drop: [CHOWN]
    sysctls: {net.core.somaxconn: 512}
    ulimits: {nofile: 100, nproc: {soft: 1, hard: 2}}
    credential_spec: {file: x}
    isolation: process
    stdin_open: true
";

/// API server that behaves like an empty swarm and records the requests: path with sorted
/// parameters, and body.
pub fn recorder(
    directory: &Path,
    name: &str,
) -> (String, std::sync::mpsc::Receiver<(String, Value)>) {
    let socket = directory.join(name);
    let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let (send, sent) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let send = send.clone();
            std::thread::spawn(move || record(stream, &send));
        }
    });
    (format!("unix://{}", socket.display()), sent)
}

/// Serves the requests of one connection.
fn record(
    stream: std::os::unix::net::UnixStream,
    send: &std::sync::mpsc::Sender<(String, Value)>,
) -> Option<()> {
    use std::io::{BufRead, BufReader, Read, Write};
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    let mut writer = stream;
    loop {
        let (mut request, mut length) = (String::new(), 0);
        reader
            .read_line(&mut request)
            .ok()
            .filter(|read| *read > 0)?;
        loop {
            let mut line = String::new();
            reader.read_line(&mut line).ok()?;
            if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().ok()?;
            }
            if line.trim().is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).ok()?;
        let address = request.split(' ').nth(1)?;
        let (path, query) = address.split_once('?').unwrap_or((address, ""));
        // Go sorts parameters, sends empty ones, and has its own spelling of a space.
        let query = query.replace('+', "%20");
        let mut parameters: Vec<&str> = query
            .split('&')
            .filter(|text| !text.is_empty() && !text.ends_with('='))
            .collect();
        parameters.sort_unstable();
        let path = path
            .trim_start_matches("/v1.")
            .trim_start_matches(|c: char| c.is_ascii_digit() || c == '.')
            .to_owned();
        let (status, answer) = match (request.split(' ').next()?, path.as_str()) {
            ("POST", _) => {
                send.send((
                    [&[path.as_str()], parameters.as_slice()].concat().join(" "),
                    serde_json::from_slice(&body).unwrap_or_default(),
                ))
                .ok()?;
                ("201 Created", r#"{"Id":"made","ID":"made"}"#)
            }
            (_, "/info") => ("200 OK", r#"{"Swarm":{"ControlAvailable":true}}"#),
            (_, "/_ping") => ("200 OK", "OK"),
            ("GET", "/services" | "/networks") => ("200 OK", "[]"),
            // Lookups before the objects are created.
            ("GET", _) if request.contains("%22names%22") => ("200 OK", "[]"),
            ("GET", "/secrets") => (
                "200 OK",
                r#"[{"ID":"s1","Spec":{"Name":"STACK_key"}},{"ID":"s2","Spec":{"Name":"there"}}]"#,
            ),
            ("GET", "/configs") => ("200 OK", r#"[{"ID":"c1","Spec":{"Name":"STACK_page"}}]"#),
            _ => ("404 Not Found", r#"{"message":"not here"}"#),
        };
        let body = if request.starts_with("HEAD") {
            ""
        } else {
            answer
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nApi-Version: 1.50\r\nOstype: linux\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        writer.write_all(head.as_bytes()).ok()?;
    }
}

/// Removes empty values from a request, which Go and Rust omit in different cases.
pub fn bare(value: Value) -> Value {
    let says_nothing = |value: &Value| match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
    };
    match value {
        Value::Object(map) => map
            .into_iter()
            .map(|(key, value)| (key, bare(value)))
            .filter(|(_, value)| !says_nothing(value))
            .collect::<serde_json::Map<_, _>>()
            .into(),
        Value::Array(items) => items.into_iter().map(bare).collect(),
        other => other,
    }
}

/// All features of a file are sent as docker sends them, including those that this daemon does not
/// support.
#[test]
fn both_clients_send_the_same() {
    let docker = newest_docker();
    let directory = tempfile::tempdir().unwrap();
    for name in ["key.txt", "page.html"] {
        std::fs::write(directory.path().join(name), name).unwrap();
    }
    let files = "    secrets: [key, {source: there, target: /x, uid: \"5\", mode: 0400}]\n    configs: [page]\n";
    let objects = "secrets: {key: {file: ./key.txt, labels: {a: b}}, there: {external: true}}\nconfigs: {page: {file: ./page.html}}\n";
    let text = shop("reg.example/app:1", [8080, 8081], &format!("{MORE}{files}")) + objects;
    std::fs::write(directory.path().join("s.yml"), text).unwrap();
    let sent_by = |program: &Path, name: &str| {
        let (host, sent) = recorder(directory.path(), name);
        let words = [
            "-H",
            &host,
            "stack",
            "deploy",
            "--detach=true",
            "--resolve-image",
            "never",
            "-c",
            "s.yml",
            "STACK",
        ];
        run(Command::new(program)
            .args(words)
            .current_dir(directory.path())
            .env_remove("DOCKER_HOST"))
        .ok();
        let mut all: Vec<(String, Value)> = sent
            .try_iter()
            .map(|(path, body)| (path, bare(body)))
            .collect();
        // docker's order is random.
        all.sort_by_key(|(path, body)| format!("{path} {}", body["Name"]));
        all
    };
    let (theirs, ours) = (sent_by(&docker, "d"), sent_by(Path::new(*WSW), "w"));
    assert_eq!(
        theirs.len(),
        6,
        "two networks, a secret, a config, two services: {theirs:#?}"
    );
    for (theirs, ours) in theirs.iter().zip(&ours) {
        assert_eq!(ours, theirs);
    }
    assert_eq!(ours.len(), theirs.len());
}
