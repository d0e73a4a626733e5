//! Compiled code from managers: nodes without a compiler run WebAssembly tasks.
//!
//! Debug builds have no compiler with `WSW_WITHOUT_COMPILER=1`, so that one machine runs several
//! kinds of nodes.

use crate::harness::{Cluster, Node, Setup, docker_clients, guest, image_tar, run, until, wat};
use std::path::Path;

const WITHOUT_COMPILER: &str = "WSW_WITHOUT_COMPILER";
const COMPILED: &str = "compiled a module for other nodes";
const COPIED: &str = "copied compiled code from other nodes";

fn without_compiler() -> Node {
    Cluster::apart_of(Setup {
        env: vec![(WITHOUT_COMPILER.to_owned(), "1".to_owned())],
        ..Setup::default()
    })
}

/// Starts a swarm with this manager and workers without a compiler.
fn cluster(manager: Node, workers: usize) -> Cluster {
    manager.wsw(&["swarm", "init"]).ok();
    let mut cluster = Cluster {
        manager,
        workers: Vec::new(),
    };
    for _ in 0..workers {
        let worker = without_compiler();
        cluster.join(&worker);
        cluster.workers.push(worker);
    }
    cluster.wait_states(&["ready"], workers + 1);
    cluster
}

/// Loads an image on one worker and creates a service of its digest that runs on all workers. Nothing
/// listens at the address of its registry.
fn create(cluster: &Cluster, name: &str, wasm: &Path) {
    let worker = &cluster.workers[0];
    let archive = image_tar(worker.directory(), name, wasm);
    worker
        .wsw(&["image", "load", "-q", "-i", &archive.to_string_lossy()])
        .ok();
    let digest = worker
        .line_with("image inspect -f {{.Id}}", &[&[name]])
        .ok();
    cluster
        .manager
        .line(&format!(
            "service create -q -d --name {name} --mode global --constraint node.role==worker \
             127.0.0.1:1/{name}@{}",
            digest.trim()
        ))
        .ok();
}

#[test]
fn a_manager_compiles_once_for_all_workers() {
    let cluster = cluster(Cluster::apart(), 3);
    create(&cluster, "tick", &guest("tick"));
    cluster.manager.wait_running("tick", 3);
    assert_eq!(cluster.manager.log().matches(COMPILED).count(), 1);
    for worker in &cluster.workers {
        assert!(worker.log().contains(COPIED), "{}", worker.log());
    }
}

#[test]
fn tasks_wait_until_a_manager_can_compile() {
    let mut cluster = cluster(without_compiler(), 1);
    let compiling = Cluster::apart();
    cluster.join(&compiling);
    cluster.workers.push(compiling);
    cluster.wait_states(&["ready"], 3);

    // One worker has the code before the other one needs it, which must not use it.
    let waiting = cluster.workers[0].id();
    let set = |availability: &str| {
        let update = format!("node update --availability {availability} {waiting}");
        cluster.manager.line(&update).ok();
    };
    set("drain");
    create(&cluster, "tick", &guest("tick"));
    cluster.manager.wait_running("tick", 1);
    set("active");
    until("the task to name what it waits for", || {
        let tasks = cluster.manager.tasks("tick");
        let waits = tasks.iter().any(|task| {
            let status = &task["Status"];
            status["State"] == "preparing"
                && status["Err"]
                    .as_str()
                    .is_some_and(|why| why.starts_with("waiting for code for "))
        });
        if waits {
            Ok(())
        } else {
            Err(format!("{tasks:?}"))
        }
    });
    cluster.manager.terminate();
    cluster.manager.set_env(WITHOUT_COMPILER, "0");
    cluster.manager.restart();
    cluster.manager.wait_running("tick", 2);
}

#[test]
fn a_refused_module_names_its_import() {
    let worker = without_compiler();
    let archive = image_tar(
        worker.directory(),
        "foreign-import",
        &wat(worker.directory(), "foreign-import"),
    );
    let load = ["image", "load", "-q", "-i", &archive.to_string_lossy()];
    let refused = worker.wsw(&load);
    assert_eq!(refused.code, 1, "{refused}");
    assert!(refused.err.contains("`rocket::launch`"), "{refused}");
}

#[test]
fn prune_removes_unused_compiled_code() {
    let node = Node::swarm();
    for name in ["sum", "tick"] {
        let tar = image_tar(node.directory(), name, &guest(name));
        node.wsw(&["load", "-i", &tar.to_string_lossy()]).ok();
    }
    node.wsw(&["service", "create", "-d", "--name", "tick", "tick"])
        .ok();
    node.wait_running("tick", 1);
    let records = |node: &Node| {
        node.json("/system/df")["BuildCache"]
            .as_array()
            .cloned()
            .expect("there is a list")
    };
    let found = records(&node);
    assert_eq!(
        found
            .iter()
            .map(|record| record["InUse"].as_bool())
            .filter(|used| *used == Some(true))
            .count(),
        1,
        "{found:?}"
    );
    assert!(
        found.len() == 2 && found.iter().all(|record| record["Size"].as_u64() > Some(0)),
        "{found:?}"
    );
    let docker = docker_clients().remove(0);
    for words in [
        &["system", "df"][..],
        &[
            "system",
            "df",
            "--format",
            "{{.Type}}={{.TotalCount}}/{{.Active}}/{{.Size}}/{{.Reclaimable}}",
        ],
    ] {
        assert_eq!(
            node.wsw(words).ok(),
            run(&mut node.client(&docker, words)).ok()
        );
    }
    let shown = |output: String| {
        output
            .lines()
            .skip_while(|line| !line.starts_with("Build cache usage"))
            .map(|line| line.split("  ").next().unwrap_or_default().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        shown(node.wsw(&["system", "df", "-v"]).ok()),
        shown(run(&mut node.client(&docker, &["system", "df", "-v"])).ok())
    );
    // `prune` keeps the compiled code of running tasks. Other code is compiled again when needed.
    let idle = found
        .iter()
        .find(|record| record["InUse"] == false)
        .and_then(|record| record["ID"].as_str())
        .expect("one is")
        .to_owned();
    let theirs = run(&mut node.client(&docker, &["system", "prune", "-f"])).ok();
    assert!(
        theirs.contains(&format!("Deleted build cache objects:\n{idle}\n")),
        "{theirs}"
    );
    assert_eq!(records(&node).len(), 1);
    node.line("service create -d --name once --restart-condition none sum 1 41")
        .ok();
    node.wait_task("once", "complete");
    until(
        "the ended task to have released its code",
        || match records(&node) {
            records
                if records.len() == 2 && records.iter().any(|record| record["InUse"] == false) =>
            {
                Ok(())
            }
            records => Err(format!("{records:?}")),
        },
    );
    // Containers that have exited would also be part of the output.
    node.wsw(&["container", "prune", "-f"]).ok();
    assert_eq!(node.wsw(&["system", "prune", "-f"]).ok(), theirs);
}
