//! Claimed volumes: a task runs where its data is, or waits.

use crate::harness::{
    Cluster, Node, Root, Setup, Workload, guest, guest_path, require, run_with_input, until,
    until_value,
};

const STATUS: &str = "{{.Name}} {{.Status}}";

fn waits_for_its_home(workload: Workload) {
    let mut cluster = workload.database(&[]);
    cluster
        .manager
        .wait_claims("{{.Name}} {{.Services}} {{.Status}}", "data db ready");

    cluster.set_availability(&cluster.workers[0], "drain");
    cluster.manager.wait_reason("db", "which is drained");
    cluster.set_availability(&cluster.workers[0], "active");
    cluster.workers[0].wait_starts("data", 2);

    let running = cluster.manager.wait_running("db", 1);
    cluster.set_heartbeat("1s");
    cluster.workers[0].kill();
    cluster.manager.wait_reason("db", "which is down");
    let refused = cluster
        .manager
        .wsw(&["node", "rm", &home(&cluster)])
        .failed();
    assert!(refused.contains("has the data of volume data"), "{refused}");
    cluster.set_heartbeat("10s");
    cluster.workers[0].restart();
    assert_eq!(cluster.manager.wait_running("db", 1), running);
    assert!(!cluster.workers[1].volume("data").exists());
}

/// ID of the node that has the only claimed volume.
fn home(cluster: &Cluster) -> String {
    let volumes = cluster.manager.json("/wsw/volumes");
    volumes[0]["NodeID"].as_str().unwrap().to_owned()
}

#[test]
fn container_waits_for_its_home() {
    require!(Root);
    waits_for_its_home(Workload::Container);
}

#[test]
fn wasm_task_waits_for_its_home() {
    waits_for_its_home(Workload::Wasm);
}

fn lost_volume_needs_a_person(workload: Workload) {
    let cluster = workload.database(&[]);
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    let directory = worker.data_root().join("volumes/data");
    let away = worker.data_root().join("away");
    let lose = || {
        manager.line("service scale -d db=0").ok();
        cluster.wait_idle(0);
        std::fs::rename(&directory, &away).unwrap();
        manager.line("service scale -d db=1").ok();
        manager.wait_reason("db", "has lost");
        manager.wait_claims(STATUS, "data lost");
        assert!(!directory.exists());
    };
    lose();
    std::fs::rename(&away, &directory).unwrap();
    worker.wait_starts("data", 2);

    lose();
    let claim = ["volume", "claim", "data", &cluster.workers[1].id()];
    let mut asked = manager.client(std::path::Path::new(*crate::harness::WSW), &claim);
    let (prompt, _) = run_with_input(&mut asked, b"n\n");
    assert!(String::from_utf8_lossy(&prompt).contains("Nothing is copied"));
    assert_eq!(home(&cluster), worker.id());
    manager.line_with("volume claim -f", &[&claim[2..]]).ok();
    cluster.workers[1].wait_starts("data", 1);
    manager.wait_claims(STATUS, "data ready");

    // A task that runs has to leave the deleted directory.
    manager.wait_running("db", 1);
    std::fs::remove_dir_all(cluster.workers[1].data_root().join("volumes/data")).unwrap();
    manager.wait_claims(STATUS, "data lost");
    manager.line_with("volume claim -f", &[&claim[2..]]).ok();
    cluster.workers[1].wait_starts("data", 1);
}

#[test]
fn key_value_store_is_claimed() {
    let node = Node::swarm();
    let create = "service create -q --name counter --container-label wsw.wasm.keyvalue=store";
    node.line_with(create, &[&[&guest("hello_http").to_string_lossy()]])
        .ok();
    node.wait_claims("{{.Name}} {{.Services}} {{.Status}}", "store counter ready");
}

#[test]
fn upgrade_claims_the_volumes_of_running_tasks() {
    const LEVEL: &str = "WSW_FEATURE_LEVEL";
    let mut node = Node::swarm_with(Setup {
        env: vec![(LEVEL.to_owned(), "6".to_owned())],
        ..Setup::default()
    });
    Workload::Wasm.load([&node]);
    Workload::Wasm.create(&node, "db", "source=data", &[]);
    node.wait_starts("data", 1);
    let running = node.wait_running("db", 1);
    node.wait_claims(STATUS, "");
    let refused = node.line("volume claim -f data self").failed();
    assert!(refused.contains("pgrade"), "{refused}");

    node.terminate();
    node.set_env(LEVEL, "7");
    node.restart();
    until("the manager", || match node.line("volume ls --cluster") {
        run if run.code == 0 => Ok(()),
        run => Err(run.err),
    });
    node.wait_claims(STATUS, "data ready");
    assert_eq!(node.wait_running("db", 1), running);
}

#[test]
fn an_unknown_label_of_a_mount_is_accepted_with_a_warning() {
    let node = Node::swarm();
    let mount = "--mount src=rows,dst=/data,volume-label=wsw.volume.owner=ada";
    let tick = guest_path("tick");
    let created = node.line(&format!("service create -d --name db {mount} {tick}"));
    assert!(
        created.err.contains("label wsw.volume.owner is unknown"),
        "{created}"
    );
    node.wait_running("db", 1);
}

mod long {
    use super::*;

    #[test]
    fn lost_volume_of_a_container_needs_a_person() {
        require!(Root);
        lost_volume_needs_a_person(Workload::Container);
    }

    #[test]
    fn lost_volume_of_a_wasm_task_needs_a_person() {
        lost_volume_needs_a_person(Workload::Wasm);
    }

    #[test]
    fn claim_outlives_its_service_until_the_volume_is_removed() {
        let cluster = Workload::Wasm.database(&[]);
        let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
        std::fs::write(worker.volume("data").join("large"), vec![1; 3_000_000]).unwrap();
        let sizes = || manager.line("volume ls --cluster --format {{.Size}}").ok();
        until_value("the size", sizes, |size| {
            size.starts_with("3.0") && size.contains("MB")
        });

        Workload::Wasm.create(manager, "second", "source=data", &[]);
        worker.wait_starts("data", 2);
        manager.wait_claims("{{.Services}}", "db,second");
        let refused = manager.line("volume release data").failed();
        assert!(refused.contains("is in use by service"), "{refused}");

        manager.line("service rm db second").ok();
        let unused = || worker.line("volume ls -q --filter dangling=true").ok();
        until_value("the volume to be unused", unused, |names| names == "data\n");
        assert_eq!(
            worker.line("volume prune -af").ok(),
            "Total reclaimed space: 0B\n"
        );
        worker.line("volume rm data").ok();
        manager.wait_claims(STATUS, "");
    }

    #[test]
    fn scope_node_keeps_the_behaviour_of_swarm() {
        let cluster = Workload::Wasm.database(&[]);
        let manager = &cluster.manager;
        let refused = manager.line("swarm update --volume-scope local").failed();
        assert!(refused.contains("use cluster or node"), "{refused}");

        cluster.set_availability(&cluster.workers[1], "pause");
        let cache = "source=cache,volume-label=wsw.volume.scope=node";
        Workload::Wasm.create(manager, "cache", cache, &[]);
        cluster.workers[0].wait_starts("cache", 1);
        cluster.set_availability(&cluster.workers[1], "active");
        cluster.set_availability(&cluster.workers[0], "drain");
        cluster.workers[1].wait_starts("cache", 1);
        manager.wait_reason("db", "volume data is on ");

        manager.line("swarm update --volume-scope node").ok();
        cluster.workers[1].wait_starts("data", 1);
        manager.wait_claims(STATUS, "");
    }
}
