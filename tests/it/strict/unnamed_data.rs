//! Services of `service create` stay with their anonymous volumes and paths, and a restored swarm with its volumes.

use crate::harness::gateway::Kind;
use crate::harness::project::Project;
use crate::harness::{
    Cluster, Node, Release, Setup, Version, Workload, for_each_kind, require, until_value,
};
use std::collections::BTreeSet;
use std::fs;

for_each_kind!(
    anonymous_volume_goes_from_task_to_task,
    anonymous_volume_keeps_its_service_on_a_node_until_it_is_moved,
    command_leaves_no_anonymous_volume_behind,
    command_waits_for_the_node_with_the_data_of_its_service,
    global_service_keeps_its_anonymous_volume,
    path_with_data_keeps_its_service_on_a_node,
    replica_stays_with_the_volume_of_its_node,
    replicas_and_commands_find_their_volume_after_a_time_without_tasks,
    restored_swarm_waits_for_a_node_that_may_have_a_newer_copy,
    service_that_is_stopped_during_the_upgrade_finds_its_data,
);

fn volumes(node: &Node) -> String {
    node.line("volume ls -q").ok().trim().to_owned()
}

/// Waits for the first start of a task on the node's only volume, and returns its name.
fn only_volume(node: &Node) -> String {
    let volume = until_value("a volume", || volumes(node), |it| it.len() == 64);
    node.wait_starts(&volume, 1);
    volume
}

/// Starts a drained manager and two workers, and runs `db` with a mount on the first one.
fn database(kind: Kind, mount: &str) -> Cluster {
    let (cluster, workload) = (Cluster::of(2), Workload::from(kind));
    workload.load(cluster.nodes());
    cluster.set_availability(&cluster.manager, "drain");
    cluster.set_availability(&cluster.workers[1], "pause");
    workload.create(&cluster.manager, "db", mount, &[]);
    cluster.manager.wait_running("db", 1);
    cluster.set_availability(&cluster.workers[1], "active");
    cluster
}

/// Returns a directory that every task can write to, and its mount.
fn bind_mount() -> (tempfile::TempDir, String) {
    let disk = tempfile::tempdir().unwrap();
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    fs::set_permissions(disk.path(), open).unwrap();
    let mount = format!("type=bind,source={}", disk.path().display());
    (disk, mount)
}

/// Returns the `service run` of `db` that adds a `y` to the file of its starts.
fn command(kind: Kind) -> Vec<&'static str> {
    let program: &[&str] = match kind {
        Kind::Wasm => &["append:/data/starts:y"],
        Kind::Container => &["sh", "-c", "printf y >>/data/starts"],
    };
    [&["service", "run", "db"], program].concat()
}

fn anonymous_volume_goes_from_task_to_task(kind: Kind) {
    let (mut node, workload) = (Node::swarm(), Workload::from(kind));
    workload.load([&node]);
    node.line("swarm update --task-history-limit 0").ok();
    workload.create(&node, "db", "type=volume", &["--update-order=start-first"]);
    let volume = only_volume(&node);
    node.wait_running("db", 1);

    node.line("kill db.1").ok();
    node.wait_starts(&volume, 2);
    node.kill();
    node.restart();
    node.line("service update -q --force db").ok();
    node.wait_starts(&volume, 3);
    node.line("service scale db=0").ok();
    node.line("service scale db=1").ok();
    node.wait_starts(&volume, 4);
    assert_eq!(volumes(&node), volume);
    let mounts = node.line("inspect -f {{range.Mounts}}{{.Name}}{{end}} db.1");
    assert_eq!(mounts.ok().trim(), volume);

    node.line("service rm db").ok();
    until_value("no task", || node.line("ps -aq").ok(), String::is_empty);
    node.line("volume prune -af").ok();
    node.wait_starts(&volume, 4);

    // An empty one is not worth keeping.
    fs::remove_file(node.volume(&volume).join("starts")).unwrap();
    until_value("no volume", || volumes(&node), String::is_empty);
    node.wait_claims("{{.Name}}", "");
}

fn anonymous_volume_keeps_its_service_on_a_node_until_it_is_moved(kind: Kind) {
    let cluster = database(kind, "type=volume");
    let (manager, [home, other]) = (&cluster.manager, &cluster.workers[..].as_array().unwrap());
    let volume = only_volume(home);

    cluster.set_availability(home, "drain");
    manager.wait_reason("db", "which is drained");
    assert_eq!(volumes(other), "");

    manager
        .line(&format!("volume move {volume} {}", other.id()))
        .ok();
    other.wait_starts(&volume, 2);
}

fn global_service_keeps_its_anonymous_volume(kind: Kind) {
    let (node, workload) = (Node::swarm(), Workload::from(kind));
    workload.load([&node]);
    workload.create(&node, "agent", "type=volume", &["--mode=global"]);
    let volume = only_volume(&node);
    node.wait_running("agent", 1);

    node.line("service update -q --force agent").ok();
    node.wait_starts(&volume, 2);
    node.line("service stop -q agent").ok();
    node.line("volume prune -af").ok();
    node.line("service start -q agent").ok();
    node.wait_starts(&volume, 3);
}

