//! Clusters of nodes with different architectures: x86_64 (or that of this machine), and emulated
//! armhf, arm64 and s390x, which differ in the width of numbers and in the order of their bytes.

use crate::harness::spin::{Lab, MANIFEST, PASSWORD, application};
use crate::harness::{
    Architecture, Cluster, Managers, Net, Node, Root, Run, WAN, guest, guest_path, kill_below,
    require, until, wat,
};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Published port of the service `hello`.
const PORT: u16 = 8080;
const REPLICAS: usize = 12;

/// Starts a manager with this machine's architecture, and a worker of each emulated one.
fn cluster_of(net: &Net, emulated: &[Architecture]) -> Cluster {
    let hosts = emulated.iter().zip(1..);
    let workers = hosts.map(|(it, host)| it.node(net, host, &[])).collect();
    let manager = net.node(0, &[]);
    manager.line("swarm init").ok();
    let cluster = Cluster { manager, workers };
    // A worker counts as down after three periods, and an emulated one is late at times.
    cluster.set_heartbeat("10s");
    for worker in &cluster.workers {
        cluster.join(worker);
    }
    cluster.wait_states(&["ready"], emulated.len() + 1);
    cluster
}

/// Architecture of a node as the manager shows it.
fn node_architecture(cluster: &Cluster, node: &Node) -> String {
    let shown = cluster.manager.line_with(
        "node inspect --format {{.Description.Platform.Architecture}}",
        &[&[&node.id()]],
    );
    shown.ok().trim().to_owned()
}

/// Waits until each of these hosts' published ports has led to all tasks of `hello`.
fn reach_all_tasks(net: &Net, hosts: &[usize]) {
    for host in hosts {
        let address = SocketAddr::from((net.hosts[*host].v4, PORT));
        let mut answers = BTreeSet::new();
        until(&format!("answers of all tasks through host {host}"), || {
            let answer = net.hosts[*host].get(address, "/")?;
            if answer.status != 200 || !answer.body.starts_with("Hello from hello.") {
                return Err(format!("{answer:?}"));
            }
            answers.insert(answer.body);
            if answers.len() >= REPLICAS {
                Ok(())
            } else {
                Err(format!("{answers:?}"))
            }
        });
    }
}

/// Runs the guest `compute` on nodes with this architecture, and returns what it prints.
fn computed(cluster: &Cluster, architecture: &str) -> String {
    let service = format!("compute-{architecture}");
    let create = format!(
        "service create --name {service} --mode replicated-job --restart-condition none --constraint \
         node.platform.arch=={architecture}"
    );
    let guest = guest_path("compute");
    let manager = &cluster.manager;
    manager.line_with(&create, &[&[&guest]]).ok();
    until("the whole output", || {
        let output = manager.line(&format!("service logs --raw {service}")).out;
        let last = output.lines().last().unwrap_or_default();
        if last.starts_with("checksum: ") {
            Ok(output)
        } else {
            Err(output)
        }
    })
}

/// Armhf has no shared memory: the task names the reason, and nothing else is affected.
fn refuse_threads(cluster: &Cluster) {
    let guest = wat(cluster.manager.directory(), "shared-memory");
    let create = "service create -d --name threads --restart-condition none --constraint \
                  node.platform.arch==armhf";
    let guest = guest.to_string_lossy();
    cluster.manager.line_with(create, &[&[&guest]]).ok();
    until("the reason why the module does not run", || {
        let shown = cluster.manager.line("service ps --no-trunc threads").ok();
        if shown.contains("threads must be enabled") {
            Ok(())
        } else {
            Err(shown)
        }
    });
    assert_eq!(cluster.manager.running("threads").len(), 0);
    cluster.manager.line("service rm threads").ok();
}

