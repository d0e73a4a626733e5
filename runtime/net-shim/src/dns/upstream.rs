//! Upstream DNS servers: they answer what is no name of the cluster.
//!
//! Invariants: query and reply pass unchanged. Each query has a socket of its own, connected
//! to the server, so the kernel drops datagrams from other addresses. A reply to another query is
//! ignored.

use super::answer::Transport;
use super::container;
use super::inside::Sockets;
use hickory_proto::op::{Header, MessageType, Query, ResponseCode};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::{TcpSocket, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use wsw_api::overlay::shim::MAX_SERVERS;

/// Queries at once of all containers, as in Docker. Each takes a descriptor.
const MAX_QUERIES: usize = 1_024;
/// Time for the answer of one server, as in Docker: less than the 5 seconds after which the C
/// library asks again.
const SERVER_TIMEOUT: Duration = Duration::from_secs(4);
/// Port of DNS servers.
const PORT: u16 = 53;
/// Longest reply, as TCP's length field has 16 bits.
const MAX_REPLY: usize = u16::MAX as usize;

/// See the module's documentation.
#[derive(Debug)]
pub struct Upstreams {
    queries: Semaphore,
    port: u16,
    limit: Duration,
}

impl Default for Upstreams {
    fn default() -> Self {
        Self::new(PORT, SERVER_TIMEOUT)
    }
}

impl Upstreams {
    /// Sets the port of all servers and the time for the answer of one.
    pub fn new(port: u16, limit: Duration) -> Self {
        Self {
            queries: Semaphore::new(MAX_QUERIES),
            port,
            limit,
        }
    }

    /// Asks one server after the other; returns the first reply that is no failure. Servers with
    /// an entry in `inside` are asked on its sockets, others from the node.
    pub async fn ask(
        &self,
        query: &[u8],
        servers: &[IpAddr],
        inside: &[Sockets],
        transport: Transport,
    ) -> Option<Vec<u8>> {
        if servers.is_empty() {
            return None;
        }
        let permit = timeout(self.limit, self.queries.acquire()).await;
        let Ok(Ok(_permit)) = permit else {
            tracing::debug!("DNS: more than {MAX_QUERIES} forwarded queries");
            return None;
        };
        for (index, server) in servers.iter().take(MAX_SERVERS).enumerate() {
            let addr = SocketAddr::new(*server, self.port);
            let asked = async {
                let (_lease, socket) = match inside.get(index) {
                    Some(sockets) => {
                        let (lease, socket) = sockets.lease(transport).await?;
                        (Some(lease), socket)
                    }
                    None => (None, open(addr, transport)?),
                };
                match transport {
                    Transport::Udp => ask_udp(socket, query, addr).await,
                    Transport::Tcp => ask_tcp(socket, query, addr).await,
                }
            };
            match timeout(self.limit, asked).await {
                Ok(Ok(reply)) if !is_failure(&reply) => return Some(reply),
                Ok(Ok(_)) => tracing::debug!("DNS: {server} cannot answer"),
                Ok(Err(error)) => tracing::debug!("DNS: {server}: {error}"),
                Err(_) => tracing::debug!("DNS: {server} does not answer"),
            }
        }
        None
    }
}

/// Opens a socket in the node's namespace.
pub fn open(server: SocketAddr, transport: Transport) -> io::Result<OwnedFd> {
    let family = if server.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let kind = match transport {
        Transport::Udp => SocketType::DGRAM,
        Transport::Tcp => SocketType::STREAM,
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(rustix::net::socket_with(family, kind, flags, None)?)
}

async fn ask_udp(socket: OwnedFd, query: &[u8], server: SocketAddr) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::from_std(socket.into())?;
    socket.connect(server).await?;
    socket.send(query).await?;
    loop {
        let ready = socket.ready(Interest::READABLE | Interest::ERROR).await?;
        if ready.is_error() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        // Allocated here, so that a query that waits has no buffer.
        let mut reply = Vec::with_capacity(MAX_REPLY);
        match socket.try_recv_buf(&mut reply) {
            Ok(_) if is_reply(query, &reply) => {
                reply.shrink_to_fit();
                return Ok(reply);
            }
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

async fn ask_tcp(socket: OwnedFd, query: &[u8], server: SocketAddr) -> io::Result<Vec<u8>> {
    let socket = TcpSocket::from_std_stream(socket.into());
    let mut stream = socket.connect(server).await?;
    container::send(&mut stream, query).await?;
    let reply = container::receive(&mut stream, MAX_REPLY).await?;
    reply
        .filter(|reply| is_reply(query, reply))
        .ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Returns true if the message has the query's id and repeats its name, type and class. Failures
/// need not repeat them.
fn is_reply(query: &[u8], reply: &[u8]) -> bool {
    let mut asked = BinDecoder::new(query);
    let mut replied = BinDecoder::new(reply);
    let headers = (Header::read(&mut asked), Header::read(&mut replied));
    let (Ok(asked_header), Ok(header)) = headers else {
        return false;
    };
    let metadata = header.metadata;
    if metadata.id != asked_header.metadata.id || metadata.message_type != MessageType::Response {
        return false;
    }
    if header.counts.queries == 0 {
        return metadata.response_code != ResponseCode::NoError;
    }
    let queries = (Query::read(&mut asked), Query::read(&mut replied));
    matches!(queries, (Ok(asked), Ok(replied)) if asked == replied)
}

/// Returns true if another server may know more.
fn is_failure(reply: &[u8]) -> bool {
    let header = Header::read(&mut BinDecoder::new(reply));
    header.is_ok_and(|header| {
        let code = header.metadata.response_code;
        matches!(code, ResponseCode::ServFail | ResponseCode::Refused)
    })
}
