//! Minimal netlink client for links, addresses and routes of containers.
//!
//! Owns: the encoding of messages; one request, one acknowledgement. A socket belongs to the
//! network namespace in which it was opened.
//! Never: decides names or addresses.

mod links;
mod stacked;
mod vxlan;

pub(crate) use links::Pair;
pub(crate) use vxlan::Encapsulation;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

const NEWADDR: u16 = 20;
const NEWROUTE: u16 = 24;
const DELROUTE: u16 = 25;
const GETROUTE: u16 = 26;
const ERROR: u16 = 2;
const DONE: u16 = 3;
const REQUEST: u16 = 0x1;
pub(crate) const ACK: u16 = 0x4;
const REPLACE: u16 = 0x100;
const EXCL: u16 = 0x200;
const CREATE: u16 = 0x400;
pub(crate) const DUMP: u16 = 0x300;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_BROADCAST: u16 = 4;
/// The kernel does not check first whether another machine has the address.
const IFA_F_NODAD: u8 = 2;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_METRICS: u16 = 8;
const RTAX_MTU: u16 = 2;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const MAIN_TABLE: u8 = 254;
const LOCAL_TABLE: u8 = 255;
pub(crate) const NESTED: u16 = 0x8000;
pub(crate) const HEADER: usize = 16;
/// Size of `struct rtmsg`.
const ROUTE_BODY: usize = 12;
/// Buffer for one answer: the kernel splits dumps at 32 KiB.
const ANSWER: usize = 64 << 10;

/// Route of one address range.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    pub destination: IpAddr,
    pub prefix: u8,
    /// Index of the link.
    pub link: u32,
    pub way: Way,
}