fn path_with_data_keeps_its_service_on_a_node(kind: Kind) {
    let (disk, mount) = bind_mount();
    let cluster = database(kind, &mount);
    let (manager, [home, other]) = (&cluster.manager, &cluster.workers[..].as_array().unwrap());
    let starts = || fs::read_to_string(disk.path().join("starts")).unwrap_or_default();
    until_value("the start", starts, |it| it == "x");

    manager.line("service update -q --force db").ok();
    cluster.wait_placed("db", &[(&home.id(), 1)]);
    cluster.set_availability(home, "drain");
    manager.wait_reason("db", "to run without its files");
    assert_eq!(starts(), "xx");

    let leave = format!(
        "service update -d --constraint-add node.id!={} db",
        home.id()
    );
    manager.line(&leave).ok();
    cluster.wait_placed("db", &[(&other.id(), 1)]);
}

fn replica_stays_with_the_volume_of_its_node(kind: Kind) {
    let (mut cluster, workload) = (Cluster::of(1), Workload::from(kind));
    workload.load(cluster.nodes());
    workload.create(&cluster.manager, "db", "source=data", &["--replicas=2"]);
    cluster.nodes().for_each(|node| node.wait_starts("data", 1));
    cluster.manager.wait_running("db", 2);

    cluster.set_availability(&cluster.workers[0], "drain");
    cluster.manager.wait_reason("db", "volume data is on");
    let worker = cluster.workers[0].id();
    cluster.workers[0].kill();
    cluster.wait_state(&worker, "down");
    cluster.workers[0].restart();
    cluster.wait_state(&worker, "ready");
    cluster.manager.wait_reason("db", "volume data is on");
    cluster.set_availability(&cluster.workers[0], "active");
    cluster.workers[0].wait_starts("data", 2);
    cluster.manager.wait_starts("data", 1);
}

#[test]
fn removed_stack_does_not_begin_anew_while_the_node_of_its_path_is_down() {
    let mut cluster = Cluster::of(1);
    Workload::Wasm.load(cluster.nodes());
    let (worker, disk) = (
        cluster.workers[0].id(),
        cluster.workers[0].directory().join("rows"),
    );
    fs::create_dir(&disk).unwrap();
    let stack = [
        "-lcom.docker.stack.namespace=app",
        "--constraint=node.role==worker",
    ];
    let mount = format!("type=bind,source={}", disk.display());
    Workload::Wasm.create(&cluster.manager, "app_db", &mount, &stack);
    cluster.manager.wait_running("app_db", 1);
    until_value("the start", || disk.join("starts").exists(), |it| *it);
    cluster.manager.line("stack rm --detach=false app").ok();
    cluster.workers[0].kill();
    cluster.wait_state(&worker, "down");

    let project = Project::with_path(Kind::Wasm, "./rows:/data", "/data/starts");
    let refusal = project.deploy(&cluster.manager).failed();
    assert!(
        refusal.contains("the earlier data is in a path on"),
        "{refusal}"
    );
    project.force(&cluster.manager).ok();
}

fn restored_swarm_waits_for_a_node_that_may_have_a_newer_copy(kind: Kind) {
    let (mut cluster, workload) = (Cluster::of(1), Workload::from(kind));
    workload.load(cluster.nodes());
    let (home, absent) = (cluster.manager.id(), cluster.workers[0].id());
    workload.create(
        &cluster.manager,
        "db",
        "source=data",
        &["--constraint=node.role==manager"],
    );
    cluster.manager.wait_starts("data", 1);
    let state = cluster.manager.directory().join("state");
    cluster
        .manager
        .line(&format!("swarm backup {}", state.display()))
        .ok();

    cluster.workers[0].kill();
    let manager = &cluster.manager;
    manager.line("swarm leave --force").ok();
    manager
        .line(&format!("swarm restore {}", state.display()))
        .ok();
    manager.line("swarm confirm --all").ok();
    cluster.wait_state(&absent, "down");
    manager.wait_reason("db", "start that node or remove it");
    manager.wait_starts("data", 1);

    match workload {
        Workload::Container => manager.line(&format!("node rm {absent}")).ok(),
        Workload::Wasm => manager
            .line(&format!("volume claim --force data {home}"))
            .ok(),
    };
    manager.wait_starts("data", 2);
}

fn command_leaves_no_anonymous_volume_behind(kind: Kind) {
    let (node, workload) = (Node::swarm(), Workload::from(kind));
    workload.load([&node]);
    workload.create(&node, "db", "type=volume", &[]);
    let volume = only_volume(&node);

    node.wsw(&command(kind)).ok();
    until_value("one volume", || volumes(&node), |all| *all == volume);
    node.wait_claims("{{.Name}}", &volume);
}

