//! Links: bridges, pairs, and the list of all of them.

use super::{
    ACK, CREATE, DUMP, EXCL, HEADER, Message, NESTED, Socket, attribute, attributes, number, push,
};
use rustix::io::Errno;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, BorrowedFd};
use wsw_api::network::mac;

pub(super) const NEWLINK: u16 = 16;
const DELLINK: u16 = 17;
const GETLINK: u16 = 18;
pub(super) const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
const IFLA_MASTER: u16 = 10;
pub(super) const IFLA_LINKINFO: u16 = 18;
pub(super) const IFLA_NET_NS_FD: u16 = 28;
pub(super) const INFO_KIND: u16 = 1;
pub(super) const INFO_DATA: u16 = 2;
const INFO_SLAVE_DATA: u16 = 5;
const BRPORT_ISOLATED: u16 = 33;
const VETH_PEER: u16 = 1;
const IFF_UP: u32 = 1;
/// Maximum number of listed links: the kernel's limit for one bridge is 1,024.
const MAX_LINKS: usize = 65_536;

/// Entry of a dump of links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link {
    pub index: u32,
    pub name: String,
    /// Index of the bridge that it is a port of; zero for none.
    pub master: u32,
    /// Hardware address; none for links without Ethernet headers.
    pub mac: Option<[u8; 6]>,
    pub is_bridge: bool,
}

/// Pair of links to create: one in the socket's namespace, one in another.
#[derive(Debug)]
pub(crate) struct Pair<'a> {
    pub name: &'a str,
    /// Index of the bridge that the near link becomes a port of.
    pub bridge: Option<u32>,
    /// Name of the link in the other namespace.
    pub inside: &'a str,
    pub namespace: BorrowedFd<'a>,
    /// Hardware address of the link in the other namespace.
    pub mac: [u8; 6],
    /// Packet size of both links; none for the kernel's default.
    pub mtu: Option<u16>,
}

impl Message {
    pub(super) fn name(self, name: &str) -> Self {
        self.attribute(IFLA_IFNAME, &[name.as_bytes(), &[0]].concat())
    }
}

/// Encodes `struct ifinfomsg`.
pub(super) fn link_body(index: u32, flags: u32) -> Vec<u8> {
    let mut body = vec![0, 0, 0, 0];
    body.extend_from_slice(&index.to_ne_bytes());
    body.extend_from_slice(&flags.to_ne_bytes());
    body.extend_from_slice(&flags.to_ne_bytes());
    body
}

impl Socket {
    /// Creates a bridge, with a fixed hardware address derived from `gateway` if there is one.
    ///
    /// Without a fixed address, a bridge takes the lowest address of its ports. When that changes,
    /// containers send to the old address until their ARP entry expires, and their connections stall.
    pub(crate) fn add_bridge(&self, name: &str, gateway: Option<Ipv4Addr>) -> io::Result<()> {
        let info = attribute(INFO_KIND, b"bridge");
        let mut message =
            Message::new(NEWLINK, ACK | CREATE | EXCL, &link_body(0, IFF_UP)).name(name);
        if let Some(gateway) = gateway {
            message = message.attribute(IFLA_ADDRESS, &mac(gateway));
        }
        self.ask(message.attribute(IFLA_LINKINFO | NESTED, &info))
    }

    /// Keeps the current hardware address of a bridge from changing. Earlier versions created bridges
    /// without a fixed address, and their running containers use the current one.
    pub(crate) fn pin_mac(&self, bridge: &Link) -> io::Result<()> {
        let Some(mac) = bridge.mac else {
            return Ok(());
        };
        let message = Message::new(NEWLINK, ACK, &link_body(bridge.index, 0));
        self.ask(message.attribute(IFLA_ADDRESS, &mac))
    }

