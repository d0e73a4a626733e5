//! Scenarios from the state to the messages, in virtual time.

use super::{Alerter, Clock, Message, Refusal, Status};
use crate::fixture::{World, spec};
use crate::problems::{Facts, Problems};
use proptest::prelude::*;
use std::sync::Arc;
use wsw_api::alert::settings::Settings;
use wsw_api::control::Write;
use wsw_api::object::NodeState::{Down, Ready};
use wsw_api::time::{DAY, HOUR, MINUTE, Nanos, SECOND, Time};

/// A leader with the receiver `chat`.
struct Leader {
    world: World,
    alerter: Alerter,
    settings: Settings,
    /// Between two looks.
    step: Nanos,
    /// By which the wall clock is ahead.
    jump: i64,
    answer: Result<(), Refusal>,
    /// Attempts, with their times.
    sent: Vec<(Time, Message)>,
    beats: usize,
}

impl Leader {
    /// Of nodes that run a task each.
    fn of(nodes: u64) -> Self {
        let mut world = World::latest(nodes);
        world.create(spec("web", nodes));
        world.settle();
        let (monotonic, wall) = (world.now, world.now);
        let config =
            "heartbeat:\n  secret: b\nreceivers:\n  chat:\n    format: slack\n    secret: a\n";
        let mut leader = Self {
            alerter: Alerter::new(Default::default(), Clock { monotonic, wall }),
            world,
            settings: Settings::parse(config.as_bytes()).unwrap(),
            step: 5 * SECOND,
            jump: 0,
            answer: Ok(()),
            sent: Vec::new(),
            beats: 0,
        };
        assert_eq!(leader.pass(0), []);
        leader
    }

    fn clock(&self) -> Clock {
        Clock {
            monotonic: self.world.now,
            wall: Time(self.world.now.0.saturating_add_signed(self.jump)),
        }
    }

    fn elect(&mut self) {
        self.alerter = Alerter::new(self.world.store.alerts().clone(), self.clock());
    }

    fn look(&mut self) {
        self.world.settle();
        let (view, clock) = (self.world.store.clone(), self.clock());
        let facts = Facts {
            now: clock.wall,
            has_leader: true,
            unreachable: Default::default(),
            failing: Some(self.alerter.failing()),
            read_certificate: |_| None,
        };
        (self.alerter).observe(&view, &Problems::of(&view, &facts), clock);
        for message in self.alerter.due(&view, &self.settings, clock) {
            self.alerter.answered(&message, self.answer.clone(), clock);
            self.sent.push((clock.monotonic, message));
        }
        if let Some(beat) = self.alerter.heartbeat(&self.settings, clock) {
            self.alerter.answered(&beat, Ok(()), clock);
            self.beats += 1;
        }
        let rows = self.alerter.unstored(&view);
        if !rows.is_empty() {
            self.world.write(Write::SetAlerts(rows)).unwrap();
        }
    }

    /// Returns the messages of this period.
    fn pass(&mut self, period: Nanos) -> Vec<Status> {
        let (known, end) = (self.sent.len(), self.world.now.after(period));
        self.look();
        while self.world.now < end {
            self.world.now = self.world.now.after(self.step);
            self.look();
        }
        self.sent[known..].iter().map(|it| it.1.status()).collect()
    }

    fn last(&self) -> String {
        self.sent.last().unwrap().1.text()
    }
}

#[test]
fn healthy_swarm_has_heartbeats_and_no_writes() {
    let mut leader = Leader::of(2);
    let index = leader.world.store.index();
    assert_eq!(leader.pass(HOUR), []);
    assert_eq!((leader.world.store.index(), leader.beats), (index, 61));
}

#[test]
fn message_follows_the_delay_within_35_seconds_and_is_repeated_daily() {
    let mut leader = Leader::of(2);
    leader.world.node_status(2, Down);
    assert_eq!(leader.pass(2 * MINUTE), []);
    assert_eq!(leader.pass(35 * SECOND), [Status::Open]);
    assert!(leader.last().contains("wsw node rm n2"));
    leader.step = MINUTE;
    assert_eq!(leader.pass(DAY - HOUR), []);
    leader.elect();
    assert_eq!(leader.pass(2 * HOUR), [Status::Open]);
    leader.world.node_status(2, Ready);
    assert_eq!(leader.pass(10 * MINUTE), [Status::Resolved]);
    assert!(leader.world.store.alerts().is_empty());
}

#[test]
fn each_failover_is_a_message() {
    use wsw_api::volume::{ClaimState, Promotion, VolumeClaim};
    let mut leader = Leader::of(2);
    let [from, home] = [1, 2].map(crate::fixture::node_id);
    let id = wsw_api::id::VolumeId::from_bytes([1; 16]);
    for epoch in 1..=2 {
        let mut claim = VolumeClaim::new("data".into(), id, home, ClaimState::Unconfirmed);
        let at = leader.world.now;
        claim.moved_from = Some(from);
        claim.replication.promotion = Some(Promotion {
            from,
            epoch,
            at,
            snapshot: Some(at),
        });
        let change = wsw_api::entry::Change::PutVolumeClaim(Arc::new(claim));
        leader.world.apply(vec![change]);
        assert_eq!(leader.pass(10 * MINUTE), [Status::Open]);
        assert!(leader.last().contains(&at.utc()));
    }
}

