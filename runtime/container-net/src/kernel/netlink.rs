//! Blocking netlink client for interfaces, addresses, routes and filters, and the framing for netfilter.
//!
//! Owns: one request, one acknowledgement. A socket belongs to the network namespace in which it was
//! opened.
//! Invariant: only the attributes that are needed are read from an answer. The parsers of
//! `netlink_packet_route` reject a whole message for one attribute of an unexpected form.
//! Never: decides names or addresses.

mod filters;
mod interfaces;
mod routes;

pub(crate) use interfaces::Pair;
pub(crate) use netlink_packet_core::{
    NLA_F_NESTED as NESTED, NLM_F_ACK as ACK, NLM_F_DUMP as DUMP,
};
pub(crate) use routes::{Encapsulation, Marked, Route, Way, family};

use netlink_packet_core::{DefaultNla, Emitable, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

/// Size of `struct nlmsghdr`.
pub(crate) const HEADER: usize = 16;
/// Buffer for one answer: the kernel splits dumps at 32 KiB.
const ANSWER: usize = 64 << 10;

/// Socket of one network namespace.
#[derive(Debug)]
pub(crate) struct Socket(OwnedFd);

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Netlink message.
pub(crate) struct Message(Vec<u8>);

impl Message {
    pub(crate) fn new(kind: u16, flags: u16, body: &[u8]) -> Self {
        let mut bytes = vec![0; 4];
        bytes.extend_from_slice(&kind.to_ne_bytes());
        bytes.extend_from_slice(&(NLM_F_REQUEST | flags).to_ne_bytes());
        bytes.extend_from_slice(&[0; 8]);
        bytes.extend_from_slice(body);
        Self(bytes)
    }

    pub(crate) fn attribute(mut self, kind: u16, value: &[u8]) -> Self {
        self.0.extend(attribute(kind, value));
        self
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        let length = u32::try_from(self.0.len())
            .unwrap_or(u32::MAX)
            .to_ne_bytes();
        self.0
            .iter_mut()
            .zip(length)
            .for_each(|(to, from)| *to = from);
        self.0
    }
}

pub(crate) fn encode(value: &impl Emitable) -> Vec<u8> {
    let mut bytes = vec![0; value.buffer_len()];
    value.emit(&mut bytes);
    bytes
}

pub(crate) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    encode(&DefaultNla::new(kind, value.to_vec()))
}

impl Socket {
    /// Opens a socket in the namespace of the calling thread. Routing is protocol 0 of netlink.
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self(rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            None,
        )?))
    }

    /// Opens a socket for the connection table (`nfnetlink`) of the calling thread's namespace.
    pub(crate) fn open_netfilter() -> io::Result<Self> {
        Ok(Self(rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            Some(rustix::net::netlink::NETFILTER),
        )?))
    }

    /// Opens a socket for the sockets of the calling thread's namespace.
    pub(crate) fn open_diagnostics() -> io::Result<Self> {
        Ok(Self(rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            Some(rustix::net::netlink::SOCK_DIAG),
        )?))
    }

    pub(crate) fn ask(&self, message: Message) -> io::Result<()> {
        self.ask_together([message])
    }

    /// Sends messages in one datagram. One of them asks for an acknowledgement.
    pub(crate) fn ask_together<const N: usize>(&self, messages: [Message; N]) -> io::Result<()> {
        let datagram = messages.map(Message::finish).concat();
        rustix::net::send(&self.0, &datagram, SendFlags::empty())?;
        let mut answer = vec![0_u8; ANSWER];
        let (_, length) = rustix::net::recv(&self.0, answer.as_mut_slice(), RecvFlags::empty())?;
        match number(answer.get(..length).unwrap_or_default(), HEADER).map(i32::from_ne_bytes) {
            Some(0) => Ok(()),
            Some(error) => Err(io::Error::from_raw_os_error(-error)),
            None => Err(io::Error::other("the kernel's answer is cut off")),
        }
    }

    /// Sends a request for a list, and passes each message of the answer on.
    pub(crate) fn dump(&self, request: Message, mut each: impl FnMut(&[u8])) -> io::Result<()> {
        rustix::net::send(&self.0, &request.finish(), SendFlags::empty())?;
        let mut answer = vec![0_u8; ANSWER];
        loop {
            let (_, length) =
                rustix::net::recv(&self.0, answer.as_mut_slice(), RecvFlags::empty())?;
            let mut rest = answer.get(..length).unwrap_or_default();
            while rest.len() >= HEADER {
                let size = number(rest, 0).map_or(0, u32::from_ne_bytes) as usize;
                let kind = u16::from_ne_bytes([
                    rest.get(4).copied().unwrap_or(0),
                    rest.get(5).copied().unwrap_or(0),
                ]);
                let message = rest
                    .get(..size)
                    .filter(|_| size >= HEADER)
                    .ok_or_else(|| io::Error::other("the kernel's answer is cut off"))?;
                match kind {
                    NLMSG_DONE => return Ok(()),
                    NLMSG_ERROR => {
                        return Err(io::Error::from_raw_os_error(
                            -number(message, HEADER).map_or(0, i32::from_ne_bytes),
                        ));
                    }
                    _ => each(message),
                }
                rest = rest.get(size.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}

fn number(bytes: &[u8], at: usize) -> Option<[u8; 4]> {
    bytes.get(at..at + 4)?.try_into().ok()
}

/// Kinds and values of a series of attributes. Ends before one that is cut off.
pub(crate) fn attributes(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let [length_low, length_high, kind_low, kind_high] = *rest.first_chunk::<4>()?;
        let length = usize::from(u16::from_ne_bytes([length_low, length_high]));
        let kind = u16::from_ne_bytes([kind_low, kind_high]) & !NESTED;
        let value = rest.get(4..length)?;
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    })
}
