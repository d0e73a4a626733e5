//! Decisions about the path to one other node: where its packets go, and when it is probed.
//!
//! Invariants: a direct address is used only while its pongs arrive. A path that carries nothing costs
//! no traffic.
//! Never: reads a clock or does I/O.

use crate::port::Remote;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Interval of pings on a path in use.
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which a pong confirms an address: two pings may be lost, and the leader still takes over
/// before a silent QUIC connection ends.
const TRUST_PERIOD: Duration = Duration::from_millis(1_250);
/// Time after its last packet until a path is idle.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// Interval of calls while there is no direct address. Each also shows the leader this node's current
/// address.
const CALL_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a direct address after which a path is reported as relayed.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// Remembered sources of the other node's pings: one for each of its networks, and earlier ones.
const MAX_SOURCES: usize = 4;

/// How a node is reached if not at its advertised address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// At the address of its router.
    Direct,
    /// Through the leader.
    Relayed,
}

/// What a path sends now.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Due {
    pub pings: Vec<Remote>,
    /// Asks the other node, through the leader, for its token and for pings.
    pub call: bool,
}

/// A time of use without a direct address.
#[derive(Debug)]
struct Search {
    since: Instant,
    next_call: Instant,
    /// The other node has answered through the leader.
    is_answered: bool,
}

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Path {
    pub advertised: SocketAddr,
    /// Address from which the leader gets the other node's packets.
    observed: Option<SocketAddr>,
    sources: VecDeque<Remote>,
    /// Address of the last pong that counted, and its arrival.
    confirmed: Option<(Remote, Instant)>,
    used: Option<Instant>,
    next_ping: Instant,
    search: Option<Search>,
    reach: Option<Reach>,
}

impl Path {
    pub(super) fn new(advertised: SocketAddr, now: Instant) -> Self {
        Self {
            advertised,
            observed: None,
            sources: VecDeque::new(),
            confirmed: None,
            used: None,
            next_ping: now,
            search: None,
            reach: None,
        }
    }

    pub(super) fn reach(&self) -> Option<Reach> {
        self.reach
    }

    /// Address for packets; none if they go through the leader.
    pub(super) fn direct(&self, now: Instant) -> Option<Remote> {
        let (remote, at) = self.confirmed?;
        (now < at + TRUST_PERIOD).then_some(remote)
    }

    /// Address that has worked last, for the time without a leader.
    pub(super) fn last_direct(&self) -> Option<Remote> {
        self.confirmed.map(|(remote, _)| remote)
    }

    /// True if the other node has sent an authentic ping from this address.
    pub(super) fn is_source(&self, addr: SocketAddr) -> bool {
        self.sources.iter().any(|source| source.addr == addr)
    }

    fn is_in_use(&self, now: Instant) -> bool {
        self.used.is_some_and(|used| now < used + IDLE_AFTER)
    }

    /// Notes a packet in either direction. Returns true if the path was idle.
    pub(super) fn on_data(&mut self, now: Instant) -> bool {
        let was_idle = !self.is_in_use(now);
        if was_idle {
            (self.search, self.next_ping) = (None, now);
        }
        self.used = Some(now);
        was_idle
    }

    /// Notes a call of the other node, or its answer to one. Returns the addresses to ping: both nodes
    /// do that at about the same time, which opens both routers.
    pub(super) fn on_offer(&mut self, observed: SocketAddr) -> Vec<Remote> {
        self.observed = Some(observed);
        if let Some(search) = &mut self.search {
            search.is_answered = true;
        }
        self.candidates()
    }

    /// Notes an authentic ping. Returns true if its source is new, and so worth a ping in return.
    pub(super) fn on_ping(&mut self, source: Remote) -> bool {
        let is_new = !self.is_source(source.addr);
        self.sources.retain(|known| known.addr != source.addr);
        self.sources.push_front(source);
        self.sources.truncate(MAX_SOURCES);
        is_new
    }

    /// Notes an authentic pong. The first address that answers stays as long as it does.
    pub(super) fn on_pong(&mut self, source: Remote, now: Instant) {
        if (self.direct(now)).is_none_or(|direct| direct.addr == source.addr) {
            self.confirmed = Some((source, now));
            self.search = None;
            self.reach = (source.addr != self.advertised).then_some(Reach::Direct);
        }
    }

