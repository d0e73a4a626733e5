//! Changes of the set of managers: promotion, demotion, leaving, and a lost Raft directory.

use crate::harness::{Managers, until, until_value};

fn status(managers: &Managers, at: usize, id: &str, wanted: &str) {
    until(&format!("{id} to be {wanted:?}"), || {
        let statuses = managers.statuses(at)?;
        if statuses.get(id).is_some_and(|found| found == wanted) {
            Ok(())
        } else {
            Err(format!("{statuses:?}"))
        }
    });
}

#[test]
fn roles_change_without_a_restart() {
    let mut managers = Managers::of(1);
    let worker = Managers::node();
    managers.join(&worker, "worker");
    let (first, id) = (managers.ids[0].clone(), worker.id());
    let message = managers.nodes[0].wsw(&["node", "demote", &first]).failed();
    assert!(
        message.contains("attempting to demote the last manager of the swarm"),
        "{message}"
    );
    assert_eq!(
        managers.nodes[0].wsw(&["node", "promote", &id]).ok(),
        format!("Node {id} promoted to a manager in the swarm.\n")
    );
    managers.nodes.push(worker);
    managers.ids.push(id);
    managers.wait_settled(1, 2);
    assert_eq!(
        managers.nodes[1].json("/info")["Swarm"]["ControlAvailable"],
        true
    );
    let message = managers.nodes[1]
        .wsw(&["node", "rm", "--force", &first])
        .failed();
    assert!(message.contains("is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal"), "{message}");
    // Demoting the leader through another manager transfers the leadership; the node continues as a
    // worker.
    let leader = managers.leader(1);
    let other = 1 - leader;
    managers.nodes[other]
        .wsw(&["node", "demote", &managers.ids[leader]])
        .ok();
    status(&managers, other, &managers.ids[leader], "");
    status(&managers, other, &managers.ids[other], "Leader");
    until_value(
        "the demoted one to know",
        || managers.nodes[leader].wsw(&["node", "ls"]),
        |message| {
            message
                .err
                .contains("This node is not a swarm manager. Worker nodes can't")
        },
    );
    // Its manager stops first, after requests are refused.
    let state = managers.nodes[leader].data_root().join("raft");
    until_value(
        "the cluster's state to be removed there",
        || state.exists(),
        |exists| !exists,
    );
    managers.nodes[other]
        .wsw(&["node", "update", "--role", "manager", &managers.ids[leader]])
        .ok();
    managers.wait_settled(leader, 2);
}

#[test]
fn rejects_a_demotion_that_loses_the_quorum() {
    let mut managers = Managers::of(3);
    managers.nodes[2].kill();
    status(&managers, 0, &managers.ids[2], "Unreachable");
    let message = managers.nodes[0]
        .wsw(&["node", "demote", &managers.ids[1]])
        .failed();
    assert!(
        message
            .contains("can't remove member from the raft: this would result in a loss of quorum"),
        "{message}"
    );
    // A dead manager can be demoted, and learns about it when it returns.
    managers.nodes[1]
        .wsw(&["node", "demote", &managers.ids[2]])
        .ok();
    status(&managers, 0, &managers.ids[2], "");
    managers.nodes[2].restart();
    until("it to be a worker", || {
        let info = managers.nodes[2].json("/info");
        if info["Swarm"]["ControlAvailable"] == false && info["Swarm"]["LocalNodeState"] == "active"
        {
            Ok(())
        } else {
            Err(info["Swarm"].to_string())
        }
    });
    managers.wait_settled(0, 2);
}

#[test]
fn a_leaving_manager_keeps_the_quorum_intact() {
    let mut managers = Managers::of(3);
    let leader = managers.leader(0);
    let message = managers.nodes[leader].wsw(&["swarm", "leave"]).failed();
    assert!(
        message.contains(
            "You are attempting to leave the swarm on a node that is participating as a manager."
        ),
        "{message}"
    );
    assert!(
        message.contains("Use `--force` to suppress this message."),
        "{message}"
    );
    assert_eq!(
        managers.nodes[leader]
            .wsw(&["swarm", "leave", "--force"])
            .ok(),
        "Node left the swarm.\n"
    );
    assert_eq!(
        managers.nodes[leader].json("/info")["Swarm"]["LocalNodeState"],
        "inactive"
    );
    let gone = managers.ids.remove(leader);
    let node = managers.nodes.remove(leader);
    status(&managers, 0, &gone, "");
    managers.wait_writes(0, "left");
    until("it to be down", || {
        let state = managers.nodes[1].json(&format!("/nodes/{gone}"))["Status"]["State"].clone();
        if state == "down" {
            Ok(())
        } else {
            Err(state.to_string())
        }
    });
    assert_eq!(
        managers.nodes[1].wsw(&["node", "rm", &gone]).ok(),
        format!("{gone}\n")
    );
    managers.wait_settled(0, 2);
    // The node can join again with a new identity.
    managers.join(&node, "manager");
    managers.ids.push(node.id());
    managers.nodes.push(node);
    managers.wait_settled(2, 3);
}

#[test]
fn a_manager_recovers_its_lost_state() {
    let mut managers = Managers::of(3);
    managers.wait_writes(0, "kept");
    let lost = managers.others(managers.leader(0))[0];
    managers.nodes[lost].kill();
    std::fs::remove_dir_all(managers.nodes[lost].data_root().join("raft")).unwrap();
    managers.nodes[lost].restart();
    managers.wait_settled(lost, 3);
    assert!(managers.shows(lost, "kept"));
    // The manager counts for the quorum again: the others need it for a write.
    let dead = managers.others(lost)[0];
    managers.nodes[dead].kill();
    managers.wait_writes(lost, "without");
}
