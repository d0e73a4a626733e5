//! Routing rules that keep bridges isolated while the firewall rules are missing.
//!
//! ```text
//! 32700: to SUBNET iif lo lookup main     the node's own packets
//! 32701: to SUBNET fwmark 0 blackhole
//! ```
//! The table that filters packets also marks them. Without it nothing is forwarded to a container,
//! whether the daemon runs or not. Senders get no error, so they try again.

use super::Bridge;
use crate::kernel::netlink::{ACK, Message, Socket};
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use wsw_api::subnet::Subnet;

/// Shortly before the main table (32766), so that the host's own rules come first.
const PRIORITY: u32 = 32_700;
const FRA_DST: u16 = 1;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_FWMASK: u16 = 16;
const FRA_PROTOCOL: u16 = 21;
const FR_ACT_TO_TBL: u8 = 1;
const FR_ACT_BLACKHOLE: u8 = 6;

/// Adds the rules of the new bridges, and removes those that only the old ones had.
pub(super) fn replace(old: &[Bridge], new: &[&Bridge]) -> io::Result<()> {
    let socket = Socket::open()?;
    let wanted: BTreeSet<&Subnet> = new.iter().flat_map(|bridge| &bridge.subnets).collect();
    let old = old.iter().flat_map(|bridge| &bridge.subnets);
    for subnet in old.filter(|subnet| !wanted.contains(subnet)) {
        for message in messages(libc::RTM_DELRULE, ACK, subnet).into_iter().rev() {
            let _ = socket.ask(message);
        }
    }
    let flags = ACK | (libc::NLM_F_CREATE | libc::NLM_F_EXCL) as u16;
    for message in wanted
        .into_iter()
        .flat_map(|subnet| messages(libc::RTM_NEWRULE, flags, subnet))
    {
        match socket.ask(message) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn messages(kind: u16, flags: u16, subnet: &Subnet) -> [Message; 2] {
    let (family, address) = match subnet.base() {
        IpAddr::V4(base) => (libc::AF_INET, base.octets().to_vec()),
        IpAddr::V6(base) => (libc::AF_INET6, base.octets().to_vec()),
    };
    let rule = |priority: u32, table, action| {
        // `struct fib_rule_hdr`
        let body = [
            family as u8,
            subnet.prefix(),
            0,
            0,
            table,
            0,
            0,
            action,
            0,
            0,
            0,
            0,
        ];
        Message::new(kind, flags, &body)
            .attribute(FRA_DST, &address)
            .attribute(FRA_PRIORITY, &priority.to_ne_bytes())
            // systemd-networkd removes rules of any other origin.
            .attribute(FRA_PROTOCOL, &[libc::RTPROT_KERNEL])
    };
    [
        rule(PRIORITY, libc::RT_TABLE_MAIN, FR_ACT_TO_TBL).attribute(FRA_IIFNAME, b"lo\0"),
        rule(PRIORITY + 1, 0, FR_ACT_BLACKHOLE).attribute(FRA_FWMASK, &u32::MAX.to_ne_bytes()),
    ]
}
