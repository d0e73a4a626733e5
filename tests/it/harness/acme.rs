//! An ACME authority: pebble with its DNS server, behind a proxy that records its requests and lets a
//! test answer in its place. All run on the host of the calling thread.

use super::gateway::{Visitor, store};
use super::{Follow, Host, Node, Prerequisite, Setup, WAN, cache, run, until};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::json;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use tokio_rustls::rustls::{ServerConfig, crypto::ring};

fn program(name: &str) -> PathBuf {
    cache()
        .expect("HOME is set")
        .join("pebble/usr/bin")
        .join(name)
}

pub fn pebble() -> Prerequisite<'static> {
    Prerequisite::Path(program("pebble"), "run scripts/setup")
}

/// Settings of a node that reaches the authority.
pub fn client_of(host: &Host) -> Setup {
    Setup {
        flags: WAN.map(str::to_owned).to_vec(),
        env: vec![("NO_PROXY".into(), host.v4.to_string())],
        ..Setup::default()
    }
}

/// What the proxy does with a request.
#[derive(Clone)]
pub enum Fault {
    /// It never answers.
    Hang,
    /// Status, `Retry-After` and body.
    Answer(u16, &'static str, String),
}

#[derive(Default)]
struct Proxy {
    /// Paths, and for requests that pebble got the bodies of its responses.
    seen: Mutex<Vec<(String, Option<String>)>>,
    /// By a part of the path; each is used once.
    faults: Mutex<Vec<(&'static str, Fault)>>,
}

pub struct Pebble {
    directory: tempfile::TempDir,
    address: Ipv4Addr,
    proxy: Arc<Proxy>,
    _programs: Vec<Follow>,
    _runtime: tokio::runtime::Runtime,
}

impl Pebble {
    /// Starts an authority whose certificates are valid for this many seconds.
    pub fn start(host: &Host, validity: u32) -> Self {
        Self::start_with(host, validity, &json!({}), true)
    }

    /// The same with further settings. Without its own DNS server it asks the host's [`super::name_servers`].
    pub fn start_with(host: &Host, validity: u32, more: &serde_json::Value, has_dns: bool) -> Self {
        host.enter_thread();
        let (directory, address) = (tempfile::tempdir().unwrap(), host.v4);
        let own = rcgen::generate_simple_self_signed([address.to_string()]).unwrap();
        let file = |name: &str, text: String| {
            std::fs::write(directory.path().join(name), text).unwrap();
            directory.path().join(name)
        };
        let mut config = json!({"pebble": {
            "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
            "certificate": file("cert", own.cert.pem()), "privateKey": file("key", own.signing_key.serialize_pem()),
            "httpPort": 80, "tlsPort": 443, "keyAlgorithm": "ecdsa",
            "profiles": {"default": {"description": "", "validityPeriod": validity}},
        }});
        for (name, value) in more.as_object().unwrap() {
            config["pebble"][name] = value.clone();
        }
        let mut dns = Command::new(program("pebble-challtestsrv"));
        dns.args(
            [
                "defaultIPv4",
                "defaultIPv6",
                "doh",
                "http01",
                "https01",
                "tlsalpn01",
            ]
            .map(|it| format!("-{it}=")),
        );
        let mut pebble = Command::new(program("pebble"));
        pebble
            .arg("-config")
            .arg(file("config", config.to_string()))
            .args(["-dnsserver", "127.0.0.1:8053"])
            .env_clear()
            .envs([
                ("PEBBLE_VA_NOSLEEP", "1"),
                ("PEBBLE_AUTHZREUSE", "0"),
                ("PEBBLE_WFE_NONCEREJECT", "0"),
            ]);
        let programs = has_dns.then_some(&mut dns).into_iter().chain([&mut pebble]);
        let programs = programs.map(Follow::start).collect();
        file("root", curl(&["https://127.0.0.1:15000/roots/0"]));
        curl(&["https://127.0.0.1:14000/dir"]);
        let tls = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let tls = tls
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let tls = tls.with_single_cert(vec![own.cert.der().clone()], own.signing_key.into());
        let (proxy, runtime) = (
            Arc::<Proxy>::default(),
            tokio::runtime::Runtime::new().unwrap(),
        );
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind((address, 14_001)))
            .unwrap();
        runtime.spawn(proxy.clone().serve(listener, Arc::new(tls.unwrap()).into()));
        Self {
            directory,
            address,
            proxy,
            _programs: programs,
            _runtime: runtime,
        }
    }