/// Next hop of packets on a [`Route`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// To a neighbour on the link.
    Link,
    /// To a neighbour on the link, in packets of this size.
    Sized(u16),
    Gateway(IpAddr),
    /// To another machine, in UDP datagrams.
    Encapsulated(Encapsulation),
    /// To the namespace itself.
    Local,
}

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
        bytes.extend_from_slice(&(REQUEST | flags).to_ne_bytes());
        bytes.extend_from_slice(&[0; 8]);
        bytes.extend_from_slice(body);
        Self(bytes)
    }

    pub(crate) fn attribute(mut self, kind: u16, value: &[u8]) -> Self {
        push(&mut self.0, kind, value);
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

fn push(bytes: &mut Vec<u8>, kind: u16, value: &[u8]) {
    bytes.extend_from_slice(
        &u16::try_from(value.len() + 4)
            .unwrap_or(u16::MAX)
            .to_ne_bytes(),
    );
    bytes.extend_from_slice(&kind.to_ne_bytes());
    bytes.extend_from_slice(value);
    bytes.resize(bytes.len().next_multiple_of(4), 0);
}

pub(crate) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    push(&mut bytes, kind, value);
    bytes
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

    pub(crate) fn add_address(&self, index: u32, address: Ipv4Addr, prefix: u8) -> io::Result<()> {
        let mut body = vec![AF_INET, prefix, 0, 0];
        body.extend_from_slice(&index.to_ne_bytes());
        let broadcast = u32::from(address) | u32::MAX.checked_shr(prefix.into()).unwrap_or(0);
        let mut message = Message::new(NEWADDR, ACK | CREATE | EXCL, &body)
            .attribute(IFA_LOCAL, &address.octets())
            .attribute(IFA_ADDRESS, &address.octets());
        // In the smallest subnets it would be the address itself.
        if prefix < 31 {
            message = message.attribute(IFA_BROADCAST, &broadcast.to_be_bytes());
        }
        self.ask(message)
    }

    /// Adds an IPv6 address, usable at once.
    pub(crate) fn add_address6(&self, index: u32, address: Ipv6Addr, prefix: u8) -> io::Result<()> {
        let mut body = vec![AF_INET6, prefix, IFA_F_NODAD, 0];
        body.extend_from_slice(&index.to_ne_bytes());
        self.ask(
            Message::new(NEWADDR, ACK | CREATE | REPLACE, &body)
                .attribute(IFA_ADDRESS, &address.octets()),
        )
    }

    /// Adds a route, or replaces the one to the same range.
    pub(crate) fn put_route(&self, route: &Route) -> io::Result<()> {
        self.ask(route.message(NEWROUTE, ACK | CREATE | REPLACE))
    }

    /// Leads packets for all other addresses to a gateway on this link.
    pub(crate) fn put_default_route(
        &self,
        link: u32,
        gateway: impl Into<IpAddr>,
    ) -> io::Result<()> {
        let gateway = gateway.into();
        self.put_route(&Route {
            destination: match gateway {
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            },
            prefix: 0,
            link,
            way: Way::Gateway(gateway),
        })
    }

    /// Removes a route, if it exists.
    pub(crate) fn remove_route(&self, route: &Route) -> io::Result<()> {
        match self.ask(route.message(DELROUTE, ACK)) {
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
            other => other,
        }
    }

    /// Lists the single addresses that have a route to a link.
    pub(crate) fn hosts(&self, link: u32) -> io::Result<Vec<IpAddr>> {
        let mut hosts = Vec::new();
        self.dump(Message::new(GETROUTE, DUMP, &[0; ROUTE_BODY]), |message| {
            hosts.extend(host(message, link));
        })?;
        Ok(hosts)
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
                    DONE => return Ok(()),
                    ERROR => {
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

impl Route {
    fn message(&self, kind: u16, flags: u16) -> Message {
        let octets = |address: &IpAddr| match address {
            IpAddr::V4(four) => four.octets().to_vec(),
            IpAddr::V6(six) => six.octets().to_vec(),
        };
        let family = if self.destination.is_ipv4() {
            AF_INET
        } else {
            AF_INET6
        };
        let (table, scope, unicast_or_local) = match self.way {
            Way::Link | Way::Sized(_) | Way::Encapsulated(_) => (MAIN_TABLE, 253, 1),
            Way::Gateway(_) => (MAIN_TABLE, 0, 1),
            Way::Local => (LOCAL_TABLE, 254, 2),
        };
        // family, lengths, tos, table, protocol static, scope, type, flags
        let body = [
            family,
            self.prefix,
            0,
            0,
            table,
            4,
            scope,
            unicast_or_local,
            0,
            0,
            0,
            0,
        ];
        let mut message = Message::new(kind, flags, &body)
            .attribute(RTA_DST, &octets(&self.destination))
            .attribute(RTA_OIF, &self.link.to_ne_bytes());
        if let Way::Gateway(gateway) = &self.way {
            message = message.attribute(RTA_GATEWAY, &octets(gateway));
        }
        let mtu = match &self.way {
            Way::Sized(mtu) => Some(*mtu),
            Way::Encapsulated(encapsulation) => {
                message = encapsulation.add_to(message);
                Some(encapsulation.mtu)
            }
            _ => None,
        };
        if let Some(mtu) = mtu {
            let metric = attribute(RTAX_MTU, &u32::from(mtu).to_ne_bytes());
            message = message.attribute(RTA_METRICS | NESTED, &metric);
        }
        message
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

/// Destination of a route in the main table, if it is a single address on this link.
fn host(message: &[u8], link: u32) -> Option<IpAddr> {
    let body = message.get(HEADER..)?;
    let part = |wanted: u16| attributes(body.get(ROUTE_BODY..)?).find(|(kind, _)| *kind == wanted);
    let (_, index) = part(RTA_OIF)?;
    let (_, destination) = part(RTA_DST)?;
    let address = match destination.len() {
        4 => IpAddr::from(<[u8; 4]>::try_from(destination).ok()?),
        _ => IpAddr::from(<[u8; 16]>::try_from(destination).ok()?),
    };
    let is_single = usize::from(*body.get(1)?) == destination.len() * 8;
    let is_main = *body.get(4)? == MAIN_TABLE;
    (is_single && is_main && index == link.to_ne_bytes()).then_some(address)
}
