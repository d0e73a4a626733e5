//! Notices what other programs do to the node's firewall, from the kernel's nftables events.
//!
//! Owns: two threads in the caller's network namespace, which end after the [`Firewall`]. One restores
//! the own tables; the other deals with other firewalls, whose programs may be slow.

use super::Firewall;
use crate::kernel::netlink::{DUMP, HEADER, Message, Socket, attributes};
use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{RecvFlags, sockopt};
use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Table that each transaction of this daemon adds and deletes first.
pub(super) const SIGNATURE: &str = "writing";
/// Interval for iptables-legacy, which has no events.
const POLL_INTERVAL: Duration = Duration::from_millis(800);
/// Interval at which failures are retried, and in which the first use of iptables-legacy is noticed.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// Pause after a reaction: it limits the work beside a program that changes rules all the time.
const REACTION_DELAY: Duration = Duration::from_millis(100);
/// Longest wait for an event before the thread checks that the firewall still exists.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes of events that the kernel queues, and of one datagram.
const QUEUE: usize = 4 << 20;
const DATAGRAM: usize = 64 << 10;

const NFNLGRP_NFTABLES: u32 = 7;
const GETCHAIN: u16 = 0x0a04;
const NEWSETELEM: u16 = 0x0a0c;
const DELSETELEM: u16 = 0x0a0e;
/// Ends the events of a transaction.
const NEWGEN: u16 = 0x0a0f;
/// Attribute with the table's name, in the messages of all objects.
const TABLE: u16 = 1;
const CHAIN_HOOK: u16 = 4;
const HOOK_NUMBER: u16 = 1;
const FORWARD: u32 = 2;
/// Size of `struct nfgenmsg`.
const BODY: usize = 4;

pub(super) fn start(firewall: &Arc<Firewall>) -> io::Result<()> {
    let socket = Socket::open_netfilter()?;
    rustix::net::bind(
        &socket,
        &SocketAddrNetlink::new(0, 1 << (NFNLGRP_NFTABLES - 1)),
    )?;
    sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, Some(IDLE_TIMEOUT))?;
    let _ = sockopt::set_socket_recv_buffer_size_force(&socket, QUEUE);
    let (changed, changes) = sync_channel(1);
    let thread = || std::thread::Builder::new().name("firewall".into());
    let events = Events::new(firewall);
    let (first, second) = (Arc::downgrade(firewall), Arc::downgrade(firewall));
    thread().spawn(move || listen(&first, &socket, events, &changed))?;
    thread().spawn(move || check(&second, &changes))?;
    Ok(())
}

fn listen(
    firewall: &Weak<Firewall>,
    socket: &Socket,
    mut events: Events,
    changed: &SyncSender<()>,
) {
    let mut datagram = vec![0_u8; DATAGRAM];
    loop {
        let (mut flags, mut has_lost) = (RecvFlags::empty(), false);
        for _ in 0..QUEUE / HEADER {
            match rustix::net::recv(socket, datagram.as_mut_slice(), flags) {
                Ok((length, _)) => events.read(datagram.get(..length).unwrap_or_default()),
                Err(Errno::NOBUFS) => has_lost = true,
                Err(_) => break,
            }
            flags = RecvFlags::DONTWAIT;
        }
        let Some(firewall) = firewall.upgrade() else {
            return;
        };
        events.is_signed &= !has_lost;
        if std::mem::take(&mut events.own_changed) || (has_lost && !firewall.is_complete()) {
            firewall.restore();
        }
        if std::mem::take(&mut events.others_changed) || has_lost {
            let _ = changed.try_send(());
        }
        std::thread::sleep(REACTION_DELAY);
    }
}

fn check(firewall: &Weak<Firewall>, changes: &Receiver<()>) {
    let mut interval = POLL_INTERVAL;
    loop {
        let has_changed = changes.recv_timeout(interval).is_ok();
        let Some(firewall) = firewall.upgrade() else {
            return;
        };
        interval = if firewall.check(has_changed) {
            POLL_INTERVAL
        } else {
            RETRY_DELAY
        };
        std::thread::sleep(REACTION_DELAY);
    }
}

/// What other programs have changed, according to the events so far.
#[derive(Default)]
struct Events {
    prefix: String,
    signature: String,
    /// The current transaction is this daemon's.
    is_signed: bool,
    own_changed: bool,
    others_changed: bool,
}

impl Events {
    fn new(firewall: &Firewall) -> Self {
        Self {
            prefix: firewall.main_table(),
            signature: firewall.table(SIGNATURE),
            ..Self::default()
        }
    }

