//! Addresses of interfaces, and routes.

use super::{ACK, DUMP, HEADER, Message, Socket, attributes, encode};
use netlink_packet_core::{Emitable, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{
    AddressAttribute, AddressFlags, AddressHeader, AddressHeaderFlags, AddressMessage,
};
use netlink_packet_route::route::{
    RouteAttribute, RouteHeader, RouteIp6Tunnel, RouteIpTunnel, RouteLwEnCapType,
    RouteLwTunnelEncap, RouteMessage, RouteMetric, RouteProtocol, RouteScope, RouteType,
};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Flags of a request that creates or replaces.
const PUT: u16 = ACK | NLM_F_CREATE | NLM_F_REPLACE;

/// `IFA_RT_PRIORITY`: the metric of an address.
const METRIC: u16 = 9;

/// Single address on an interface, whose metric marks its owner: it has no route that the metric would rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Marked {
    pub address: IpAddr,
    pub link: u32,
    pub mark: u32,
}

impl Marked {
    fn message(&self) -> AddressMessage {
        let mut body = address_message(
            self.link,
            self.address,
            if self.address.is_ipv4() { 32 } else { 128 },
        );
        body.attributes.push(AddressAttribute::Local(self.address));
        body
    }

    fn read(message: &[u8]) -> Option<Self> {
        let header = AddressHeader::parse(message.get(HEADER..)?).ok()?;
        let rest = message.get(HEADER + header.buffer_len()..)?;
        let part = |wanted: u16| {
            attributes(rest).find_map(|(kind, value)| (kind == wanted).then_some(value))
        };
        Some(Self {
            address: single_address(header.prefix_len, part(libc::IFA_ADDRESS)?)?,
            link: header.index,
            mark: u32::from_ne_bytes(part(METRIC)?.try_into().ok()?),
        })
    }
}

fn single_address(prefix: u8, bytes: &[u8]) -> Option<IpAddr> {
    match prefix {
        32 => Some(IpAddr::from(<[u8; 4]>::try_from(bytes).ok()?)),
        128 => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?)),
        _ => None,
    }
}

/// Route of one address range.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    pub destination: IpAddr,
    pub prefix: u8,
    /// Index of the interface.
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

/// Outer headers of the packets on a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Encapsulation {
    /// VXLAN network identifier.
    pub number: u32,
    /// Address of the other machine.
    pub target: IpAddr,
    /// Packet size without the outer headers.
    pub mtu: u16,
}

impl Socket {
    pub(crate) fn add_address(&self, index: u32, address: Ipv4Addr, prefix: u8) -> io::Result<()> {
        let mut body = address_message(index, address.into(), prefix);
        body.attributes
            .push(AddressAttribute::Local(address.into()));
        // In the smallest subnets it would be the address itself.
        if prefix < 31 {
            let broadcast = address | Ipv4Addr::from(u32::MAX >> prefix);
            body.attributes.push(AddressAttribute::Broadcast(broadcast));
        }
        let flags = ACK | NLM_F_CREATE | NLM_F_EXCL;
        self.ask(Message::new(libc::RTM_NEWADDR, flags, &encode(&body)))
    }

    /// Adds an IPv6 address without duplicate address detection, so that it is usable at once.
    pub(crate) fn add_address6(&self, index: u32, address: Ipv6Addr, prefix: u8) -> io::Result<()> {
        let mut body = address_message(index, address.into(), prefix);
        body.header.flags = AddressHeaderFlags::Nodad;
        self.ask(Message::new(libc::RTM_NEWADDR, PUT, &encode(&body)))
    }

    /// Adds an address that is never chosen as a source, or renews it. The kernel removes it after this many
    /// seconds; never after `u32::MAX`.
    pub(crate) fn put_marked(&self, own: &Marked, seconds: u32) -> io::Result<()> {
        let mut body = own.message();
        body.attributes.push(AddressAttribute::Flags(
            AddressFlags::Nodad | AddressFlags::Noprefixroute,
        ));
        // `struct ifa_cacheinfo`: it is preferred for no time.
        let times = [0, seconds, 0, 0].map(u32::to_ne_bytes).concat();
        let message = Message::new(libc::RTM_NEWADDR, PUT, &encode(&body));
        self.ask(
            message
                .attribute(libc::IFA_CACHEINFO, &times)
                .attribute(METRIC, &own.mark.to_ne_bytes()),
        )
    }