#[test]
fn services_spread_over_all_architectures() {
    require!(Root, Architecture::Armhf.runs(), Architecture::S390x.runs(),);
    let net = Net::of(3);
    let cluster = cluster_of(&net, &[Architecture::Armhf, Architecture::S390x]);
    let ids: Vec<String> = cluster.nodes().map(Node::id).collect();
    let own = std::env::consts::ARCH;
    let shown: Vec<String> = cluster
        .nodes()
        .map(|node| node_architecture(&cluster, node))
        .collect();
    assert_eq!(
        shown,
        [own, Architecture::Armhf.name(), Architecture::S390x.name()]
    );

    let manager = &cluster.manager;
    let hello = guest_path("hello_http");
    let publish = format!("service create -d --name hello -p {PORT}:80");
    manager.line_with(&publish, &[&[&hello]]).ok();
    let tick = guest_path("tick");
    let create = "service create -d --name ticking";
    manager.line_with(create, &[&[&tick]]).ok();
    manager
        .line(&format!(
            "service scale -d hello={REPLICAS} ticking={REPLICAS}"
        ))
        .ok();
    let third = REPLICAS / 3;
    let everywhere = [
        (ids[0].as_str(), third),
        (ids[1].as_str(), third),
        (ids[2].as_str(), third),
    ];
    let before = cluster.wait_placed("ticking", &everywhere);
    cluster.wait_placed("hello", &everywhere);
    reach_all_tasks(&net, &[0, 1, 2]);

    // All compute the same, to the last digit.
    let expected = computed(&cluster, own);
    for emulated in [Architecture::Armhf, Architecture::S390x] {
        let output = computed(&cluster, emulated.name());
        assert_eq!(output, expected, "{emulated:?}");
    }
    refuse_threads(&cluster);

    // The s390x machine dies. Its tasks move, the others stay.
    let mut cluster = cluster;
    let lost = &mut cluster.workers[1];
    lost.kill();
    kill_below(lost.directory());
    cluster.wait_state(&ids[2], "down");
    let half = REPLICAS / 2;
    let remaining = [(ids[0].as_str(), half), (ids[1].as_str(), half)];
    let after = cluster.wait_placed("ticking", &remaining);
    for id in &ids[..2] {
        assert!(after[id].is_superset(&before[id]), "tasks of {id} stay");
    }
    cluster.wait_placed("hello", &remaining);
    reach_all_tasks(&net, &[0, 1]);
}

#[test]
fn an_arm64_worker_computes_the_same() {
    require!(Root, Architecture::Arm64.runs());
    let net = Net::of(2);
    let cluster = cluster_of(&net, &[Architecture::Arm64]);
    assert_eq!(
        computed(&cluster, Architecture::Arm64.name()),
        computed(&cluster, std::env::consts::ARCH)
    );
}

#[test]
fn worker_only_build_runs_tasks_and_names_what_it_lacks() {
    let small = Architecture::ArmhfWorker;
    require!(Root, small.runs());
    let net = Net::of(2);
    let cluster = cluster_of(&net, &[small]);
    assert_eq!(
        computed(&cluster, small.name()),
        computed(&cluster, std::env::consts::ARCH)
    );

    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    manager.create_secret("word", "x");
    let create = "service create --name mounting --secret word --constraint node.role==worker";
    manager.line_with(create, &[&[&guest_path("tick")]]).ok();
    let is_refused = |run: Run, words: &str| {
        let error = run.failed();
        assert!(error.contains(words), "{error}");
    };
    let promote = format!("node promote {}", worker.id());
    is_refused(manager.line(&promote), "worker-only build");
    is_refused(worker.line("service ls"), "run this command on a manager");
    std::fs::write(worker.directory().join("Dockerfile"), "FROM scratch").unwrap();
    let build = format!("build {}", worker.directory().display());
    is_refused(worker.line(&build), "has no builder");
    let version = worker.line("version").ok();
    assert!(version.contains("manager, builder, dashboard"), "{version}");

    worker.line("swarm leave").ok();
    is_refused(worker.line("swarm init"), "install the package wsw");
    let token = manager.line("swarm join-token -q manager").ok();
    let join = format!("swarm join --token {} {}", token.trim(), manager.remote());
    is_refused(worker.line(&join), "cannot be a manager");
}

