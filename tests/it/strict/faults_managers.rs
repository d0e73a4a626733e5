//! Network partitions between managers: one side continues to work, and after the partition all
//! managers do without intervention. Clients write throughout, and no acknowledged write is lost.

use crate::harness::{Managers, Net, Recorder, Root, require, until};

/// Waits until a manager reports one of `those` as the leader, and returns it.
#[track_caller]
fn led_by(managers: &Managers, at: usize, those: &[usize]) -> usize {
    until(&format!("one of {those:?} to lead as {at} says"), || {
        let statuses = managers.statuses(at)?;
        let leads = |index: &&usize| {
            statuses
                .get(&managers.ids[**index])
                .is_some_and(|status| status == "Leader")
        };
        those
            .iter()
            .find(leads)
            .copied()
            .ok_or_else(|| format!("{statuses:?}"))
    })
}

/// Cuts all links except these.
fn leave(net: &Net, ways: &[(usize, usize)]) {
    for one in 0..net.hosts.len() {
        for other in one + 1..net.hosts.len() {
            if !ways.contains(&(one, other)) && !ways.contains(&(other, one)) {
                net.cut(one, other);
            }
        }
    }
}

#[test]
fn managers_survive_one_way_partitions() {
    require!(Root);
    let net = Net::of(3);
    let managers = Managers::on(&net, 3);
    managers.idle();
    let recorder = Recorder::start("idle", managers.sockets());
    // No message from the leader arrives, but it receives all others: another manager takes over.
    let leader = managers.leader(0);
    let others = managers.others(leader);
    others
        .iter()
        .for_each(|other| net.cut_from_to(leader, *other));
    led_by(&managers, others[0], &others);
    managers.wait_writes(others[1], "mute");
    net.heal();
    managers.wait_settled(leader, 3);
    // The leader receives no messages, but the others receive its own: another manager takes over.
    let leader = managers.leader(0);
    let others = managers.others(leader);
    others
        .iter()
        .for_each(|other| net.cut_from_to(*other, leader));
    led_by(&managers, others[0], &others);
    managers.wait_writes(others[1], "deaf");
    net.heal();
    managers.wait_settled(leader, 3);
    // One follower receives nothing from the leader, but its own messages arrive. It must not
    // disturb the others, and works through them or returns an error.
    let leader = managers.leader(0);
    let others = managers.others(leader);
    net.cut_from_to(leader, others[0]);
    managers.wait_writes(others[1], "half");
    managers.wait_writes(others[1], "again");
    net.heal();
    managers.wait_settled(others[0], 3);
    managers.wait_shows(others[0], "again");
    recorder.goes_on();
    assert!(recorder.check(&managers.nodes[0], "idle") > 0);
}

mod long {
    use super::*;

    #[test]
    fn a_disconnected_leader_is_replaced() {
        require!(Root);
        let net = Net::of(3);
        let managers = Managers::on(&net, 3);
        managers.idle();
        let recorder = Recorder::start("idle", managers.sockets());
        for round in 0..2 {
            let leader = managers.leader(round);
            let others = managers.others(leader);
            net.isolate(leader);
            let next = led_by(&managers, others[0], &others);
            managers.wait_writes(others[1], &format!("cut{round}"));
            let message = managers.nodes[leader]
                .wsw(&[
                    "node",
                    "update",
                    "--label-add",
                    "lost=yes",
                    &managers.ids[0],
                ])
                .failed();
            assert!(
                message.contains("does not have a leader") || message.contains("unknown"),
                "{message}"
            );
            assert!(
                managers.nodes[leader]
                    .wsw(&["node", "ls"])
                    .failed()
                    .contains("does not have a leader"),
                "an old state is not shown"
            );
            net.heal();
            managers.wait_settled(leader, 3);
            assert!(managers.shows(leader, &format!("cut{round}")));
            assert_eq!(
                managers.leader(leader),
                next,
                "it comes back without an election"
            );
        }
        recorder.goes_on();
        assert!(recorder.check(&managers.nodes[1], "idle") > 0);
    }

    #[test]
    fn five_managers_survive_partial_partitions() {
        require!(Root);
        let net = Net::of(5);
        let managers = Managers::on(&net, 5);
        managers.idle();
        let recorder = Recorder::start("idle", managers.sockets());
        // A minority that includes the leader is separated and returns.
        let leader = managers.leader(0);
        let others = managers.others(leader);
        net.part(&[leader, others[0]], &others[1..]);
        led_by(&managers, others[2], &others[1..]);
        managers.wait_writes(others[3], "minority");
        net.heal();
        managers.wait_settled(leader, 5);
        managers.wait_shows(others[0], "minority");
        // Regression test for openraft's issue 2080: the leader reaches only the bridge, whose majority
        // must not wait for the leader forever.
        let leader = managers.leader(0);
        let [bridge, one, other, _alone] = managers.others(leader)[..] else {
            panic!("there are five")
        };
        leave(
            &net,
            &[
                (leader, bridge),
                (bridge, one),
                (bridge, other),
                (one, other),
            ],
        );
        led_by(&managers, one, &[bridge, one, other]);
        for at in [bridge, one, other] {
            managers.wait_writes(at, &format!("b{at}"));
        }
        net.heal();
        managers.wait_settled(leader, 5);
        // Only the bridge reaches a majority.
        let leader = managers.leader(0);
        let others = managers.others(leader);
        let bridge = others[0];
        leave(&net, &(0..5).map(|at| (bridge, at)).collect::<Vec<_>>());
        led_by(&managers, bridge, &[bridge]);
        for (at, label) in [(bridge, "bridge"), (others[1], "far"), (leader, "old")] {
            managers.wait_writes(at, label);
        }
        net.heal();
        managers.wait_settled(leader, 5);
        recorder.goes_on();
        assert!(recorder.check(&managers.nodes[leader], "idle") > 0);
    }
}
