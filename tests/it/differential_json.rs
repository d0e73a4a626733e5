//! JSON is read as Go reads it: the same requests on wsw and on dockerd.

use crate::harness::archive::{file, saved, tar_of};
use crate::harness::cases::Cases;
use crate::harness::containers::{architecture, system};
use crate::harness::differential::{Engine, Results, compare};
use crate::harness::{Root, digest, require};
use base64::{Engine as _, engine::general_purpose::URL_SAFE};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};

/// Contents of `X-Registry-Auth`.
const LOGINS: &[&str] = &[
    r#"{"username":"u","password":"p"}"#,
    r#"{"Username":"u","PASSWORD":"p","ServerAddress":""}"#,
    r#"{"username":"u","password":"p","auth":null,"email":null,"identitytoken":null}"#,
    r#"{"username":"first","Username":"u","password":"\u003c\ud800"}"#,
    r#"["u","p"]"#,
    "null",
];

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

/// Loads an image whose documents have other spellings and nulls, and builds on it.
fn documents(engine: &Engine, results: &mut Results) {
    let layer = system();
    let config = json!({
        "Architecture": architecture(), "OS": "linux", "author": null,
        "Config": {"env": ["PATH=/bin"], "cmd": ["sh"], "labels": {"k": null}, "User": null},
        "RootFS": {"Type": "layers", "Diff_IDs": [digest(&layer)]},
        "History": [{"Created": "2020-01-01T00:00:00Z", "Created_By": "x", "comment": null}],
    })
    .to_string();
    let manifest = json!([{"config": "c", "repotags": ["odd:1"], "layers": ["l"]}]);
    let archive = saved(
        &manifest,
        &[("c", config.as_bytes()), ("l", layer.as_slice())],
    );
    engine.api("POST", "/images/load", &[], &archive);
    let context = tar_of(&[file("Dockerfile", b"FROM odd:1\nENV A=1\n")]);
    let query = "t=odd:2&buildargs=null&labels=%7B%22l%22:null%7D";
    engine.api("POST", &format!("/build?{query}"), &[], &context);
    for name in ["odd:1", "odd:2"] {
        let get = |what| engine.api("GET", &format!("/images/{name}/{what}"), &[], b"");
        let (image, history) = (get("json").json(), get("history").json());
        let first = history.as_array().and_then(|steps| steps.last());
        let settings = ["Env", "Cmd", "Labels"].map(|key| &image["Config"][key]);
        let result = json!([settings, first.map(|step| &step["CreatedBy"])]);
        results.insert(format!("image {name}"), result);
    }
}

#[test]
fn requests_are_read_as_by_dockerd() {
    require!(Root);
    let cases = Cases::read("json");
    compare("json", &cases.differences(), |engine| {
        let mut results = cases.run(engine);
        for login in LOGINS {
            let sent = authorization(engine, &URL_SAFE.encode(login));
            results.insert(format!("login {login}"), sent);
        }
        documents(engine, &mut results);
        results
    });
}