#[test]
fn failure_of_300_of_1000_nodes_is_one_message() {
    let mut leader = Leader::of(1_000);
    leader.step = 30 * SECOND;
    for (state, status) in [(Down, Status::Open), (Ready, Status::Resolved)] {
        for group in 0..3 {
            (1..=100).for_each(|node| leader.world.node_status(group * 100 + node, state));
            assert_eq!(leader.pass(30 * SECOND), []);
        }
        assert_eq!(leader.pass(10 * MINUTE), [status]);
        assert_eq!(leader.sent.last().unwrap().1.alerts.len(), 1);
    }
    assert!(leader.sent[0].1.text().contains("300 of 1000"));
}

#[test]
fn node_that_comes_and_goes_is_one_alert() {
    let (mut leader, mut all) = (Leader::of(2), Vec::new());
    for state in [Down, Ready].repeat(30) {
        leader.world.node_status(2, state);
        all.extend(leader.pass(MINUTE));
    }
    assert_eq!(all, [Status::Open]);
    assert_eq!(leader.pass(10 * MINUTE), [Status::Resolved]);
}

#[test]
fn jump_of_the_clock_does_not_change_a_delay() {
    for jump in [HOUR as i64, -(10 * MINUTE as i64)] {
        let mut leader = Leader::of(2);
        leader.world.node_status(2, Down);
        assert_eq!(leader.pass(30 * SECOND), []);
        leader.jump = jump;
        assert_eq!(leader.pass(90 * SECOND), []);
        assert_eq!(leader.pass(35 * SECOND), [Status::Open]);
    }
}

#[test]
fn failed_deliveries_are_repeated_and_end_the_heartbeat() {
    let mut leader = Leader::of(2);
    leader.answer = Err(Refusal {
        reason: "status 429".into(),
        retry_after: Some(MINUTE),
    });
    leader.world.node_status(2, Down);
    leader.pass(10 * MINUTE);
    let beats = leader.beats;
    leader.pass(HOUR);
    assert_eq!(leader.beats, beats);
    for pair in leader.sent.windows(2) {
        assert!((MINUTE..=15 * MINUTE).contains(&pair[1].0.since(pair[0].0)));
        assert_eq!(pair[0].1.id(), pair[1].1.id());
    }
    leader.answer = Ok(());
    assert_eq!(leader.pass(20 * MINUTE), [Status::Open]);
    assert!(leader.beats > beats);
}

#[test]
fn many_problems_in_a_row_are_ten_messages_and_a_summary() {
    let mut leader = Leader::of(1);
    for number in 0..30 {
        let mut own = spec(&format!("s{number}"), 1);
        own.task.placement.constraints = vec!["node.labels.a == b".into()];
        leader.world.create(own);
        leader.pass(40 * SECOND);
    }
    leader.pass(15 * MINUTE);
    let mut spans = leader.sent.windows(11).map(|it| it[10].0.since(it[0].0));
    assert!(leader.sent.len() > 10 && spans.all(|it| it >= 10 * MINUTE));
    let told = leader.sent.iter().map(|it| it.1.alerts.len());
    assert_eq!(told.sum::<usize>(), 30);
}

#[test]
fn mute_holds_a_message_back_until_it_ends() {
    let mut leader = Leader::of(2);
    let (name, period) = ("n2".into(), HOUR);
    (leader.world.write(Write::MuteAlerts { name, period })).unwrap();
    leader.world.node_status(2, Down);
    assert_eq!(leader.pass(HOUR), []);
    assert_eq!(leader.pass(MINUTE), [Status::Open]);
}

#[test]
fn name_that_a_node_chooses_is_no_part_of_a_command() {
    let mut leader = Leader::of(2);
    leader.world.set_node(2, |node| {
        Arc::make_mut(&mut node.description).hostname = "@channel; reboot\n".into();
    });
    leader.world.node_status(2, Down);
    assert_eq!(leader.pass(5 * MINUTE), [Status::Open]);
    assert!(!leader.last().contains("channel"), "{}", leader.last());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    /// Each event is a node that fails or returns, or an election, and the time until the next one.
    #[test]
    fn receiver_ends_up_knowing_the_lasting_problems(
        events in prop::collection::vec((0..=3_u64, any::<bool>(), 0..8_u64), 1..8),
    ) {
        let mut leader = Leader::of(4);
        leader.step = MINUTE;
        for (node, is_up, minutes) in events {
            match node {
                0 => leader.elect(),
                _ => leader.world.node_status(node, if is_up { Ready } else { Down }),
            }
            leader.pass(minutes * MINUTE);
        }
        leader.pass(12 * MINUTE);
        for node in leader.world.store.nodes() {
            let told = leader.sent.iter().flat_map(|it| &it.1.alerts);
            let last = told.rev().find(|it| it.name == node.description.hostname);
            prop_assert_eq!(last.is_some_and(|it| it.ended.is_none()), node.status.state == Down);
        }
    }
}