    fn candidates(&self) -> Vec<Remote> {
        let mut all = Vec::from(self.sources.clone());
        let named = [Some(self.advertised), self.observed].into_iter().flatten();
        for remote in
            (self.last_direct().into_iter()).chain(named.map(|addr| Remote::new(addr, None)))
        {
            if all.iter().all(|known| known.addr != remote.addr) {
                all.push(remote);
            }
        }
        all
    }

    /// Time of the next call of [`Self::due`]; none while the path is idle.
    pub(super) fn next(&self, now: Instant) -> Option<Instant> {
        let distrust = self.confirmed.map(|(_, at)| at + TRUST_PERIOD);
        let distrust = distrust.filter(|at| *at > now).unwrap_or(self.next_ping);
        self.is_in_use(now).then(|| self.next_ping.min(distrust))
    }

    pub(super) fn due(&mut self, now: Instant) -> Due {
        let mut due = Due::default();
        if !self.is_in_use(now) {
            return due;
        }
        let direct = self.direct(now);
        if direct.is_none() {
            let search = self.search.get_or_insert(Search {
                since: now,
                next_call: now,
                is_answered: false,
            });
            due.call = search.next_call <= now;
            if due.call {
                search.next_call = now + CALL_INTERVAL;
            }
            if search.is_answered && search.since + REPORT_AFTER <= now {
                self.reach = Some(Reach::Relayed);
            }
        }
        if self.next_ping <= now {
            self.next_ping = now + PING_INTERVAL;
            due.pings = direct.map_or_else(|| self.candidates(), |direct| vec![direct]);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(host: u8) -> Remote {
        Remote::new(([192, 0, 2, host], 2377).into(), None)
    }

    /// A path that is in use since the start, advertised as host 1 and observed as host 2.
    fn called() -> (Path, impl Fn(u64) -> Instant) {
        let start = Instant::now();
        let mut path = Path::new(remote(1).addr, start);
        assert!(path.on_data(start) && path.due(start).call);
        assert_eq!(path.on_offer(remote(2).addr), [remote(1), remote(2)]);
        (path, move |ms| start + Duration::from_millis(ms))
    }

    #[test]
    fn address_is_used_while_its_pongs_arrive() {
        let (mut path, at) = called();
        assert_eq!(path.direct(at(1)), None);
        path.on_pong(remote(2), at(10));
        path.on_pong(remote(3), at(20));
        assert_eq!(path.reach(), Some(Reach::Direct));
        let due = path.due(at(1_000));
        assert_eq!((due.pings, due.call), (vec![remote(2)], false));

        assert_eq!(path.next(at(1_000)), Some(at(1_260)));
        assert_eq!(path.direct(at(1_260)), None);
        assert!(path.due(at(1_260)).call);
        path.on_pong(remote(3), at(1_300));
        assert_eq!(path.direct(at(1_300)), Some(remote(3)));
    }

    #[test]
    fn idle_path_sends_nothing() {
        let (mut path, at) = called();
        assert_eq!(
            (path.due(at(5_000)), path.next(at(5_000))),
            Default::default()
        );
        assert!(path.on_data(at(60_000)) && !path.on_data(at(60_001)));
        assert!(path.due(at(60_001)).call);
        assert_eq!(path.reach(), None, "the time without use does not count");
    }

    #[test]
    fn only_a_node_that_answers_is_relayed() {
        let (mut path, at) = called();
        path.due(at(2_999));
        assert_eq!(path.reach(), None);
        path.due(at(3_000));
        assert_eq!(path.reach(), Some(Reach::Relayed));
        path.on_pong(remote(1), at(3_100));
        for ms in (3_500..20_000).step_by(500) {
            path.on_data(at(ms));
            path.due(at(ms));
        }
        assert_eq!(path.reach(), None);
    }

    #[test]
    fn sources_of_pings_are_probed_and_limited() {
        let (mut path, at) = called();
        assert!(path.on_ping(remote(9)) && !path.on_ping(remote(9)));
        assert_eq!(path.due(at(500)).pings, [9, 1, 2].map(remote));
        (10..14).for_each(|host| assert!(path.on_ping(remote(host))));
        assert!(!path.is_source(remote(9).addr) && path.is_source(remote(10).addr));
    }
}