#[test]
fn an_s390x_manager_leads() {
    require!(Root, Architecture::S390x.runs());
    let net = Net::of(3);
    let mut managers = Managers::on(&net, 2);
    managers.idle();
    let node = Architecture::S390x.node(&net, 2, &WAN);
    managers.join(&node, "manager");
    managers.ids.push(node.id());
    managers.nodes.push(node);
    managers.wait_settled(0, 3);

    // The others are demoted until it is the only manager, and then join it again.
    let others = managers.ids[..2].to_vec();
    for (left, id) in [(2, &others[0]), (1, &others[1])] {
        managers.nodes[2].wsw(&["node", "demote", id]).ok();
        managers.wait_settled(2, left);
    }
    assert_eq!(managers.leader(2), 2);
    for (count, id) in [(2, &others[0]), (3, &others[1])] {
        managers.nodes[2].wsw(&["node", "promote", id]).ok();
        managers.wait_settled(2, count);
    }
    assert_eq!(managers.leader(0), 2);

    // Its log is read by the others, and by itself after a restart.
    for (at, label) in ["first", "second", "third"].into_iter().enumerate() {
        managers.wait_writes(at, label);
        for reader in 0..3 {
            managers.wait_shows(reader, label);
        }
    }
    managers.nodes[2].kill();
    managers.wait_writes(0, "without");
    managers.nodes[2].restart();
    managers.wait_settled(2, 3);
    managers.wait_shows(2, "without");
    let service = managers.nodes[2].json("/services/idle");
    assert_eq!(service["Spec"]["Mode"]["Replicated"]["Replicas"], 0);
}

/// Starts an application with stores on a worker of this architecture, and calls what all builds have.
fn run_application(net: &Net, architecture: Architecture, flags: &str) -> (Cluster, Lab) {
    let cluster = cluster_of(net, &[architecture]);
    let manifest = application(&cluster.manager, &guest("spin_lab"), MANIFEST);
    let stores =
        "--container-label wsw.wasm.keyvalue=swarm:shop --container-label wsw.wasm.blobstore=media";
    let flags = format!("{PASSWORD} --constraint node.role==worker {stores} {flags}");
    let (lab, _) = Lab::create(&cluster.manager, &flags, manifest);
    net.hosts[0].enter_thread();
    until("an answer", || lab.ask("health", ""));
    lab.answers("variable", "login", "hello:word");
    lab.answers(
        "fetch",
        "http://back.spin.internal/file /index.html",
        "<p>shop",
    );
    lab.answers("count", "visits", "1");
    lab.answers("blob", "note text", "true note");
    (cluster, lab)
}

const SQLITE: &str = "wsw.wasm.sqlite=orders";

#[test]
fn applications_run_on_s390x() {
    require!(Root, Architecture::S390x.runs());
    let net = Net::of(2);
    let (_cluster, lab) = run_application(
        &net,
        Architecture::S390x,
        &format!("--container-label {SQLITE}"),
    );
    lab.answers("sqlite", "create table orders as select 258 as count", "");
    lab.answers("sqlite", "select cast(count as text) from orders", "258");
}

#[test]
fn applications_run_on_armhf_without_databases() {
    require!(Root, Architecture::Armhf.runs());
    let net = Net::of(2);
    let (cluster, lab) = run_application(&net, Architecture::Armhf, "");
    lab.refuses("redis", "visits", "500");
    crate::harness::spin::wait_logged(&cluster.manager, "shop", "of spin:redis/redis@3.0.0");
    cluster
        .manager
        .line(&format!(
            "service update -d --container-label-add {SQLITE} shop"
        ))
        .ok();
    until("the reason", || {
        let shown = cluster.manager.line("service ps --no-trunc shop").ok();
        shown
            .contains("built without the databases")
            .then_some(())
            .ok_or(shown)
    });
}
