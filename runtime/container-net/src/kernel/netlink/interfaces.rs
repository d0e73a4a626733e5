//! Interfaces: bridges, veth pairs, macvlan, VLAN and VXLAN, and the list of all of them.

use super::{ACK, DUMP, HEADER, Message, Socket, attributes, encode};
use netlink_packet_core::{Emitable, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::link::LinkAttribute::{self, Address, Controller, IfName, Mtu, NetNsFd};
use netlink_packet_route::link::{
    AfSpecInet6, AfSpecUnspec, In6AddrGenMode, InfoBridgePort, InfoData, InfoKind, InfoMacVlan,
    InfoPortData, InfoVeth, InfoVlan, InfoVxlan, LinkFlags, LinkHeader, LinkInfo, LinkMessage,
};
use rustix::io::Errno;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, BorrowedFd};
use wsw_api::network::mac;
use wsw_api::standalone::MacvlanMode;

/// Maximum number of listed interfaces: the kernel's limit for one bridge is 1,024.
const MAX_INTERFACES: usize = 65_536;

/// Entry of a dump of interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Interface {
    pub index: u32,
    pub name: String,
    /// Index of the bridge that it is a port of; zero for none.
    pub master: u32,
    /// Hardware address; none for interfaces without Ethernet headers.
    pub mac: Option<[u8; 6]>,
    pub is_bridge: bool,
    pub group: u32,
}

/// Veth pair to create: one in the socket's namespace, one in another.
#[derive(Debug)]
pub(crate) struct Pair<'a> {
    pub name: &'a str,
    /// Index of the bridge that the near interface becomes a port of.
    pub bridge: Option<u32>,
    /// Name of the interface in the other namespace.
    pub inside: &'a str,
    pub namespace: BorrowedFd<'a>,
    /// Hardware address of the interface in the other namespace.
    pub mac: [u8; 6],
    /// Packet size of both interfaces; none for the kernel's default.
    pub mtu: Option<u16>,
}

fn named(name: &str, more: impl IntoIterator<Item = LinkAttribute>) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.attributes.push(IfName(name.into()));
    link.attributes.extend(more);
    link
}

fn indexed(index: u32, attributes: impl IntoIterator<Item = LinkAttribute>) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.header.index = index;
    link.attributes.extend(attributes);
    link
}

