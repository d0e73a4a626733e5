//! Tests of published TCP ports: handover, waiting for tasks, port conflicts and their end.

use super::fake::{assigned, endpoint, node_id, service_id, task_id, template};
use super::leader::{Leader, worker_with};
use super::script::Script;
use crate::Worker;
use async_trait::async_trait;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use wsw_api::session::{Assignments, ServiceEndpoint, WorkerFrame};
use wsw_api::shim::HandoverOutcome;
use wsw_api::spec::{PortConfig, PublishMode};
use wsw_api::{DesiredState as D, ServiceId, TaskState as S, Template};
use wsw_ingress::Handover;
use wsw_test_support::prerequisites::Prerequisite;

/// Returns the listed outcomes, then takes every connection and sends a greeting.
#[derive(Default)]
struct Greeter {
    outcomes: Mutex<Vec<HandoverOutcome>>,
    requests: Mutex<Vec<(ServiceId, u16, SocketAddr)>>,
}

#[async_trait]
impl Handover for Greeter {
    async fn handover(
        &self,
        service: ServiceId,
        port: u16,
        client: SocketAddr,
        connection: BorrowedFd<'_>,
    ) -> wsw_runtime::Result<HandoverOutcome> {
        self.requests.lock().push((service, port, client));
        if let Some(outcome) = self.outcomes.lock().pop() {
            return Ok(outcome);
        }
        let mut own = std::net::TcpStream::from(connection.try_clone_to_owned().unwrap());
        std::io::Write::write_all(&mut own, b"hello").unwrap();
        Ok(HandoverOutcome::Taken)
    }
    async fn flow(
        &self,
        _: ServiceId,
        _: u16,
        _: SocketAddr,
        _: BorrowedFd<'_>,
    ) -> wsw_runtime::Result<HandoverOutcome> {
        Ok(HandoverOutcome::None)
    }
}

fn set(published: u16, endpoints: bool) -> Assignments {
    let endpoints: Vec<ServiceEndpoint> = endpoints
        .then(|| endpoint(1, published))
        .into_iter()
        .collect();
    Assignments {
        complete: true,
        templates: vec![template(1)],
        tasks: vec![assigned(1, D::Running)],
        endpoints,
        ..Assignments::default()
    }
}

/// Returns a port that was free a moment ago.
async fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap()
        .port()
}

/// Connects as soon as the port is served.
async fn connect(port: u16) -> TcpStream {
    connect_to("127.0.0.1", port).await
}

async fn connect_to(address: &str, port: u16) -> TcpStream {
    loop {
        match TcpStream::connect((address, port)).await {
            Ok(stream) => return stream,
            Err(_) => tokio::task::yield_now().await,
        }
    }
}

async fn greeting(mut stream: TcpStream) -> std::io::Result<String> {
    let mut text = String::new();
    stream.read_to_string(&mut text).await.map(|_| text)
}

async fn start(
    root: &std::path::Path,
    script: &Arc<Script>,
    greeter: &Arc<Greeter>,
    assignments: Assignments,
) -> (Worker, Leader) {
    let worker = worker_with(root, script, Arc::clone(greeter) as Arc<dyn Handover>).await;
    let mut leader = Leader::welcome(&worker).await;
    leader.assign(assignments).await;
    leader.until_state(task_id(1), S::Running).await;
    (worker, leader)
}

