//! Pushes to a registry that disconnects, limits bodies or lets tokens expire.

use crate::Sink;
use crate::blobs::digest_of;
use crate::fixture::*;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use wsw_api::image::Progress;
use wsw_api::registry::RegistryAuth;

/// Fault of the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// Disconnects once after this many bytes of a body and keeps them.
    Cut(usize),
    /// Accepts a token for this many requests.
    Expires(u32),
    /// Refuses larger bodies.
    Limit(usize),
    /// Disconnects once after this many bytes and discards the upload.
    Forgets(usize),
}

#[derive(Default)]
struct State {
    blobs: BTreeMap<String, Vec<u8>>,
    uploads: Vec<Vec<u8>>,
    manifests: BTreeMap<String, Vec<u8>>,
    /// Size of each body of an upload.
    bodies: Vec<usize>,
    cut: bool,
    /// Number of requests with each token.
    tokens: Vec<u32>,
}

struct Request {
    method: String,
    path: String,
    query: String,
    authorization: String,
    body: Vec<u8>,
}

async fn registry(fault: Fault) -> (u16, Arc<Mutex<State>>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let (port, state) = (
        listener.local_addr().unwrap().port(),
        Arc::<Mutex<State>>::default(),
    );
    let shared = state.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let state = shared.clone();
            tokio::spawn(async move { serve(stream, fault, port, &state).await });
        }
    });
    (port, state)
}

async fn serve(
    stream: TcpStream,
    fault: Fault,
    port: u16,
    state: &Mutex<State>,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    if stream.fill_buf().await?.first() == Some(&0x16) {
        return Ok(());
    }
    let (mut head, mut line) = (Vec::new(), String::new());
    while stream.read_line(&mut line).await? > 2 {
        head.push(std::mem::take(&mut line).trim_end().to_owned());
    }
    let header = |name: &str| {
        head.iter()
            .find_map(|line| {
                line.split_once(": ")
                    .filter(|(key, _)| key.eq_ignore_ascii_case(name))
            })
            .map_or("", |(_, value)| value)
    };
    let target = head[0].split(' ').nth(1).unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut length = header("content-length").parse().unwrap_or(0);
    let cut = match fault {
        Fault::Cut(at) | Fault::Forgets(at)
            if length > at && !std::mem::replace(&mut state.lock().cut, true) =>
        {
            length = at;
            true
        }
        _ => false,
    };
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    let method = head[0].split(' ').next().unwrap().to_owned();
    let request = Request {
        method,
        path: path.into(),
        query: query.into(),
        authorization: header("authorization").into(),
        body,
    };
    let answer = answer(request, fault, port, &mut state.lock());
    if cut {
        return Ok(());
    }
    stream
        .get_mut()
        .write_all(format!("HTTP/1.1 {answer}\r\nConnection: close\r\n\r\n").as_bytes())
        .await
}

