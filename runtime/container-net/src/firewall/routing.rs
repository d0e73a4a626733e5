//! Routing rules that keep bridges isolated while the firewall rules are missing.
//!
//! ```text
//! 32699: to SUBNET uidrange GUESTS prohibit   only while the rules cannot be written
//! 32700: to SUBNET iif lo lookup main     the node's own packets
//! 32701: to SUBNET fwmark 0 blackhole
//! ```
//! The table that filters packets also marks them. Without it nothing is forwarded to a container,
//! whether the daemon runs or not. Senders get no error, so they try again.

use super::Bridge;
use crate::kernel::netlink::{ACK, Message, Socket, encode, family};
use netlink_packet_route::route::RouteProtocol;
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RuleUidRange};
use std::collections::BTreeSet;
use std::io;
use wsw_api::subnet::Subnet;

/// Shortly before the main table (32766), so that the host's own rules come first.
const PRIORITY: u32 = 32_700;

/// Adds the rules of the new bridges, and removes those that only the old ones had.
pub(super) fn replace(old: &[Bridge], new: &[&Bridge]) -> io::Result<()> {
    change(old, new, |kind, flags, subnet| {
        messages(kind, flags, subnet).into()
    })
}

/// Keeps the user of guests from connecting to the new bridges, and no longer to the old ones.
pub(super) fn exclude(guests: Option<u32>, old: &[Bridge], new: &[Bridge]) -> io::Result<()> {
    let Some(user) = guests else { return Ok(()) };
    change(old, &Vec::from_iter(new), |kind, flags, subnet| {
        let condition = RuleAttribute::UidRange(RuleUidRange {
            start: user,
            end: user,
        });
        let rule = rule(subnet, PRIORITY - 1, 0, RuleAction::Prohibit, condition);
        vec![Message::new(kind, flags, &rule)]
    })
}

fn change(
    old: &[Bridge],
    new: &[&Bridge],
    messages: impl Fn(u16, u16, &Subnet) -> Vec<Message>,
) -> io::Result<()> {
    let socket = Socket::open()?;
    let wanted: BTreeSet<&Subnet> = new.iter().flat_map(|bridge| &bridge.subnets).collect();
    let old: BTreeSet<&Subnet> = old.iter().flat_map(|bridge| &bridge.subnets).collect();
    for subnet in old.difference(&wanted) {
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
    let own = RuleAttribute::Iifname("lo".into());
    let unmarked = RuleAttribute::FwMask(u32::MAX);
    let rules = [
        rule(
            subnet,
            PRIORITY,
            libc::RT_TABLE_MAIN,
            RuleAction::ToTable,
            own,
        ),
        rule(subnet, PRIORITY + 1, 0, RuleAction::Blackhole, unmarked),
    ];
    rules.map(|rule| Message::new(kind, flags, &rule))
}

fn rule(
    subnet: &Subnet,
    priority: u32,
    table: u8,
    action: RuleAction,
    condition: RuleAttribute,
) -> Vec<u8> {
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
    encode(&body)
}
