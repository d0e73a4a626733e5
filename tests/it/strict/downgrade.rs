//! A released version that is started after this one. It refuses a data root of a later format, and
//! harms nothing. The steps for a downgrade in `docs/operate/upgrades.md` keep the current files of
//! named volumes.

use crate::harness::{
    Cluster, Net, Node, Release, Setup, Version, Workload, for_each_release, run, until_value,
};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

for_each_release!(a_release_refuses_an_upgraded_data_root;
    long: a_worker_goes_back_with_its_files, the_only_manager_goes_back_with_its_files);

/// A service of containers and one of Wasm tasks. Each has a volume of its own name.
type Services = [&'static str; 2];
const STAYING: Services = ["box", "guest"];
const MOVING: Services = ["moved-box", "moved-guest"];
const WORKLOADS: [Workload; 2] = [Workload::Container, Workload::Wasm];

fn a_release_refuses_an_upgraded_data_root(version: Version) {
    let (release, net) = (Release::unpack(version, "one-manager"), Net::of(1));
    let format = || fs::read_to_string(release.data_root(1).join("format")).expect("it exists");
    let binary = release.binary();
    let mut node = release.start(&net, 1, Some(&binary));
    let mut released = node.daemon_command();
    node.terminate();
    assert_eq!(format(), format!("{}\n", version.format()));
    node.restart_upgraded();
    until_value(
        "the feature level to rise",
        || node.log(),
        |log| log.contains("raising the feature level"),
    );
    node.line("swarm join-token --rotate worker").ok();
    node.terminate();

    let message = run(&mut released).failed();
    let reason = format!(
        "has format 3, this wsw reads up to {}: run a newer wsw, nothing was changed",
        version.format()
    );
    assert!(message.contains(&reason), "{message}");
    assert_eq!(format(), "3\n");
    node.restart_upgraded();
    assert!(node.line("service ls").ok().contains("hello"));
}

fn setup_with(binary: &Path) -> Setup {
    Setup {
        binary: Some(binary.to_owned()),
        ..Setup::default()
    }
}

fn load_images(cluster: &Cluster) {
    for workload in WORKLOADS {
        workload.load(cluster.nodes());
    }
}

fn create(manager: &Node, services: Services, flags: &[&str]) {
    for (workload, name) in WORKLOADS.into_iter().zip(services) {
        workload.create(manager, name, &format!("source={name}"), flags);
    }
}

/// Versions before 0.3 have no `service stop`.
fn scale(manager: &Node, services: &[&str], replicas: usize) {
    for name in services {
        let scale = format!("service scale -d {name}={replicas}");
        manager.line(&scale).ok();
    }
}

fn claim(manager: &Node, volumes: &[&str], node: &str) {
    for name in volumes {
        manager
            .wsw(&["volume", "claim", "--force", name, node])
            .ok();
    }
}

fn stop(cluster: &Cluster, services: &[&str]) {
    scale(&cluster.manager, services, 0);
    for node in cluster.nodes() {
        until_value("the tasks to exit", || node.local(), BTreeSet::is_empty);
    }
}

/// Waits until the services run on a node, whose volumes have recorded this number of starts.
fn wait_starts(manager: &Node, services: &[&str], node: &Node, count: usize) {
    for name in services {
        node.wait_starts(name, count);
        manager.wait_running(name, 1);
    }
}

fn copy_directory(from: &Path, to: &Path) {
    run(Command::new("cp").arg("-a").arg(from).arg(to)).ok();
}

fn copy_data_root(node: &mut Node) {
    node.terminate();
    copy_directory(node.data_root(), &node.directory().join("copy"));
    node.restart();
}

fn upgrade(node: &mut Node) {
    node.terminate();
    node.restart_upgraded();
}

/// Steps 2 to 4 of the manual.
fn go_back(node: &mut Node, binary: &Path) {
    node.terminate();
    let (root, aside) = (node.data_root(), node.directory().join("aside"));
    fs::rename(root, &aside).unwrap();
    fs::rename(node.directory().join("copy"), root).unwrap();
    fs::remove_dir_all(root.join("volumes")).unwrap();
    copy_directory(&aside.join("volumes"), &root.join("volumes"));
    node.lose_power();
    node.restart_as(binary);
}

fn a_worker_goes_back_with_its_files(version: Version) {
    let release = Release::empty(version);
    let binary = release.binary();
    let mut cluster = Cluster::with_workers([setup_with(&binary)]);
    cluster.set_heartbeat("20s");
    cluster.set_availability(&cluster.manager, "drain");
    load_images(&cluster);
    create(&cluster.manager, STAYING, &[]);
    wait_starts(&cluster.manager, &STAYING, &cluster.workers[0], 1);
    stop(&cluster, &STAYING);
    copy_data_root(&mut cluster.workers[0]);

    upgrade(&mut cluster.workers[0]);
    scale(&cluster.manager, &STAYING, 1);
    wait_starts(&cluster.manager, &STAYING, &cluster.workers[0], 2);

    stop(&cluster, &STAYING);
    go_back(&mut cluster.workers[0], &binary);
    scale(&cluster.manager, &STAYING, 1);
    wait_starts(&cluster.manager, &STAYING, &cluster.workers[0], 3);
}

fn the_only_manager_goes_back_with_its_files(version: Version) {
    let release = Release::empty(version);
    let binary = release.binary();
    let all = [STAYING, MOVING].concat();
    let mut cluster = Cluster {
        manager: Cluster::apart_of(setup_with(&binary)),
        workers: vec![Cluster::apart_of(setup_with(&binary))],
    };
    cluster.manager.line("swarm init").ok();
    cluster.set_heartbeat("20s");
    load_images(&cluster);
    create(
        &cluster.manager,
        STAYING,
        &["--constraint", "node.role==manager"],
    );
    create(&cluster.manager, MOVING, &[]);
    wait_starts(&cluster.manager, &all, &cluster.manager, 1);
    cluster.join(&cluster.workers[0]);
    let worker = cluster.workers[0].id();
    stop(&cluster, &all);
    copy_data_root(&mut cluster.manager);

    upgrade(&mut cluster.workers[0]);
    cluster.manager.terminate();
    let sessions = cluster.sessions(&worker);
    cluster.manager.restart_upgraded();
    let more = |now: &usize| *now > sessions;
    until_value("the worker's session", || cluster.sessions(&worker), more);
    cluster.wait_states(&["ready"], 2);
    let manager = cluster.manager.id();
    // A claim and a move each give the volume a stamp that the copy of the data root does not know.
    claim(&cluster.manager, &all, &manager);
    let ready = ["ready"; 4].join("\n");
    cluster.manager.wait_claims("{{.Status}}", &ready);
    for name in MOVING {
        cluster.manager.wsw(&["volume", "move", name, &worker]).ok();
    }
    scale(&cluster.manager, &all, 1);
    wait_starts(&cluster.manager, &STAYING, &cluster.manager, 2);
    wait_starts(&cluster.manager, &MOVING, &cluster.workers[0], 2);

    stop(&cluster, &all);
    go_back(&mut cluster.manager, &binary);
    if version < Version::V0_3 {
        for name in MOVING {
            let constrain = format!("service update -d --constraint-add node.id=={worker} {name}");
            cluster.manager.line(&constrain).ok();
        }
        scale(&cluster.manager, &all, 1);
    } else {
        claim(&cluster.manager, &STAYING, &manager);
        claim(&cluster.manager, &MOVING, &worker);
        scale(&cluster.manager, &all, 1);
    }
    if version == Version::V0_3 {
        for name in MOVING {
            cluster.manager.wait_reason(name, "has another copy");
        }
        claim(&cluster.manager, &MOVING, &worker);
    }
    wait_starts(&cluster.manager, &STAYING, &cluster.manager, 3);
    wait_starts(&cluster.manager, &MOVING, &cluster.workers[0], 3);
}
