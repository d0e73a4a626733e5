//! A client's connection, as the daemon hands it over.

use rustix::net::{AddressFamily, sockopt};
use std::{io, os::fd::OwnedFd, time::Duration};

/// TCP keep-alive: the first probe after a minute; a dead peer is detected after two.
const KEEP_ALIVE_DELAY: Duration = Duration::from_secs(60);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Client connection, or a stream that the daemon relays from another node.
pub enum Transport {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl Transport {
    /// Converts a descriptor received over the handover socket.
    pub fn new(descriptor: OwnedFd) -> io::Result<Self> {
        let family = rustix::net::getsockname(&descriptor)?.address_family();
        if sockopt::socket_type(&descriptor)? != rustix::net::SocketType::STREAM {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a stream"));
        }
        rustix::io::ioctl_fionbio(&descriptor, true)?;
        match family {
            AddressFamily::UNIX => Ok(Self::Unix(descriptor.into())),
            AddressFamily::INET | AddressFamily::INET6 => {
                // Best effort: a peer that has disconnected shows up when the connection is served.
                let _ = sockopt::set_tcp_nodelay(&descriptor, true);
                let _ = sockopt::set_socket_keepalive(&descriptor, true);
                let _ = sockopt::set_tcp_keepidle(&descriptor, KEEP_ALIVE_DELAY);
                let _ = sockopt::set_tcp_keepintvl(&descriptor, KEEP_ALIVE_INTERVAL);
                Ok(Self::Tcp(descriptor.into()))
            }
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "neither TCP nor a Unix socket",
            )),
        }
    }
}