    /// Creates a pair of links. The one in this namespace is up.
    pub(crate) fn add_pair(&self, pair: &Pair<'_>) -> io::Result<()> {
        let mtu = pair.mtu.map(|mtu| u32::from(mtu).to_ne_bytes());
        let namespace = pair.namespace.as_raw_fd().to_ne_bytes();
        let mut peer = link_body(0, 0);
        push(
            &mut peer,
            IFLA_IFNAME,
            &[pair.inside.as_bytes(), &[0]].concat(),
        );
        push(&mut peer, IFLA_ADDRESS, &pair.mac);
        push(&mut peer, IFLA_NET_NS_FD, &namespace);
        if let Some(mtu) = &mtu {
            push(&mut peer, IFLA_MTU, mtu);
        }
        let data = attribute(VETH_PEER | NESTED, &peer);
        let info = [
            attribute(INFO_KIND, b"veth"),
            attribute(INFO_DATA | NESTED, &data),
        ]
        .concat();
        let mut message =
            Message::new(NEWLINK, ACK | CREATE | EXCL, &link_body(0, IFF_UP)).name(pair.name);
        if let Some(bridge) = pair.bridge {
            message = message.attribute(IFLA_MASTER, &bridge.to_ne_bytes());
        }
        if let Some(mtu) = &mtu {
            message = message.attribute(IFLA_MTU, mtu);
        }
        self.ask(message.attribute(IFLA_LINKINFO | NESTED, &info))
    }

    /// Removes a link, if it exists.
    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        match self.ask(Message::new(DELLINK, ACK, &link_body(0, 0)).name(name)) {
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(()),
            other => other,
        }
    }

    pub(crate) fn up(&self, index: u32) -> io::Result<()> {
        self.ask(Message::new(NEWLINK, ACK, &link_body(index, IFF_UP)))
    }

    /// Keeps a port of a bridge from exchanging frames with its other isolated ports.
    pub(crate) fn isolate_port(&self, name: &str) -> io::Result<()> {
        let info = attribute(INFO_SLAVE_DATA | NESTED, &attribute(BRPORT_ISOLATED, &[1]));
        let message = Message::new(NEWLINK, ACK, &link_body(0, 0)).name(name);
        self.ask(message.attribute(IFLA_LINKINFO | NESTED, &info))
    }

    /// Sets the packet size of a link.
    pub(crate) fn set_mtu(&self, index: u32, mtu: u32) -> io::Result<()> {
        let message = Message::new(NEWLINK, ACK, &link_body(index, 0));
        self.ask(message.attribute(IFLA_MTU, &mtu.to_ne_bytes()))
    }

    /// Lists all links of the namespace.
    pub(crate) fn links(&self) -> io::Result<Vec<Link>> {
        let mut links = Vec::new();
        self.dump(Message::new(GETLINK, DUMP, &link_body(0, 0)), |message| {
            if links.len() < MAX_LINKS {
                links.extend(link(message));
            }
        })?;
        Ok(links)
    }

    /// Index of a link. A list of all links would take milliseconds on a node with many containers.
    pub(crate) fn index(&self, name: &str) -> io::Result<Option<u32>> {
        match rustix::net::netdevice::name_to_index(&self.0, name) {
            Ok(index) => Ok(Some(index)),
            Err(Errno::NODEV) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

fn link(message: &[u8]) -> Option<Link> {
    let mut found = Link {
        index: u32::from_ne_bytes(number(message, HEADER + 4)?),
        name: String::new(),
        master: 0,
        mac: None,
        is_bridge: false,
    };
    for (kind, value) in attributes(message.get(HEADER + 16..)?) {
        match kind {
            IFLA_IFNAME => {
                found.name =
                    String::from_utf8_lossy(value.strip_suffix(&[0]).unwrap_or(value)).into_owned()
            }
            IFLA_LINKINFO => {
                found.is_bridge =
                    attributes(value).any(|(kind, name)| kind == INFO_KIND && name == b"bridge\0")
            }
            IFLA_ADDRESS => found.mac = value.try_into().ok(),
            IFLA_MASTER => found.master = u32::from_ne_bytes(value.try_into().ok()?),
            _ => {}
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_loopback_link() {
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
