//! Accepts connections, within limits for the process and for each client.
//!
//! Invariant: at the limit of the process, clients wait in the kernel's backlog.

use crate::connection::{self, FIRST_REQUEST_TIMEOUT};
use crate::dns;
use crate::peer::{self, Peer};
use crate::proxy_header::{self, Origin};
use crate::request::is_trusted;
use crate::shared::Shared;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use socket2::{Socket, TcpKeepalive};
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;
use tokio_util::task::task_tracker::TaskTrackerToken;
use wsw_api::gateway::shim::Listener;
use wsw_api::spec::Protocol;

/// Connections of clients, if the process has three descriptors for each.
const MAX_CONNECTIONS: usize = 32_768;
/// Connections of one IPv4 address or IPv6 /64 network, unless it is a trusted proxy; at most half of all.
const MAX_CLIENT_CONNECTIONS: usize = 2_048;
/// Silence after which the kernel checks that a client still exists.
const KEEPALIVE: Duration = Duration::from_secs(60);
/// Pause after a failure to accept, probably for want of descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub struct Acceptor {
    shared: Arc<Shared>,
    tls: TlsAcceptor,
    room: Arc<Semaphore>,
    client_limit: usize,
    clients: Mutex<HashMap<IpAddr, usize>>,
}

/// Socket that accepts until this is dropped.
pub struct Listening {
    pub listener: Listener,
    pub socket: OwnedFd,
    _accepting: AbortOnDropHandle<()>,
}

/// Counts a connection until it is dropped.
struct Admission {
    acceptor: Arc<Acceptor>,
    network: IpAddr,
    _room: OwnedSemaphorePermit,
}

impl Acceptor {
    pub fn new(shared: Arc<Shared>) -> io::Result<Arc<Self>> {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let limit =
            usize::try_from(descriptors / 3).map_or(MAX_CONNECTIONS, |it| it.min(MAX_CONNECTIONS));
        Ok(Arc::new(Self {
            tls: crate::tls::acceptor(shared.clone()).map_err(io::Error::other)?,
            shared,
            room: Arc::new(Semaphore::new(limit)),
            client_limit: MAX_CLIENT_CONNECTIONS.min(limit / 2),
            clients: Mutex::default(),
        }))
    }

    pub fn connections(&self) -> u64 {
        self.clients.lock().values().sum::<usize>() as u64
    }

    pub fn listen(self: &Arc<Self>, listener: Listener, socket: OwnedFd) -> io::Result<Listening> {
        let (copy, open) = (Socket::from(socket.try_clone()?), &self.shared.open);
        let accepting = if listener.dns == Some(Protocol::Udp) {
            open.spawn(dns::serve_udp(
                self.shared.clone(),
                UdpSocket::from_std(copy.into())?,
            ))
        } else {
            // Connections inherit both.
            copy.set_tcp_nodelay(true)?;
            copy.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
            let copy = TcpListener::from_std(copy.into())?;
            let port = copy.local_addr()?.port();
            if listener.is_tls {
                self.shared.https_port.store(port, Relaxed);
            }
            open.spawn(self.clone().accept(copy, Listener { port, ..listener }))
        };
        Ok(Listening {
            listener,
            socket,
            _accepting: AbortOnDropHandle::new(accepting),
        })
    }

    async fn accept(self: Arc<Self>, socket: TcpListener, listener: Listener) {
        while let Ok(room) = self.room.clone().acquire_owned().await {
            let Ok((stream, client)) = socket.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            let (address, open) = (client.ip().to_canonical(), self.shared.open.token());
            tokio::spawn(self.clone().serve(stream, address, listener, (room, open)));
        }
    }

    async fn serve(
        self: Arc<Self>,
        mut stream: TcpStream,
        mut address: IpAddr,
        mut listener: Listener,
        (room, open): (OwnedSemaphorePermit, TaskTrackerToken),
    ) {
        let (is_proxy, has_header) = {
            let settings = &self.shared.table.read().settings;
            (
                is_trusted(settings, address),
                settings.proxy_protocol && listener.dns.is_none(),
            )
        };
        let mut is_relayed = false;
        if is_proxy && has_header {
            match Box::pin(timeout(
                FIRST_REQUEST_TIMEOUT,
                proxy_header::read(&mut stream),
            ))
            .await
            {
                Ok(Some(Origin::Balancer)) => {}
                Ok(Some(Origin::Client(client, port))) => {
                    (address, listener.port, is_relayed) =
                        (client, port.unwrap_or(listener.port), true);
                }
                Ok(None) | Err(_) => return,
            }
        }
        let Some(admission) = self.admit(address, is_proxy && !is_relayed, room) else {
            return;
        };
        if listener.dns.is_some() {
            return Box::pin(dns::serve_tcp(&self.shared, stream)).await;
        }
        let (place, held) = (
            (listener.is_tls, listener.port),
            Box::new((admission, open)),
        );
        let peer = Peer::new(self.shared.clone(), (address, is_relayed), place, held);
        connection::serve(stream, listener.is_tls.then(|| self.tls.clone()), peer).await;
    }

    fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        is_trusted: bool,
        room: OwnedSemaphorePermit,
    ) -> Option<Admission> {
        let network = peer::network(address);
        let mut clients = self.clients.lock();
        let count = clients.entry(network).or_default();
        (*count < self.client_limit || is_trusted).then(|| {
            *count += 1;
            Admission {
                acceptor: self.clone(),
                network,
                _room: room,
            }
        })
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let mut clients = self.acceptor.clients.lock();
        match clients.get_mut(&self.network) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(clients.remove(&self.network)),
        }
    }
}
