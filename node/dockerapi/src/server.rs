//! HTTP server on a Unix socket, where it also speaks HTTP/2, and on streams of other nodes.
//!
//! Owns: the limits on connections and their shutdown. Streams that a client follows (`logs -f`,
//! `events`) never end by themselves, so stopping only waits for short requests.

use crate::access::Client;
use crate::audit::Origin;
use crate::backend::{Backend, RawStream};
use crate::drain;
use crate::poll_limit::PollLimit;
use crate::router::Shared;
use crate::stream_limit::MAX_STREAMS;
use axum::Router;
use futures_util::future::{FutureExt, OptionFuture};
use http::StatusCode;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use hyper_util::service::TowerToHyperService;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;
use wsw_api::access::User;
use wsw_api::peer_api::Purpose;

/// Connections reserved for short requests; streams cannot use them. Further connections wait in
/// the socket's backlog.
const SHORT_CONNECTIONS: usize = 1_024;
/// Maximum number of connections; each takes about 20 KiB.
const MAX_CONNECTIONS: usize = MAX_STREAMS + SHORT_CONNECTIONS;
/// Time after which a connection without a request is closed, so that it does not keep its slot for
/// ever.
const HEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time that active requests have to finish when the daemon stops: far more than a write needs.
/// Followed streams always use all of it.
const STOP_GRACE_PERIOD: Duration = Duration::from_millis(400);

/// Serves the API on the listener until `shutdown` completes. Active requests then have
/// [`STOP_GRACE_PERIOD`] to finish.
pub async fn serve(listener: UnixListener, router: Router, shutdown: impl Future<Output = ()>) {
    let graceful = GracefulShutdown::new();
    let limit = PollLimit::shared();
    let start = |stream| {
        let origin = origin(&stream);
        limit.limit(connection(
            stream,
            router.clone(),
            origin,
            graceful.watcher(),
        ))
    };
    let name = "the API socket";
    let mut connections =
        wsw_listener::serve(listener, name, MAX_CONNECTIONS, shutdown, start).await;
    if tokio::time::timeout(STOP_GRACE_PERIOD, graceful.shutdown())
        .await
        .is_err()
    {
        tracing::debug!("closing open API streams");
    }
    connections.shutdown().await;
}

/// Serves the API to the one process that deploys a commit of a source, as the user of that attempt. Dropping the
/// future closes its connections.
pub async fn serve_source(
    listener: UnixListener,
    backend: Arc<dyn Backend>,
    user: &User,
    pid: Option<u32>,
) {
    let router = Shared::new(backend).router(Client::User(user.id));
    let (graceful, limit) = (GracefulShutdown::new(), PollLimit::shared());
    let start = |stream: UnixStream| {
        let peer = stream.peer_cred().ok().and_then(|it| it.pid());
        let is_own = peer.is_some() && peer == pid.map(u32::cast_signed);
        let origin = Origin {
            user: user.name.clone(),
            ..Origin::default()
        };
        let served = is_own.then(|| connection(stream, router.clone(), origin, graceful.watcher()));
        limit.limit(Box::pin(OptionFuture::from(served).map(drop)))
    };
    wsw_listener::serve(
        listener,
        "the socket of a source",
        SHORT_CONNECTIONS,
        std::future::pending(),
        start,
    )
    .await;
}

/// Names the local account of a client. The daemon itself connects for the clients of `-H tcp://` and of its
/// dashboard, which the name of the socket tells apart.
fn origin(stream: &UnixStream) -> Origin {
    let own = std::process::id().cast_signed();
    let peer = stream.peer_cred().ok().filter(|it| it.pid() != Some(own));
    let socket = stream.local_addr().ok();
    let socket = socket.as_ref().and_then(|it| it.as_pathname()?.file_name());
    Origin {
        user: peer
            .map(|it| format!("uid:{}", it.uid()))
            .unwrap_or_default(),
        subject: String::new(),
        address: socket.unwrap_or_default().to_string_lossy().into_owned(),
    }
}

pub(crate) async fn connection(
    stream: UnixStream,
    router: Router,
    origin: Origin,
    watcher: Watcher,
) {
    // Second descriptor, because the server closes the first one right after the last response.
    let own = stream.as_fd().try_clone_to_owned();
    let is_upgraded = Arc::new(AtomicBool::new(false));
    let (service, flag) = (TowerToHyperService::new(router), is_upgraded.clone());
    let first_request = CancellationToken::new();
    let arrived = first_request.clone();
    let service = service_fn(move |mut request: http::Request<Incoming>| {
        request.extensions_mut().insert(origin.clone());
        arrived.cancel();
        let (answer, flag) = (service.call(request), flag.clone());
        async move {
            let response = answer.await?;
            flag.fetch_or(
                response.status() == StatusCode::SWITCHING_PROTOCOLS,
                Ordering::Relaxed,
            );
            Ok::<_, std::convert::Infallible>(response)
        }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT);
    let serving = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    // The library's limit begins only when it knows the version of HTTP.
    let silence = tokio::time::timeout(HEADER_TIMEOUT, first_request.cancelled());
    tokio::select! {
        served = watcher.watch(serving) => {
            if let Err(error) = served {
                tracing::debug!(%error, "API connection closed");
            }
        }
        Err(_) = silence => return,
    }
    if !is_upgraded.load(Ordering::Relaxed)
        && let Ok(stream) = own.and_then(|own| UnixStream::from_std(own.into()))
    {
        drain::linger(stream).await;
    }
}

/// Server for the streams of one connection of another node.
#[derive(Clone)]
pub struct PeerServer {
    shared: Shared,
    gone: CancellationToken,
}

impl PeerServer {
    /// The caller cancels `gone` when the connection ends.
    pub fn new(backend: Arc<dyn Backend>, gone: CancellationToken) -> Self {
        Self {
            shared: Shared::new(backend),
            gone,
        }
    }

    /// Serves the request of a stream. The caller has checked that the node may have this purpose.
    pub async fn serve(&self, stream: RawStream, purpose: Purpose) {
        let router = self.shared.router(Client::Peer(purpose, self.gone.clone()));
        let serving = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
        if let Err(error) = serving.with_upgrades().await {
            tracing::debug!(%error, "API stream of a node closed");
        }
    }
}