fn up(mut link: LinkMessage) -> LinkMessage {
    (link.header.flags, link.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
    link
}

impl Socket {
    fn create(
        &self,
        mut link: LinkMessage,
        kind: InfoKind,
        data: Option<InfoData>,
    ) -> io::Result<()> {
        let mut info = vec![LinkInfo::Kind(kind)];
        info.extend(data.map(LinkInfo::Data));
        link.attributes.push(LinkAttribute::LinkInfo(info));
        let flags = ACK | NLM_F_CREATE | NLM_F_EXCL;
        self.ask(Message::new(libc::RTM_NEWLINK, flags, &encode(&link)))
    }

    fn change(&self, link: &LinkMessage) -> io::Result<()> {
        self.ask(Message::new(libc::RTM_NEWLINK, ACK, &encode(link)))
    }

    /// Creates a bridge, with a fixed hardware address derived from `gateway` if there is one.
    ///
    /// Without a fixed address, a bridge takes the lowest address of its ports. When that changes,
    /// containers send to the old address until their ARP entry expires, and their connections stall.
    pub(crate) fn add_bridge(&self, name: &str, gateway: Option<Ipv4Addr>) -> io::Result<()> {
        let address = gateway.map(|gateway| Address(mac(gateway).into()));
        self.create(up(named(name, address)), InfoKind::Bridge, None)
    }

    /// Keeps the current hardware address of a bridge from changing. Earlier versions created bridges
    /// without a fixed address, and their running containers use the current one.
    pub(crate) fn pin_mac(&self, bridge: &Interface) -> io::Result<()> {
        let Some(mac) = bridge.mac else {
            return Ok(());
        };
        self.change(&indexed(bridge.index, [Address(mac.into())]))
    }

    /// Creates a veth pair. The one in this namespace is up.
    pub(crate) fn add_pair(&self, pair: &Pair<'_>) -> io::Result<()> {
        let mtu = pair.mtu.map(|mtu| Mtu(mtu.into()));
        let inside = [
            Address(pair.mac.into()),
            NetNsFd(pair.namespace.as_raw_fd()),
        ];
        let peer = named(pair.inside, inside.into_iter().chain(mtu.clone()));
        let near = named(
            pair.name,
            pair.bridge.map(Controller).into_iter().chain(mtu),
        );
        let data = InfoData::Veth(InfoVeth::Peer(peer));
        self.create(up(near), InfoKind::Veth, Some(data))
    }

    /// Creates a macvlan interface in another namespace. Older kernels need the name to be free in
    /// both namespaces.
    pub(crate) fn add_macvlan(
        &self,
        name: &str,
        parent: u32,
        mode: MacvlanMode,
        mac: [u8; 6],
        namespace: BorrowedFd<'_>,
    ) -> io::Result<()> {
        let attributes = [
            LinkAttribute::Link(parent),
            Address(mac.into()),
            NetNsFd(namespace.as_raw_fd()),
        ];
        let data = InfoData::MacVlan(vec![InfoMacVlan::Mode((mode as u32).into())]);
        self.create(named(name, attributes), InfoKind::MacVlan, Some(data))
    }

    /// Creates an 802.1Q interface.
    pub(crate) fn add_vlan(&self, name: &str, parent: u32, id: u16) -> io::Result<()> {
        let link = named(name, [LinkAttribute::Link(parent)]);
        let data = InfoData::Vlan(vec![InfoVlan::Id(id)]);
        self.create(link, InfoKind::Vlan, Some(data))
    }

    /// Creates a VXLAN-GPE interface (IP in UDP, without Ethernet headers) in another namespace, whose
    /// routes say where packets go. Its UDP port is one of this socket's namespace.
    pub(crate) fn add_vxlan(
        &self,
        name: &str,
        port: u16,
        namespace: BorrowedFd<'_>,
    ) -> io::Result<()> {
        let data = InfoData::Vxlan(vec![
            InfoVxlan::Learning(false),
            InfoVxlan::Port(port),
            // The kernel sends none: the inner packets have checksums of their own.
            InfoVxlan::UDPZeroCsumRX(true),
            InfoVxlan::CollectMetadata(true),
            InfoVxlan::Gpe,
        ]);
        let link = named(name, [NetNsFd(namespace.as_raw_fd())]);
        self.create(link, InfoKind::Vxlan, Some(data))
    }

    /// Renames an interface that is down.
    pub(crate) fn rename(&self, index: u32, name: &str) -> io::Result<()> {
        self.change(&indexed(index, [IfName(name.into())]))
    }

    /// Removes an interface, if it exists.
    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        let link = encode(&named(name, []));
        match self.ask(Message::new(libc::RTM_DELLINK, ACK, &link)) {
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(()),
            other => other,
        }
    }

    pub(crate) fn up(&self, index: u32) -> io::Result<()> {
        self.change(&up(indexed(index, [])))
    }

    /// Keeps an interface that is still down from getting a link-local IPv6 address.
    pub(crate) fn omit_link_local(&self, index: u32) -> io::Result<()> {
        let mode = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
        self.change(&indexed(index, [LinkAttribute::AfSpecUnspec(vec![mode])]))
    }

    /// Keeps a port of a bridge from exchanging frames with its other isolated ports.
    pub(crate) fn isolate_port(&self, name: &str) -> io::Result<()> {
        let port = InfoPortData::BridgePort(vec![InfoBridgePort::Isolated(true)]);
        let info = LinkAttribute::LinkInfo(vec![LinkInfo::PortData(port)]);
        self.change(&named(name, [info]))
    }

    /// Puts an interface into a group, by which rules can match it.
    pub(crate) fn set_group(&self, name: &str, group: u32) -> io::Result<()> {
        self.change(&named(name, [LinkAttribute::Group(group)]))
    }

    /// Sets the packet size of an interface.
    pub(crate) fn set_mtu(&self, index: u32, mtu: u32) -> io::Result<()> {
        self.change(&indexed(index, [Mtu(mtu)]))
    }

    /// Lists all interfaces of the namespace.
    pub(crate) fn links(&self) -> io::Result<Vec<Interface>> {
        let mut links = Vec::new();
        let all = encode(&LinkHeader::default());
        self.dump(Message::new(libc::RTM_GETLINK, DUMP, &all), |message| {
            if links.len() < MAX_INTERFACES {
                links.extend(link(message));
            }
        })?;
        Ok(links)
    }

    /// Index of an interface. A list of all interfaces would take milliseconds on a node with many
    /// containers.
    pub(crate) fn index(&self, name: &str) -> io::Result<Option<u32>> {
        match rustix::net::netdevice::name_to_index(&self.0, name) {
            Ok(index) => Ok(Some(index)),
            Err(Errno::NODEV) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

fn link(message: &[u8]) -> Option<Interface> {
    let header = LinkHeader::parse(message.get(HEADER..)?).ok()?;
    let mut found = Interface {
        index: header.index,
        name: String::new(),
        master: 0,
        mac: None,
        is_bridge: false,
        group: 0,
    };
    for (kind, value) in attributes(message.get(HEADER + header.buffer_len()..)?) {
        match kind {
            libc::IFLA_IFNAME => {
                found.name =
                    String::from_utf8_lossy(value.strip_suffix(&[0]).unwrap_or(value)).into_owned()
            }
            libc::IFLA_LINKINFO => {
                found.is_bridge = attributes(value)
                    .any(|(kind, name)| kind == libc::IFLA_INFO_KIND && name == b"bridge\0")
            }
            libc::IFLA_ADDRESS => found.mac = value.try_into().ok(),
            libc::IFLA_GROUP => found.group = u32::from_ne_bytes(value.try_into().ok()?),
            libc::IFLA_MASTER => found.master = u32::from_ne_bytes(value.try_into().ok()?),
            _ => {}
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_loopback_interface() {
        let socket = Socket::open().unwrap();
        assert_eq!(socket.index("lo").unwrap(), Some(1));
        assert_eq!(socket.index("nosuch").unwrap(), None);
        let links = socket.links().unwrap();
        assert!(
            links
                .iter()
                .any(|link| link.name == "lo" && link.index == 1 && link.master == 0),
            "{links:?}"
        );
    }
}
