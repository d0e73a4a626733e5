//! Test connections between namespaces, which show whether and how the kernel passes packets on.

use super::namespace::Unnamed;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

/// Time limit for a connection, which takes less than a millisecond on an idle machine.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Server that tells from which address a connection arrives.
pub(crate) struct Server(TcpListener);

impl Server {
    pub const PORT: u16 = 80;

    pub fn listen(namespace: &Unnamed) -> io::Result<Self> {
        let listener =
            namespace.enter(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, Self::PORT)))?;
        rustix::net::sockopt::set_socket_timeout(
            &listener,
            rustix::net::sockopt::Timeout::Recv,
            Some(CONNECT_TIMEOUT),
        )?;
        Ok(Self(listener))
    }

    /// Connects a socket to `to`, and checks that this server gets the connection from `expected`.
    pub fn receives(
        &self,
        client: &socket2::Socket,
        to: SocketAddr,
        expected: Ipv4Addr,
    ) -> io::Result<()> {
        let lost = |error| io::Error::other(format!("a test connection does not arrive: {error}"));
        client
            .connect_timeout(&to.into(), CONNECT_TIMEOUT)
            .map_err(lost)?;
        let (_, peer) = self.0.accept().map_err(lost)?;

        if peer.ip() == expected {
            Ok(())
        } else {
            Err(io::Error::other(
                "a test connection arrives from the wrong address",
            ))
        }
    }
}

/// Creates a TCP socket in a namespace.
pub(crate) fn client(namespace: &Unnamed) -> io::Result<socket2::Socket> {
    namespace.enter(|| socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None))
}
