//! Shims that are stopped, also while the daemon is not running, and the number of containers per
//! shim.

use crate::harness::containers::{group_bases, node_with_image, shims_of, wait_gone};
use crate::harness::{Node, Root, guest, kill, require, until};
use rustix::process::Signal;
use std::path::PathBuf;

/// Sockets of the node's shims.
fn sockets(node: &Node) -> Vec<PathBuf> {
    let directories = std::fs::read_dir(node.directory().join("e/oci/g"))
        .expect("there are shims")
        .flatten();
    let notes = directories
        .map(|directory| std::fs::read(directory.path().join("shim.json")).expect("a shim's note"));
    let socket = |note: Vec<u8>| {
        serde_json::from_slice::<serde_json::Value>(&note).expect("JSON")["socket"]
            .as_str()
            .map(PathBuf::from)
    };
    notes.filter_map(socket).collect()
}

#[test]
fn large_services_use_several_shims() {
    require!(Root);
    let mut node = node_with_image();
    node.line("service create --name many --replicas 40 --restart-delay 10ms eon01/infinite")
        .ok();
    let (before, shims) = (node.running("many"), shims_of(&node, "many"));
    assert_eq!((before.len(), shims.len()), (40, 3), "sixteen each");
    let sockets = sockets(&node);
    assert_eq!(sockets.len(), 3, "{sockets:?}");
    // A new daemon finds each task in its shim.
    node.kill();
    node.restart();
    until("the same forty", || {
        if node.running("many") == before {
            Ok(())
        } else {
            Err(format!("{} run", node.running("many").len()))
        }
    });
    assert_eq!(shims_of(&node, "many"), shims);
    // Killing a shim stops its own tasks only.
    kill(shims[1], Signal::KILL);
    until("the tasks of one shim to be replaced", || {
        let now = node.running("many");
        let kept = before
            .iter()
            .filter(|(task, pid)| now.get(*task) == Some(pid))
            .count();
        if now.len() == 40 && (24..40).contains(&kept) && shims_of(&node, "many").len() == 3 {
            Ok(())
        } else {
            Err(format!("{} run, {kept} as before", now.len()))
        }
    });
    // Concurrent removal: no shim waits for another.
    node.wsw(&["service", "rm", "many"]).ok();
    wait_gone(&node);
    assert!(
        shims
            .iter()
            .all(|pid| !std::fs::read(format!("/proc/{pid}/cmdline"))
                .is_ok_and(|line| !line.is_empty())),
        "the shims ended with their tasks"
    );
    assert_eq!(
        sockets.iter().find(|socket| socket.exists()),
        None,
        "so did the sockets, of the one that was killed too"
    );
}

#[test]
fn unused_cgroups_are_removed() {
    require!(Root);
    let mut node = node_with_image();
    let bases = group_bases(node.data_root());
    let left = |below: &str| {
        bases
            .iter()
            .map(|base| base.join(below))
            .filter(|group| group.exists())
            .collect::<Vec<_>>()
    };
    let wait_none = |below: &str| {
        until("the groups to go", || match left(below) {
            left if left.is_empty() => Ok(()),
            left => Err(format!("{left:?}")),
        });
    };
    // The runtime probe leaves no cgroups either.
    wait_none("oci");
    node.line("service create --name box --replicas 2 eon01/infinite")
        .ok();
    assert!(!left("oci").is_empty());
    node.wsw(&["service", "rm", "box"]).ok();
    wait_none("oci");
    node.kill();
    for base in &bases {
        std::fs::create_dir_all(base.join("oci/leftover/inner")).expect("groups can be made");
    }
    node.restart();
    wait_none("oci");
    node.wsw(&["swarm", "leave", "--force"]).ok();
    assert_eq!(node.terminate(), Some(0));
    wait_none("");
}

mod long {
    use super::*;

    mod strict {
        use super::*;

        #[test]
        fn a_stopped_shim_loses_no_container() {
            require!(Root);
            let mut node = node_with_image();
            node.line("service create --name web --replicas 3 eon01/infinite")
                .ok();
            let (before, shims) = (node.running("web"), shims_of(&node, "web"));
            assert_eq!(shims.len(), 1, "the tasks of a service share one");
            let names = node.wsw(&["ps", "--format", "{{.Names}}"]).ok();
            let name = names.lines().next().expect("three run");
            kill(shims[0], Signal::STOP);
            node.line("service create --name other eon01/infinite").ok();
            node.wsw(&["exec", name, "true"]).ok();

            node.kill();
            kill(shims[0], Signal::STOP);
            node.restart();
            node.wsw(&["exec", name, "true"]).ok();
            assert_eq!(node.running("web"), before);
            node.wsw(&["service", "rm", "web", "other"]).ok();
            wait_gone(&node);
        }

        #[test]
        fn a_stopped_wasm_shim_loses_no_task() {
            let mut node = Node::swarm();
            let create = format!("service create --name ticks {}", guest("tick").display());
            node.line(&create).ok();
            let before = node.running("ticks");
            let shim = *before.values().next().expect("one runs") as i32;
            node.kill();
            kill(shim, Signal::STOP);
            node.restart();
            node.line("service scale ticks=2").ok();
            let now = node.running("ticks");
            assert!(before.iter().all(|(task, pid)| now.get(task) == Some(pid)));
        }
    }
}
