//! Addresses of the dashboard in flags and messages.
//!
//! Invariant: without an IP address the dashboard is on loopback.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Parses `PORT`, `:PORT` or `IP:PORT`.
pub fn parse(text: &str) -> Result<SocketAddr, String> {
    let port = text.strip_prefix(':').unwrap_or(text);
    let port = port.strip_prefix("localhost:").unwrap_or(port);
    if let Ok(port) = port.parse() {
        return Ok(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port));
    }
    text.parse().map_err(|_| {
        format!(
            "{text:?} is no address for the dashboard: use PORT for this machine alone, or IP:PORT"
        )
    })
}

/// Returns the link to a dashboard that listens on this address. The token follows `#`: browsers do
/// not send this part, so it reaches no log.
pub fn link(address: SocketAddr, token: &str) -> String {
    let ip: IpAddr = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    let scheme = crate::tls::scheme(address);
    format!(
        "{scheme}://{}/#{token}",
        SocketAddr::new(ip, address.port())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listens_on_loopback_by_default() {
        for (text, address) in [
            ("8377", "127.0.0.1:8377"),
            (":8377", "127.0.0.1:8377"),
            ("localhost:1", "127.0.0.1:1"),
            ("0.0.0.0:1", "0.0.0.0:1"),
            ("[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), address);
        }
        for wrong in ["", "x", "127.0.0.1", "70000", "host:1"] {
            assert!(parse(wrong).unwrap_err().contains("IP:PORT"), "{wrong}");
        }
    }

    #[test]
    fn links_to_addresses_that_browsers_reach() {
        let link = |text: &str| link(text.parse().unwrap(), "abc");
        assert_eq!(link("0.0.0.0:1"), "https://127.0.0.1:1/#abc");
        assert_eq!(link("127.0.0.1:1"), "http://127.0.0.1:1/#abc");
        assert_eq!(link("[::]:1"), "https://[::1]:1/#abc");
    }
}