/// Returns status line and headers. Only a token has a body.
fn answer(request: Request, fault: Fault, port: u16, state: &mut State) -> String {
    let Request {
        method,
        path,
        query,
        authorization,
        body,
    } = request;
    if path == "/token" {
        let token = format!(r#"{{"token":"t{}"}}"#, state.tokens.len());
        state.tokens.push(0);
        return format!(
            "200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{token}",
            token.len()
        );
    }
    if let Fault::Expires(uses) = fault {
        let token = authorization
            .strip_prefix("Bearer t")
            .and_then(|id| id.parse::<usize>().ok());
        let shown = token
            .and_then(|id| state.tokens.get_mut(id))
            .map_or(u32::MAX, |shown| {
                *shown += 1;
                *shown
            });
        if shown > uses {
            return format!(
                "401 X\r\nWWW-Authenticate: Bearer realm=\"http://127.0.0.1:{port}/token\",service=\"r\"\r\nContent-Length: 0"
            );
        }
    }
    if !body.is_empty() && path.contains("/uploads/") {
        state.bodies.push(body.len());
    }
    if matches!(fault, Fault::Limit(most) if body.len() > most) {
        return "413 X\r\nContent-Length: 0".into();
    }
    let upload = path
        .split_once("/uploads/")
        .and_then(|(_, id)| id.parse::<usize>().ok());
    let location = |id: usize| {
        format!(
            "Location: http://127.0.0.1:{port}/v2/app/blobs/uploads/{id}?state=s\r\nContent-Length: 0"
        )
    };
    match (method.as_str(), upload) {
        ("HEAD", _) if state.blobs.contains_key(path.rsplit('/').next().unwrap()) => {
            "200 OK\r\nContent-Length: 0".into()
        }
        ("HEAD", _) => "404 X\r\nContent-Length: 0".into(),
        ("POST", _) => {
            state.uploads.push(Vec::new());
            format!("202 X\r\n{}", location(state.uploads.len() - 1))
        }
        ("PATCH", Some(id)) => {
            state.uploads[id].extend(body);
            format!("202 X\r\n{}", location(id))
        }
        ("GET", Some(_)) if matches!(fault, Fault::Forgets(_)) => {
            "404 X\r\nContent-Length: 0".into()
        }
        ("GET", Some(id)) => format!(
            "204 X\r\nRange: 0-{}\r\n{}",
            state.uploads[id].len().saturating_sub(1),
            location(id)
        ),
        ("PUT", Some(id)) => {
            let digest = query.split("digest=").nth(1).unwrap().replace("%3A", ":");
            let content = std::mem::take(&mut state.uploads[id]);
            assert!(
                query.starts_with("state=s&") && digest_of(&content) == digest,
                "{query}: {} bytes",
                content.len()
            );
            state.blobs.insert(digest, content);
            "201 X\r\nContent-Length: 0".into()
        }
        ("PUT", None) => {
            state.manifests.insert(path, body);
            "201 X\r\nContent-Length: 0".into()
        }
        _ => "200 OK\r\nContent-Length: 0".into(),
    }
}

/// Credentials `{"username":"u","password":"p"}` in base64.
const LOGIN: &str = "eyJ1c2VybmFtZSI6InUiLCJwYXNzd29yZCI6InAifQ==";

#[tokio::test]
async fn uploads_a_layer_despite_faults() {
    let module = module(&"m".repeat(100_000));
    for (fault, bodies) in [
        (Fault::None, vec![100_008]),
        (Fault::Cut(30_000), vec![30_000, 40_000, 30_008]),
        (Fault::Forgets(30_000), vec![30_000, 40_000, 40_000, 20_008]),
        (Fault::Expires(4), vec![100_008]),
        (Fault::Limit(50_000), vec![100_008, 40_000, 40_000, 20_008]),
    ] {
        let (port, state) = registry(fault).await;
        let (store, name) = (Store::new(), format!("127.0.0.1:{port}/app:1"));
        store.load(artifact(&name, &module)).await.unwrap();
        let (sink, mut lines) = Sink::channel();
        store
            .images
            .push(
                &name,
                Some(&RegistryAuth::new(LOGIN).or_for_image(&name)),
                &sink,
            )
            .await
            .unwrap_or_else(|error| panic!("{fault:?}: {}", error.message));
        drop(sink);
        let mut reported = Vec::<Progress>::new();
        while let Some(line) = lines.recv().await {
            reported.push(line);
        }
        let state = state.lock();
        assert!(state.blobs.contains_key(&digest_of(&module)), "{fault:?}");
        assert_eq!(
            state
                .bodies
                .iter()
                .filter(|size| **size > 1_000)
                .copied()
                .collect::<Vec<_>>(),
            bodies,
            "{fault:?}"
        );
        let image = store.images.resolve(&name).unwrap();
        assert_eq!(
            digest_of(&state.manifests["/v2/app/manifests/1"]),
            image.digest,
            "{fault:?}"
        );
        assert_eq!(
            reported
                .iter()
                .filter(|line| line.status == "Pushed")
                .count(),
            2,
            "{fault:?}: {reported:?}"
        );
        assert!(
            state.tokens.len()
                >= if matches!(fault, Fault::Expires(_)) {
                    2
                } else {
                    0
                },
            "{fault:?}"
        );
    }
}

#[tokio::test]
async fn skips_blobs_that_the_registry_has() {
    let (port, state) = registry(Fault::None).await;
    let (store, name) = (Store::new(), format!("127.0.0.1:{port}/app:1"));
    store.load(artifact(&name, &module("m"))).await.unwrap();
    store
        .images
        .push(&name, None, &Sink::default())
        .await
        .unwrap();
    let sent = state.lock().bodies.clone();
    let (sink, mut lines) = Sink::channel();
    store.images.push(&name, None, &sink).await.unwrap();
    drop(sink);
    let mut known = 0;
    while let Some(line) = lines.recv().await {
        known += usize::from(line.status == "Layer already exists");
    }
    assert_eq!((known, state.lock().bodies.clone()), (2, sent));
}
