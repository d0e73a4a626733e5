//! Passes the requests of one restic process to its REST server.
//!
//! restic follows each redirect, also to the node's loopback, its containers and a cloud's metadata service, and has
//! no option against that. The server may be that of a stack's user.
//!
//! Invariants: restic gets no redirect, and its requests go only to the repository's server. Other processes of the
//! node lack the password of the relay, which adds the server's login.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use reqwest::{Body, Client, Url, redirect};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// Connections at a time. restic opens about five.
const MAX_CONNECTIONS: usize = 64;
/// Longest wait for a connection to the server, as in restic.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failure to accept, as without a free file descriptor.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);
/// All headers that restic's protocol uses, in either direction.
const HEADERS: [HeaderName; 6] = [
    header::ACCEPT,
    header::CONTENT_LENGTH,
    header::CONTENT_RANGE,
    header::CONTENT_TYPE,
    header::RANGE,
    header::USER_AGENT,
];

/// A port on loopback that stands for the server until it is dropped.
pub(super) struct Relay {
    server: Arc<Server>,
    address: SocketAddr,
    _accepting: AbortOnDropHandle<()>,
}

struct Server {
    /// The repository, without a login.
    url: Url,
    login: Option<(String, String)>,
    client: Client,
    /// What restic has to send to the relay.
    password: String,
    /// Why the last request did not get the server's answer.
    failure: Mutex<Option<String>>,
}

impl Relay {
    /// None for a repository that is not on an HTTP server.
    pub(super) async fn start(
        repository: &str,
        credentials: &BTreeMap<String, String>,
    ) -> Result<Option<Self>, String> {
        let Some(url) = repository.strip_prefix("rest:") else {
            return Ok(None);
        };
        let url = Url::parse(url).map_err(|error| format!("the address of its server: {error}"))?;
        if url.scheme() == "http+unix" {
            return Ok(None);
        }
        let server = Arc::new(Server::new(url, credentials).await?);
        let unbound = |error| format!("cannot listen on loopback for restic: {error}");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.map_err(unbound)?;
        Ok(Some(Self {
            address: listener.local_addr().map_err(unbound)?,
            _accepting: AbortOnDropHandle::new(tokio::spawn(server.clone().accept(listener))),
            server,
        }))
    }

    /// Returns the repository for restic.
    pub(super) fn repository(&self) -> String {
        let Server { password, url, .. } = &*self.server;
        format!("rest:http://wsw:{password}@{}{}", self.address, url.path())
    }

    /// Puts the server in the place of the relay in a message of restic.
    pub(super) fn with_server(&self, line: &str) -> String {
        let origin = self.server.url.origin().ascii_serialization();
        let line = line.replace(&self.server.password, "***");
        line.replace(&format!("http://wsw:***@{}", self.address), &origin)
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.server.failure.lock().clone()
    }
}

