//! Addresses in flags and in `swarm init`: `IP`, `IP:PORT` or an interface.
//!
//! Owns: parsing, and the choice of the address to advertise. Never: opens a port.

use crate::DEFAULT_PORT;
use anyhow::{Context, Result, bail};
use nix::ifaddrs::getifaddrs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Parses the address to listen on: `IP`, `IP:PORT`, `INTERFACE` or `INTERFACE:PORT`.
pub fn listen(flag: &str, text: &str) -> Result<SocketAddr> {
    let wrong = || {
        format!(
            "{flag} {text}: listen address must be an IP address or network interface (with port number), such as 0.0.0.0:2377"
        )
    };
    read(flag, text, DEFAULT_PORT)?.with_context(wrong)
}

/// Parses the address that other nodes dial: `IP`, `IP:PORT`, `INTERFACE` or `INTERFACE:PORT`.
pub fn advertise(flag: &str, text: &str, default_port: u16) -> Result<SocketAddr> {
    match read(flag, text, default_port)? {
        Some(addr) if addr.ip().is_unspecified() => {
            bail!(
                "{flag} {addr}: advertise address must be a non-zero IP address or network interface (with optional port number)"
            )
        }
        Some(addr) => Ok(addr),
        None => bail!(
            "{flag} {text}: must be a valid IP address or network interface (with optional port number)"
        ),
    }
}

/// Returns `None` when the text is neither an address nor an interface of this machine.
fn read(flag: &str, text: &str, default_port: u16) -> Result<Option<SocketAddr>> {
    if let Ok(addr) = text.parse::<SocketAddr>() {
        return Ok(Some(addr));
    }
    if let Ok(ip) = text
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>()
    {
        return Ok(Some(SocketAddr::new(ip, default_port)));
    }
    let (name, port) = match text.rsplit_once(':') {
        Some((name, port)) => (
            name,
            port.parse().with_context(|| {
                format!("{flag} {text}: the port must be a number from 1 to 65535")
            })?,
        ),
        None => (text, default_port),
    };
    Ok(interface(name).map(|ip| SocketAddr::new(ip, port)))
}

/// Returns the first address of the interface, IPv4 before IPv6. One without a subnet comes last: it may be a
/// floating address.
fn interface(name: &str) -> Option<IpAddr> {
    let mut found: Vec<(bool, IpAddr)> = getifaddrs()
        .ok()?
        .filter(|entry| entry.interface_name == name)
        .filter_map(|entry| {
            let is_single = match ip(entry.netmask) {
                Some(IpAddr::V4(mask)) => mask.to_bits() == u32::MAX,
                Some(IpAddr::V6(mask)) => mask.to_bits() == u128::MAX,
                None => false,
            };
            Some((is_single, ip(entry.address)?))
        })
        .collect();
    found.sort_by_key(|(is_single, ip)| {
        let is_link_local = matches!(ip, IpAddr::V6(own) if own.is_unicast_link_local());
        (ip.is_ipv6(), is_link_local, *is_single)
    });
    found.first().map(|(_, ip)| *ip)
}

fn ip(address: Option<nix::sys::socket::SockaddrStorage>) -> Option<IpAddr> {
    let v4 = address?.as_sockaddr_in().map(|a| IpAddr::V4(a.ip()));
    v4.or(address?.as_sockaddr_in6().map(|a| IpAddr::V6(a.ip())))
}

/// Returns true when this machine has the address.
pub fn is_here(address: IpAddr) -> bool {
    // If the addresses cannot be read, assume that nothing has changed.
    getifaddrs().map_or(true, |mut entries| {
        entries.any(|entry| ip(entry.address) == Some(address))
    })
}

/// Returns the default address to advertise: the listen address, else the address of the default
/// route, else loopback.
///
/// Connecting a datagram socket sends nothing; the kernel only looks up the route. (192.0.2.1 is
/// TEST-NET-1, RFC 5737.)
pub fn choose(listen: SocketAddr) -> SocketAddr {
    if !listen.ip().is_unspecified() {
        return listen;
    }
    let routed = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
        .and_then(|socket| {
            socket
                .connect((Ipv4Addr::new(192, 0, 2, 1), 9))
                .and_then(|()| socket.local_addr())
        })
        .map(|addr| addr.ip())
        .ok()
        .filter(|ip| !ip.is_unspecified());
    SocketAddr::new(
        routed.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        listen.port(),
    )
}

