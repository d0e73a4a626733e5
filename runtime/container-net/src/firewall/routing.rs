//! Routing rules that keep bridges isolated while the firewall rules are missing.
//!
//! ```text
//! 32699: to SUBNET uidrange GUESTS prohibit   these two seal a bridge whose rules cannot be written
//! 32699: iif BRIDGE prohibit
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

const NEW: u16 = ACK | (libc::NLM_F_CREATE | libc::NLM_F_EXCL) as u16;

/// Adds the rules of the new bridges, and removes those that only the old ones had.
pub(super) fn replace(old: &[Bridge], new: &[&Bridge]) -> io::Result<()> {
    let socket = Socket::open()?;
    let wanted: BTreeSet<&Subnet> = new.iter().flat_map(|bridge| &bridge.subnets).collect();
    let old: BTreeSet<&Subnet> = old.iter().flat_map(|bridge| &bridge.subnets).collect();
    for subnet in old.difference(&wanted) {
        for message in messages(libc::RTM_DELRULE, ACK, subnet).into_iter().rev() {
            let _ = socket.ask(message);
        }
    }
    for subnet in wanted {
        add(&socket, messages(libc::RTM_NEWRULE, NEW, subnet))?;
    }
    Ok(())
}

/// Cuts a bridge off from everything but the node's own processes, of which guests are none. A subnet that
/// an earlier daemon process has guarded stays as it is.
pub(super) fn seal(bridge: &Bridge, guests: Option<u32>) -> io::Result<()> {
    let socket = Socket::open()?;
    for subnet in &bridge.subnets {
        if add(&socket, messages(libc::RTM_NEWRULE, NEW, subnet))? {
            let rules = seals(bridge, subnet, guests).into_iter();
            add(
                &socket,
                rules.map(|rule| Message::new(libc::RTM_NEWRULE, NEW, &rule)),
            )?;
        }
    }
    Ok(())
}

/// Removes what [`seal`] has added beyond the rules of [`replace`].
pub(super) fn unseal(bridges: &[Bridge], guests: Option<u32>) {
    let Ok(socket) = Socket::open() else { return };
    for bridge in bridges {
        let subnets = bridge.subnets.iter();
        for rule in subnets.flat_map(|subnet| seals(bridge, subnet, guests)) {
            // Most bridges were never sealed.
            let _ = socket.ask(Message::new(libc::RTM_DELRULE, ACK, &rule));
        }
    }
}

/// Returns true if any of the rules is new.
fn add(socket: &Socket, rules: impl IntoIterator<Item = Message>) -> io::Result<bool> {
    let mut is_new = false;
    for rule in rules {
        match socket.ask(rule) {
            Ok(()) => is_new = true,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Ok(is_new)
}

fn seals(bridge: &Bridge, subnet: &Subnet, guests: Option<u32>) -> Vec<Vec<u8>> {
    let prohibit =
        |to: &Subnet, condition| rule(to, PRIORITY - 1, 0, RuleAction::Prohibit, condition);
    let everywhere = Subnet::new(subnet.base(), 0);
    let outwards =
        everywhere.map(|to| prohibit(&to, RuleAttribute::Iifname(bridge.interface.clone())));
    let of_guests = guests.map(|user| {
        let users = RuleUidRange {
            start: user,
            end: user,
        };
        prohibit(subnet, RuleAttribute::UidRange(users))
    });
    outwards.into_iter().chain(of_guests).collect()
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
