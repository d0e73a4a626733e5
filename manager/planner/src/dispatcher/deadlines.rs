//! Deadlines after which a silent node is down.
//!
//! Owns: one deadline per node that is expected to send frames. If an evaluation is late because
//! the leader itself was stalled, all deadlines move.
//! Invariant: when many nodes are silent at once, the network or an overload is the likelier cause,
//! and replacing all their tasks would add to it. They become *suspects*: unknown first, then down one
//! after the other, and not while others of them return. A node that has been late repeatedly
//! is a suspect first, too, and so is any node while the managers are slow.

use super::Heartbeat;
use crate::delay::Delay;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use wsw_api::id::NodeId;
use wsw_api::object::NodeState;
use wsw_api::time::{MILLISECOND, Nanos, SECOND, Time};

/// Minimum number of silent nodes that has a common cause if it is more than a third of all.
const FEW: usize = 3;
/// Number of silent nodes that has a common cause in a swarm of any size.
const MANY: usize = 10;
/// Minimum interval between two suspects that go down: each requires replacements elsewhere.
const DOWN_INTERVAL: Nanos = 100 * MILLISECOND;
/// Longest time for which the return of others delays a suspect. A dead machine among nodes that keep
/// coming and going is replaced after it.
const MAX_DELAY: Nanos = 60 * SECOND;
/// Further wait for a node that has been late, in its own recent silences, and its limit.
const GRACE_SILENCES: u64 = 4;
const MAX_GRACE_PERIOD: Nanos = 30 * SECOND;

/// Reason for a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// The node has a session and sends nothing.
    Silent,
    /// The leader or the node is new; its session has not begun yet.
    NewLeader,
    /// It announced a restart.
    Restarting,
    /// Its daemon has not come back, but its machine answers knocks.
    Away,
    /// Its daemon has connected, and sends the hello once it has adopted its tasks.
    Adopting,
}

impl Reason {
    /// Message of the node's status; SwarmKit's where it has one.
    fn message(self) -> &'static str {
        match self {
            Self::Silent => "heartbeat failure",
            Self::NewLeader => "heartbeat failure for node in \"unknown\" state",
            Self::Restarting => "node did not come back from its restart",
            Self::Away => "its machine went silent while its daemon was stopped",
            Self::Adopting => "node connected, but did not begin its session",
        }
    }
}

/// New state of a node, with the message of its status.
pub(super) type Verdict = (NodeId, NodeState, &'static str);

/// Returns the time before which the deadlines of late nodes end.
fn late_before(now: Time, heartbeat: &Heartbeat) -> Time {
    now.after(heartbeat.timeout.saturating_sub(heartbeat.overdue))
}

/// All deadlines.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    by_node: BTreeMap<NodeId, (Time, Reason)>,
    /// Deadlines of all nodes but the suspects.
    queue: BTreeSet<(Time, NodeId)>,
    suspects: BTreeSet<(Time, NodeId)>,
    /// Earliest time at which another suspect goes down.
    next_down: Time,
    /// End of the wait for further suspects after one has returned.
    returning_until: Time,
    /// Times at which the last late nodes were heard again; at most [`MANY`].
    late_returns: VecDeque<Time>,
    /// Time of each node's last frame, and the silences after which it was late.
    silences: BTreeMap<NodeId, (Time, Delay)>,
    /// Further wait for all nodes, because the managers are slow.
    pub(super) slack: Nanos,
}

impl Deadlines {
    /// Renews the deadline of a node that has sent a frame.
    pub(super) fn heard(&mut self, node: NodeId, now: Time, heartbeat: &Heartbeat) {
        if let Some(&(at, Reason::Silent)) = self.by_node.get(&node)
            && (at < late_before(now, heartbeat) || self.suspects.contains(&(at, node)))
        {
            self.late_returns.push_front(now);
            self.late_returns.truncate(MANY);
        }
        let was_due = matches!(self.by_node.get(&node), Some((_, Reason::Silent)));
        let (last, delay) = self.silences.entry(node).or_insert((now, Delay::default()));
        let silence = now.since(std::mem::replace(last, now));
        if was_due && silence > heartbeat.overdue {
            delay.record(silence, now);
        }
        self.set(node, now.after(heartbeat.timeout), Reason::Silent);
    }

    pub(super) fn set(&mut self, node: NodeId, at: Time, why: Reason) {
        if let Some((old, _)) = self.by_node.insert(node, (at, why))
            && !self.queue.remove(&(old, node))
        {
            self.suspects.remove(&(old, node));
            self.returning_until = self.returning_until.max(at);
        }
        self.queue.insert((at, node));
    }

