//! Addresses of the Engine API's sockets: `-H unix://`, `-H fd://` (socket activation) and
//! `-H tcp://`.
//!
//! Owns: parsing `-H`. [`Transport`] decides which addresses TCP may use.

use super::tcp::Transport;
use anyhow::{Context, Result, bail};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use wsw_settings::{default_socket, socket_path};

/// First descriptor that a service manager passes.
pub(super) const FIRST_FD: usize = 3;

/// Value of `-H`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListenAddress {
    Unix(PathBuf),
    /// Socket with this number among those passed by the service manager, or all of them.
    Inherited(Option<usize>),
    Tcp(SocketAddr),
}

impl ListenAddress {
    /// Parses a value of `-H` like dockerd.
    pub fn parse(text: &str, transport: &Transport) -> Result<Self> {
        match text.split_once("://") {
            Some(("unix", "")) => Ok(Self::Unix(default_socket())),
            Some(("unix", _)) => socket_path(text).map(Self::Unix),
            Some(("fd", "" | "*")) => Ok(Self::Inherited(None)),
            Some(("fd", number)) => match number
                .parse::<usize>()
                .ok()
                .and_then(|fd| fd.checked_sub(FIRST_FD))
            {
                Some(at) => Ok(Self::Inherited(Some(at))),
                None => bail!(
                    "-H {text}: must be fd://, or fd:// with the number of a descriptor from {FIRST_FD} on"
                ),
            },
            Some(("tcp", address)) => tcp(text, address, transport),
            None if !text.is_empty() && !text.starts_with('/') => tcp(text, text, transport),
            _ => bail!(
                "-H {text}: the daemon listens on unix:///path/to.sock, fd:// and tcp://127.0.0.1:PORT"
            ),
        }
    }
}

fn tcp(text: &str, address: &str, transport: &Transport) -> Result<ListenAddress> {
    let address = address.trim_end_matches('/');
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (
            host,
            port.parse()
                .with_context(|| format!("-H {text}: the port must be a number from 1 to 65535"))?,
        ),
        _ => (address, transport.port()),
    };
    let ip = match host {
        "" | "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
        host => host
            .trim_matches(['[', ']'])
            .parse()
            .with_context(|| format!("-H {text}: must be tcp:// with an IP address and a port"))?,
    };
    let address = SocketAddr::new(ip, port);
    transport.check(text, address)?;
    Ok(ListenAddress::Tcp(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_hosts_like_dockerd() {
        let tcp = |text: &str| ListenAddress::Tcp(text.parse().unwrap());
        for (text, address) in [
            ("unix:///s", ListenAddress::Unix("/s".into())),
            ("fd://", ListenAddress::Inherited(None)),
            ("fd://*", ListenAddress::Inherited(None)),
            ("fd://4", ListenAddress::Inherited(Some(1))),
            ("tcp://127.0.0.1:9", tcp("127.0.0.1:9")),
            ("tcp://:9", tcp("127.0.0.1:9")),
            ("tcp://localhost", tcp("127.0.0.1:2375")),
            ("tcp://[::1]:9/", tcp("[::1]:9")),
            ("127.0.0.2:9", tcp("127.0.0.2:9")),
        ] {
            assert_eq!(
                ListenAddress::parse(text, &Transport::default()).unwrap(),
                address,
                "{text}"
            );
        }
        for text in [
            "unix://s",
            "fd://2",
            "fd://x",
            "tcp://127.0.0.1:x",
            "tcp://example",
            "npipe:////./pipe",
            "",
            "/s",
        ] {
            let refused = ListenAddress::parse(text, &Transport::default())
                .unwrap_err()
                .to_string();
            assert!(refused.starts_with(&format!("-H {text}:")), "{refused}");
        }
    }
}
