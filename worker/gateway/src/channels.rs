//! New connections to tasks, through the channels to shims and to the daemon.
//!
//! Invariant: a shim is asked first, so the daemon is needed only for what no shim reaches.

use crate::balance::Task;
use crate::pool::{Connection, IDLE_TIMEOUT, InUse, Sender};
use crate::socket::ReadsToEnd;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::oneshot;
use tokio_rustls::{TlsConnector, client::TlsStream};
use wsw_api::NodeId;
use wsw_api::gateway::route::Target;
use wsw_api::gateway::shim::Channel;
use wsw_api::shim::{HandoverOutcome, Loan};
use wsw_shim_common::handovers::Handovers;
use wsw_shim_common::seqpacket::Seqpacket;

/// Size of a response's head, and of the buffers for bodies.
const MAX_RESPONSE_HEAD: u32 = 128 << 10;
/// Headers of a response in HTTP/1. Some applications set hundreds of cookies or links.
const MAX_RESPONSE_HEADERS: usize = 1_000;
/// Requests on one connection of HTTP/2, unless its task allows fewer. Further ones get another.
const MAX_STREAMS: usize = 100;
/// Bytes of a response in HTTP/2 that wait for a slow client. The connection's window has room for those
/// of all its streams, so that one never holds up another.
const STREAM_WINDOW: u32 = 512 << 10;
/// Time limit of a handshake of TLS with a task. A server that speaks plain HTTP may never answer it.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Channels {
    node: NodeId,
    open: RwLock<BTreeMap<Channel, Arc<Handovers>>>,
}

impl Channels {
    pub fn new(node: NodeId) -> Self {
        let open = RwLock::default();
        Self { node, open }
    }

    pub fn set(&self, channel: Channel, socket: Seqpacket, contract: u32) {
        let handovers = Arc::new(Handovers::new(socket).speaking(contract));
        self.open.write().insert(channel, handovers);
    }

    /// Forgets the channels that have closed, and returns the others.
    pub fn open(&self) -> Vec<Channel> {
        let mut open = self.open.write();
        open.retain(|_, handovers| !handovers.is_closed());
        open.keys().copied().collect()
    }

    fn get(&self, channel: Channel) -> Option<Arc<Handovers>> {
        self.open.read().get(&channel).cloned()
    }

    pub async fn notify(&self, message: &(impl serde::Serialize + Sync)) {
        if let Some(daemon) = self.get(Channel::Daemon) {
            // Fails while the daemon is away. A request that waits asks again, and a source has its interval.
            let _ = daemon.notify(message).await;
        }
    }

    /// Connects to a task; none if it takes no connection now.
    pub async fn connect(&self, target: &Target, task: &Arc<Task>) -> Option<Connection> {
        let generation = task.pool.generation();
        let loan = match task.row.node {
            node if node == self.node => Loan::Local,
            node => Loan::Remote(node),
        };
        for channel in [
            task.row.shim.map_or(Channel::Net, Channel::Wasm),
            Channel::Daemon,
        ] {
            let Some(handovers) = self.get(channel) else {
                continue;
            };
            let (near, far) = UnixStream::pair().ok()?;
            let offer = handovers.borrow((target.service, task.id), target.port, loan, far.as_fd());
            let (sender, in_use) = match offer.await {
                Ok(Some((HandoverOutcome::Taken, Some(lent)))) => {
                    open(
                        TcpStream::from_std(lent.into()).ok()?,
                        Some(near),
                        target,
                        task,
                    )
                    .await?
                }
                Ok(Some((HandoverOutcome::Taken, None))) => open(near, None, target, task).await?,
                Ok(Some((HandoverOutcome::Full, _))) => return None,
                Ok(Some((HandoverOutcome::None, _)) | None) | Err(_) => continue,
            };
            let port = (target.port, target.is_tls);
            return Some(Connection {
                sender,
                port,
                generation,
                in_use,
                is_doubtful: false,
            });
        }
        None
    }
}

/// Begins to speak the target's protocol on a socket.
async fn open(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    lease: Option<UnixStream>,
    target: &Target,
    task: &Arc<Task>,
) -> Option<(Sender, InUse)> {
    let sender = match target.is_tls {
        true => Box::pin(async { speak(secure(socket).await?, false).await }).await?,
        false => speak(socket, target.is_h2c).await?,
    };
    let (in_use, unused) = oneshot::channel();
    tokio::spawn(watch(task.clone(), lease, unused));
    Some((sender, Arc::new(in_use)))
}

/// Makes the handshake of TLS. It names no server, because a connection carries requests for any host.
async fn secure<S: AsyncRead + AsyncWrite + Unpin>(socket: S) -> Option<Box<TlsStream<S>>> {
    static CONNECTOR: LazyLock<Option<TlsConnector>> = LazyLock::new(|| {
        let config = wsw_x509::client(wsw_x509::Verifier::any_server(), None);
        Some(Arc::new(config.ok()?).into())
    });
    let handshake = CONNECTOR
        .as_ref()?
        .connect(IpAddr::from([0; 4]).into(), socket);
    Some(Box::new(
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake)
            .await
            .ok()?
            .ok()?,
    ))
}

async fn speak(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    is_h2c: bool,
) -> Option<Sender> {
    Some(if is_h2c {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        let handshake = builder
            .max_header_list_size(MAX_RESPONSE_HEAD)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(STREAM_WINDOW * MAX_STREAMS as u32)
            .handshake(TokioIo::new(socket));
        let (sender, mut driver) = handshake.await.ok()?;
        let streams = Arc::new(AtomicUsize::new(MAX_STREAMS));
        let allowed = streams.clone();
        tokio::spawn(std::future::poll_fn(move |cx| {
            let end = Pin::new(&mut driver).poll(cx);
            allowed.store(driver.current_max_send_streams().min(MAX_STREAMS), Relaxed);
            end
        }));
        Sender::Http2(sender, streams)
    } else {
        let mut builder = http1::Builder::new();
        let handshake = builder
            .max_buf_size(MAX_RESPONSE_HEAD as usize)
            .max_headers(MAX_RESPONSE_HEADERS)
            .preserve_header_case(true)
            // Clients get the corrected form, so these cannot split a response.
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .ignore_invalid_headers_in_responses(true)
            .handshake(TokioIo::new(ReadsToEnd(socket)));
        let (sender, driver) = handshake.await.ok()?;
        tokio::spawn(driver.with_upgrades());
        Sender::Http1(sender)
    })
}

/// Looks after the pool while one of its connections exists, and holds the lease of that one.
async fn watch(task: Arc<Task>, mut lease: Option<UnixStream>, mut unused: oneshot::Receiver<()>) {
    let mut is_draining = false;
    loop {
        let drains = async { lease.as_mut()?.read(&mut [0]).await.ok().or(Some(0)) };
        tokio::select! {
            _ = &mut unused => return,
            Some(_) = drains, if !is_draining => {
                is_draining = true;
                task.avoid();
                task.pool.flush();
            }
            () = tokio::time::sleep(IDLE_TIMEOUT / 2) => task.pool.close_expired(),
        }
    }
}
