//! A fake registry whose response to each path is set by the test, usually an invalid one.

use crate::blobs::digest_of;
use crate::fixture::*;
use crate::{PullRequest, Sink};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use wsw_api::registry::RegistryAuth;

/// Response to a request for a path.
#[derive(Clone)]
pub enum Response {
    /// Sends the content, or the requested range.
    Send(Vec<u8>),
    /// Sends the content with these header lines.
    With(String, Vec<u8>),
    /// Sends the whole content and ignores a requested range.
    Whole(Vec<u8>),
    /// Sends the headers and this many bytes, then disconnects.
    Cut(Vec<u8>, usize),
    /// Sends the headers and this many bytes, then stays connected without sending.
    Stall(Vec<u8>, usize),
    /// Sends nothing, not even headers.
    Silent,
    /// Sends the content with this `Content-Length`.
    Claim(Vec<u8>, u64),
    /// Sends without end and without a length.
    Endless,
    Status(u16, String, String),
    Redirect(String),
    /// Responds with each one in turn, then always with the last.
    Sequence(Vec<Response>),
}

impl Response {
    fn stalls(&self) -> bool {
        match self {
            Self::Stall(..) | Self::Silent => true,
            Self::Sequence(responses) => responses.iter().any(Self::stalls),
            _ => false,
        }
    }
}

/// A new store, with a short time-out only if the response needs one.
pub fn store_for(response: &Response) -> Store {
    match response.stalls() {
        true => Store::impatient(),
        false => Store::new(),
    }
}

/// An error response without a message.
pub fn status(code: u16) -> Response {
    Response::Status(code, String::new(), String::new())
}

/// An error response with a header line.
pub fn status_with(code: u16, header: &str) -> Response {
    Response::Status(code, format!("{header}\r\n"), String::new())
}

#[derive(Default)]
struct State {
    responses: BTreeMap<String, (Response, usize)>,
    /// Path of each request, with its `Range` and `Authorization` headers.
    seen: Vec<String>,
    /// The same for requests without TLS.
    plain: Vec<String>,
    /// Paths with their queries.
    targets: Vec<String>,
}

pub struct FakeRegistry {
    pub port: u16,
    state: Arc<Mutex<State>>,
}

impl FakeRegistry {
    pub async fn start() -> Self {
        Self::listen(None).await
    }

    /// Starts a registry that accepts TLS, with a self-signed certificate, and plain HTTP on the
    /// same port.
    pub async fn start_tls() -> Self {
        let made = rcgen::generate_simple_self_signed(vec!["nobody.example".into()]).unwrap();
        let key =
            rustls::pki_types::PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
        let _ = rustls::crypto::ring::default_provider().install_default();
        let config = rustls::ServerConfig::builder()
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)
            .unwrap();
        Self::listen(Some(TlsAcceptor::from(Arc::new(config)))).await
    }

    async fn listen(tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let this = Self {
            port,
            state: Arc::default(),
        };
        let state = this.state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (state, tls) = (state.clone(), tls.clone());
                tokio::spawn(async move {
                    let mut first = [0];
                    let encrypted = stream.peek(&mut first).await.is_ok_and(|_| first == [0x16]);
                    let _ = match tls {
                        Some(tls) if encrypted => {
                            serve(tls.accept(stream).await?, &state, true).await
                        }
                        // The start of a TLS connection, which this registry does not support.
                        None if encrypted => Ok(()),
                        _ => serve(stream, &state, false).await,
                    };
                    Ok::<_, std::io::Error>(())
                });
            }
        });
        this
    }

    pub fn respond(&self, path: &str, response: Response) {
        self.state
            .lock()
            .responses
            .insert(path.to_owned(), (response, 0));
    }

    /// Offers an artifact at `/v2/app/manifests/1` whose layer is served by `layer`. Returns the
    /// layer's path.
    pub fn offer(&self, module: &[u8], layer: impl FnOnce(Vec<u8>) -> Response) -> String {
        let manifest = self.blobs_of(module, layer);
        self.respond(
            "/v2/app/manifests/1",
            Response::Send(manifest.to_string().into_bytes()),
        );
        format!("/v2/app/blobs/{}", digest_of(module))
    }

    /// Offers configuration and layer of an artifact. Returns the manifest.
    pub fn blobs_of(&self, module: &[u8], layer: impl FnOnce(Vec<u8>) -> Response) -> Value {
        let config = json!({"architecture": "wasm", "os": "wasip1"})
            .to_string()
            .into_bytes();
        let (layer_digest, config_digest) = (digest_of(module), digest_of(&config));
        let manifest = json!({
            "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": {"mediaType": ARTIFACT_CONFIG, "digest": config_digest, "size": config.len()},
            "layers": [{"mediaType": WASM, "digest": layer_digest, "size": module.len()}],
        });
        self.respond(
            &format!("/v2/app/blobs/{config_digest}"),
            Response::Send(config),
        );
        self.respond(
            &format!("/v2/app/blobs/{layer_digest}"),
            layer(module.to_vec()),
        );
        manifest
    }

    pub async fn pull(&self, store: &Store, auth: Option<&str>) -> Result<String, String> {
        let reference = format!("127.0.0.1:{}/app:1", self.port);
        let request = PullRequest {
            auth: auth.map(|text| RegistryAuth::new(text).or_for_image(&reference)),
            reference,
            platform: None,
        };
        store
            .images
            .pull(&request, &Sink::default())
            .await
            .map(|pulled| pulled.image)
            .map_err(|error| error.message)
    }

    pub fn requests(&self, path: &str) -> Vec<String> {
        self.state
            .lock()
            .seen
            .iter()
            .filter(|line| line.starts_with(path))
            .cloned()
            .collect()
    }

    /// Requests that were sent without TLS.
    pub fn plain_requests(&self) -> Vec<String> {
        self.state.lock().plain.clone()
    }

    /// Requests for a path, with their queries.
    pub fn targets(&self, path: &str) -> Vec<String> {
        self.state
            .lock()
            .targets
            .iter()
            .filter(|target| target.split('?').next() == Some(path))
            .cloned()
            .collect()
    }
}

