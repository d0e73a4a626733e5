//! Accepts connections, within limits for the process and for each client.
//!
//! Invariant: at the limit of the process, clients wait in the kernel's backlog.

use crate::connection;
use crate::peer::Peer;
use crate::shared::Shared;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use socket2::{Socket, TcpKeepalive};
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::gateway::shim::Listener;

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
    pub socket: Arc<TcpListener>,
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
        let socket = Socket::from(socket);
        // Connections inherit both.
        socket.set_tcp_nodelay(true)?;
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
        let socket = Arc::new(TcpListener::from_std(socket.into())?);
        let port = socket.local_addr()?.port();
        if listener.is_tls {
            self.shared.https_port.store(port, Relaxed);
        }
        let accepting = self.clone().accept(socket.clone(), listener.is_tls, port);
        Ok(Listening {
            listener,
            socket,
            _accepting: AbortOnDropHandle::new(self.shared.open.spawn(accepting)),
        })
    }

    async fn accept(self: Arc<Self>, socket: Arc<TcpListener>, is_tls: bool, port: u16) {
        while let Ok(room) = self.room.clone().acquire_owned().await {
            let Ok((stream, client)) = socket.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            let address = client.ip().to_canonical();
            if let Some(admission) = self.admit(address, room) {
                let held = Box::new((admission, self.shared.open.token()));
                let peer = Peer::new(self.shared.clone(), address, (is_tls, port), held);
                tokio::spawn(connection::serve(
                    stream,
                    is_tls.then(|| self.tls.clone()),
                    peer,
                ));
            }
        }
    }

    fn admit(self: &Arc<Self>, address: IpAddr, room: OwnedSemaphorePermit) -> Option<Admission> {
        let network = match address {
            IpAddr::V4(_) => address,
            IpAddr::V6(own) => Ipv6Addr::from_bits(own.to_bits() >> 64 << 64).into(),
        };
        let is_trusted = crate::request::is_trusted(&self.shared.table.read().settings, address);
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
