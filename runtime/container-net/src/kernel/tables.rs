//! The kernel's tables of a container's sockets and routes, as `/proc/net` prints them.

use super::namespace;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::Path;
use wsw_api::subnet::Subnet;
use wsw_archive::files;

/// Size limit of a table: 150 bytes for each of some 400,000 sockets.
const MAX_TABLE: u64 = 64 << 20;
pub(crate) const ESTABLISHED: u8 = 1;
pub(crate) const SYN_RECEIVED: u8 = 3;
/// State of a UDP socket that receives from everybody.
pub(crate) const UNCONNECTED: u8 = 7;
pub(crate) const CLOSE_WAIT: u8 = 8;
pub(crate) const LISTENING: u8 = 10;

/// Row of the tables `tcp`, `tcp6`, `udp` and `udp6`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SocketRow {
    pub local: SocketAddr,
    pub peer: SocketAddr,
    pub state: u8,
}

/// Reads a table of a process's network namespace; empty when the process has exited. Blocking.
pub(crate) fn of_process(process: impl std::fmt::Display, name: &str) -> String {
    let path = format!("/proc/{process}/net/{name}");
    let bytes = files::read_bounded(Path::new(&path), MAX_TABLE).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Reads tables of a named namespace, one after the other; empty when it is gone. Blocking.
pub(crate) fn of_namespace(path: &Path, names: &'static [&'static str]) -> String {
    let read = |name: &&str| of_process("thread-self", name);
    namespace::enter(path, move || Ok(names.iter().map(read).collect())).unwrap_or_default()
}

/// Parses lines such as `  0: 0301000A:0050 0401000A:C001 01 …`.
pub(crate) fn sockets(table: &str) -> impl Iterator<Item = SocketRow> {
    let endpoint = |text: &str| {
        let (ip, port) = text.split_once(':')?;
        let port = u16::from_str_radix(port, 16).ok()?;
        Some(SocketAddr::new(address(ip)?.to_canonical(), port))
    };
    table.lines().filter_map(move |line| {
        let mut fields = line.split_whitespace().skip(1);
        Some(SocketRow {
            local: endpoint(fields.next()?)?,
            peer: endpoint(fields.next()?)?,
            state: u8::from_str_radix(fields.next()?, 16).ok()?,
        })
    })
}

/// Parses the table `route`: interface and destination.
pub(crate) fn routes(table: &str) -> impl Iterator<Item = (&str, Subnet)> {
    table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let (interface, base) = (fields.next()?, address(fields.next()?)?);
        let mask = u32::from_str_radix(fields.nth(5)?, 16).ok()?;
        let prefix = u8::try_from(mask.count_ones()).ok()?;
        Some((interface, Subnet::new(base, prefix)?))
    })
}

/// Parses the table `if_inet6`: interface, address and its subnet.
pub(crate) fn ipv6_addresses(table: &str) -> impl Iterator<Item = (&str, Ipv6Addr, Subnet)> {
    table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let address = Ipv6Addr::from(u128::from_str_radix(fields.next()?, 16).ok()?);
        let prefix = u8::from_str_radix(fields.nth(1)?, 16).ok()?;
        Some((
            fields.nth(2)?,
            address,
            Subnet::new(address.into(), prefix)?,
        ))
    })
}

/// Parses words in network byte order, printed as numbers of this machine.
fn address(digits: &str) -> Option<IpAddr> {
    let word = |at: usize| {
        let digits = digits.get(at * 8..at * 8 + 8)?;
        Some(u32::from_str_radix(digits, 16).ok()?.to_ne_bytes())
    };
    if digits.len() == 8 {
        return Some(word(0)?.into());
    }
    let words = [word(0)?, word(1)?, word(2)?, word(3)?];
    let octets: [u8; 16] = words.concat().try_into().ok()?;
    Some(Ipv6Addr::from(octets).into())
}
