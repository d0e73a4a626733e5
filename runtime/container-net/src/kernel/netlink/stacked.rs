//! Interfaces on top of another one: macvlan and VLAN.

use super::links::{
    IFLA_ADDRESS, IFLA_LINKINFO, IFLA_NET_NS_FD, INFO_DATA, INFO_KIND, NEWLINK, link_body,
};
use super::{ACK, CREATE, EXCL, Message, NESTED, Socket, attribute};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use wsw_api::standalone::MacvlanMode;

const IFLA_LINK: u16 = 5;
const IFLA_MACVLAN_MODE: u16 = 1;
const IFLA_VLAN_ID: u16 = 1;

fn stacked(name: &str, parent: u32, kind: &[u8], data: &[u8]) -> Message {
    let info = [
        attribute(INFO_KIND, kind),
        attribute(INFO_DATA | NESTED, data),
    ];
    Message::new(NEWLINK, ACK | CREATE | EXCL, &link_body(0, 0))
        .name(name)
        .attribute(IFLA_LINK, &parent.to_ne_bytes())
        .attribute(IFLA_LINKINFO | NESTED, &info.concat())
}

impl Socket {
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
        let data = attribute(IFLA_MACVLAN_MODE, &(mode as u32).to_ne_bytes());
        let message = stacked(name, parent, b"macvlan", &data)
            .attribute(IFLA_ADDRESS, &mac)
            .attribute(IFLA_NET_NS_FD, &namespace.as_raw_fd().to_ne_bytes());
        self.ask(message)
    }

    /// Creates an 802.1Q interface.
    pub(crate) fn add_vlan(&self, name: &str, parent: u32, id: u16) -> io::Result<()> {
        let data = attribute(IFLA_VLAN_ID, &id.to_ne_bytes());
        self.ask(stacked(name, parent, b"vlan", &data))
    }

    /// Renames an interface that is down.
    pub(crate) fn rename(&self, index: u32, name: &str) -> io::Result<()> {
        self.ask(Message::new(NEWLINK, ACK, &link_body(index, 0)).name(name))
    }
}
