//! Passes the packets that begin HTTP messages of a draining container through this process (NFQUEUE).
//!
//! Owns: a table in the container's network namespace, which disappears with the container.
//! Invariant: packets pass unchanged while nobody reads the queue, or when it is full.

use super::last_response::{Exchanges, STARTS};
use crate::kernel::netlink::{ACK, HEADER, Message, NESTED, Socket, attribute, attributes};
use crate::kernel::{namespace, program};
use rustix::net::{RecvFlags, SendFlags};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use tokio::io::Interest;
use wsw_archive::files;
use wsw_shim_common::reactor;

const TABLE: &str = "wsw_drain";
const CHAIN: &str = "daemon";
/// Number of the queue; programs in the container would use the first ones.
const QUEUE: u16 = 41_056;
/// `struct nfgenmsg` that names the queue.
const TO_QUEUE: [u8; 4] = [0, 0, QUEUE.to_be_bytes()[0], QUEUE.to_be_bytes()[1]];
/// Buffer for a message with the largest packet.
const MAX_MESSAGE: usize = 68 << 10;

/// Serves the queue until the future is dropped.
pub(super) async fn serve(path: &Path, ports: &BTreeSet<u16>) -> io::Result<Infallible> {
    let (path, script) = (path.to_owned(), script(ports));
    let opened = files::blocking(move || namespace::enter(&path, move || open(&script)));
    let socket = reactor::register(opened.await.map_err(io::Error::other)??, Interest::READABLE)?;
    let (mut buffer, mut exchanges) = (vec![0; MAX_MESSAGE], Exchanges::default());
    loop {
        let receive = |socket: &OwnedFd| {
            Ok(rustix::net::recv(socket, buffer.as_mut_slice(), RecvFlags::DONTWAIT)?.0)
        };
        let length = match socket.async_io(Interest::READABLE, receive).await {
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => continue,
            length => length?,
        };
        if let Some(verdict) = verdict(&buffer[..length], &mut exchanges) {
            rustix::net::send(&socket, &verdict.finish(), SendFlags::empty())?;
        }
    }
}

/// The payload follows a TCP header of five words, or of eight with timestamps.
fn script(ports: &BTreeSet<u16>) -> String {
    let ports = ports.iter().map(u16::to_string);
    let ports = ports.collect::<Vec<_>>().join(", ");
    let starts = STARTS.map(|start| u32::from_be_bytes(*start).to_string());
    let starts = starts.join(", ");
    format!(
        "add table ip {TABLE}
        delete table ip {TABLE}
        table ip {TABLE} {{
            chain {CHAIN} {{
            }}
            chain messages {{
                tcp doff 5 @th,160,32 {{ {starts} }} goto {CHAIN}
                tcp doff 8 @th,256,32 {{ {starts} }} goto {CHAIN}
            }}
            chain input {{
                type filter hook input priority 0
                tcp dport {{ {ports} }} goto messages
            }}
            chain output {{
                type filter hook output priority 0
                tcp sport {{ {ports} }} goto messages
            }}
        }}\n"
    )
}

/// Binds the queue and adds its rules, in the calling thread's namespace.
fn open(script: &str) -> io::Result<OwnedFd> {
    const CONFIGURE: u16 = (3 << 8) | 2;
    const COMMAND: u16 = 1;
    const PARAMETERS: u16 = 2;
    const MASK: u16 = 4;
    const FLAGS: u16 = 5;
    const BIND: [u8; 4] = [1, 0, 0, 0];
    const COPY_WHOLE_PACKETS: [u8; 5] = [0, 0, 0xff, 0xff, 2];
    const FAIL_OPEN: [u8; 4] = 1_u32.to_be_bytes();
    let socket = Socket::open_netfilter()?;
    socket.ask(
        Message::new(CONFIGURE, ACK, &TO_QUEUE)
            .attribute(COMMAND, &BIND)
            .attribute(PARAMETERS, &COPY_WHOLE_PACKETS)
            .attribute(MASK, &FAIL_OPEN)
            .attribute(FLAGS, &FAIL_OPEN),
    )?;
    let nft = |script: &str| program::nft(script).map_err(io::Error::other);
    let whole = format!("{script}add rule ip {TABLE} {CHAIN} queue num {QUEUE} bypass\n");
    if nft(&whole).is_err() {
        nft(script)?;
        add_iptables_target()?;
    }
    socket.as_fd().try_clone_to_owned()
}

/// Adds the last rule for kernels without `nft_queue`. The program `nft` has no syntax for it.
fn add_iptables_target() -> io::Result<()> {
    const NFTABLES: u8 = 10;
    const BATCH: [u16; 2] = [16, 17];
    const NEW_RULE: u16 = ((NFTABLES as u16) << 8) | 6;
    const CREATE: u16 = 0x400;
    const RULE_TABLE: u16 = 1;
    const RULE_CHAIN: u16 = 2;
    const RULE_EXPRESSIONS: u16 = 4;
    // Attributes that are numbered from 1.
    let fields = |values: &[&[u8]]| -> Vec<u8> {
        let numbered = (1..).zip(values);
        numbered
            .flat_map(|(kind, value)| attribute(kind, value))
            .collect()
    };
    // `struct xt_NFQ_info_v3`: the first queue, the number of queues, "bypass", padding.
    let settings = [QUEUE, 1, 1, 0].map(u16::to_ne_bytes).concat();
    let target = fields(&[b"NFQUEUE\0", &3_u32.to_be_bytes(), &settings]);
    let expression = fields(&[b"target\0", &target]);
    let rule = Message::new(NEW_RULE, ACK | CREATE, &[2, 0, 0, 0])
        .attribute(RULE_TABLE, format!("{TABLE}\0").as_bytes())
        .attribute(RULE_CHAIN, format!("{CHAIN}\0").as_bytes())
        .attribute(RULE_EXPRESSIONS | NESTED, &fields(&[&expression]));
    let [begin, end] = BATCH.map(|kind| Message::new(kind, 0, &[0, 0, 0, NFTABLES]));
    Socket::open_netfilter()?.ask_together([begin, rule, end])
}

/// Returns the message that releases a queued packet.
fn verdict(message: &[u8], exchanges: &mut Exchanges) -> Option<Message> {
    const VERDICT: u16 = (3 << 8) | 1;
    const PACKET_HEADER: u16 = 1;
    const VERDICT_HEADER: u16 = 2;
    const PAYLOAD: u16 = 10;
    const ACCEPT: [u8; 4] = 1_u32.to_be_bytes();
    let body = message.get(HEADER + TO_QUEUE.len()..)?;
    let part = |wanted| Some(attributes(body).find(|(kind, _)| *kind == wanted)?.1);
    let id = *part(PACKET_HEADER)?.first_chunk::<4>()?;
    let verdict = Message::new(VERDICT, 0, &TO_QUEUE);
    let verdict = verdict.attribute(VERDICT_HEADER, &[ACCEPT, id].concat());
    match part(PAYLOAD).and_then(|packet| exchanges.edit(packet)) {
        Some(edited) => Some(verdict.attribute(PAYLOAD, &edited)),
        None => Some(verdict),
    }
}