#[tokio::test]
async fn hands_off_connections_with_the_client_address() {
    let (root, script, greeter, port) = (
        tempfile::tempdir().unwrap(),
        Script::new(),
        Arc::<Greeter>::default(),
        free_port().await,
    );
    // Popped from the end: no task twice, full once, then taken.
    *greeter.outcomes.lock() = vec![
        HandoverOutcome::Full,
        HandoverOutcome::None,
        HandoverOutcome::None,
    ];
    let (worker, _leader) = start(root.path(), &script, &greeter, set(port, true)).await;
    let stream = connect(port).await;
    let client = stream.local_addr().unwrap();
    assert_eq!(greeting(stream).await.unwrap(), "hello");
    assert_eq!(*greeter.requests.lock(), [(service_id(1), 80, client); 4]);
    assert_eq!(worker.counters().taken.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn serves_localhost_on_both_ip_families() {
    let ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    wsw_test_support::require!(Prerequisite::Feature("ipv6", ipv6));
    let (root, script, greeter, port) = (
        tempfile::tempdir().unwrap(),
        Script::new(),
        Arc::<Greeter>::default(),
        free_port().await,
    );
    let (_worker, _leader) = start(root.path(), &script, &greeter, set(port, true)).await;
    for address in ["127.0.0.1", "::1"] {
        let stream = connect_to(address, port).await;
        let client = stream.local_addr().unwrap();
        assert_eq!(greeting(stream).await.unwrap(), "hello");
        assert_eq!(greeter.requests.lock().pop().unwrap().2, client);
    }
}

#[tokio::test]
async fn resets_and_counts_refused_connections() {
    let (root, script, greeter, port) = (
        tempfile::tempdir().unwrap(),
        Script::new(),
        Arc::<Greeter>::default(),
        free_port().await,
    );
    *greeter.outcomes.lock() = vec![HandoverOutcome::None; 10_000];
    let (worker, mut leader) = start(root.path(), &script, &greeter, set(port, true)).await;
    let stream = connect(port).await;
    assert_eq!(
        greeting(stream).await.unwrap_err().kind(),
        std::io::ErrorKind::ConnectionReset
    );
    assert!(
        greeter.requests.lock().len() > 2,
        "tried again while the service has a task"
    );
    leader
        .assign(Assignments {
            tasks: vec![assigned(1, D::Shutdown)],
            ..Assignments::default()
        })
        .await;
    leader.until_state(task_id(1), S::Shutdown).await;
    greeter.requests.lock().clear();
    let stream = connect(port).await;
    assert_eq!(
        greeting(stream).await.unwrap_err().kind(),
        std::io::ErrorKind::ConnectionReset
    );
    assert_eq!(greeter.requests.lock().len(), 1, "no task: refused at once");
    assert_eq!(worker.counters().none.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn serves_a_busy_port_once_it_is_free() {
    let (root, script, greeter) = (
        tempfile::tempdir().unwrap(),
        Script::new(),
        Arc::<Greeter>::default(),
    );
    let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = other.local_addr().unwrap().port();
    let (worker, mut leader) = start(root.path(), &script, &greeter, set(port, true)).await;
    let problem = format!("port {port}/tcp: address already in use");
    leader
        .until(|leader| {
            *leader.statuses[&task_id(1)].err == *problem && !leader.description.problems.is_empty()
        })
        .await;
    assert_eq!(
        leader.description.problems,
        [format!(
            "port {port}/tcp (service web): address already in use"
        )]
    );
    assert_eq!(leader.state(task_id(1)), Some(S::Running));
    drop(other);
    leader
        .until(|leader| {
            leader.statuses[&task_id(1)].err.is_empty() && leader.description.problems.is_empty()
        })
        .await;
    assert_eq!(greeting(connect(port).await).await.unwrap(), "hello");
    assert!(worker.description().problems.is_empty());
}

#[tokio::test]
async fn serves_stored_ports_after_a_restart() {
    let (root, script, greeter, port) = (
        tempfile::tempdir().unwrap(),
        Script::new(),
        Arc::<Greeter>::default(),
        free_port().await,
    );
    let (worker, leader) = start(root.path(), &script, &greeter, set(port, true)).await;
    assert_eq!(greeting(connect(port).await).await.unwrap(), "hello");
    worker.stop().await;
    drop(leader);
    assert!(
        TcpStream::connect(("127.0.0.1", port)).await.is_err(),
        "a stopped worker serves nothing"
    );

    *script.adoptable.lock() = vec![task_id(1)];
    let worker = worker_with(
        root.path(),
        &script,
        Arc::clone(&greeter) as Arc<dyn Handover>,
    )
    .await;
    assert_eq!(greeting(connect(port).await).await.unwrap(), "hello");
    let leader = Leader::welcome(&worker).await;
    leader.assign(set(port, false)).await;
    // This bind succeeds once the worker has closed the port.
    while TcpListener::bind(("127.0.0.1", port)).await.is_err() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn serves_a_host_port_while_its_task_runs() {
    let (root, script, greeter, port) = (
        tempfile::tempdir().unwrap(),
        Script::new(),
        Arc::<Greeter>::default(),
        free_port().await,
    );
    let mut host = Template::clone(&template(1));
    host.endpoint.ports = vec![PortConfig {
        target: 80,
        published: port,
        mode: PublishMode::Host,
        ..PortConfig::default()
    }];
    let assignments = Assignments {
        templates: vec![Arc::new(host)],
        ..set(port, false)
    };
    let (_worker, mut leader) = start(root.path(), &script, &greeter, assignments).await;
    assert_eq!(greeting(connect(port).await).await.unwrap(), "hello");
    leader
        .assign(Assignments {
            tasks: vec![assigned(1, D::Shutdown)],
            ..Assignments::default()
        })
        .await;
    leader.until_state(task_id(1), S::Shutdown).await;
    while TcpListener::bind(("127.0.0.1", port)).await.is_err() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn moves_a_port_to_another_service() {
    let (root, script, greeter, port) = (
        tempfile::tempdir().unwrap(),
        Script::new(),
        Arc::<Greeter>::default(),
        free_port().await,
    );
    let (_worker, leader) = start(root.path(), &script, &greeter, set(port, true)).await;
    assert_eq!(greeting(connect(port).await).await.unwrap(), "hello");
    let moved = Assignments {
        endpoints: vec![endpoint(2, port)],
        removed_endpoints: vec![service_id(1)],
        ..Assignments::default()
    };
    leader.assign(moved).await;
    loop {
        let _ = greeting(connect(port).await).await;
        if greeter
            .requests
            .lock()
            .last()
            .is_some_and(|(service, ..)| *service == service_id(2))
        {
            return;
        }
    }
}

#[tokio::test]
async fn holds_a_connection_while_its_service_falls_asleep() {
    let (root, script, greeter, port) = (
        tempfile::tempdir().unwrap(),
        Script::new(),
        Arc::<Greeter>::default(),
        free_port().await,
    );
    *greeter.outcomes.lock() = vec![HandoverOutcome::None; 10_000];
    let row = |nodes, is_asleep| ServiceEndpoint {
        nodes,
        is_asleep,
        is_measured: true,
        ..endpoint(1, port)
    };
    let table = |row| Assignments {
        endpoints: vec![row],
        ..Assignments::default()
    };
    let awake = Assignments {
        endpoints: vec![row(vec![(node_id(1), 1)], false)],
        ..set(port, false)
    };
    let (_worker, mut leader) = start(root.path(), &script, &greeter, awake).await;
    let stop = Assignments {
        tasks: vec![assigned(1, D::Shutdown)],
        ..Assignments::default()
    };
    leader.assign(stop).await;
    leader.until_state(task_id(1), S::Shutdown).await;
    let client = connect(port).await;
    while greeter.requests.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    // The table follows the stop of the last task.
    leader.assign(table(row(Vec::new(), true))).await;
    while leader.rx.recv().await.unwrap() != WorkerFrame::Wake(service_id(1)) {}
    greeter.outcomes.lock().clear();
    leader
        .assign(table(row(vec![(node_id(1), 1)], false)))
        .await;
    assert_eq!(greeting(client).await.unwrap(), "hello");
}

#[tokio::test]
async fn holds_a_connection_until_its_service_wakes() {
    let (root, script, greeter, port) = (
        tempfile::tempdir().unwrap(),
        Script::new(),
        Arc::<Greeter>::default(),
        free_port().await,
    );
    // One offer finds out that it sleeps, one follows when the connection is held.
    *greeter.outcomes.lock() = vec![HandoverOutcome::None; 2];
    let row = |nodes, is_asleep| ServiceEndpoint {
        nodes,
        is_asleep,
        is_measured: true,
        ..endpoint(1, port)
    };
    let handover = Arc::clone(&greeter) as Arc<dyn Handover>;
    let worker = worker_with(root.path(), &script, handover).await;
    let mut leader = Leader::welcome(&worker).await;
    let asleep = Assignments {
        complete: true,
        endpoints: vec![row(Vec::new(), true)],
        ..Assignments::default()
    };
    leader.assign(asleep).await;
    let client = connect(port).await;
    loop {
        let frame = leader
            .rx
            .recv()
            .await
            .expect("the worker ended the session");
        if let WorkerFrame::Wake(service) = frame {
            assert_eq!(service, service_id(1));
            break;
        }
    }
    let woken = Assignments {
        endpoints: vec![row(vec![(node_id(1), 0)], false)],
        ..set(port, false)
    };
    leader.assign(woken).await;
    leader.until_state(task_id(1), S::Running).await;
    assert_eq!(greeting(client).await.unwrap(), "hello");
    let offers = greeter.requests.lock().len();
    assert_eq!(offers, 3, "no attempts while the service starts");
}