/// Next response for a path.
fn next(state: &Mutex<State>, path: &str) -> Option<Response> {
    let mut state = state.lock();
    let (response, times) = state.responses.get_mut(path)?;
    *times += 1;
    Some(match response {
        Response::Sequence(responses) => responses[(*times - 1).min(responses.len() - 1)].clone(),
        other => other.clone(),
    })
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    state: &Mutex<State>,
    encrypted: bool,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let (mut head, mut line) = (Vec::new(), String::new());
    while stream.read_line(&mut line).await? > 2 {
        head.push(line.trim_end().to_owned());
        line.clear();
    }
    let target = head
        .first()
        .and_then(|first| first.split(' ').nth(1))
        .unwrap_or_default()
        .to_owned();
    let path = target.split('?').next().unwrap_or_default().to_owned();
    let header = |name: &str| {
        head.iter().find_map(|line| {
            line.split_once(": ")
                .filter(|(key, _)| key.eq_ignore_ascii_case(name))
                .map(|(_, value)| value.to_owned())
        })
    };
    let (range, login) = (header("range"), header("authorization"));
    {
        let (mut state, line) = (state.lock(), format!("{path} {range:?} {login:?}"));
        if !encrypted {
            state.plain.push(line.clone());
        }
        state.seen.push(line);
        state.targets.push(target);
    }
    let from = range
        .as_deref()
        .and_then(|text| {
            text.strip_prefix("bytes=")?
                .strip_suffix('-')?
                .parse::<usize>()
                .ok()
        })
        .unwrap_or(0);
    let out = stream.get_mut();
    match next(state, &path) {
        None if path == "/v2/" => out.write_all(&refusal(200, "", "{}")).await,
        None => {
            out.write_all(&refusal(
                404,
                "",
                r#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}"#,
            ))
            .await
        }
        Some(Response::Send(content)) => out.write_all(&answer(&content, from, "")).await,
        Some(Response::With(headers, content)) => {
            out.write_all(&answer(&content, from, &headers)).await
        }
        Some(Response::Whole(content)) => out.write_all(&answer(&content, 0, "")).await,
        Some(Response::Cut(content, at)) => out.write_all(&started(&content, from, at)).await,
        Some(Response::Stall(content, at)) => {
            out.write_all(&started(&content, from, at)).await?;
            stream.read_line(&mut line).await.map(drop)
        }
        Some(Response::Silent) => stream.read_line(&mut line).await.map(drop),
        Some(Response::Claim(content, length)) => {
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
            out.write_all(&[head.as_bytes(), &content].concat()).await
        }
        Some(Response::Endless) => {
            out.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            loop {
                out.write_all(&[b'x'; 65_536]).await?;
            }
        }
        Some(Response::Status(code, headers, body)) => {
            out.write_all(&refusal(code, &headers, &body)).await
        }
        Some(Response::Redirect(to)) => {
            out.write_all(&refusal(307, &format!("Location: {to}\r\n"), ""))
                .await
        }
        Some(Response::Sequence(_)) => panic!("one sequence within another"),
    }
}

fn answer(content: &[u8], from: usize, headers: &str) -> Vec<u8> {
    let (rest, length) = (&content[from.min(content.len())..], content.len());
    let head = match from {
        0 => "200 OK\r\n".to_owned(),
        from => format!(
            "206 Partial Content\r\nContent-Range: bytes {from}-{}/{length}\r\n",
            length - 1
        ),
    };
    [
        format!(
            "HTTP/1.1 {head}{headers}Content-Length: {}\r\nConnection: close\r\n\r\n",
            rest.len()
        )
        .as_bytes(),
        rest,
    ]
    .concat()
}

/// Response to a request, cut off after byte `at` of the content.
fn started(content: &[u8], from: usize, at: usize) -> Vec<u8> {
    let mut whole = answer(content, from, "");
    whole.truncate(whole.len() - (content.len() - at.max(from)));
    whole
}

fn refusal(code: u16, headers: &str, body: &str) -> Vec<u8> {
    format!(
        "HTTP/1.1 {code} X\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
    .into_bytes()
}
