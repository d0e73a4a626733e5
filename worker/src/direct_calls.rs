//! Connections that a container has accepted, from the tables of its network namespace. The kernel forwards those of
//! other containers, so no process counts them.

use std::collections::BTreeSet;
use std::fs;

/// States in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";
const LISTEN: &str = "0A";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Calls {
    /// Since the container's start.
    pub accepted: u64,
    pub open: u64,
}

impl Calls {
    /// Returns none for a process that has exited. Blocking.
    pub fn of(pid: u32) -> Option<Self> {
        let read = |name: &str| fs::read_to_string(format!("/proc/{pid}/net/{name}")).ok();
        let sockets = read("tcp")? + &read("tcp6").unwrap_or_default();
        Some(Self {
            accepted: accepted(&read("snmp")?)?,
            open: open(&sockets),
        })
    }
}

fn accepted(counters: &str) -> Option<u64> {
    let mut lines = counters.lines().filter(|it| it.starts_with("Tcp:"));
    let mut columns = lines.next()?.split(' ').zip(lines.next()?.split(' '));
    columns.find(|it| it.0 == "PassiveOpens")?.1.parse().ok()
}

/// Counts the connections from other addresses to ports on which the container listens.
fn open(sockets: &str) -> u64 {
    let rows = sockets.lines().filter_map(|line| {
        let mut columns = line.split_whitespace().skip(1);
        let (own, peer) = (
            columns.next()?.split_once(':')?,
            columns.next()?.split_once(':')?,
        );
        Some((columns.next()?, own.1, own.0 != peer.0))
    });
    let ports = BTreeSet::from_iter(rows.clone().filter(|it| it.0 == LISTEN).map(|it| it.1));
    let calls = rows.filter(|(state, port, is_foreign)| {
        *state == ESTABLISHED && *is_foreign && ports.contains(port)
    });
    calls.count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connections_of_callers_count() {
        let sockets = "  sl  local_address rem_address   st
   0: 00000000:0050 00000000:0000 0A
   1: 0300000A:0050 0400000A:9C40 01
   2: 0300000A:0050 0400000A:9C41 06
   3: 0100007F:0050 0100007F:9C42 01
   4: 0300000A:9C43 0500000A:1538 01";
        assert_eq!(open(sockets), 1);
        assert_eq!(
            accepted("Ip: A\nIp: 1\nTcp: ActiveOpens PassiveOpens\nTcp: 3 7\n"),
            Some(7)
        );
        assert!(Calls::of(std::process::id()).is_some());
    }
}
