//! The server of the port for users.
//!
//! Owns: the end of a connection whose user is removed, changed or expired. It closes the connection as a whole,
//! so no stream can outlive that, however its route has upgraded it.
//! Invariant: a manager that cannot learn of removals serves no users.

use crate::access::Client;
use crate::audit::Origin;
use crate::backend::Backend;
use crate::poll_limit::PollLimit;
use crate::router::Shared;
use crate::server;
use axum::{Extension, Router};
use hyper_util::rt::TokioIo;
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::time::{Instant, sleep, timeout};
use wsw_access::Identity;
use wsw_api::access::User;
use wsw_api::{Error, Time};

/// Connections at a time; others wait in the backlog.
const MAX_CONNECTIONS: usize = 2_048;
/// Those of one address whose user is not known, so that it cannot take all. Further ones are closed.
const MAX_STRANGERS: usize = 128;
/// Time that a connection outlives its user, for the answer to the request that has changed this user.
const ANSWER_PERIOD: Duration = Duration::from_millis(300);
/// Time for a client to agree on TLS, so that silent ones do not keep their slot.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for the last message of TLS, without which clients report a fault of the network.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// Lifetime of a connection without a user, in which an issuer has to send its keys.
const GUEST_TIMEOUT: Duration = Duration::from_secs(45);
/// Interval at which a connection asks the leader whether its state is current, and looks at the clock.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time without a leader after which connections are closed. An election takes a few seconds.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause after a change of the state, which a busy swarm has all the time.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);

/// Connections whose user is not known, by their address or IPv6 /64.
static STRANGERS: Mutex<BTreeMap<IpAddr, usize>> = Mutex::new(BTreeMap::new());

/// Counts in [`STRANGERS`] until it is dropped.
struct Stranger(IpAddr);

impl Stranger {
    fn admit(address: IpAddr) -> io::Result<Self> {
        let source = match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        };
        let mut all = STRANGERS.lock();
        let count = all.entry(source).or_default();
        if *count >= MAX_STRANGERS {
            return Err(io::Error::other("too many connections without a user"));
        }
        *count += 1;
        Ok(Self(source))
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        let mut all = STRANGERS.lock();
        match all.get_mut(&self.0) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(all.remove(&self.0)),
        }
    }
}

/// Serves users for ever. Dropping the future closes their connections.
pub async fn serve_users(listener: TcpListener, backend: Arc<dyn Backend>) {
    let (shared, limit) = (Shared::new(backend.clone()), PollLimit::shared());
    let start = |stream| {
        let served = connection(stream, backend.clone(), shared.clone());
        limit.limit(async move {
            if let Err(error) = Box::pin(served).await {
                tracing::debug!(%error, "connection of a user closed");
            }
        })
    };
    wsw_listener::serve(
        listener,
        "the port for users",
        MAX_CONNECTIONS,
        pending(),
        start,
    )
    .await;
}

async fn connection(
    stream: TcpStream,
    backend: Arc<dyn Backend>,
    shared: Shared,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (address, own) = (stream.peer_addr()?.ip(), stream.local_addr()?.ip());
    let stranger = Stranger::admit(address)?;
    let state = backend.local_state();
    let access = state.and_then(|state| state.access().cloned());
    let access = access.ok_or_else(|| io::Error::other("this node serves no users"))?;
    let mut hosts = access.hosts.clone();
    hosts.push(own.to_canonical().to_string());
    let accepted = wsw_access::accept(&access, stream, hosts, backend.now());
    let (mut client, identity) = timeout(HANDSHAKE_TIMEOUT, accepted).await??;
    let user = authenticate(&*backend, identity.as_ref()).await;
    let origin = Origin {
        user: identity
            .as_ref()
            .map(|it| it.name.clone())
            .unwrap_or_default(),
        subject: identity
            .as_ref()
            .map(|it| it.subject.clone())
            .unwrap_or_default(),
        address: address.to_canonical().to_string(),
    };
    let (user, expires_at) = match user {
        Ok(user) => (user, identity.map(|it| it.expires_at).unwrap_or_default()),
        Err(why) => {
            let router = shared.router(Client::Guest(why));
            return timeout(GUEST_TIMEOUT, serve_guest(client, router, origin)).await?;
        }
    };
    drop(stranger);
    let router = shared.router(Client::User(user.id));
    // The server gets a socket like those of local clients, with the same handling of its end.
    let (mut near, far) = UnixStream::pair()?;
    let graceful = GracefulShutdown::new();
    let serving = async {
        server::connection(far, router, origin, graceful.watcher()).await;
        // An upgraded connection goes on.
        pending().await
    };
    let end = async {
        until_revoked(&*backend, &user, expires_at).await;
        sleep(ANSWER_PERIOD).await;
    };
    tokio::select! {
        copied = tokio::io::copy_bidirectional(&mut client, &mut near) => return copied.map(drop),
        () = serving => {}
        () = end => {}
    }
    drop(near);
    timeout(CLOSE_TIMEOUT, client.shutdown()).await?
}

/// Answers one request of HTTP/1, so that a client without a user has little memory. Its next connection may find
/// a leader, and so its user.
async fn serve_guest(
    client: impl AsyncRead + AsyncWrite + Unpin,
    router: Router,
    origin: Origin,
) -> io::Result<()> {
    let service = TowerToHyperService::new(router.layer(Extension(origin)));
    let mut builder = hyper::server::conn::http1::Builder::new();
    let serving = builder
        .keep_alive(false)
        .serve_connection(TokioIo::new(client), service);
    serving.await.map_err(io::Error::other)
}

async fn authenticate(
    backend: &dyn Backend,
    identity: Option<&Identity>,
) -> Result<Arc<User>, Error> {
    let missing = "this port needs a client certificate: import a context, or run wsw user login";
    let identity = identity.ok_or_else(|| Error::unauthenticated(missing))?;
    let user = backend.view().await?;
    let user = user.current_user(&identity.user, backend.now())?;
    let expired =
        "this certificate has expired: run wsw user login again, or ask for a new context";
    (backend.now() < identity.expires_at)
        .then_some(user)
        .ok_or_else(|| Error::unauthenticated(expired))
}

/// Returns once the user is no longer as it was when it connected, or that cannot be known.
async fn until_revoked(backend: &dyn Backend, user: &Arc<User>, expires_at: Time) {
    let Ok(mut applied) = backend.applied() else {
        return;
    };
    let is_same = || {
        backend
            .local_state()
            .is_some_and(|state| state.user(&user.id) == Some(user))
    };
    let changed = async {
        while is_same() && applied.changed().await.is_ok() {
            sleep(CHANGE_INTERVAL).await;
        }
    };
    let outdated = async {
        let mut confirmed = Instant::now();
        while confirmed.elapsed() < LEADERLESS_TIMEOUT && backend.now() < expires_at {
            sleep(CHECK_INTERVAL).await;
            if backend.view().await.is_ok() {
                confirmed = Instant::now();
            }
        }
    };
    tokio::select! {
        () = changed => {}
        () = outdated => {}
    }
}
