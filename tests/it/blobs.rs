//! Transfer of image blobs between nodes without a registry: an image on one node reaches all
//! others, which also serve it to each other.

use crate::harness::{Cluster, Node, guest, image_tar, large_guest, until, until_value};
use std::path::{Path, PathBuf};

/// Large enough that transfers overlap and compete for the limited number of concurrent uploads.
const BYTES: usize = 24 << 20;

/// Total bytes of large blobs that a node has served.
fn given(node: &Node) -> u64 {
    let log = node.log();
    let sent = log
        .lines()
        .filter(|line| line.contains("gave a part of an image to another node"));
    sent.filter_map(|line| {
        line.split("sent=")
            .nth(1)?
            .split(|c: char| !c.is_ascii_digit())
            .next()?
            .parse::<u64>()
            .ok()
    })
    .sum()
}

fn load(node: &Node, archive: &Path) {
    node.wsw(&["image", "load", "-q", "-i", &archive.to_string_lossy()])
        .ok();
}

/// File of the image's module.
fn blob(node: &Node) -> PathBuf {
    let directory = node.data_root().join("images/blobs/sha256");
    let large =
        |path: &PathBuf| std::fs::metadata(path).is_ok_and(|data| data.len() > BYTES as u64);
    std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(large)
        .expect("the blob is there")
}

#[test]
fn nodes_pass_a_managers_image_on() {
    let cluster = Cluster::of(2);
    let (manager, first) = (&cluster.manager, &cluster.workers[0]);
    let module = large_guest(manager.directory(), BYTES, 1);
    load(manager, &image_tar(manager.directory(), "large", &module));
    let run_on = |name: &str, worker: &Node| {
        let on = format!("--constraint node.id=={}", worker.id());
        (manager.line(&format!(
            "service create -qd --name {name} {on} large:latest"
        )))
        .ok();
        manager.wait_running(name, 1);
    };
    run_on("first", first);
    std::fs::remove_file(blob(manager)).unwrap();
    run_on("second", &cluster.workers[1]);
    until_value("the upload", || given(first), |sent| *sent >= BYTES as u64);
}

mod long {
    use super::*;
    use crate::harness::{Net, Root, require};

    #[test]
    fn busy_manager_leaves_uploads_to_workers() {
        require!(Root);
        let net = Net::of(7);
        let cluster = Cluster {
            manager: net.node(0, &[]),
            workers: (1..7).map(|host| net.node(host, &[])).collect(),
        };
        cluster
            .manager
            .line("swarm init --dispatcher-heartbeat 20s")
            .ok();
        cluster.workers.iter().for_each(|node| cluster.join(node));
        cluster.wait_states(&["ready"], 7);
        // Its first uploads last until all workers have asked, also on a starved machine.
        net.slow(0, 20_000, 50);
        let archive = image_tar(
            cluster.manager.directory(),
            "large",
            &large_guest(cluster.manager.directory(), BYTES, 1),
        );
        load(&cluster.manager, &archive);
        cluster
            .manager
            .line("service create -q -d --name all --mode global large:latest")
            .ok();
        cluster.manager.wait_running("all", 7);
        // An upload is logged when its connection closes.
        let (first, others) = until("all uploads to be over", || {
            let (first, others): (u64, Vec<u64>) = (
                given(&cluster.manager),
                cluster.workers.iter().map(given).collect(),
            );
            if first + others.iter().sum::<u64>() >= 6 * BYTES as u64 {
                Ok((first, others))
            } else {
                Err(format!("{first} {others:?}"))
            }
        });
        eprintln!("the manager gave {first} bytes, the workers {others:?}");
        assert!(
            first < 5 * BYTES as u64,
            "{first} {others:?}: those that have it give it on"
        );
        for worker in &cluster.workers {
            assert!(worker.log().contains("image copied from another node"));
        }
    }

    #[test]
    fn all_nodes_find_a_managers_image_by_name() {
        let cluster = Cluster::of(2);
        let manager = &cluster.manager;
        load(
            manager,
            &image_tar(manager.directory(), "tick", &guest("tick")),
        );
        // Nothing listens at the address of this registry.
        manager.wsw(&["tag", "tick", "127.0.0.1:1/tick:1"]).ok();
        manager
            .line("service create -q -d --name pinned --mode global 127.0.0.1:1/tick:1")
            .ok();
        manager.wait_running("pinned", 3);
        let image =
            manager.json("/services/pinned")["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
                .clone();
        assert!(
            image
                .as_str()
                .is_some_and(|image| image.starts_with("127.0.0.1:1/tick:1@sha256:")),
            "{image}"
        );
        manager
            .line(
                "service create -q -d --no-resolve-image --name by-tag --mode global \
             127.0.0.1:1/tick:1",
            )
            .ok();
        manager.wait_running("by-tag", 3);
    }

    #[test]
    fn run_copies_an_image_that_only_another_node_has() {
        let cluster = Cluster::of(1);
        let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
        let registry = crate::harness::free_tcp_port();
        let name = format!("127.0.0.1:{registry}/sum:1");
        load(
            manager,
            &image_tar(manager.directory(), "sum", &guest("sum")),
        );
        manager.wsw(&["tag", "sum", &name]).ok();
        for policy in ["never", "always"] {
            worker.wsw(&["create", "--pull", policy, &name]).failed();
        }
        let done = worker.wsw(&["run", "--rm", &name, "1", "41"]);
        assert!(done.err.contains("sum:1 from node "), "{}", done.err);
        assert!(done.ok().contains("42"));
    }
}

mod strict {
    use super::*;

    #[test]
    fn a_transfer_survives_corrupted_and_dead_sources() {
        let mut cluster = Cluster::of(3);
        let archive = image_tar(
            cluster.manager.directory(),
            "large",
            &large_guest(cluster.manager.directory(), BYTES, 2),
        );
        load(&cluster.manager, &archive);
        cluster
            .workers
            .iter()
            .for_each(|worker| load(worker, &archive));
        // All nodes but one serve different bytes of the same length.
        for node in [&cluster.manager, &cluster.workers[0]] {
            let path = blob(node);
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[BYTES / 2] ^= 1;
            std::fs::remove_file(&path).unwrap();
            std::fs::write(&path, bytes).unwrap();
        }
        let late = Cluster::apart();
        cluster.join(&late);
        cluster
            .manager
            .line(&format!(
                "service create -q -d --name there --constraint node.id=={} large:latest",
                late.id()
            ))
            .ok();
        // One of the two nodes with valid data dies during the transfer.
        until("the first bytes", || {
            let parts = std::fs::read_dir(late.data_root().join("images/downloads"))
                .into_iter()
                .flatten()
                .flatten();
            let begun = parts
                .into_iter()
                .any(|part| part.metadata().is_ok_and(|data| data.len() > 0))
                || !late.local().is_empty();
            if begun { Ok(()) } else { Err(String::new()) }
        });
        cluster.workers[1].kill();
        until("the task to run", || {
            if late.local().len() == 1 {
                Ok(())
            } else {
                Err(format!("{:?}", cluster.manager.tasks("there")))
            }
        });
        assert!(late.log().contains("image copied from another node"));
    }
}
