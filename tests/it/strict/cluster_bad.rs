//! Joins that must fail, with Docker's error messages and without effects on either side.

use crate::harness::{Cluster, Node, free_udp_port};

/// Expects that a join fails with this error and leaves no state on the node.
#[track_caller]
fn refused(node: &Node, token: &str, remote: &str, expected: &str) {
    let message = node
        .wsw(&["swarm", "join", "--token", token, remote])
        .failed();
    assert!(message.contains(expected), "{expected:?}: {message}");
    assert_eq!(node.json("/info")["Swarm"]["LocalNodeState"], "inactive");
    assert!(
        !node.data_root().join("swarm.json").exists()
            && !node.data_root().join("identity").exists()
    );
}

#[test]
fn invalid_tokens_and_addresses_are_rejected() {
    let (cluster, other) = (Cluster::of(0), Cluster::of(0));
    let node = Cluster::apart();
    let (good, remote) = (cluster.token("worker"), cluster.manager.remote());
    for malformed in [
        "",
        "SWMTKN-1-x-y",
        &good[1..],
        &format!("{good}0"),
        &good.to_uppercase(),
    ] {
        refused(&node, malformed, &remote, "invalid join token");
    }
    let (head, secret) = good.rsplit_once('-').unwrap();
    let wrong: String = secret.chars().rev().collect();
    refused(
        &node,
        &format!("{head}-{wrong}"),
        &remote,
        "A valid join token is necessary to join this cluster",
    );
    refused(
        &node,
        &other.token("worker"),
        &remote,
        "remote CA does not match fingerprint",
    );
    let nobody = format!("{}:{}", node.addr(), free_udp_port());
    refused(
        &node,
        &good,
        &nobody,
        "connection error: desc = \"transport: Error while dialing: dial udp",
    );
    refused(&node, &good, "127.0.0.1:port", "the port must be a number");
    // A rotated token is invalid; the new one works.
    cluster
        .manager
        .wsw(&["swarm", "join-token", "--rotate", "-q", "worker"])
        .ok();
    refused(
        &node,
        &good,
        &remote,
        "A valid join token is necessary to join this cluster",
    );
    assert_eq!(cluster.states().len(), 1, "no try left a node behind");
    cluster.join(&node);
    cluster.wait_states(&["ready"], 2);
}

#[test]
fn a_member_cannot_join_another_swarm() {
    let cluster = Cluster::of(1);
    for node in [&cluster.manager, &cluster.workers[0]] {
        let message = node
            .line(&format!(
                "swarm join --token {} {}",
                cluster.token("worker"),
                cluster.manager.remote()
            ))
            .failed();
        assert!(
            message.contains("This node is already part of a swarm."),
            "{message}"
        );
        let message = node.wsw(&["swarm", "init"]).failed();
        assert!(
            message.contains("This node is already part of a swarm."),
            "{message}"
        );
    }
    // A worker does not accept joining nodes.
    let node = Cluster::apart();
    refused(
        &node,
        &cluster.token("worker"),
        &cluster.workers[0].remote(),
        "",
    );
    assert_eq!(cluster.states().len(), 2);
}

#[test]
fn an_occupied_port_fails_without_effects() {
    let node = Cluster::apart();
    let taken = std::net::UdpSocket::bind(node.remote()).unwrap();
    let message = node.wsw(&["swarm", "init"]).failed();
    assert!(
        message.contains("cannot listen on") && message.contains("--listen-addr"),
        "{message}"
    );
    let cluster = Cluster::of(0);
    refused(
        &node,
        &cluster.token("worker"),
        &cluster.manager.remote(),
        "cannot listen on",
    );
    assert_eq!(cluster.states().len(), 1);
    drop(taken);
    cluster.join(&node);
    cluster.wait_states(&["ready"], 2);
}

#[test]
fn nodes_can_join_concurrently() {
    let cluster = Cluster::of(0);
    let nodes: Vec<Node> = (0..6).map(|_| Cluster::apart()).collect();
    std::thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(|| cluster.join(node));
        }
    });
    cluster.wait_states(&["ready"], 7);
}