impl Server {
    async fn new(mut url: Url, credentials: &BTreeMap<String, String>) -> Result<Self, String> {
        let in_url = percent_decode_str(url.username()).decode_utf8_lossy();
        let user = credentials.get("RESTIC_REST_USERNAME").cloned();
        let user = user.or(Some(in_url.into_owned()).filter(|it| !it.is_empty()));
        let password = credentials.get("RESTIC_REST_PASSWORD").cloned();
        let login = user.map(|user| (user, password.unwrap_or_default()));
        (url.set_username("")).map_err(|()| "the address of its server has no host")?;

        let tls = wsw_archive::files::blocking(|| wsw_x509::machine_client("")).await;
        let tls = tls.map_err(|error| error.to_string())?;
        let tls = tls.map_err(|error| error.to_string())?;
        let client = wsw_x509::http_client_of_child().and_then(|it| {
            it.tls_backend_preconfigured(tls)
                .redirect(redirect::Policy::none())
                .connect_timeout(CONNECT_TIMEOUT)
                .build()
        });
        Ok(Self {
            url,
            login,
            client: client.map_err(|_| "the proxy in the daemon's environment is not valid")?,
            password: format!("{:032x}", rand::random::<u128>()),
            failure: Mutex::default(),
        })
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                    Ok((stream, _)) => drop(connections.spawn(self.clone().serve(stream))),
                    Err(_) => tokio::time::sleep(ACCEPT_DELAY).await,
                },
            }
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) {
        // An answer would otherwise wait for the acknowledgement of its head.
        let _ = stream.set_nodelay(true);
        let answer = |request| async { Ok::<_, Infallible>(self.answer(request).await) };
        let service = hyper::service::service_fn(answer);
        // restic reports a connection that has broken.
        let _ = (http1::Builder::new().serve_connection(TokioIo::new(stream), service)).await;
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        if !self.is_of_restic(request.headers().get(header::AUTHORIZATION)) {
            return empty(StatusCode::UNAUTHORIZED);
        }
        let (status, failure) = match self.send(request).await {
            // restic does not repeat a request that was forbidden.
            Ok(response) if response.status().is_redirection() => (
                StatusCode::FORBIDDEN,
                "the server redirects the request, which is not followed; name the repository's final address".into(),
            ),
            Ok(response) => {
                *self.failure.lock() = None;
                return without_other_headers(response.into());
            }
            Err(error) => (StatusCode::BAD_GATEWAY, innermost(&error)),
        };
        let origin = self.url.origin().ascii_serialization();
        *self.failure.lock() = Some(wsw_api::volume::cut(&format!("({origin}: {failure})")));
        empty(status)
    }

    /// Compares digests, so that its time tells nothing about the password.
    fn is_of_restic(&self, authorization: Option<&HeaderValue>) -> bool {
        let expected = format!(
            "Basic {}",
            STANDARD.encode(format!("wsw:{}", self.password))
        );
        authorization.is_some_and(|given| Sha256::digest(given) == Sha256::digest(expected))
    }

    async fn send(&self, request: Request<Incoming>) -> reqwest::Result<reqwest::Response> {
        let (head, body) = request.into_parts();
        let mut url = self.url.clone();
        url.set_path(head.uri.path());
        url.set_query(head.uri.query());

        let mut sent = self.client.request(head.method, url).body(Body::wrap(body));
        for (name, value) in head
            .headers
            .iter()
            .filter(|(name, _)| HEADERS.contains(name))
        {
            sent = sent.header(name, value);
        }
        if let Some((user, password)) = &self.login {
            sent = sent.basic_auth(user, Some(password));
        }
        sent.send().await
    }
}

fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::default());
    *response.status_mut() = status;
    response
}

fn without_other_headers(response: Response<Body>) -> Response<Body> {
    let (head, body) = response.into_parts();
    let mut passed = Response::new(body);
    *passed.status_mut() = head.status;
    let known = head
        .headers
        .iter()
        .filter(|(name, _)| HEADERS.contains(name));
    (passed.headers_mut()).extend(known.map(|(name, value)| (name.clone(), value.clone())));
    passed
}

/// Returns the cause of an error, such as `connection refused`.
fn innermost(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |it| (*it).source());
    causes.last().unwrap_or(error).to_string().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Starts a relay to a server that gives one answer, and returns the head of its request.
    async fn relay(answer: &'static str) -> (Relay, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let url = format!("rest:http://other@{}/data", listener.local_addr().unwrap());
        let served = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8(head).unwrap()
        });
        let login = [
            ("RESTIC_REST_USERNAME", "me"),
            ("RESTIC_REST_PASSWORD", "a@b/c"),
        ];
        let credentials = login
            .map(|(name, value)| (name.into(), value.into()))
            .into();
        (
            Relay::start(&url, &credentials).await.unwrap().unwrap(),
            served,
        )
    }

    async fn get(relay: &Relay, url: &str) -> reqwest::Response {
        let url = format!("{}/config", url.trim_start_matches("rest:"));
        relay.server.client.get(url).send().await.unwrap()
    }

    #[tokio::test]
    async fn only_restic_gets_the_login_of_the_server() {
        let (relay, served) = relay("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
        let stranger = get(&relay, &format!("http://wsw:guess@{}/data", relay.address)).await;
        assert_eq!(stranger.status(), StatusCode::UNAUTHORIZED);

        assert_eq!(
            get(&relay, &relay.repository()).await.text().await.unwrap(),
            "ok"
        );
        let head = served.await.unwrap();
        assert!(head.starts_with("GET /data/config "), "{head}");
        assert!(head.contains(&STANDARD.encode("me:a@b/c")), "{head}");
        assert_eq!(
            relay.with_server(&relay.repository()),
            format!("rest:{}", relay.server.url)
        );
    }

    #[tokio::test]
    async fn no_redirect_reaches_restic() {
        let (relay, _served) = relay(
            "HTTP/1.1 307 Moved\r\nlocation: http://127.0.0.1:1/\r\ncontent-length: 0\r\n\r\n",
        )
        .await;
        let answer = get(&relay, &relay.repository()).await;
        assert_eq!(answer.status(), StatusCode::FORBIDDEN);
        assert!(relay.failure().unwrap().contains("redirects"));
    }
}
