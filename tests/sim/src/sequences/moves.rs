//! Faults at the end of a move, which random sequences hit too rarely.

use super::commands::{COMMANDS, Operator};
use super::swarm::{Host, Swarm};
use crate::chance;
use crate::runtime::block_on;
use std::time::Duration;
use wsw_api::control::Write;

/// The target of a move is cut off at one of its steps, and removed before it returns.
#[test]
fn removed_target_of_a_move_takes_no_data_with_it() {
    let mut uninformed_homes = 0;
    for seed in 1..=100 {
        chance::begin(seed);
        let offence = block_on(async {
            let mut operator = Operator::new(Swarm::new(None));
            COMMANDS[0].2(&mut operator).unwrap();
            let (swarm, seconds) = (&mut operator.swarm, Duration::from_secs);
            swarm.wait(seconds(10)).await;
            let claim = swarm.store.volume_claims().next().cloned()?;
            let is_other = |host: &Host| host.node() != claim.node;
            let target = swarm.hosts.iter().position(is_other).unwrap();
            let (name, node, force) = (claim.name.clone(), swarm.hosts[target].node(), true);
            swarm
                .write(Write::MoveVolume { name, node, force })
                .unwrap();
            swarm.wait(chance::millis(0, 4_000)).await;
            swarm.cut(target, seconds(20));
            swarm.wait(seconds(10)).await;
            let claim = swarm.store.volume_claim(&claim.name).unwrap();
            let has_it = swarm.hosts[target].tasks.volumes.has(claim);
            uninformed_homes += usize::from(claim.node == node && !has_it);
            swarm.write(Write::RemoveNode { id: node, force }).unwrap();
            // `wait` would not wait for a removed node.
            tokio::time::advance(seconds(20)).await;
            swarm.wait(seconds(10)).await;
            swarm.hosts[target].tasks.advance(&swarm.checks);
            swarm.wait(seconds(10)).await;
            swarm.checks.offence()
        });
        assert_eq!(offence, None, "seed {seed}");
    }
    assert!(uninformed_homes > 0, "no cut came just before an arrival");
}
