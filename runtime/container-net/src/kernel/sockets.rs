//! The kernel's TCP sockets (`sock_diag(7)`).

use crate::kernel::namespace;
use crate::kernel::netlink::{ACK, DUMP, HEADER, Message, Socket, attributes};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

const BY_FAMILY: u16 = 20;
const DESTROY: u16 = 21;
/// States in which a peer may wait for an answer: all but `TIME_WAIT`, `CLOSE` and `LISTEN`.
const CONNECTED: u32 = 0xfff & !(1 << 6 | 1 << 7 | 1 << 10);
/// Sockets that are reset at once; the rest has to end by itself.
const MAX_SOCKETS: usize = 1 << 20;
const FAMILIES: [u8; 2] = [libc::AF_INET as u8, libc::AF_INET6 as u8];
/// Attribute with a `struct tcp_info`, and the offsets of the ages of the last data and of the counts of its segments.
const INFO: u8 = 2;
const LAST_SENT: usize = 44;
const LAST_RECEIVED: usize = 52;
const SEGMENTS_IN: usize = 152;
const SEGMENTS_OUT: usize = 156;
/// Size of `struct inet_diag_msg`, and the offset of the lengths of both queues in it.
const ROW: usize = 72;
const QUEUES: usize = 56;

/// `struct inet_diag_sockid`: both ports, both addresses, the interface and a cookie.
type SocketId = [u8; 48];

/// `struct inet_diag_req_v2`.
fn request(family: u8, id: &SocketId) -> Vec<u8> {
    let head = [family, libc::IPPROTO_TCP as u8, 1 << (INFO - 1), 0];
    [&head[..], &CONNECTED.to_ne_bytes(), id].concat()
}

/// Local address and peer of a connection.
pub(crate) type Ends = (SocketAddr, SocketAddr);

fn ends(family: u8, id: &SocketId) -> Option<Ends> {
    let end = |port: usize, address: usize| {
        let (port, bytes) = (id.get(port..)?.first_chunk()?, id.get(address..)?);
        let address = match i32::from(family) {
            libc::AF_INET => IpAddr::from(*bytes.first_chunk::<4>()?),
            _ => IpAddr::from(*bytes.first_chunk::<16>()?).to_canonical(),
        };
        Some(SocketAddr::new(address, u16::from_be_bytes(*port)))
    };
    end(0, 4).zip(end(2, 20))
}

/// Silence after an answer from which on a connection is idle.
const IDLE_PERIOD: Duration = Duration::from_millis(500);

/// A connection on which the server has spoken last, or in the same tick of the kernel's clock as the client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Answered {
    since_request: Duration,
    since_answer: Duration,
}

impl Answered {
    pub(crate) fn is_idle(self) -> bool {
        self.since_answer >= IDLE_PERIOD
    }

    /// True if the answer goes on long after its request, as a download does.
    pub(crate) fn is_streaming(self) -> bool {
        !self.is_idle() && self.since_request >= IDLE_PERIOD
    }
}

/// Returns such connections of a namespace; none if the kernel cannot tell. Blocking.
pub(crate) fn answered(namespace: &Path) -> BTreeMap<Ends, Answered> {
    let mut found = BTreeMap::new();
    let Ok(socket) = namespace::enter(namespace, Socket::open_diagnostics) else {
        return found;
    };
    for family in FAMILIES {
        let all = Message::new(BY_FAMILY, DUMP, &request(family, &[0; 48]));
        let listed = socket.dump(all, |message| found.extend(answered_row(family, message)));
        if let Err(error) = listed {
            tracing::debug!(%error, "cannot list the sockets of a container");
        }
    }
    found
}

fn answered_row(family: u8, message: &[u8]) -> Option<(Ends, Answered)> {
    let (row, rest) = message.get(HEADER..)?.split_at_checked(ROW)?;
    let (_, info) = attributes(rest).find(|(kind, _)| *kind == u16::from(INFO))?;
    let field = |at: usize| Some(u32::from_ne_bytes(*info.get(at..)?.first_chunk()?));
    let (sent, received) = (field(LAST_SENT)?, field(LAST_RECEIVED)?);
    // Both ages begin with the connection, and count whole ticks of the kernel's clock.
    let has_first_request = field(SEGMENTS_OUT)? == 0 && field(SEGMENTS_IN)? > 0;
    let is_flushed = row.get(QUEUES..)?.starts_with(&[0; 8]);
    let ends = ends(family, row.get(4..)?.first_chunk()?)?;
    let is_answered = is_flushed && sent <= received && !has_first_request;
    let answered = Answered {
        since_request: Duration::from_millis(received.into()),
        since_answer: Duration::from_millis(sent.into()),
    };
    is_answered.then_some((ends, answered))
}

/// Resets the connections of all processes that have this local address.
pub(crate) fn reset(address: IpAddr) -> io::Result<()> {
    let socket = Socket::open_diagnostics()?;
    for family in FAMILIES {
        let mut found = Vec::<SocketId>::new();
        let all = Message::new(BY_FAMILY, DUMP, &request(family, &[0; 48]));
        socket.dump(all, |message| {
            let id = message.get(HEADER + 4..).and_then(<[u8]>::first_chunk);
            let id =
                id.filter(|id| ends(family, id).is_some_and(|(local, _)| local.ip() == address));
            if found.len() < MAX_SOCKETS {
                found.extend(id);
            }
        })?;
        for id in found {
            match socket.ask(Message::new(DESTROY, ACK, &request(family, &id))) {
                // It has just closed.
                Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {}
                done => done?,
            }
        }
    }
    Ok(())
}
