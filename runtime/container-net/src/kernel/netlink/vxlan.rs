//! VXLAN-GPE: IP packets in UDP datagrams, without Ethernet headers.
//!
//! Owns: the encoding of the device, and of routes that say to which machine a packet goes.

use super::links::{IFLA_LINKINFO, IFLA_NET_NS_FD, INFO_DATA, INFO_KIND, NEWLINK, link_body};
use super::{ACK, CREATE, EXCL, Message, NESTED, Socket, attribute};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, BorrowedFd};

const VXLAN_LEARNING: u16 = 7;
const VXLAN_PORT: u16 = 15;
const VXLAN_ZERO_CHECKSUM6_RECEIVE: u16 = 20;
const VXLAN_COLLECT_METADATA: u16 = 25;
const VXLAN_GPE: u16 = 27;
const RTA_ENCAP_TYPE: u16 = 21;
const RTA_ENCAP: u16 = 22;
const ENCAP_IP: u16 = 2;
const ENCAP_IP6: u16 = 4;
const TUNNEL_ID: u16 = 1;
const TUNNEL_DESTINATION: u16 = 2;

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

impl Encapsulation {
    pub(super) fn add_to(&self, message: Message) -> Message {
        let (kind, target) = match self.target {
            IpAddr::V4(four) => (ENCAP_IP, four.octets().to_vec()),
            IpAddr::V6(six) => (ENCAP_IP6, six.octets().to_vec()),
        };
        let headers = [
            attribute(TUNNEL_ID, &u64::from(self.number).to_be_bytes()),
            attribute(TUNNEL_DESTINATION, &target),
        ]
        .concat();
        message
            .attribute(RTA_ENCAP_TYPE, &kind.to_ne_bytes())
            .attribute(RTA_ENCAP | NESTED, &headers)
    }
}

impl Socket {
    /// Creates a device in another namespace whose routes say where packets go. Its UDP port is one
    /// of this socket's namespace.
    pub(crate) fn add_vxlan(
        &self,
        name: &str,
        port: u16,
        namespace: BorrowedFd<'_>,
    ) -> io::Result<()> {
        let data = [
            attribute(VXLAN_LEARNING, &[0]),
            attribute(VXLAN_PORT, &port.to_be_bytes()),
            // The kernel sends none: the inner packets have checksums of their own.
            attribute(VXLAN_ZERO_CHECKSUM6_RECEIVE, &[1]),
            attribute(VXLAN_COLLECT_METADATA, &[1]),
            attribute(VXLAN_GPE, &[]),
        ]
        .concat();
        let info = [
            attribute(INFO_KIND, b"vxlan"),
            attribute(INFO_DATA | NESTED, &data),
        ]
        .concat();
        self.ask(
            Message::new(NEWLINK, ACK | CREATE | EXCL, &link_body(0, 0))
                .name(name)
                .attribute(IFLA_NET_NS_FD, &namespace.as_raw_fd().to_ne_bytes())
                .attribute(IFLA_LINKINFO | NESTED, &info),
        )
    }
}