fn command_waits_for_the_node_with_the_data_of_its_service(kind: Kind) {
    let (disk, mount) = bind_mount();
    let cluster = database(kind, &mount);
    let (manager, home) = (&cluster.manager, &cluster.workers[0]);
    let starts = || fs::read_to_string(disk.path().join("starts")).unwrap_or_default();
    until_value("the start", starts, |it| it == "x");
    cluster.set_availability(home, "drain");
    manager.wait_reason("db", "to run without its files");

    std::thread::scope(|scope| {
        let run = scope.spawn(|| manager.wsw(&command(kind)));
        let list = || manager.line("service ls -q --filter name=db-run").ok();
        let copy = until_value("the command's service", list, |it| !it.is_empty());
        manager.wait_reason(
            copy.trim(),
            &format!("path {} is on", disk.path().display()),
        );
        assert_eq!(starts(), "x");

        cluster.set_availability(home, "active");
        run.join().unwrap().ok();
    });
    assert!(starts().contains('y'));
}

fn service_that_is_stopped_during_the_upgrade_finds_its_data(kind: Kind) {
    require!(Version::V0_4.has_binary());
    let (release, workload) = (Release::empty(Version::V0_4), Workload::from(kind));
    let binary = release.binary();
    let released = || {
        Cluster::apart_of(Setup {
            binary: Some(binary.clone()),
            ..Setup::default()
        })
    };
    let mut cluster = Cluster {
        manager: released(),
        workers: vec![released()],
    };
    cluster.manager.line("swarm init").ok();
    cluster.join(&cluster.workers[0]);
    workload.load(cluster.nodes());

    // A volume with the scope `node` gets no claim. Both nodes see the same path.
    let (disk, mount) = bind_mount();
    let starts = || fs::read_to_string(disk.path().join("starts")).unwrap_or_default();
    let on_worker = "--constraint=node.role==worker";
    workload.create(
        &cluster.manager,
        "db",
        "source=data",
        &[on_worker, "-lwsw.volume.scope=node"],
    );
    workload.create(&cluster.manager, "site", &mount, &[on_worker]);
    cluster.workers[0].wait_starts("data", 1);
    until_value("the start", starts, |it| it == "x");
    for service in ["db", "site"] {
        let stop = "service update -d --replicas=0 --constraint-rm=node.role==worker";
        cluster.manager.line_with(stop, &[&[service]]).ok();
    }
    let local = || cluster.workers[0].local();
    until_value("the tasks to exit", local, BTreeSet::is_empty);
    let unscope = "service update -d --label-rm=wsw.volume.scope db";
    cluster.manager.line(unscope).ok();
    cluster.manager.wait_claims("{{.Name}}", "");

    cluster.workers[0].terminate();
    cluster.manager.terminate();
    cluster.manager.restart_upgraded();
    let has_risen = |log: &String| log.contains("raising the feature level");
    until_value("the level to rise", || cluster.manager.log(), has_risen);
    cluster.manager.line("service scale -d db=1 site=1").ok();
    cluster.manager.wait_reason("db", "has not said yet");

    cluster.workers[0].restart_upgraded();
    cluster.workers[0].wait_starts("data", 2);
    cluster
        .manager
        .wait_reason("site", "choose one with the constraint");
    let choose = "service update -d --constraint-add=node.role==worker site";
    cluster.manager.line(choose).ok();
    until_value("the next start", starts, |it| it == "xx");
}

fn replicas_and_commands_find_their_volume_after_a_time_without_tasks(kind: Kind) {
    let (mut cluster, workload) = (Cluster::of(1), Workload::from(kind));
    workload.load(cluster.nodes());
    cluster.set_availability(&cluster.manager, "pause");
    workload.create(&cluster.manager, "db", "source=data", &["--replicas=2"]);
    cluster.workers[0].wait_starts("data", 2);
    cluster.manager.line("service rm db").ok();
    let containers = || cluster.workers[0].line("ps -aq").ok();
    until_value("no task", containers, String::is_empty);
    let services = || cluster.manager.line("service ls -q").ok();
    until_value("no service", services, String::is_empty);
    workload.create(&cluster.manager, "db", "source=data", &["--replicas=0"]);
    cluster.manager.wait_claims("{{.Name}}", "");

    let worker = cluster.workers[0].id();
    cluster.workers[0].kill();
    cluster.wait_state(&worker, "down");
    cluster.workers[0].restart();
    cluster.wait_state(&worker, "ready");
    cluster.set_availability(&cluster.manager, "active");
    cluster.manager.wsw(&command(kind)).ok();
    cluster.workers[0].wait_starts("data", 3);

    cluster.set_availability(&cluster.workers[0], "drain");
    cluster.manager.line("service scale -d db=1").ok();
    cluster.manager.wait_reason("db", "volume data is on");
    assert_eq!(volumes(&cluster.manager), "");
}