    /// Makes it the authority of a swarm.
    pub fn configure(&self, manager: &Node, more: &str) {
        let root = std::fs::read_to_string(self.directory.path().join("cert")).unwrap();
        let (address, root) = (self.address, root.replace('\n', "\n  "));
        let settings = format!(
            "{more}\nacme-directory: https://{address}:14001/dir\nacme-email: ops@example.com\nacme-ca: |\n  {root}"
        );
        store(manager, "config", "wsw-gateway", &settings);
    }

    pub fn resolve(&self, host: &str, address: IpAddr) {
        let record = json!({"host": host, "addresses": [address]}).to_string();
        curl(&["-d", &record, "http://127.0.0.1:8055/add-a"]);
    }

    /// A client that trusts its certificates.
    pub fn visitor(&self, node: &Node) -> Visitor {
        Visitor::at(node).with(&[
            "--cacert",
            &self.directory.path().join("root").to_string_lossy(),
        ])
    }

    /// Applies to the next request whose path contains this text.
    pub fn inject(&self, path: &'static str, fault: Fault) {
        self.proxy.faults.lock().push((path, fault));
    }

    /// Number of faults that no request has met yet.
    pub fn unmet(&self) -> usize {
        self.proxy.faults.lock().len()
    }

    /// Number of accounts that were created.
    pub fn accounts(&self) -> usize {
        let seen = self.proxy.seen.lock();
        seen.iter()
            .filter(|(path, _)| path == "/sign-me-up")
            .count()
    }

    /// Number of requests to check a challenge.
    pub fn checks(&self) -> usize {
        let seen = self.proxy.seen.lock();
        seen.iter()
            .filter(|(path, _)| path.starts_with("/chalZ"))
            .count()
    }

    /// Pebble's responses to requests for new orders; none for one that a fault has met.
    pub fn orders(&self) -> Vec<Option<String>> {
        let seen = self.proxy.seen.lock();
        let orders = seen.iter().filter(|(path, _)| path == "/order-plz");
        orders.map(|(_, body)| body.clone()).collect()
    }
}

fn curl(words: &[&str]) -> String {
    until("pebble to answer", || {
        let done = run(Command::new("curl")
            .args(["-q", "-fsSk", "--noproxy", "*"])
            .args(words));
        if done.code == 0 {
            Ok(done.out)
        } else {
            Err(done.err)
        }
    })
}

impl Proxy {
    async fn serve(
        self: Arc<Self>,
        listener: tokio::net::TcpListener,
        tls: tokio_rustls::TlsAcceptor,
    ) {
        let trust = wsw_x509::client(wsw_x509::Verifier::any_server(), None).unwrap();
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(trust)
            .no_proxy()
            .build()
            .unwrap();
        while let Ok((stream, _)) = listener.accept().await {
            let (proxy, client, handshake) = (self.clone(), client.clone(), tls.accept(stream));
            tokio::spawn(async move {
                let Ok(stream) = handshake.await else { return };
                let service = hyper::service::service_fn(|request| proxy.pass(&client, request));
                let server = hyper::server::conn::http1::Builder::new();
                let _ = server.serve_connection(TokioIo::new(stream), service).await;
            });
        }
    }

    async fn pass(
        &self,
        client: &reqwest::Client,
        request: Request<Incoming>,
    ) -> anyhow::Result<Response<Full<Bytes>>> {
        let (mut head, body) = request.into_parts();
        let (path, body) = (head.uri.path().to_owned(), body.collect().await?.to_bytes());
        let fault = self
            .faults
            .lock()
            .extract_if(.., |(part, _)| path.contains(*part))
            .next();
        if let Some((_, fault)) = fault {
            self.seen.lock().push((path, None));
            let Fault::Answer(status, pause, text) = fault else {
                return std::future::pending().await;
            };
            return Ok(Response::builder()
                .status(status)
                .header("retry-after", pause)
                .body(text.into())?);
        }
        head.uri = format!("https://127.0.0.1:14000{path}").parse()?;
        let response = client
            .execute(Request::from_parts(head, body).try_into()?)
            .await?;
        let (head, body) = Response::from(response).into_parts();
        let body = body.collect().await?.to_bytes();
        self.seen
            .lock()
            .push((path, Some(String::from_utf8_lossy(&body).into_owned())));
        Ok(Response::from_parts(head, body.into()))
    }
}
