//! Floating addresses: one node at a time has each, so that a name in DNS outlives any node.
//!
//! ```text
//! config ──► planner: Holder ──► table: Assignment ──► node: Lease ──► description: Standing ──► planner
//! ```
//! Invariant: any node can serve any request, so two holders cost a few connections, while none is an
//! outage. In doubt, a node keeps an address.

use crate::id::NodeId;
use crate::time::{MILLISECOND, Nanos, SECOND, Time};
use serde::{Deserialize, Serialize};

/// Floating addresses of a swarm.
pub const MAX_FLOATING: usize = 32;
/// Time between two probes or announcements that follow each other.
const STEP: Nanos = 250 * MILLISECOND;
/// Probes without an answer after which no other machine has the address.
const QUIET_PROBES: u32 = 3;
/// Announcements after a change: switches and clients may miss some.
const ANNOUNCEMENTS: u32 = 5;
/// Time between two probes: while another machine may have the address, and otherwise.
const DOUBTFUL_INTERVAL: Nanos = SECOND;
const CALM_INTERVAL: Nanos = 10 * SECOND;
/// Longest wait of a former holder for the announcement of its successor.
const OVERLAP: Nanos = SECOND;

/// The node that has an address, as the managers store it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    pub node: NodeId,
    /// The node from which it has taken over; none if that did not have the address.
    pub previous: Option<NodeId>,
    /// The job of the address has moved it to this node.
    pub is_moved: bool,
    /// Why it has not.
    pub failure: Option<String>,
}

/// What nodes know about an address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub holder: Option<NodeId>,
    /// For a routed address, only until its job has moved it.
    pub previous: Option<NodeId>,
    /// A job tells the network where it is; it needs neither a subnet nor announcements.
    pub is_routed: bool,
}

/// What a node reports about an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    Able,
    Holds,
    /// It is the holder, and the machine with this hardware address answers, too.
    Conflict {
        rival: String,
        holds: bool,
    },
    /// It has the address, and its daemon is about to stop.
    Leaving,
    /// With the reason.
    Unable(String),
}

impl Standing {
    pub const fn holds(&self) -> bool {
        matches!(
            self,
            Self::Holds | Self::Leaving | Self::Conflict { holds: true, .. }
        )
    }
}

/// What a node is to do with an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// Take it once no other machine answers for it.
    Take,
    /// Take it at once, from a node of the swarm.
    TakeOver,
    /// Keep it until the next holder is there.
    Leave,
}

impl Assignment {
    /// `before` is the assignment that the node knew until now.
    pub fn duty(&self, before: Option<&Self>, node: NodeId) -> Duty {
        let is_own = self.holder == Some(node);
        match before {
            _ if self.is_routed && (is_own || self.previous == Some(node)) => Duty::TakeOver,
            Some(before) if is_own && before.holder != self.holder && self.previous.is_some() => {
                Duty::TakeOver
            }
            _ if is_own => Duty::Take,
            _ => Duty::Leave,
        }
    }
}

/// Packet about the address from another machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heard {
    /// It asks whether the address is free.
    Probe,
    /// It has the address.
    Claim([u8; 6]),
}

/// Packets to send now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Packets {
    pub probe: bool,
    pub announcement: bool,
}

/// One node's hold on one address. Times are those of any monotonic clock.
///
/// A holder with a leader defends the address. One without gives it up to any machine that claims it, which
/// is probably its successor, and takes it again when nobody answers any more.
#[derive(Debug, Clone)]
pub struct Lease {
    holds: bool,
    /// End of the wait for the successor; none for the holder.
    leaves_at: Option<Time>,
    rival: Option<[u8; 6]>,
    /// Probes since the last claim.
    unanswered: u32,
    announcements: u32,
    probe_at: Time,
    announce_at: Time,
}

impl Lease {
    /// `holds` is true for an address that an earlier daemon has left.
    pub fn new(holds: bool) -> Self {
        Self {
            holds,
            leaves_at: (!holds).then_some(Time(0)),
            rival: None,
            unanswered: 0,
            announcements: 0,
            probe_at: Time(0),
            announce_at: Time(0),
        }
    }

    pub const fn holds(&self) -> bool {
        self.holds
    }

    pub const fn rival(&self) -> Option<[u8; 6]> {
        self.rival
    }

    /// True if it neither has nor wants the address.
    pub const fn is_idle(&self) -> bool {
        !self.holds && self.leaves_at.is_some()
    }

    pub fn assign(&mut self, duty: Duty, now: Time) {
        if duty == Duty::Leave {
            self.leaves_at.get_or_insert(now.after(OVERLAP));
            self.rival = None;
        } else if self.leaves_at.take().is_some() {
            (self.unanswered, self.probe_at) = (0, now);
            // The successor for a moment may have announced it.
            self.announcements = ANNOUNCEMENTS;
        }
        if duty == Duty::TakeOver && !self.holds {
            self.take();
            // Its predecessor answers until it has heard the announcement.
            self.probe_at = now.after(OVERLAP + STEP);
        }
    }

    /// The interface has lost its link or its subnet. When it is back, the address is probed again.
    pub fn lose_link(&mut self) {
        (self.holds, self.rival, self.unanswered) = (false, None, 0);
    }

    fn take(&mut self) {
        (self.holds, self.rival, self.announcements) = (true, None, ANNOUNCEMENTS);
    }

    pub fn hear(&mut self, heard: Heard, has_leader: bool, now: Time) {
        match heard {
            Heard::Claim(_) if self.leaves_at.is_some() => self.holds = false,
            Heard::Claim(rival) => {
                (self.rival, self.unanswered) = (Some(rival), 0);
                self.probe_at = now.after(DOUBTFUL_INTERVAL);
                self.holds &= has_leader;
                self.announcements = ANNOUNCEMENTS;
            }
            // A former holder is back, and clients may have learnt its hardware address.
            Heard::Probe => self.announcements = self.announcements.max(2),
        }
    }

