//! Tests of the addresses that workers get in a swarm of several groups.

use super::super::peers::MAX_GROUP;
use super::networks::{network, service, tasks};
use super::*;
use wsw_api::session::PeerNode;
use wsw_api::spec::NodeRole;
use wsw_api::volume::{ClaimState, VolumeClaim};

const NODES: u64 = 3 * MAX_GROUP as u64;
/// The manager is in the first group, these workers in the second and third.
const MANAGER: u64 = 1;
const ONE: u64 = NODES / 2;
const OTHER: u64 = NODES;

/// A swarm, and the rows that its workers have.
struct Swarm {
    desk: Desk,
    known: BTreeMap<u64, BTreeMap<NodeId, PeerNode>>,
}

impl Swarm {
    fn new(nodes: u64) -> Self {
        let mut desk = Desk {
            world: World::latest(nodes),
            ..Desk::new(0)
        };
        for number in 1..=nodes {
            desk.world.set_node(number, |node| {
                let addr = format!("10.0.{}.{}:2377", number / 256, number % 256);
                Arc::make_mut(&mut node.description).addr = addr;
                if number == MANAGER {
                    node.spec.role = NodeRole::Manager;
                    let addr = node.description.addr.clone();
                    node.manager = Some(wsw_api::object::ManagerStatus { raft_id: 1, addr });
                } else {
                    (node.spec.role, node.manager) = (NodeRole::Worker, None);
                }
            });
        }
        let store = desk.world.store.clone();
        desk.sessions.lead(&store, desk.world.now);
        let known = BTreeMap::new();
        Self { desk, known }
    }

    /// Sends a node what is pending for it, and returns its rows.
    fn known_to(&mut self, number: u64) -> &BTreeMap<NodeId, PeerNode> {
        let desk = &mut self.desk;
        if desk.sessions.session(&node_id(number)).is_none() {
            desk.hello(number);
        }
        desk.world.now = desk.world.now.after(SECOND);
        let known = self.known.entry(number).or_default();
        let pending = desk.sessions.pending(desk.world.now);
        let frames = pending
            .contains(&node_id(number))
            .then(|| desk.frames(number));
        for frame in frames.into_iter().flatten() {
            known.extend(frame.peers.into_iter().map(|row| (row.node, row)));
            known.retain(|node, _| !frame.removed_peers.contains(node));
        }
        known
    }

    fn knows(&mut self, number: u64, other: u64) -> bool {
        self.known_to(number).contains_key(&node_id(other))
    }

    fn change(&mut self, number: u64, change: impl FnOnce(&mut wsw_api::object::Node)) {
        let mut node = (**self.desk.world.store.node(&node_id(number)).unwrap()).clone();
        change(&mut node);
        self.desk.commit(vec![Change::PutNode(Box::new(node))]);
    }

    /// Creates a service with one task on this node.
    fn run(&mut self, number: u64, change: impl FnOnce(&mut wsw_api::spec::ServiceSpec)) {
        let mut wanted = spec("web", 1);
        let constraint = format!("node.id=={}", node_id(number));
        wanted.task.placement.constraints = vec![constraint];
        change(&mut wanted);
        self.desk.world.create(wanted);
        self.desk.all_touched();
    }
}

#[test]
fn small_swarms_know_all_nodes() {
    let mut swarm = Swarm::new(MAX_GROUP as u64);
    assert_eq!(swarm.known_to(2).len(), MAX_GROUP);
}

#[test]
fn workers_get_the_managers_and_their_group() {
    let mut swarm = Swarm::new(NODES);
    assert_eq!(swarm.known_to(MANAGER).len() as u64, NODES);
    assert_eq!(swarm.known_to(ONE).len(), MAX_GROUP + 1);
    assert!(swarm.knows(ONE, MANAGER) && swarm.knows(ONE, ONE + 1) && swarm.knows(ONE + 1, ONE));
    swarm.run(OTHER, |_| {});
    swarm.change(OTHER, |node| {
        Arc::make_mut(&mut node.description).addr = "10.9.0.1:2377".into();
    });
    let later = swarm.desk.world.now.after(SECOND);
    assert_eq!(swarm.desk.sessions.pending(later), [node_id(MANAGER)]);
}

