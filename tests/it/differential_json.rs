//! JSON is read as Go reads it: the same requests on wsw and on dockerd.

use crate::harness::differential::{Difference, Engine, Results, compare};
use crate::harness::{Root, require};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};

/// Bodies of `POST /volumes/create`.
const VOLUMES: &[&str] = &[
    r#"{"NAME":"a1","labels":{"k":"v"}}"#,
    r#"{"Name":"first","Name":"a2","Labels":{"k":"v"}}"#,
    r#"{"Name":"a3","Labels":{"k":"v"},"Unknown":[{"x":1}]}"#,
    r#"{"Name":7}"#,
    r#"["a4"]"#,
];

const DIFFERENCES: &[Difference<'_>] = &[];

/// Pulls from a registry that asks for a password, and returns the `Authorization` that it gets.
fn authorization(engine: &Engine, login: &str) -> Value {
    let listener = engine.listen();
    let address = listener.local_addr().unwrap();
    let (seen, logins) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = BufReader::new(&stream);
            // The engine tries TLS first.
            if !matches!(request.fill_buf(), Ok([b'A'..=b'Z', ..])) {
                let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
                continue;
            }
            let head = request.lines().map_while(Result::ok);
            let login = head.take_while(|line| !line.is_empty()).find_map(|line| {
                let (name, value) = line.split_once(": ")?;
                (name.to_lowercase() == "authorization").then(|| value.to_owned())
            });
            let status = login.map_or("401 Unauthorized", |login| {
                let _ = seen.send(login);
                "404 Not Found"
            });
            let _ = write!(
                stream,
                "HTTP/1.1 {status}\r\nWWW-Authenticate: Basic realm=\"r\"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
            );
        }
    });
    let path = format!("/images/create?fromImage={address}/app&tag=1");
    engine.api("POST", &path, &[("X-Registry-Auth", login)], b"");
    json!(logins.try_recv().ok())
}

fn cases(engine: &Engine) -> Results {
    let mut results = Results::new();
    for body in VOLUMES {
        let answer = engine.api("POST", "/volumes/create", &[], body.as_bytes());
        let volume = answer.json();
        let result = json!([answer.status, volume["Name"], volume["Labels"]]);
        results.insert(format!("volume {body}"), result);
    }
    let names = engine.docker(&["volume", "ls", "-q"]).ok();
    results.insert("volumes".into(), names.into());
    let login = "eyJ1c2VybmFtZSI6InUiLCJwYXNzd29yZCI6InAifQ==";
    results.insert("login".into(), authorization(engine, login));
    results
}

#[test]
fn requests_are_read_as_by_dockerd() {
    require!(Root);
    compare("json", DIFFERENCES, cases);
}
