//! The kernel's TCP sockets (`sock_diag(7)`).

use crate::kernel::netlink::{ACK, DUMP, HEADER, Message, Socket};
use std::io;
use std::net::IpAddr;

const BY_FAMILY: u16 = 20;
const DESTROY: u16 = 21;
/// States in which a peer may wait for an answer: all but `TIME_WAIT`, `CLOSE` and `LISTEN`.
const CONNECTED: u32 = 0xfff & !(1 << 6 | 1 << 7 | 1 << 10);
/// Sockets that are reset at once; the rest has to end by itself.
const MAX_SOCKETS: usize = 1 << 20;

/// `struct inet_diag_sockid`: both ports, both addresses, the interface and a cookie.
type SocketId = [u8; 48];

/// `struct inet_diag_req_v2`.
fn request(family: u8, id: &SocketId) -> Vec<u8> {
    let head = [family, libc::IPPROTO_TCP as u8, 0, 0];
    [&head[..], &CONNECTED.to_ne_bytes(), id].concat()
}

fn local_address(family: u8, id: &SocketId) -> Option<IpAddr> {
    let bytes = id.get(4..)?;
    Some(match i32::from(family) {
        libc::AF_INET => IpAddr::from(*bytes.first_chunk::<4>()?),
        _ => IpAddr::from(*bytes.first_chunk::<16>()?).to_canonical(),
    })
}

/// Resets the connections of all processes that have this local address.
pub(crate) fn reset(address: IpAddr) -> io::Result<()> {
    let socket = Socket::open_diagnostics()?;
    for family in [libc::AF_INET as u8, libc::AF_INET6 as u8] {
        let mut found = Vec::<SocketId>::new();
        let all = Message::new(BY_FAMILY, DUMP, &request(family, &[0; 48]));
        socket.dump(all, |message| {
            let id = message.get(HEADER + 4..).and_then(<[u8]>::first_chunk);
            let id = id.filter(|id| local_address(family, id) == Some(address));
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
