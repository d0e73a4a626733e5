//! Floating addresses on this machine: their interfaces, and their lifetimes in the kernel.
//!
//! Invariants: each has a mark that tells it from the machine's own addresses and names its node, so the next
//! daemon finds it. An address without the node's mark is never changed. All calls block.
//! Never: decides whether the node has an address (`wsw_api::floating`).

mod frames;
mod wire;

pub use wire::Wire;

use crate::kernel::netlink::{Marked, Socket};
use crate::kernel::sockets;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, SockaddrStorage};
use rustix::thread::{CapabilitySet, capabilities};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use wsw_api::NodeId;
use wsw_api::subnet::Subnet;

/// Upper half of all marks: "ws".
const MARK: u32 = 0x7773;
/// Index of the loopback interface, which has the addresses that are routed to this machine.
const LOOPBACK: u32 = 1;

/// Where an address belongs.
#[derive(Debug, Clone)]
pub struct Place {
    pub index: u32,
    /// None for the loopback interface.
    link: Option<LinkAddr>,
    /// Hardware addresses of all interfaces. Two of them may be on one link, and answer each other.
    own: BTreeSet<[u8; 6]>,
}

fn mark(node: NodeId) -> u32 {
    let [.., high, low] = *node.as_bytes();
    MARK << 16 | u32::from(u16::from_be_bytes([high, low]))
}

fn listed() -> impl Iterator<Item = Marked> {
    let all = Socket::open().and_then(|socket| socket.marked());
    all.into_iter().flatten().filter(|it| it.mark >> 16 == MARK)
}

/// Returns the floating addresses that this machine has.
pub fn present() -> BTreeSet<IpAddr> {
    listed().map(|it| it.address).collect()
}

/// Returns those that an earlier daemon of this node has left, each with the index of its interface and
/// whether it is routed.
pub fn left_by(node: NodeId) -> Vec<(IpAddr, u32, bool)> {
    let own = listed().filter(|it| it.mark == mark(node));
    own.map(|it| (it.address, it.link, it.link == LOOPBACK))
        .collect()
}

/// Adds an address for this many seconds, or for good.
pub fn put(node: NodeId, address: IpAddr, link: u32, seconds: Option<u32>) -> io::Result<()> {
    let mark = mark(node);
    Socket::open()?.put_marked(
        &Marked {
            address,
            link,
            mark,
        },
        seconds.unwrap_or(u32::MAX),
    )
}

/// Removes an address from all interfaces, after it has reset the connections to it. Without the address the kernel
/// could send neither an answer nor a reset, and clients would wait for ever.
pub fn remove(node: NodeId, address: IpAddr) -> io::Result<()> {
    let mut own = listed().filter(|it| (it.address, it.mark) == (address, mark(node)));
    own.try_for_each(|it| {
        if let Err(error) = sockets::reset(address) {
            tracing::warn!(%address, %error, "cannot reset the connections to a floating address");
        }
        Socket::open()?.remove_marked(&it)
    })
}

fn ip(address: Option<&SockaddrStorage>) -> Option<IpAddr> {
    let four = address?.as_sockaddr_in().map(|it| it.ip().into());
    four.or(address?.as_sockaddr_in6().map(|it| it.ip().into()))
}

fn subnet(entry: &InterfaceAddress) -> Option<Subnet> {
    let prefix = match ip(entry.netmask.as_ref())? {
        IpAddr::V4(mask) => mask.to_bits().leading_ones(),
        IpAddr::V6(mask) => mask.to_bits().leading_ones(),
    };
    Subnet::new(ip(entry.address.as_ref())?, prefix.try_into().ok()?)
}

/// Finds the interface for an address; none if no interface with a link is in its subnet. The error says why
/// this machine cannot take the address although it is.
pub fn place(node: NodeId, address: IpAddr, is_routed: bool) -> Result<Option<Place>, String> {
    let mut all: Vec<_> = getifaddrs().map_err(|error| error.to_string())?.collect();
    let is_it = |entry: &mut InterfaceAddress| ip(entry.address.as_ref()) == Some(address);
    let copies = all.extract_if(.., is_it).count();
    // One that expires between the two looks is gone at the next one.
    if copies > 0 && !left_by(node).iter().any(|(own, ..)| *own == address) && is_here(address) {
        return Err(
            "this machine has it from another program or an earlier swarm; ip addr del removes it"
                .into(),
        );
    }
    let link_of = |entry: &InterfaceAddress| entry.address?.as_link_addr().copied();
    let mut place = Place {
        index: LOOPBACK,
        link: None,
        own: all
            .iter()
            .filter_map(|entry| link_of(entry)?.addr())
            .collect(),
    };
    if !is_routed {
        let running = all
            .iter()
            .filter(|it| it.flags.contains(InterfaceFlags::IFF_RUNNING));
        let subnets = running.filter_map(|entry| Some((entry, subnet(entry)?)));
        let near = subnets.filter(|(_, subnet)| subnet.contains(address));
        let Some((entry, subnet)) = near.min_by_key(|(_, subnet)| Reverse(subnet.prefix())) else {
            return Ok(None);
        };
        let is_end = |(first, last): (u32, u32)| {
            [first, last]
                .map(|it| IpAddr::V4(it.into()))
                .contains(&address)
        };
        if subnet.bounds_v4().is_some_and(is_end) {
            return Err(format!("it is no address of a host in {subnet}"));
        }
        // That of an alias is `eth0:1`.
        let name = entry.interface_name.split(':').next().unwrap_or_default();
        let link = all
            .iter()
            .filter(|it| it.interface_name == name)
            .find_map(link_of);
        let link = link.filter(|it| it.hatype() == libc::ARPHRD_ETHER);
        let link = link
            .ok_or_else(|| format!("{name} is no Ethernet interface; the address needs a job"))?;
        (place.index, place.link) = (link.ifindex().try_into().unwrap_or_default(), Some(link));
    }
    match capabilities(None) {
        Ok(own)
            if own
                .effective
                .contains(CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW) =>
        {
            Ok(Some(place))
        }
        _ => Err("its daemon does not run as root".into()),
    }
}

fn is_here(address: IpAddr) -> bool {
    let mut all = getifaddrs().into_iter().flatten();
    all.any(|entry| ip(entry.address.as_ref()) == Some(address))
}
