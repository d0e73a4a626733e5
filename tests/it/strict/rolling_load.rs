//! Updates of services under load, with requests through all nodes: none may fail.

use crate::harness::containers::{infinite, wait_gone};
use crate::harness::{
    Cluster, Load, Node, Root, free_tcp_port, get_from, guest_path, require, until,
};
use crate::oci_network::perl;
use std::net::SocketAddr;

const REPLICAS: usize = 10;
/// Persistent connections, over all nodes.
const CONNECTIONS: usize = 16;
/// HTTP server that keeps connections open on request and takes 20 ms for a response. When it is
/// asked to stop, all its connections break at once.
const SERVER: &str = r#"
    $SIG{CHLD} = "IGNORE";
    $s = IO::Socket::INET->new(LocalPort => 80, Listen => 100, ReuseAddr => 1) or die;
    while (1) {
        $c = $s->accept or next;
        if (fork) { close $c; next }
        while (<$c>) {
            $last = 1 if /^connection: *close/i;
            next unless /^\r\n$/;
            select undef, undef, undef, 0.02;
            print $c "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";
            last if $last;
        }
        exit;
    }"#;

fn nodes(cluster: &Cluster) -> [&Node; 3] {
    [&cluster.manager, &cluster.workers[0], &cluster.workers[1]]
}

/// Creates a service with this image and arguments. Returns its port once every node serves it.
fn serve(cluster: &Cluster, name: &str, more: &[&str], image: &[&str]) -> u16 {
    let port = free_tcp_port();
    cluster
        .manager
        .line_with(
            &format!(
                "service create --name {name} --replicas {REPLICAS} --update-parallelism 2 \
                 --update-monitor 500ms -p {port}:80"
            ),
            &[more, image],
        )
        .ok();
    for node in nodes(cluster) {
        until("an answer", || {
            let answer = get_from(SocketAddr::from((node.addr(), port)), "/")?;
            if answer.status == 200 {
                Ok(())
            } else {
                Err(format!("{answer:?}"))
            }
        });
    }
    port
}

/// Replaces all tasks of a service while clients send requests through every node.
fn update_under_load(cluster: &Cluster, service: &str, port: u16, path: &'static str) {
    let right = |body: &str| body.to_lowercase().starts_with("hello");
    let before = cluster.manager.wait_running(service, REPLICAS);
    let mut loads = Vec::new();
    for (number, node) in nodes(cluster).into_iter().enumerate() {
        let address = SocketAddr::from((node.addr(), port));
        let share = (CONNECTIONS + number) / 3;
        loads.push(Load::keeping(address, path, share, right));
        // Each of these requests has a connection of its own, and must not even be sent twice.
        loads.push(Load::at(address, path, 2, right));
    }
    wait_answers(&loads);
    cluster
        .manager
        .wsw(&["service", "update", "-d", "--force", service])
        .ok();
    until("all tasks to be replaced", || {
        let now = cluster.manager.running(service);
        let kept = now.keys().filter(|task| before.contains_key(*task)).count();
        if (now.len(), kept) == (REPLICAS, 0) {
            Ok(())
        } else {
            Err(format!("{} run, {kept} of them as before", now.len()))
        }
    });
    wait_answers(&loads);
    for load in loads {
        let (answered, failures) = load.end();
        assert!(failures.is_empty(), "of {answered} requests: {failures:#?}");
    }
}

/// Waits until each group of clients has got further answers.
fn wait_answers(loads: &[Load]) {
    let before = loads.iter().map(Load::answered).collect::<Vec<_>>();
    until("requests to be answered", || {
        let now = loads.iter().map(Load::answered).collect::<Vec<_>>();
        if now
            .iter()
            .zip(&before)
            .all(|(now, before)| *now > before + 20)
        {
            Ok(())
        } else {
            Err(format!("{before:?} {now:?}"))
        }
    });
}

#[test]
fn wasm_updates_lose_no_request() {
    let cluster = Cluster::of(2);
    let file = guest_path("hello_http");
    // Replicas that share a shim keep its connections. Those with a shim each close them.
    for group in ["shared", "own"] {
        let label = format!("wsw.wasm.group={group}");
        let port = serve(&cluster, group, &["--container-label", &label], &[&file]);
        update_under_load(&cluster, group, port, "/wait/20");
    }
}

/// Updates ten containers in this order.
fn update_containers(order: &str) {
    let cluster = Cluster::of(2);
    let image = infinite(cluster.manager.directory());
    for node in nodes(&cluster) {
        node.wsw(&["load", "-q", "-i", &image.to_string_lossy()])
            .ok();
    }
    let perl = perl();
    let more = ["--update-order", order]
        .into_iter()
        .chain(perl.iter().map(String::as_str))
        .collect::<Vec<_>>();
    let server = [
        "eon01/infinite",
        "/usr/bin/perl",
        "-MIO::Socket::INET",
        "-e",
        SERVER,
    ];
    let port = serve(&cluster, "web", &more, &server);
    update_under_load(&cluster, "web", port, "/");
    cluster.manager.wsw(&["service", "rm", "web"]).ok();
    nodes(&cluster).into_iter().for_each(wait_gone);
}

#[test]
fn start_first_updates_of_containers_lose_no_request() {
    require!(Root);
    update_containers("start-first");
}

mod long {
    use super::*;

    #[test]
    fn stop_first_updates_of_containers_lose_no_request() {
        require!(Root);
        update_containers("stop-first");
    }
}