/// Returns the default address to advertise to a node at `remote`: the listen address, else the
/// local address from which the node is reached.
pub fn towards(listen: SocketAddr, remote: SocketAddr) -> SocketAddr {
    if !listen.ip().is_unspecified() {
        return listen;
    }
    let any: IpAddr = if remote.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let routed = UdpSocket::bind((any, 0))
        .and_then(|socket| socket.connect(remote).and_then(|()| socket.local_addr()));
    routed.map_or_else(
        |_| choose(listen),
        |addr| SocketAddr::new(addr.ip(), listen.port()),
    )
}

/// Resolves the address of a manager: `HOST`, `HOST:PORT`, `IP` or `[IPV6]:PORT`. The unspecified
/// address means this machine, as for a TCP connection.
pub async fn remote(text: &str, default_port: u16) -> Result<SocketAddr> {
    let mut found = resolve(text, default_port).await?;
    if found.ip().is_unspecified() {
        found.set_ip(if found.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    Ok(found)
}

async fn resolve(text: &str, default_port: u16) -> Result<SocketAddr> {
    if let Ok(addr) = text.parse::<SocketAddr>() {
        return Ok(addr);
    }
    if let Ok(ip) = text
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>()
    {
        return Ok(SocketAddr::new(ip, default_port));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (
            host,
            port.parse().with_context(|| {
                format!("remote address {text}: the port must be a number from 1 to 65535")
            })?,
        ),
        None => (text, default_port),
    };
    let mut found = tokio::net::lookup_host((host, port))
        .await
        .with_context(|| format!("remote address {text}: this name is not known"))?;
    found
        .next()
        .with_context(|| format!("remote address {text}: this name has no address"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_like_docker() {
        let read = |text| advertise("--advertise-addr", text, 2377);
        assert_eq!(read("127.0.0.1").unwrap().to_string(), "127.0.0.1:2377");
        assert_eq!(read("127.0.0.1:9").unwrap().to_string(), "127.0.0.1:9");
        assert_eq!(read("::1").unwrap().to_string(), "[::1]:2377");
        assert_eq!(read("lo").unwrap().to_string(), "127.0.0.1:2377");
        assert_eq!(read("lo:7").unwrap().to_string(), "127.0.0.1:7");
        for wrong in ["0.0.0.0", "nosuchif", "lo:x", ""] {
            assert!(
                read(wrong)
                    .unwrap_err()
                    .to_string()
                    .contains("--advertise-addr"),
                "{wrong}"
            );
        }
        let listens = |text| listen("--listen-addr", text);
        for (text, addr) in [
            ("0.0.0.0:9", "0.0.0.0:9"),
            ("1.2.3.4", "1.2.3.4:2377"),
            ("lo:7", "127.0.0.1:7"),
            ("lo", "127.0.0.1:2377"),
            ("[::]:9", "[::]:9"),
        ] {
            assert_eq!(listens(text).unwrap().to_string(), addr);
        }
        for wrong in ["nosuchif:9", "1.2.3.4:x", "", "unix:///s"] {
            assert!(
                listens(wrong)
                    .unwrap_err()
                    .to_string()
                    .contains("--listen-addr"),
                "{wrong}"
            );
        }
    }

    #[tokio::test]
    async fn completes_the_address_of_a_manager() {
        for (text, addr) in [
            ("127.0.0.1", "127.0.0.1:2377"),
            ("127.0.0.1:9", "127.0.0.1:9"),
            ("::1", "[::1]:2377"),
            ("[::1]:9", "[::1]:9"),
            ("0.0.0.0:2377", "127.0.0.1:2377"),
            ("[::]:9", "[::1]:9"),
        ] {
            assert_eq!(remote(text, 2377).await.unwrap().to_string(), addr);
        }
        assert!(remote("127.0.0.1:x", 2377).await.is_err() && remote("", 2377).await.is_err());
        let all = SocketAddr::from(([0, 0, 0, 0], 2377));
        assert_eq!(
            towards(all, SocketAddr::from(([127, 0, 0, 9], 1))).ip(),
            Ipv4Addr::LOCALHOST
        );
    }
}
