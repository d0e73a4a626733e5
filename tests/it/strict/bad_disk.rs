//! Full disk: writes are rejected with a reason, running tasks continue, and freeing space is
//! enough to recover. Requires root.

use crate::harness::containers::INFINITE;
use crate::harness::gateway::Kind;
use crate::harness::programs::programs;
use crate::harness::project::Project;
use crate::harness::shop::{self, Watch};
use crate::harness::{
    self, Cluster, Node, Root, SmallDisk, Workload, for_each_kind, free_tcp_port, guest_path,
    require, run, sized, until, until_value,
};
use std::path::Path;
use std::process::Command;

for_each_kind!(daemon_that_starts_on_a_full_disk_keeps_its_tasks);

fn daemon_that_starts_on_a_full_disk_keeps_its_tasks(kind: Kind) {
    let (disk, workload) = (SmallDisk::of(100), Workload::from(kind));
    let mut node = Node::swarm_with(disk.setup());
    workload.load([&node]);
    for name in ["db", "other"] {
        workload.create(&node, name, &format!("source={name}"), &[]);
        node.wait_starts(name, 1);
    }
    let before = node.wait_running("db", 1);
    let containers = |node: &Node| node.line("ps -q").out.lines().count();

    node.terminate();
    let filler = disk.fill();
    node.restart();
    until_value("both tasks", || containers(&node), |count| *count == 2);
    node.line("volume rm db").failed();
    node.line("service rm other").ok();
    until_value("one task", || containers(&node), |count| *count == 1);

    std::fs::remove_file(filler).unwrap();
    until("room for a service", || {
        match node.line("service scale -d db=1") {
            run if run.code == 0 => Ok(()),
            run => Err(run.err),
        }
    });
    workload.create(&node, "later", "source=later", &[]);
    node.wait_starts("later", 1);
    assert_eq!(node.running("db"), before);
    node.wait_starts("db", 1);
}

/// The builds together write more than the disk holds.
#[test]
fn deployments_leave_a_database_its_room() {
    require!(Root, programs());
    let (mebibytes, deployments) = (sized(400, 2_048), sized(8, 200));
    let disk = SmallDisk::of(mebibytes);
    let cluster = Cluster {
        manager: Node::swarm_with(disk.setup()),
        workers: Vec::new(),
    };
    cluster.load_infinite();
    shop::load_database(&cluster);
    let node = &cluster.manager;
    let project = Project::new(&format!(
        "services:
  db: {{{}, deploy: *fast}}
  web: {{build: ., stop_signal: SIGKILL, deploy: *fast}}
volumes: {{rows: }}",
        shop::database(false)
    ));
    project.write(
        "Dockerfile",
        format!(
            "FROM {INFINITE} AS tools
COPY version /
RUN busybox head -c 25000000 /dev/urandom >/objects
FROM {INFINITE}
COPY --from=tools /version /"
        ),
    );
    let deploy = |version: u64| {
        project.write("version", version.to_string());
        project.deploy(node).ok();
    };
    deploy(0);

    let socket = node.volume(shop::ROWS).join(".s.PGSQL.5432");
    let sql = move |query: &str| shop::sql(&socket, query).map_err(|why| why.to_string());
    until("the database", || {
        sql("create table if not exists rows (filler text); select 1")
    });
    let count = sql.clone();
    let writes = Watch::start(move || {
        sql("insert into rows values (repeat('x', 1000)); select 1").map(drop)
    });
    for version in 1..=deployments {
        deploy(version);
        writes.assert_fine();
    }
    drop(writes);
    let rows: u64 = count("select count(*) from rows").unwrap().parse().unwrap();
    println!("{deployments} deployments on {mebibytes} MiB, {rows} writes, none failed");
    assert!(rows > deployments);

    let usage = node.json("/system/df");
    let cache = usage["BuildCache"].as_array().unwrap().iter();
    let own = cache.filter(|it| it["Shared"] != true);
    let cache: u64 = own.map(|it| it["Size"].as_u64().unwrap()).sum();
    let counted = usage["LayersSize"].as_u64().unwrap() + cache;
    let mut du = Command::new("du");
    du.args(["-scxB1", "images", "build"]);
    let total = run(du.current_dir(node.data_root())).ok();
    let total = total.split_whitespace().nth_back(1).unwrap();
    let used: u64 = total.parse().unwrap();
    println!("system df: {counted} bytes, du: {used}");
    assert!(counted.abs_diff(used) * 20 <= used, "{counted} of {used}");
}

#[test]
fn a_node_survives_a_full_disk() {
    require!(Root);
    let disk = SmallDisk::mount();
    let mut node = Node::swarm_with(disk.setup());
    let port = free_tcp_port();
    let hello = guest_path("hello_http");
    node.line(&format!(
        "service create --name hello --replicas 2 -p {port}:80 {hello}"
    ))
    .ok();
    let before = node.running("hello");

    let filler = disk.fill();
    let refused = refuse(&node);
    let message = refused.to_lowercase();
    assert!(
        message.contains("space") || message.contains("disk") || message.contains("storage"),
        "the refusal names the cause: {refused}"
    );
    assert_eq!(node.api("GET", "/_ping", &[]).body, "OK");
    assert_eq!(
        harness::get(port, "/").expect("it is served").status,
        200,
        "running tasks go on"
    );

    std::fs::remove_file(filler).expect("the directory is writable");
    until("writes to be taken again without a restart", || match node
        .wsw(&["service", "scale", "-d", "hello=3"])
    {
        run if run.code == 0 => Ok(()),
        run => Err(run.to_string()),
    });
    let after = node.wait_running("hello", 3);
    assert!(
        before.keys().all(|task| after.contains_key(task)),
        "{before:?} {after:?}"
    );

    node.kill();
    node.restart();
    assert_eq!(node.wait_running("hello", 3), after, "the log is whole");
    drop(node);
    still_there(disk.path());
}

/// Writes until one is rejected: a few may still fit into the reserve or the last page of the log.
fn refuse(node: &Node) -> String {
    for attempt in 0..200 {
        let label = format!("filler={attempt}-{}", "x".repeat(20_000));
        let body = serde_json::json!({
            "Name": format!("filler{attempt}"), "Labels": {"filler": label}, "Mode": {"Replicated": {"Replicas": 0}},
            "TaskTemplate": {"ContainerSpec": {"Image": "hello_http:latest"}},
        });
        let answer = node.api("POST", "/services/create", body.to_string().as_bytes());
        if answer.status >= 400 {
            assert!(answer.status >= 500, "{answer:?}");
            return answer.message();
        }
    }
    panic!("the disk is full, and 200 writes of 20 kB were taken");
}

fn still_there(directory: &Path) {
    assert!(directory.join("d").is_dir());
}