    fn read(&mut self, mut rest: &[u8]) {
        while let Some(&[a, b, c, d, e, f]) = rest.first_chunk() {
            let size = (u32::from_ne_bytes([a, b, c, d]) as usize).max(HEADER);
            let Some(message) = rest.get(..size) else {
                return;
            };
            let table = table(message).unwrap_or_default();
            match u16::from_ne_bytes([e, f]) {
                NEWGEN => self.is_signed = false,
                _ if self.is_signed || table == self.signature => self.is_signed = true,
                _ if table.starts_with(&self.prefix) => self.own_changed = true,
                // Block lists change all the time.
                NEWSETELEM | DELSETELEM => {}
                _ => self.others_changed |= !table.starts_with("wsw_"),
            }
            rest = rest.get(size.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

fn find(bytes: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(bytes).find_map(|(kind, value)| (kind == wanted).then_some(value))
}

fn table(message: &[u8]) -> Option<&str> {
    let name = find(message.get(HEADER + BODY..)?, TABLE)?;
    str::from_utf8(name.strip_suffix(&[0])?).ok()
}

/// Family and name of the tables with chains for IP packets; true for those that see forwarded ones.
pub(super) fn tables() -> io::Result<BTreeMap<(&'static str, String), bool>> {
    let mut tables = BTreeMap::new();
    Socket::open_netfilter()?.dump(Message::new(GETCHAIN, DUMP, &[0; BODY]), |message| {
        let family = match message.get(HEADER) {
            Some(1) => "inet",
            Some(2) => "ip",
            Some(7) => "bridge",
            Some(10) => "ip6",
            _ => return,
        };
        let hook = || {
            find(
                find(message.get(HEADER + BODY..)?, CHAIN_HOOK)?,
                HOOK_NUMBER,
            )
        };
        let name = table(message).unwrap_or_default().to_owned();
        *tables.entry((family, name)).or_insert(false) |=
            family != "bridge" && hook() == Some(&FORWARD.to_be_bytes()[..]);
    })?;
    Ok(tables)
}

#[cfg(test)]
mod tests {
    use super::super::{rules, run};
    use super::*;
    use crate::kernel::namespace;
    use wsw_test_support::corrupt::{Mutator, cases};
    use wsw_test_support::prerequisites::Prerequisite::{Program, Root};
    use wsw_test_support::require;

    fn event(kind: u16, table: &str) -> Vec<u8> {
        let name = format!("{table}\0");
        Message::new(kind, 0, &[0; BODY])
            .attribute(TABLE, name.as_bytes())
            .finish()
    }

    #[test]
    fn only_changes_by_other_programs_count() {
        let firewall = Firewall::new("ab", "/".as_ref());
        let changes = |datagram: &[u8]| {
            let mut events = Events::new(&firewall);
            events.read(datagram);
            (events.own_changed, events.others_changed)
        };
        let deleted = |table| event(0x0a02, table);
        let own = [
            deleted("wsw_ab_writing"),
            deleted("wsw_ab"),
            event(NEWGEN, ""),
        ]
        .concat();
        for (next, expected) in [
            (deleted("wsw_ab_ports"), (true, false)),
            (deleted("wsw_cd"), (false, false)),
            (deleted("filter"), (false, true)),
            (event(NEWSETELEM, "filter"), (false, false)),
        ] {
            assert_eq!(changes(&[own.clone(), next].concat()), expected);
        }
        let mut mutator = Mutator::new(1);
        for _ in cases(500) {
            changes(&mutator.mutant(&own));
        }
    }

    #[test]
    fn a_kept_table_returns_after_a_flush() {
        require!(Root, Program("nft"));
        let directory = tempfile::tempdir().unwrap();
        let firewall = Firewall::new("ab", directory.path());
        let node = directory.path().join("node");
        drop(namespace::make(&node).unwrap());
        let tested = namespace::enter(&node, move || {
            let table = firewall.table("ports");
            let script = rules::delete("ip", &table)
                + &format!("add table ip {table}\nadd chain ip {table} c\n");
            firewall.keep("ports", script).unwrap();
            run("nft", &["flush ruleset"], None).unwrap();
            let mut attempts = (0..600).inspect(|_| std::thread::sleep(REACTION_DELAY));
            assert!(attempts.any(|_| tables().unwrap().contains_key(&("ip", table.clone()))));
            firewall.close();
            tables()
        });
        namespace::remove(&node).unwrap();
        assert!(tested.unwrap().is_empty());
    }
}