    /// Returns the packets that are due.
    pub fn step(&mut self, has_leader: bool, now: Time) -> Packets {
        if let Some(at) = self.leaves_at {
            self.holds &= now < at;
            return Packets::default();
        }
        if !has_leader {
            self.probe_at = self.probe_at.min(now.after(DOUBTFUL_INTERVAL));
        }
        let mut probe = self.probe_at <= now;
        if probe {
            if self.unanswered >= QUIET_PROBES {
                self.rival = None;
                if !self.holds {
                    probe = false;
                    self.take();
                }
            }
            self.unanswered = self.unanswered.saturating_add(1);
            let is_settled = self.holds && self.rival.is_none();
            self.probe_at = now.after(match (is_settled, has_leader) {
                (false, _) => STEP,
                (true, false) => DOUBTFUL_INTERVAL,
                (true, true) => CALM_INTERVAL,
            });
            if is_settled && has_leader {
                self.announcements = self.announcements.max(1);
            }
        }
        let announcement = self.holds && self.announcements > 0 && self.announce_at <= now;
        if announcement {
            self.announcements -= 1;
            self.announce_at = now.after(STEP);
        }
        Packets {
            probe,
            announcement,
        }
    }

    /// Time of the next step.
    pub fn next(&self) -> Option<Time> {
        let announcement = (self.holds && self.announcements > 0).then_some(self.announce_at);
        match self.leaves_at {
            Some(at) => self.holds.then_some(at),
            None => announcement.into_iter().chain([self.probe_at]).min(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const TICK: Nanos = 50 * MILLISECOND;

    /// Two nodes on one link, whose kernels answer probes.
    struct Lan {
        nodes: [(Lease, bool); 2],
        is_cut: bool,
        now: Time,
    }

    impl Lan {
        /// The first node holds the address, and both have a leader.
        fn new() -> Self {
            let mut lan = Self {
                nodes: [(Lease::new(false), true), (Lease::new(false), true)],
                is_cut: false,
                now: Time(0),
            };
            lan.assign(0, Duty::Take);
            assert_eq!(lan.run(2 * SECOND), [true, false]);
            lan
        }

        fn assign(&mut self, node: usize, duty: Duty) {
            self.nodes[node].0.assign(duty, self.now);
        }

        fn hear(&mut self, node: usize, heard: Heard) {
            let (lease, has_leader) = &mut self.nodes[node];
            lease.hear(heard, *has_leader, self.now);
        }

        /// Returns who holds the address afterwards.
        fn run(&mut self, time: Nanos) -> [bool; 2] {
            for _ in 0..time / TICK {
                self.now = self.now.after(TICK);
                for (own, other) in [(0, 1), (1, 0)] {
                    let (lease, has_leader) = &mut self.nodes[own];
                    let packets = lease.step(*has_leader, self.now);
                    if packets.announcement && !self.is_cut {
                        self.hear(other, Heard::Claim([own as u8; 6]));
                    }
                    if packets.probe && !self.is_cut {
                        self.hear(other, Heard::Probe);
                        if self.nodes[other].0.holds() {
                            self.hear(own, Heard::Claim([other as u8; 6]));
                        }
                    }
                }
            }
            self.nodes.each_ref().map(|(lease, _)| lease.holds())
        }
    }

    #[test]
    fn an_address_in_use_is_not_taken_until_it_is_free() {
        let mut lan = Lan::new();
        lan.assign(1, Duty::Take);
        for _ in 0..100 {
            assert_eq!(lan.run(STEP), [true, false]);
        }
        assert_eq!(lan.nodes[1].0.rival(), Some([0; 6]));
        lan.assign(0, Duty::Leave);
        assert_eq!(lan.run(3 * SECOND), [false, true]);
        assert_eq!(lan.nodes[1].0.rival(), None);
    }

    #[test]
    fn a_former_holder_stays_until_it_hears_its_successor() {
        let mut lan = Lan::new();
        lan.assign(0, Duty::Leave);
        assert_eq!(lan.run(OVERLAP / 2), [true, false]);
        lan.assign(1, Duty::TakeOver);
        assert_eq!(lan.run(TICK), [false, true]);
    }

    #[test]
    fn a_holder_without_a_leader_keeps_the_address_until_another_has_it() {
        let mut lan = Lan::new();
        lan.nodes[0].1 = false;
        for _ in 0..100 {
            assert_eq!(lan.run(STEP), [true, false]);
        }
        lan.assign(1, Duty::TakeOver);
        assert_eq!(lan.run(TICK), [false, true]);
        assert_eq!(lan.run(60 * SECOND), [false, true]);
        lan.is_cut = true;
        assert_eq!(lan.run(2 * SECOND), [true, true]);
    }

    proptest! {
        #[test]
        fn one_holder_is_left_two_seconds_after_a_cable_is_back(
            ticks in 20..400_u64,
            has_leader in any::<bool>(),
        ) {
            let mut lan = Lan::new();
            (lan.is_cut, lan.nodes[0].1) = (true, false);
            lan.assign(1, Duty::TakeOver);
            lan.nodes[1].1 = has_leader;
            prop_assert_eq!(lan.run(ticks * TICK), [true, true]);
            lan.is_cut = false;
            let [old, new] = lan.run(2 * SECOND);
            prop_assert!(old != new && (new || !has_leader));
            for _ in 0..100 {
                prop_assert_eq!(lan.run(STEP), [old, new]);
            }
        }
    }
}
