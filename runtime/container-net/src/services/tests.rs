//! Tests of the commands that the net shim gets, and of their order.

use super::{Ports, Services};
use crate::net_shim::tests::{SERVICE, Shim, target, task};
use crate::network::Network;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::overlay::shim::{CONTRACT, Command};
use wsw_api::shim::HandoverOutcome;

async fn adopted(shim: &Shim) -> Arc<Services> {
    let client = shim.client();
    let state = client.adopt().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let network = Network::open(directory.path(), "test", Vec::new(), &Default::default()).unwrap();
    Services::new(client, Ports::new(&network, 0, false, &[]), &state.targets)
}

#[tokio::test]
async fn offers_connections_after_their_tasks() {
    let shim = Shim::start(CONTRACT, Vec::new());
    let services = adopted(&shim).await;
    let connection = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = SocketAddr::from(([192, 0, 2, 1], 1));
    services.admit(target(1));
    let offered = services.handover((SERVICE, None), 80, client, connection.as_fd());
    assert_eq!(offered.await, Ok(HandoverOutcome::Taken));
    assert!(services.has(SERVICE) && services.accepts(SERVICE, target(1).address));
}

#[tokio::test]
async fn offers_a_connection_again_after_a_disconnect() {
    let shim = Shim::start(CONTRACT, Vec::new());
    let services = adopted(&shim).await;
    let connection = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = SocketAddr::from(([192, 0, 2, 1], 1));
    services.admit(target(1));
    for _ in 0..2 {
        let offered = services.handover((SERVICE, None), 80, client, connection.as_fd());
        assert_eq!(offered.await, Ok(HandoverOutcome::Taken));
        shim.disconnect();
    }
}

#[tokio::test]
async fn dismisses_tasks_that_exited_without_daemon() {
    let shim = Shim::start(CONTRACT, vec![target(1), target(2)]);
    let services = adopted(&shim).await;
    assert!(services.was_admitted(SERVICE, task(1)) && !services.was_admitted(SERVICE, task(3)));
    services.admit(target(1));
    services.end_adoption();
    services.settle(SERVICE).await;
    let dismiss = Command::Dismiss {
        service: SERVICE,
        task: task(2),
    };
    assert_eq!(shim.commands(), [Command::Admit(target(1)), dismiss]);
}

#[tokio::test]
async fn tells_each_change_once() {
    let shim = Shim::start(CONTRACT, Vec::new());
    let services = adopted(&shim).await;
    services.admit(target(1));
    services.settle(SERVICE).await;
    services.admit(target(1));
    services
        .drain(SERVICE, task(1), Duration::from_secs(1), &|| false)
        .await;
    services.remove_task(SERVICE, task(1));
    services.settle(SERVICE).await;
    let drain = Command::Drain {
        service: SERVICE,
        task: task(1),
        limit_ms: 1_000,
    };
    assert_eq!(shim.commands(), [Command::Admit(target(1)), drain]);
    assert!(!services.has(SERVICE));
}

#[tokio::test]
async fn finds_a_container_that_changed_its_network() {
    let shim = Shim::start(CONTRACT, Vec::new());
    let services = adopted(&shim).await;
    services.admit(target(1));
    services.relocate(SERVICE, task(1), None);
    assert!(!services.has(SERVICE));
    services.relocate(SERVICE, task(1), Some(target(2).address));
    assert!(services.accepts(SERVICE, target(2).address));
    services.remove_task(SERVICE, task(1));
    services.relocate(SERVICE, task(1), Some(target(2).address));
    assert!(!services.has(SERVICE), "it has ended");
}