    pub(super) fn clear(&mut self, node: &NodeId) {
        self.silences.remove(node);
        if let Some((old, _)) = self.by_node.remove(node) {
            self.queue.remove(&(old, *node));
            self.suspects.remove(&(old, *node));
        }
    }

    /// Returns the reason for a node's deadline; none for a node that is down.
    pub(super) fn reason(&self, node: &NodeId) -> Option<Reason> {
        self.by_node.get(node).map(|(_, why)| *why)
    }

    /// Time of the next verdict.
    pub(super) fn first(&self) -> Option<Time> {
        let queued = self.queue.first().copied();
        let firsts = queued.into_iter().chain(self.first_suspect());
        firsts.map(|(at, _)| at).min()
    }

    /// Suspect that goes down next, and when.
    fn first_suspect(&self) -> Option<(Time, NodeId)> {
        let (at, node) = *self.suspects.first()?;
        let delayed = self.returning_until.clamp(at, at.after(MAX_DELAY));
        Some((delayed.max(self.next_down), node))
    }

    /// Returns the nodes whose deadline has passed, with their new state.
    pub(super) fn judge(&mut self, now: Time, heartbeat: &Heartbeat, nodes: usize) -> Vec<Verdict> {
        let Some(first) = self.first().filter(|first| *first <= now) else {
            return Vec::new();
        };
        let late = now.since(first);
        if late > heartbeat.overdue {
            self.postpone(late.saturating_add(heartbeat.period));
            return Vec::new();
        }
        let is_common = self.has_common_cause(now, heartbeat, nodes);
        let mut verdicts = Vec::new();
        while let Some(&(at, node)) = self.queue.first().filter(|(at, _)| *at <= now) {
            self.queue.remove(&(at, node));
            let until = now.after(self.grace(&node, now));
            verdicts.push(if is_common {
                let message = "silent together with many other nodes";
                self.suspect(node, until.after(heartbeat.timeout), message)
            } else if until > now {
                self.suspect(node, until, "silent while heartbeats are slow")
            } else {
                self.down(node)
            });
        }
        if let Some((_, node)) = self.first_suspect().filter(|(at, _)| *at <= now) {
            self.next_down = now.after(DOWN_INTERVAL);
            verdicts.push(self.down(node));
        }
        verdicts
    }

    /// True if many nodes are suspects, are late, or were late a moment ago. Nodes that one cause has
    /// silenced are neither due nor back at the same moment.
    fn has_common_cause(&self, now: Time, heartbeat: &Heartbeat, nodes: usize) -> bool {
        let soon = late_before(now, heartbeat);
        let late = self.queue.iter().take_while(|(at, _)| *at < soon);
        let returns = self.late_returns.iter();
        let back = returns.take_while(|at| now.since(**at) < heartbeat.overdue);
        let silent = self.suspects.len() + late.take(MANY).count() + back.count();
        silent >= MANY || (silent >= FEW && silent * 3 > nodes)
    }

    /// Time that a node gets beyond its deadline.
    fn grace(&self, node: &NodeId, now: Time) -> Nanos {
        let silence = self
            .silences
            .get(node)
            .map_or(0, |(_, delay)| delay.get(now));
        silence
            .saturating_mul(GRACE_SILENCES)
            .min(MAX_GRACE_PERIOD)
            .max(self.slack)
    }

    fn suspect(&mut self, node: NodeId, until: Time, message: &'static str) -> Verdict {
        if let Some((at, _)) = self.by_node.get_mut(&node) {
            *at = until;
            self.suspects.insert((until, node));
        }
        (node, NodeState::Unknown, message)
    }

    fn down(&mut self, node: NodeId) -> Verdict {
        let why = self.reason(&node);
        self.clear(&node);
        (node, NodeState::Down, why.map_or("", Reason::message))
    }

