//! Relays a handed-over connection to the task's real port and back.
//!
//! Owns: the buffered bytes of both directions, and how the connection closes.
//! Invariants: the end of one direction is forwarded while the other one continues, and a reset is
//! forwarded as a reset. When the chosen task has stopped listening, the next one is tried before
//! any byte is read. The relay runs in the shim, so connections survive a restart of the daemon.

use super::{
    canonical,
    listeners::{AssignedConnection, Listeners, Receiver},
    proxy,
    transport::Transport,
    wrong,
};
use rustix::net::sockopt;
use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    net::{TcpSocket, TcpStream, UnixStream},
};

/// Buffered bytes per direction.
const BUFFER: usize = 16 << 10;
/// Time for the task to accept. Loopback connects at once unless the task's backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Relays until both directions have closed.
pub async fn tcp(
    transport: Transport,
    client: SocketAddr,
    receiver: Receiver,
    listeners: Arc<Listeners>,
    first: AssignedConnection,
) {
    let done = match transport {
        Transport::Tcp(stream) => match TcpStream::from_std(stream) {
            Ok(stream) => {
                let server = stream.local_addr().ok();
                serve(stream, client, server, receiver, &listeners, first).await
            }
            Err(error) => Err(error),
        },
        Transport::Unix(stream) => match UnixStream::from_std(stream) {
            Ok(stream) => serve(stream, client, None, receiver, &listeners, first).await,
            Err(error) => Err(error),
        },
    };
    if let Err(error) = done {
        tracing::debug!("relay: {error}");
    }
}

async fn serve<S>(
    mut outer: S,
    client: SocketAddr,
    server: Option<SocketAddr>,
    receiver: Receiver,
    listeners: &Listeners,
    first: AssignedConnection,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + AsFd + Unpin,
{
    let (mut inner, connected) = match connect(receiver, listeners, first).await {
        Ok(connected) => connected,
        Err(error) => {
            reset(&outer);
            return Err(error);
        }
    };
    let relayed = async {
        if connected.assigned.0.net.spec.proxy_protocol {
            // For a stream from another node the original destination is unknown: the header then
            // has the client's address with the target port.
            let server = server.unwrap_or(SocketAddr::new(client.ip(), receiver.key.2));
            inner.write_all(&proxy::header(client, server)).await?;
        }
        tokio::io::copy_bidirectional_with_sizes(&mut outer, &mut inner, BUFFER, BUFFER).await
    };
    if let Err(error) = relayed.await {
        reset(&outer);
        reset(&inner);
        return Err(error);
    }
    Ok(())
}

/// Makes the next `close` send a reset.
fn reset(socket: impl AsFd) {
    // A Unix stream has no reset: the peer only sees its end.
    let _ = sockopt::set_socket_linger(socket, Some(Duration::ZERO));
}

/// Registers a relay's local address, from which the task's `accept` takes connections, until
/// dropped.
struct RelayAddress {
    assigned: AssignedConnection,
    local: SocketAddr,
}

impl Drop for RelayAddress {
    fn drop(&mut self) {
        self.assigned.0.net.relays.lock().remove(&self.local);
    }
}

async fn connect(
    receiver: Receiver,
    listeners: &Listeners,
    first: AssignedConnection,
) -> io::Result<(TcpStream, RelayAddress)> {
    let (mut assigned, mut tried) = (first, Vec::new());
    loop {
        let address = assigned.0.address;
        match connect_to(assigned).await {
            Ok(connected) => return Ok(connected),
            Err(error) => {
                tried.push(address);
                assigned = listeners.pick(receiver, &tried).ok_or(error)?;
            }
        }
    }
}

async fn connect_to(assigned: AssignedConnection) -> io::Result<(TcpStream, RelayAddress)> {
    let address = assigned.0.address;
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    // Binds first: the task may accept before `connect` returns, and accepts only from registered
    // addresses.
    socket.bind(SocketAddr::new(address.ip(), 0))?;
    let local = socket.local_addr()?;
    assigned.0.net.relays.lock().insert(local);
    let connected = RelayAddress { assigned, local };
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(address))
        .await
        .map_err(|_| io::ErrorKind::TimedOut)??;
    stream.set_nodelay(true)?;
    Ok((stream, connected))
}

/// Assigns a flow of datagrams to a task by connecting the ingress's socket to the task's real
/// port. Returns false when no task can take it.
pub fn udp(socket: &OwnedFd, receiver: Receiver, listeners: &Listeners) -> io::Result<bool> {
    if sockopt::socket_type(socket)? != rustix::net::SocketType::DGRAM {
        return Err(wrong("not a datagram socket"));
    }
    let ipv6 = match sockopt::socket_domain(socket)? {
        rustix::net::AddressFamily::INET => false,
        rustix::net::AddressFamily::INET6 => true,
        _ => return Err(wrong("not an internet socket")),
    };
    let mut tried = Vec::new();
    while let Some(assigned) = listeners.pick(receiver, &tried) {
        let address = assigned.0.address;
        let target = match address.ip() {
            IpAddr::V4(v4) if ipv6 => SocketAddr::new(v4.to_ipv6_mapped().into(), address.port()),
            _ => address,
        };
        if rustix::net::connect(socket, &target).is_ok() {
            let local = SocketAddr::try_from(rustix::net::getsockname(socket)?)
                .map_err(|_| wrong("no internet address"))?;
            assigned.0.net.add_flow(canonical(local));
            return Ok(true);
        }
        tried.push(address);
    }
    Ok(false)
}
