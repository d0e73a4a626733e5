//! The kernel's table of connections.
//!
//! Owns: deleting UDP flows to tasks that do not serve any more: the kernel would send them there as
//! long as the client goes on. TCP connections stay until they end.
//! Invariant: reads the table once for any number of addresses; its size is limited by the node's
//! `nf_conntrack_max`.

use crate::kernel::netlink::{ACK, DUMP, HEADER, Message, NESTED, Socket, attributes};
use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

/// Subsystem of connections, in the high byte of a message's type.
const SUBSYSTEM: u16 = 1 << 8;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;
/// Source addresses of both families.
const SOURCES: [u16; 2] = [1, 3];
const PROTOCOL_NUMBER: u16 = 1;
const UDP: u8 = 17;
/// `struct nfgenmsg`, whose first byte is the family: zero for all.
const ALL: [u8; 4] = [0; 4];
/// Flows that are deleted at once; the rest has to end by itself.
const MAX_FLOWS: usize = 65_536;

/// UDP flows that are deleted, by the address that answers them.
#[derive(Debug)]
pub(crate) enum RetiredFlows {
    Only(BTreeSet<Ipv4Addr>),
    /// All but those of these tasks: the changes while no daemon ran are unknown.
    AllBut(BTreeSet<Ipv4Addr>),
}

impl RetiredFlows {
    fn has(&self, address: &Ipv4Addr) -> bool {
        match self {
            Self::Only(addresses) => addresses.contains(address),
            Self::AllBut(addresses) => !addresses.contains(address),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Only(addresses) if addresses.is_empty())
    }
}

/// Deletes the flows in the calling thread's network namespace.
pub(crate) fn forget(retired: &RetiredFlows) -> io::Result<()> {
    let socket = Socket::open_netfilter()?;
    let mut flows = Vec::new();
    socket.dump(Message::new(GET, DUMP, &ALL), |message| {
        if flows.len() < MAX_FLOWS {
            flows.extend(flow(message, retired));
        }
    })?;
    for (family, original) in flows {
        let message = Message::new(DELETE, ACK, &[family, 0, 0, 0]);
        match socket.ask(message.attribute(TUPLE_ORIGINAL | NESTED, &original)) {
            // It has just closed.
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {}
            done => done?,
        }
    }
    Ok(())
}

/// Returns family and key of a UDP flow that a retired address answers.
fn flow(message: &[u8], retired: &RetiredFlows) -> Option<(u8, Vec<u8>)> {
    let family = *message.get(HEADER)?;
    let body = message.get(HEADER + ALL.len()..)?;
    let part = |of: &[u8], wanted: u16| -> Option<Vec<u8>> {
        let found = attributes(of).find(|(kind, _)| *kind == wanted);
        found.map(|(_, value)| value.to_vec())
    };
    let reply = part(body, TUPLE_REPLY)?;
    let protocol = part(&part(&reply, TUPLE_PROTOCOL)?, PROTOCOL_NUMBER)?;
    if protocol != [UDP] {
        return None;
    }
    let addresses = part(&reply, TUPLE_IP)?;
    let (_, source) = attributes(&addresses).find(|(kind, _)| SOURCES.contains(kind))?;
    // The IPv6 address of a task ends with its IPv4 address.
    let source = Ipv4Addr::from(*source.last_chunk::<4>()?);
    if retired.has(&source) {
        Some((family, part(body, TUPLE_ORIGINAL)?))
    } else {
        None
    }
}