    fn postpone(&mut self, by: Nanos) {
        for queue in [&mut self.queue, &mut self.suspects] {
            let later = queue.iter().map(|(at, node)| (at.after(by), *node));
            *queue = later.collect();
        }
        let deadlines = self.by_node.values_mut().map(|(at, _)| at);
        for at in deadlines.chain([&mut self.next_down, &mut self.returning_until]) {
            *at = at.after(by);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::node_id;

    const NODES: u64 = 1_000;
    const START: Time = Time(100 * SECOND);

    /// Swarm whose nodes send a heartbeat twice a second, each at moments of its own.
    struct Swarm {
        deadlines: Deadlines,
        now: Time,
        down: Vec<(Time, NodeId)>,
    }

    impl Swarm {
        fn new() -> Self {
            let mut swarm = Self {
                deadlines: Deadlines::default(),
                now: START,
                down: Vec::new(),
            };
            swarm.run(SECOND, |_, _| false);
            swarm
        }

        /// Lets time pass. `is_silent` gets the number of a node and the time since the call.
        fn run(&mut self, duration: Nanos, is_silent: impl Fn(u64, Nanos) -> bool) {
            const STEP: Nanos = 10 * MILLISECOND;
            const STEPS_OF_HEARTBEAT: u64 = 50;
            let heartbeat = Heartbeat::default();
            for step in 0..duration / STEP {
                self.now = self.now.after(STEP);
                let turns = (0..NODES / STEPS_OF_HEARTBEAT)
                    .map(|round| round * STEPS_OF_HEARTBEAT + step % STEPS_OF_HEARTBEAT);
                for number in turns.filter(|number| !is_silent(*number, step * STEP)) {
                    self.deadlines.heard(node_id(number), self.now, &heartbeat);
                }
                let nodes = usize::try_from(NODES).unwrap();
                for (node, state, _) in self.deadlines.judge(self.now, &heartbeat, nodes) {
                    if state == NodeState::Down {
                        self.down.push((self.now, node));
                    }
                }
            }
        }
    }

    #[test]
    fn a_few_nodes_go_down_at_their_deadlines() {
        let mut swarm = Swarm::new();
        swarm.run(3 * SECOND, |number, _| number < 9);
        assert_eq!(swarm.down.len(), 9);
    }

    #[test]
    fn many_nodes_go_down_one_after_the_other() {
        let mut swarm = Swarm::new();
        swarm.run(5 * SECOND, |number, _| number < 100);
        assert_eq!(swarm.down, []);
        swarm.run(11 * SECOND, |number, _| number < 100);
        assert_eq!(swarm.down.len(), 100);
        let mut pairs = swarm.down.windows(2);
        assert!(pairs.all(|pair| pair[1].0.since(pair[0].0) >= DOWN_INTERVAL));
    }

    #[test]
    fn no_node_goes_down_while_others_return() {
        let mut swarm = Swarm::new();
        // All are cut off, and return between the fifth and the twenty-fifth second.
        swarm.run(30 * SECOND, |number, since| {
            since < 5 * SECOND + number * 20 * MILLISECOND
        });
        assert_eq!(swarm.down, []);
        // A single failure afterwards is found as fast as ever.
        swarm.run(3 * SECOND, |number, _| number == 7);
        assert_eq!(swarm.down.len(), 1);
    }

    #[test]
    fn the_last_node_of_a_stall_stays() {
        let mut swarm = Swarm::new();
        // 200 nodes stall. All are back before their deadlines, except for node 0.
        swarm.run(10 * SECOND, |number, since| {
            let stall = if number == 0 { 4_000 } else { 1_800 };
            number < 200 && since < stall * MILLISECOND
        });
        assert_eq!(swarm.down, []);
    }

    #[test]
    fn a_dead_node_among_flapping_ones_goes_down_at_last() {
        let mut swarm = Swarm::new();
        // Each of 200 nodes is heard for one second in five. Node 0 never is.
        let is_silent = |number: u64, since: Nanos| {
            number == 0 || (number <= 200 && !(since / SECOND + number).is_multiple_of(5))
        };
        swarm.run(MAX_DELAY, is_silent);
        assert_eq!(swarm.down, []);
        swarm.run(10 * SECOND, is_silent);
        let down: Vec<NodeId> = swarm.down.iter().map(|(_, node)| *node).collect();
        assert_eq!(down, [node_id(0)]);
    }

    #[test]
    fn a_node_that_was_late_gets_more_time_for_a_while() {
        let mut swarm = Swarm::new();
        for silence in [1, 1, 6] {
            swarm.run((silence + 1) * SECOND, |number, since| {
                number == 0 && since < silence * SECOND
            });
        }
        assert_eq!(swarm.down, []);
        swarm.run(3 * SECOND, |number, _| number == 7);
        assert_eq!(swarm.down.len(), 1, "other nodes get no more time");
        swarm.run(40 * SECOND, |_, _| false);
        swarm.run(3 * SECOND, |number, _| number == 0);
        assert_eq!(swarm.down.len(), 2);
    }

    #[test]
    fn slow_managers_wait_longer() {
        let mut swarm = Swarm::new();
        swarm.deadlines.slack = 5 * SECOND;
        swarm.run(7 * SECOND, |number, _| number == 0);
        assert_eq!(swarm.down, []);
        swarm.run(SECOND, |number, _| number == 0);
        assert_eq!(swarm.down.len(), 1);
    }
}
