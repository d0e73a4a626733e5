//! Sockets in a container's network namespace, so that its routes and firewall apply to the queries
//! for its own DNS servers.
//!
//! The shim may not enter a namespace, so it reuses sockets that the daemon has created there.
//! Invariant: a free socket is disconnected. It holds no port, and gets a random one for each query.

use super::answer::Transport;
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::os::fd::OwnedFd;
use tokio::sync::{Semaphore, SemaphorePermit};
use wsw_api::overlay::shim::{SERVER_SOCKETS, SERVER_UDP_SOCKETS};

/// Sockets for one server: a server that does not answer takes none from the next one.
pub struct Sockets {
    udp: Pool,
    tcp: Pool,
}

struct Pool {
    free: Mutex<Vec<OwnedFd>>,
    permits: Semaphore,
}

/// Returns a socket to its pool when it is dropped.
pub struct Lease<'a> {
    pool: &'a Pool,
    socket: Option<OwnedFd>,
    _permit: SemaphorePermit<'a>,
}

impl Sockets {
    /// Splits the descriptors of a command.
    pub fn by_server(descriptors: Vec<OwnedFd>) -> Vec<Self> {
        let servers = descriptors.len() / SERVER_SOCKETS;
        let mut descriptors = descriptors.into_iter();
        let mut pool = |count| Pool {
            free: Mutex::new(descriptors.by_ref().take(count).collect()),
            permits: Semaphore::new(count),
        };
        let sockets = (0..servers).map(|_| Self {
            udp: pool(SERVER_UDP_SOCKETS),
            tcp: pool(SERVER_SOCKETS - SERVER_UDP_SOCKETS),
        });
        sockets.collect()
    }

    /// Waits for a free socket, and returns a duplicate that may be used as long as the lease exists.
    pub async fn lease(&self, transport: Transport) -> io::Result<(Lease<'_>, OwnedFd)> {
        let pool = match transport {
            Transport::Udp => &self.udp,
            Transport::Tcp => &self.tcp,
        };
        let permit = pool.permits.acquire().await.map_err(io::Error::other)?;
        let lease = Lease {
            pool,
            socket: pool.free().pop(),
            _permit: permit,
        };
        let socket = lease.socket.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let duplicate = socket.try_clone()?;
        Ok((lease, duplicate))
    }
}

impl Pool {
    fn free(&self) -> MutexGuard<'_, Vec<OwnedFd>> {
        self.free.lock()
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let Some(socket) = self.socket.take() else {
            return;
        };
        // After a failure the next query fails, and repeats this.
        let _ = rustix::net::connect_unspec(&socket);
        // Reading a pending error clears it.
        let _ = rustix::net::sockopt::socket_error(&socket);
        self.pool.free().push(socket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::container::{receive, send};
    use crate::dns::upstream::{Upstreams, open};
    use hickory_proto::op::{Message, MessageType, Query};
    use std::time::Duration;

    #[tokio::test]
    async fn tcp_sockets_connect_again() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        let sockets = (0..SERVER_SOCKETS).map(|_| open(server, Transport::Tcp).unwrap());
        let inside = Sockets::by_server(sockets.collect());
        let upstreams = Upstreams::new(server.port(), Duration::from_secs(60));
        let mut message = Message::query();
        message.add_query(Query::new());
        let query = message.to_vec().unwrap();
        message.metadata.message_type = MessageType::Response;
        let reply = message.to_vec().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                receive(&mut stream, 512).await.unwrap();
                send(&mut stream, &reply).await.unwrap();
            }
        });
        // Nothing listens on the second address.
        for host in [1, 1, 2, 1, 2, 1] {
            let servers = [[127, 0, 0, host].into()];
            let reply = upstreams.ask(&query, &servers, &inside, Transport::Tcp);
            assert_eq!(reply.await.is_some(), host == 1);
        }
    }
}
