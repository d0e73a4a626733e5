//! Tests of overlay networks: the worker keeps their table, passes it on, and gives tasks their
//! networks.

use super::fake::{connected, network_id, node_id, service_id, task_id, template};
use super::leader::{Leader, worker};
use super::script::Script;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::overlay::{Attachment, NetworkRow, PoolRow, TableChange, TaskRow};
use wsw_api::session::Assignments;
use wsw_api::{NodeId, TaskState as S};

/// Network 1, `web`.
fn web() -> Arc<NetworkRow> {
    Arc::new(NetworkRow {
        id: network_id(1),
        name: "web".into(),
        pools: vec![PoolRow {
            subnet: "10.0.1.0/24".parse().unwrap(),
            gateway: Ipv4Addr::new(10, 0, 1, 1),
        }],
        ipv6: None,
        mtu: 1_400,
        internal: false,
        number: 4_096,
        plain: false,
    })
}

/// Row of task `n` on node `n`.
fn row(n: u8) -> TaskRow {
    TaskRow {
        network: network_id(1),
        task: task_id(n),
        service: service_id(1),
        node: node_id(n),
        address: Ipv4Addr::new(10, 0, 1, n + 1),
        name: format!("web.{n}.{}", task_id(n)),
        hostname: String::new(),
        serving: true,
        relayed: false,
        ipv6: None,
    }
}

/// Assignment of task 1 in network 1, without the network.
fn without_network() -> Assignments {
    Assignments {
        complete: true,
        templates: vec![template(1)],
        tasks: vec![connected(1, &[2])],
        ..Assignments::default()
    }
}

fn with_network() -> Assignments {
    let networks = TableChange {
        networks: vec![web()],
        tasks: vec![row(1), row(2)],
        ..TableChange::default()
    };
    Assignments {
        networks: Box::new(networks),
        ..without_network()
    }
}

fn waiting() -> String {
    format!("waiting for network {} from a manager", network_id(1))
}

fn is_waiting(leader: &Leader, n: u8) -> bool {
    let status = leader.statuses.get(&task_id(n));
    status.is_some_and(|status| *status.err == *waiting())
}

#[tokio::test]
async fn executor_gets_each_change_in_order() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut peers = worker.networks().peers();
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(with_network()).await;
    leader.until_state(task_id(1), S::Running).await;
    let guest = script.guest(task_id(1), service_id(1));
    let request = guest.request.lock().clone().unwrap();
    let attachment = Attachment {
        network: web(),
        address: Ipv4Addr::new(10, 0, 1, 2),
    };
    assert_eq!(request.networks, std::slice::from_ref(&attachment));
    assert_eq!(worker.networks().of_running(task_id(1)), [attachment]);
    assert!(worker.networks().of_running(task_id(9)).is_empty());
    let wanted = BTreeSet::from([node_id(2)]);
    assert_eq!(*peers.borrow_and_update(), wanted);

    let relayed = TaskRow {
        relayed: true,
        ..row(4)
    };
    let difference = TableChange {
        tasks: vec![row(3), relayed],
        removed_tasks: vec![(network_id(1), task_id(2))],
        ..TableChange::default()
    };
    leader
        .assign(Assignments {
            networks: Box::new(difference.clone()),
            ..Assignments::default()
        })
        .await;
    let changes = script.overlay.wait_for(2).await;
    let mut first = *with_network().networks;
    first.complete = true;
    assert_eq!(changes, [first, difference]);
    let wanted = BTreeSet::from([node_id(3)]);
    let is_wanted = |nodes: &BTreeSet<NodeId>| *nodes == wanted;
    peers.wait_for(is_wanted).await.unwrap();
    assert_eq!(worker.networks().table().tasks().count(), 3);

    let stopping = TaskRow {
        serving: false,
        ..row(3)
    };
    let (address, serving) = (stopping.address, stopping.serving);
    leader
        .assign(Assignments {
            serving: vec![wsw_api::overlay::ServingChange { address, serving }],
            ..Assignments::default()
        })
        .await;
    assert_eq!(script.overlay.wait_for(3).await[2].tasks, [stopping]);

    // The next leader has the same rows, and sends only their digests.
    let tasks = Vec::from_iter(worker.networks().table().tasks().cloned());
    let next = Leader::welcome(&worker).await;
    let mut set = with_network();
    set.networks.tasks.clear();
    set.held.clone_from(&next.held);
    next.assign(set).await;
    let changes = script.overlay.wait_for(4).await;
    assert!(changes[3].complete);
    assert_eq!(changes[3].tasks, tasks);
}

#[tokio::test]
async fn task_waits_for_its_network() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(without_network()).await;
    leader.until(|leader| is_waiting(leader, 1)).await;
    assert!(script.calls_of(task_id(1)).is_empty());
    leader
        .assign(Assignments {
            networks: with_network().networks,
            ..Assignments::default()
        })
        .await;
    leader.until_state(task_id(1), S::Running).await;
    assert!(leader.statuses[&task_id(1)].err.is_empty());
}

#[tokio::test]
async fn networks_stay_unchanged_until_a_leader_is_back() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let unprepared = script.guest(task_id(3), service_id(1));
    unprepared.may_prepare.send_replace(false);
    let mut set = with_network();
    set.tasks.push(connected(3, &[4]));
    let first = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&first).await;
    leader.assign(set.clone()).await;
    leader.until_state(task_id(1), S::Running).await;
    script.wait_for_call("prepare", task_id(3)).await;
    first.stop().await;

    *script.adoptable.lock() = vec![task_id(1)];
    unprepared.may_prepare.send_replace(true);
    let second = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&second).await;
    // The running task needs no network from a manager.
    leader
        .until(|leader| leader.state(task_id(1)) == Some(S::Running) && is_waiting(leader, 3))
        .await;
    assert_eq!(script.overlay.changes().len(), 1);
    leader.assign(set).await;
    leader.until_state(task_id(3), S::Running).await;
    let changes = script.overlay.changes();
    assert_eq!(changes.len(), 2);
    assert_eq!(changes[0], changes[1]);
}

#[tokio::test]
async fn leaving_removes_all_networks() {
    let (root, script) = (tempfile::tempdir().unwrap(), Script::new());
    let worker = worker(root.path(), &script).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(with_network()).await;
    leader.until_state(task_id(1), S::Running).await;
    let networks = Arc::clone(worker.networks());
    worker.leave().await;
    let last = script.overlay.changes().pop().unwrap();
    assert!(last.complete && last.rows() == 0);
    assert_eq!(networks.table().networks().count(), 0);
    assert!(networks.peers().borrow().is_empty());
}
