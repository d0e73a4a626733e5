//! Tests of who gets a floating address.

use super::*;
use crate::fixture::{World, node_id, payload_spec};
use wsw_api::control::Write;
use wsw_api::payload::PayloadKind;

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 50));

fn say(world: &mut World, node: u64, standing: Standing) {
    world.set_node(node, |node| {
        Arc::make_mut(&mut node.description).floating = vec![(ADDRESS, standing)];
    });
}

/// Plans, and returns the number of the holder.
fn holder(world: &mut World) -> Option<u64> {
    world.lead();
    let own = world.store.holders().get(&ADDRESS)?;
    (1..=3).find(|number| node_id(*number) == own.node)
}

/// Node 2 has the address, node 3 could take it, and node 1 is in another subnet.
fn held(item: &str) -> World {
    let mut world = World::latest(3);
    let spec = Box::new(payload_spec(
        "wsw-gateway",
        &format!("addresses: [{item}]"),
        &[],
    ));
    let kind = PayloadKind::Config;
    world.write(Write::CreatePayload { kind, spec }).unwrap();
    assert_eq!(holder(&mut world), None);
    assert_eq!(
        reports(&world.store)[0].problem.as_ref().unwrap().0,
        Kind::NoHolder
    );
    say(&mut world, 2, Standing::Able);
    assert_eq!(holder(&mut world), Some(2));
    say(&mut world, 2, Standing::Holds);
    say(&mut world, 3, Standing::Able);
    world
}

#[test]
fn an_address_leaves_a_node_that_cannot_serve_it_and_does_not_return() {
    let troubles: [fn(&mut Node); 4] = [
        |node| node.status.state = NodeState::Down,
        |node| node.spec.availability = Availability::Drain,
        |node| Arc::make_mut(&mut node.description).floating[0].1 = Standing::Leaving,
        |node| {
            Arc::make_mut(&mut node.description).problems = vec![format!("{PROBLEM}port 80/tcp")]
        },
    ];
    for trouble in troubles {
        let mut world = held("192.0.2.50");
        assert_eq!(reports(&world.store)[0].problem, None);
        let well = Node::clone(world.store.node(&node_id(2)).unwrap());
        world.set_node(2, trouble);
        assert_eq!(holder(&mut world), Some(3));
        assert_eq!(
            assignments(&world.store)[&ADDRESS].previous,
            Some(node_id(2))
        );
        world.set_node(2, |node| *node = well);
        assert_eq!(holder(&mut world), Some(3));
    }
}

#[test]
fn the_last_node_keeps_an_address_also_when_it_is_drained() {
    let mut world = held("192.0.2.50");
    world.node_status(3, NodeState::Down);
    world.set_node(2, |node| node.spec.availability = Availability::Drain);
    assert_eq!(holder(&mut world), Some(2));
    world.node_status(2, NodeState::Down);
    assert_eq!(holder(&mut world), Some(2));
    let report = reports(&world.store).remove(0);
    assert!(report.node.is_none() && report.problem.is_some());
}

#[test]
fn a_holder_that_does_not_return_after_an_election_loses_the_address() {
    let mut world = held("192.0.2.50");
    world.node_status(2, NodeState::Unknown);
    assert_eq!(holder(&mut world), Some(2));
    world.now = world.agenda.next_wake().unwrap();
    assert_eq!(holder(&mut world), Some(3));
}

#[test]
fn an_address_that_a_stopped_daemon_has_left_is_probed_first() {
    let mut world = held("192.0.2.50");
    say(&mut world, 2, Standing::Leaving);
    world.node_status(2, NodeState::Down);
    assert_eq!(holder(&mut world), Some(3));
    assert_eq!(assignments(&world.store)[&ADDRESS].previous, None);
}

#[test]
fn a_routed_address_stays_where_it_is_through_two_changes_of_its_holder() {
    let mut world = held("{address: 192.0.2.50, job: move}");
    world.set_node(2, |node| node.spec.availability = Availability::Drain);
    assert_eq!(holder(&mut world), Some(3));
    say(&mut world, 3, Standing::Leaving);
    say(&mut world, 1, Standing::Able);
    assert_eq!(holder(&mut world), Some(1));
    let previous = assignments(&world.store)[&ADDRESS].previous;
    assert_eq!(previous, Some(node_id(2)));
}

#[test]
fn a_former_holder_keeps_a_routed_address_until_the_job_has_moved_it() {
    let mut world = held("{address: 192.0.2.50, job: move}");
    say(&mut world, 2, Standing::Leaving);
    assert_eq!(holder(&mut world), Some(3));
    for (node, is_due) in [(2, true), (3, false)] {
        let (address, node, failure) = (ADDRESS, node_id(node), None);
        let result = world.write(Write::EndAddressMove {
            address,
            node,
            failure,
        });
        assert_eq!(result.is_err(), is_due);
        assert_eq!(moves(&world.store).len(), usize::from(is_due));
        assert_eq!(
            assignments(&world.store)[&ADDRESS].previous.is_some(),
            is_due
        );
    }
}