    pub(crate) fn remove_marked(&self, own: &Marked) -> io::Result<()> {
        self.ask(Message::new(
            libc::RTM_DELADDR,
            ACK,
            &encode(&own.message()),
        ))
    }

    /// Lists the single addresses with a metric.
    pub(crate) fn marked(&self) -> io::Result<Vec<Marked>> {
        let mut all = Vec::new();
        let request = Message::new(libc::RTM_GETADDR, DUMP, &encode(&AddressHeader::default()));
        self.dump(request, |message| all.extend(Marked::read(message)))?;
        Ok(all)
    }

    /// Adds a route, or replaces the one to the same range.
    pub(crate) fn put_route(&self, route: &Route) -> io::Result<()> {
        self.ask(route.message(libc::RTM_NEWROUTE, PUT))
    }

    /// Leads packets for all other addresses to a gateway on this interface.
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
        match self.ask(route.message(libc::RTM_DELROUTE, ACK)) {
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
            other => other,
        }
    }

    /// Lists the single addresses that have a route to an interface.
    pub(crate) fn hosts(&self, link: u32) -> io::Result<Vec<IpAddr>> {
        let mut hosts = Vec::new();
        self.dump(
            Message::new(libc::RTM_GETROUTE, DUMP, &encode(&RouteHeader::default())),
            |message| {
                hosts.extend(host(message, link));
            },
        )?;
        Ok(hosts)
    }
}

pub(crate) fn family(address: IpAddr) -> AddressFamily {
    match address {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    }
}

fn address_message(index: u32, address: IpAddr, prefix: u8) -> AddressMessage {
    let mut body = AddressMessage::default();
    body.header.family = family(address);
    body.header.prefix_len = prefix;
    body.header.index = index;
    body.attributes.push(AddressAttribute::Address(address));
    body
}

impl Route {
    fn message(&self, kind: u16, flags: u16) -> Message {
        let mut body = RouteMessage::default();
        let (header, attributes) = (&mut body.header, &mut body.attributes);
        header.address_family = family(self.destination);
        header.destination_prefix_length = self.prefix;
        header.protocol = RouteProtocol::Static;
        (header.table, header.scope, header.kind) = match self.way {
            Way::Local => (libc::RT_TABLE_LOCAL, RouteScope::Host, RouteType::Local),
            Way::Gateway(_) => (
                libc::RT_TABLE_MAIN,
                RouteScope::Universe,
                RouteType::Unicast,
            ),
            _ => (libc::RT_TABLE_MAIN, RouteScope::Link, RouteType::Unicast),
        };
        attributes.push(RouteAttribute::Destination(self.destination.into()));
        attributes.push(RouteAttribute::Oif(self.link));
        match self.way {
            Way::Gateway(gateway) => attributes.push(RouteAttribute::Gateway(gateway.into())),
            Way::Encapsulated(outer) => attributes.extend(outer.attributes()),
            _ => {}
        }
        if let Way::Sized(mtu) | Way::Encapsulated(Encapsulation { mtu, .. }) = self.way {
            attributes.push(RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu.into())]));
        }
        Message::new(kind, flags, &encode(&body))
    }
}

impl Encapsulation {
    fn attributes(&self) -> [RouteAttribute; 2] {
        let id = self.number.into();
        let (kind, headers) = match self.target {
            IpAddr::V4(to) => {
                let headers = [RouteIpTunnel::Id(id), RouteIpTunnel::Destination(to)];
                (RouteLwEnCapType::Ip, headers.map(RouteLwTunnelEncap::Ip))
            }
            IpAddr::V6(to) => {
                let headers = [RouteIp6Tunnel::Id(id), RouteIp6Tunnel::Destination(to)];
                (RouteLwEnCapType::Ip6, headers.map(RouteLwTunnelEncap::Ip6))
            }
        };
        [
            RouteAttribute::EncapType(kind),
            RouteAttribute::Encap(headers.into()),
        ]
    }
}

/// Destination of a route in the main table, if it is a single address on this interface.
fn host(message: &[u8], link: u32) -> Option<IpAddr> {
    let header = RouteHeader::parse(message.get(HEADER..)?).ok()?;
    let rest = message.get(HEADER + header.buffer_len()..)?;
    let part = |wanted: u16| attributes(rest).find(|(kind, _)| *kind == wanted);
    let (_, index) = part(libc::RTA_OIF)?;
    let (_, destination) = part(libc::RTA_DST)?;
    let address = single_address(header.destination_prefix_length, destination)?;
    (header.table == libc::RT_TABLE_MAIN && index == link.to_ne_bytes()).then_some(address)
}