#[test]
fn all_nodes_and_one_behind_a_port_or_route_know_each_other() {
    let port: fn(&mut wsw_api::spec::ServiceSpec) = |spec| {
        spec.endpoint.ports = vec![PortConfig {
            target: 80,
            published: 8080,
            ..PortConfig::default()
        }];
    };
    let route: fn(&mut wsw_api::spec::ServiceSpec) = |spec| {
        let labels = &mut spec.annotations.labels;
        labels.insert("wsw.http.route".into(), "web.example".into());
    };
    for publish in [port, route] {
        let mut swarm = Swarm::new(NODES);
        assert!(!swarm.knows(ONE, OTHER) && !swarm.knows(OTHER, ONE));
        swarm.run(OTHER, publish);
        let with_task = swarm.desk.frames(OTHER);
        assert_eq!(with_task[0].tasks.len(), 1);
        let peers: BTreeSet<NodeId> = with_task[0].peers.iter().map(|row| row.node).collect();
        assert_eq!(peers.len() as u64, NODES);
        assert!(swarm.knows(ONE, OTHER));
        let store = swarm.desk.world.store.clone();
        swarm.desk.sessions.lead(&store, swarm.desk.world.now);
        swarm.known.clear();
        assert!(swarm.knows(ONE, OTHER) && swarm.knows(OTHER, ONE));
    }
}

#[test]
fn nodes_of_a_move_know_each_other() {
    let mut swarm = Swarm::new(NODES);
    assert!(!swarm.knows(ONE, OTHER) && !swarm.knows(OTHER, ONE));
    let state = ClaimState::Confirmed;
    let claim = VolumeClaim {
        moved_from: Some(node_id(OTHER)),
        ..VolumeClaim::new("data".into(), Default::default(), node_id(ONE), state)
    };
    swarm
        .desk
        .commit(vec![Change::PutVolumeClaim(claim.into())]);
    assert!(swarm.knows(ONE, OTHER) && swarm.knows(OTHER, ONE));
}

#[test]
fn nodes_of_a_network_know_each_other() {
    let mut swarm = Swarm::new(NODES);
    swarm.desk.commit(vec![network(1)]);
    swarm.desk.commit(service(1, &[1], ""));
    swarm.desk.commit(tasks(1, 1, ONE, 11..=11));
    assert!(!swarm.knows(ONE, OTHER));
    swarm.desk.commit(tasks(1, 1, OTHER, 12..=12));
    assert!(swarm.knows(ONE, OTHER) && swarm.knows(OTHER, ONE));
    assert!(!swarm.knows(ONE + 1, OTHER));
    swarm.change(OTHER, |node| {
        Arc::make_mut(&mut node.description).addr = "10.9.0.1:2377".into();
    });
    let addr = swarm.known_to(ONE)[&node_id(OTHER)].addr;
    assert_eq!(addr.to_string(), "10.9.0.1:2377");
}

#[test]
fn rows_that_are_no_longer_needed_follow_demotions_and_removals() {
    let mut swarm = Swarm::new(NODES);
    swarm.desk.commit(vec![network(1)]);
    swarm.desk.commit(service(1, &[1], ""));
    swarm.desk.commit(tasks(1, 1, ONE, 11..=11));
    swarm.desk.commit(tasks(1, 1, OTHER, 12..=12));
    assert!(swarm.knows(ONE, OTHER));
    let tasks = [11, 12].map(crate::fixture::task_id);
    swarm.desk.commit(vec![Change::RemoveTasks(tasks.into())]);
    assert!(swarm.knows(ONE, OTHER));
    swarm.desk.commit(vec![Change::RemoveNode(node_id(OTHER))]);
    swarm.change(MANAGER, |node| {
        (node.spec.role, node.manager) = (NodeRole::Worker, None);
    });
    assert!(!swarm.knows(ONE, OTHER));
    let role = swarm.known_to(ONE)[&node_id(MANAGER)].role;
    assert_eq!(role, NodeRole::Worker);
}

#[test]
fn a_new_hub_misses_no_removal() {
    let mut swarm = Swarm::new(NODES);
    assert!(swarm.knows(ONE, ONE + 1));
    swarm
        .desk
        .commit(vec![Change::RemoveNode(node_id(ONE + 1))]);
    swarm.change(ONE, |node| node.spec.role = NodeRole::Manager);
    assert!(swarm.knows(ONE, OTHER) && !swarm.knows(ONE, ONE + 1));
}
