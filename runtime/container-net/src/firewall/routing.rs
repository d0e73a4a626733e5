//! Routing rules that keep bridges isolated while the firewall rules are missing.
//!
//! ```text
//! 32700: to SUBNET iif lo lookup main     the node's own packets
//! 32701: to SUBNET fwmark 0 blackhole
//! ```
//! The table that filters packets also marks them. Without it nothing is forwarded to a container,
//! whether the daemon runs or not. Senders get no error, so they try again.

use super::Bridge;
use crate::kernel::netlink::{ACK, Message, Socket, encode, family};
use netlink_packet_route::route::RouteProtocol;
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use std::collections::BTreeSet;
use std::io;
use wsw_api::subnet::Subnet;

/// Shortly before the main table (32766), so that the host's own rules come first.
const PRIORITY: u32 = 32_700;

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
    let rule = |priority, table, action, condition| {
        let mut body = RuleMessage::default();
        body.header.family = family(subnet.base());
        body.header.dst_len = subnet.prefix();
        (body.header.table, body.header.action) = (table, action);
        body.attributes = vec![
            RuleAttribute::Destination(subnet.base()),
            RuleAttribute::Priority(priority),
            // systemd-networkd removes rules of any other origin.
            RuleAttribute::Protocol(RouteProtocol::Kernel),
            condition,
        ];
        Message::new(kind, flags, &encode(&body))
    };
    let own = RuleAttribute::Iifname("lo".into());
    let unmarked = RuleAttribute::FwMask(u32::MAX);
    [
        rule(PRIORITY, libc::RT_TABLE_MAIN, RuleAction::ToTable, own),
        rule(PRIORITY + 1, 0, RuleAction::Blackhole, unmarked),
    ]
}
