//! Requests through a node without tasks of the service, while tasks elsewhere are started, stopped
//! and killed. Only requests in flight on a killed process fail.

use crate::harness::{
    Cluster, Failure, Load, free_tcp_port, get_from, guest_path, kill_and_wait, shims_below, until,
};
use std::net::SocketAddr;
use std::time::Instant;

/// Starts a service on two workers. Clients use the manager, which runs no task of it.
fn on_workers(replicas: &str) -> (Cluster, SocketAddr) {
    let cluster = Cluster::of(2);
    let port = free_tcp_port();
    let (publish, guest) = (format!("{port}:80"), guest_path("hello_http"));
    cluster
        .manager
        .line(&format!(
            "service create --name hello --replicas {replicas} --constraint \
             node.role==worker --restart-delay 0s --container-label \
             wsw.wasm.group=own -p {publish} {guest}"
        ))
        .ok();
    let address = SocketAddr::from((cluster.manager.addr(), port));
    (cluster, address)
}

fn right(body: &str) -> bool {
    body.starts_with("Hello from hello.") && body.ends_with("!\n")
}

/// Clients with and without persistent connections, for fast and slow requests.
fn loads(address: SocketAddr) -> Vec<Load> {
    let one_each = ["/", "/wait/40"].map(|path| Load::at(address, path, 2, right));
    one_each
        .into_iter()
        .chain([
            Load::keeping(address, "/", 2, right),
            Load::keeping(address, "/wait/20", 1, right),
        ])
        .collect()
}

/// Stops the clients and returns their failures. Each client must have got responses.
fn end(loads: Vec<Load>) -> Vec<Failure> {
    let results: Vec<(u64, Vec<Failure>)> = loads.into_iter().map(Load::end).collect();
    assert!(
        results.iter().all(|(answered, _)| *answered > 0),
        "{results:?}"
    );
    results
        .into_iter()
        .flat_map(|(_, failures)| failures)
        .collect()
}

/// Waits until requests sent after this call have been answered.
fn wait_for_answers(loads: &[Load]) {
    let before: Vec<u64> = loads.iter().map(Load::answered).collect();
    until("requests to be answered", || {
        let now: Vec<u64> = loads.iter().map(Load::answered).collect();
        if now
            .iter()
            .zip(&before)
            .all(|(now, before)| *now > before + 10)
        {
            Ok(())
        } else {
            Err(format!("{before:?} {now:?}"))
        }
    });
}

#[test]
fn no_request_fails_while_tasks_change() {
    let (cluster, address) = on_workers("1");
    let [one, two] = [0, 1].map(|n| cluster.workers[n].id());
    let loads = loads(address);
    wait_for_answers(&loads);
    for replicas in ["6", "1", "4", "2"] {
        cluster
            .manager
            .wsw(&["service", "scale", &format!("hello={replicas}")])
            .ok();
        wait_for_answers(&loads);
    }
    cluster.wait_placed("hello", &[(&one, 1), (&two, 1)]);
    cluster
        .manager
        .wsw(&["node", "update", "--availability", "drain", &one])
        .ok();
    cluster.wait_placed("hello", &[(&two, 2)]);
    wait_for_answers(&loads);
    cluster
        .manager
        .wsw(&["node", "update", "--availability", "active", &one])
        .ok();
    cluster.manager.wsw(&["service", "scale", "hello=6"]).ok();
    cluster.wait_placed("hello", &[(&one, 3), (&two, 3)]);
    wait_for_answers(&loads);
    // All tasks at once, each stopped before its replacement starts: clients wait for the new
    // tasks.
    cluster
        .manager
        .line("service update --force --update-parallelism 0 hello")
        .ok();
    wait_for_answers(&loads);
    let failures = end(loads);
    assert!(failures.is_empty(), "{failures:#?}");
}

mod long {
    use super::*;

    #[test]
    fn a_dead_node_loses_only_requests_in_flight() {
        let (mut cluster, address) = on_workers("4");
        let [one, two] = [0, 1].map(|n| cluster.workers[n].id());
        cluster.wait_placed("hello", &[(&one, 2), (&two, 2)]);
        let mut died = Vec::new();
        let loads = loads(address);
        wait_for_answers(&loads);
        // Killing a shim stops its tasks; the node keeps running.
        died.push(Instant::now());
        for pid in shims_below(cluster.workers[0].directory()) {
            kill_and_wait(pid);
        }
        died.push(Instant::now());
        cluster.wait_placed("hello", &[(&one, 2), (&two, 2)]);
        wait_for_answers(&loads);
        // One daemon restarts before its node counts as down, another one stays down.
        cluster.set_heartbeat("10s");
        died.push(Instant::now());
        cluster.workers[0].kill();
        cluster.workers[0].restart();
        died.push(Instant::now());
        cluster.wait_state(&one, "ready");
        cluster.wait_placed("hello", &[(&one, 2), (&two, 2)]);
        wait_for_answers(&loads);
        cluster.set_heartbeat("1s");
        died.push(Instant::now());
        cluster.workers[1].kill();
        died.push(Instant::now());
        cluster.wait_state(&two, "down");
        cluster.wait_placed("hello", &[(&one, 4)]);
        wait_for_answers(&loads);
        let failures = end(loads);
        let lost: Vec<&Failure> = failures
            .iter()
            .filter(|failure| {
                !died
                    .chunks(2)
                    .any(|death| failure.begun <= death[1] && failure.finished >= death[0])
            })
            .collect();
        assert!(
            lost.is_empty(),
            "lost without a death that explains it: {lost:#?}\n{died:?}"
        );
    }

    #[test]
    fn a_serving_node_can_rejoin_immediately() {
        let (cluster, address) = on_workers("2");
        let answered = || {
            until("an answer", || {
                get_from(address, "/").and_then(|answer| {
                    if right(&answer.body) {
                        Ok(answer.body)
                    } else {
                        Err(answer.body)
                    }
                })
            })
        };
        let first = answered();
        until("an answer of the other one", || {
            if answered() == first {
                Err(first.clone())
            } else {
                Ok(())
            }
        });
        for worker in &cluster.workers {
            worker.wsw(&["swarm", "leave"]).ok();
            cluster.join(worker);
        }
    }
}
