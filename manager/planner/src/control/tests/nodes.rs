//! Tests of nodes: adding, enrolling, demoting and removing them.

use super::refused;
use crate::fixture::{World, node_id};
use wsw_api::control::Write;
use wsw_api::error::Class;
use wsw_api::feature::FIRST_LEVEL;
use wsw_api::object::NodeState;
use wsw_api::spec::{Annotations, Availability, NodeRole, NodeSpec};

#[test]
fn nodes_are_guarded() {
    let mut world = World::new(2);
    world.set_node(1, |node| {
        node.spec.role = NodeRole::Manager;
        node.manager = Some(wsw_api::object::ManagerStatus {
            raft_id: 1,
            addr: "127.0.0.1:2377".into(),
        });
    });
    let worker = NodeSpec {
        annotations: Annotations::default(),
        role: NodeRole::Worker,
        availability: Availability::Active,
    };
    let version = |world: &World, number| world.store.node(&node_id(number)).unwrap().meta.version;
    let demote = Write::UpdateNode {
        id: node_id(1),
        version: version(&world, 1),
        spec: Box::new(worker.clone()),
    };
    let want = "rpc error: code = FailedPrecondition desc = attempting to demote the last manager of the swarm";
    assert_eq!(
        refused(&mut world, demote),
        (Class::InvalidArgument, want.into())
    );
    let want = format!(
        "rpc error: code = FailedPrecondition desc = node {} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal",
        node_id(1)
    );
    assert_eq!(
        refused(
            &mut world,
            Write::RemoveNode {
                id: node_id(1),
                force: true
            }
        ),
        (Class::InvalidArgument, want)
    );
    let want = format!(
        "rpc error: code = FailedPrecondition desc = node {} is not down and can't be removed",
        node_id(2)
    );
    assert_eq!(
        refused(
            &mut world,
            Write::RemoveNode {
                id: node_id(2),
                force: false
            }
        ),
        (Class::InvalidArgument, want)
    );
    assert_eq!(
        refused(
            &mut world,
            Write::RemoveNode {
                id: node_id(9),
                force: true
            }
        )
        .1,
        format!("node {} not found", node_id(9))
    );
    let stale = Write::UpdateNode {
        id: node_id(2),
        version: version(&world, 2) + 1,
        spec: Box::new(worker.clone()),
    };
    assert_eq!(
        refused(&mut world, stale).1,
        "rpc error: code = Unknown desc = update out of sequence"
    );
    let drain = NodeSpec {
        availability: Availability::Drain,
        ..worker
    };
    let drain = Write::UpdateNode {
        id: node_id(2),
        version: version(&world, 2),
        spec: Box::new(drain),
    };
    world.write(drain).unwrap();
    world.node_status(2, NodeState::Down);
    world
        .write(Write::RemoveNode {
            id: node_id(2),
            force: false,
        })
        .unwrap();
    assert!(world.store.node(&node_id(2)).is_none());
}

#[test]
fn demotion_keeps_a_quorum() {
    let mut world = World::new(3);
    let update = |world: &World, number, role| {
        let node = world.store.node(&node_id(number)).unwrap();
        Write::UpdateNode {
            id: node.id,
            version: node.meta.version,
            spec: Box::new(NodeSpec {
                role,
                ..node.spec.clone()
            }),
        }
    };
    let enroll = |number: u64, raft_id| Write::EnrollManager {
        id: node_id(number),
        raft_id,
        addr: format!("10.0.0.{number}:2377"),
    };
    assert!(
        refused(&mut world, enroll(1, 10))
            .1
            .ends_with("is not a manager")
    );
    for number in 1..=3 {
        let promote = update(&world, number, NodeRole::Manager);
        world.write(promote).unwrap();
        world.write(enroll(number, number * 10)).unwrap();
        let version = world.store.node(&node_id(number)).unwrap().meta.version;
        world.write(enroll(number, number * 10)).unwrap();
        assert_eq!(
            world.store.node(&node_id(number)).unwrap().meta.version,
            version,
            "a repeated write changes nothing"
        );
    }
    assert!(
        refused(&mut world, enroll(3, 20)).1.contains("Raft id 20"),
        "another's id"
    );
    let wrong = Write::EnrollManager {
        id: node_id(3),
        raft_id: 31,
        addr: "nowhere".into(),
    };
    assert!(refused(&mut world, wrong).1.contains("must be IP:PORT"));
    let heard = |ids: &[u64]| crate::membership::RaftMembers {
        own: 10,
        voters: [10, 20, 30].into(),
        heard: ids.iter().copied().collect(),
        ..crate::membership::RaftMembers::default()
    };
    let demote = update(&world, 2, NodeRole::Worker);
    assert!(crate::control::check_demotion(&world.store, &heard(&[10, 20, 30]), &demote).is_ok());
    let want = "rpc error: code = FailedPrecondition desc = can't remove member from the raft: this would result in a loss of quorum";
    assert_eq!(
        crate::control::check_demotion(&world.store, &heard(&[10, 20]), &demote)
            .unwrap_err()
            .message,
        want
    );
    // Managers that are demoted already do not count.
    let first = update(&world, 3, NodeRole::Worker);
    world.write(first).unwrap();
    assert_eq!(
        crate::control::check_demotion(
            &world.store,
            &heard(&[10, 30]),
            &update(&world, 1, NodeRole::Worker)
        )
        .unwrap_err()
        .message,
        want
    );
}

#[test]
fn a_node_is_added_once() {
    let mut world = World::new(1);
    let add = |role| Write::AddNode {
        id: node_id(7),
        role,
        availability: Availability::Pause,
        hostname: "h7".into(),
        addr: "[::1]:2377".into(),
        feature_level: FIRST_LEVEL,
    };
    for _ in 0..2 {
        world.write(add(NodeRole::Worker)).unwrap();
        let node = world.store.node(&node_id(7)).unwrap();
        assert_eq!(
            (
                node.status.state,
                node.status.addr.as_str(),
                node.spec.availability
            ),
            (NodeState::Unknown, "::1", Availability::Pause)
        );
        assert_eq!(world.store.node_count(), 2);
    }
    assert_eq!(
        refused(&mut world, add(NodeRole::Manager)).0,
        Class::Conflict
    );
    let long = Write::AddNode {
        id: node_id(8),
        role: NodeRole::Worker,
        availability: Availability::Active,
        hostname: "h".repeat(256),
        addr: String::new(),
        feature_level: FIRST_LEVEL,
    };
    assert_eq!(refused(&mut world, long).0, Class::InvalidArgument);
}
