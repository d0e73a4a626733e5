//! Feature levels: managers of different levels in one swarm, and the upgrade of the last old one.
//!
//! Debug builds announce the level in `WSW_FEATURE_LEVEL`, so that one binary plays several
//! versions.

use crate::harness::raft_log::{SWITCHED, encodings};
use crate::harness::{Cluster, Managers, Node, Setup, WAN, until, until_value};
use wsw_planner::Encoding;

const LEVEL: &str = "WSW_FEATURE_LEVEL";
const OLD: &str = "1";
const NEW: &str = "1000";
const TOO_OLD: &str = "too old for a manager of this swarm: it knows feature level 1, the swarm uses 1000. Upgrade wsw on the node first";

fn node(level: &str) -> Node {
    Cluster::apart_of(Setup {
        flags: WAN.map(str::to_owned).to_vec(),
        env: vec![(LEVEL.to_owned(), level.to_owned())],
        ..Setup::default()
    })
}

fn set_level(node: &mut Node, level: &str) {
    node.terminate();
    start_at(node, level);
}

fn start_at(node: &mut Node, level: &str) {
    node.set_env(LEVEL, level);
    node.restart();
}

fn is_raised(managers: &Managers) -> bool {
    let mut nodes = managers.nodes.iter();
    nodes.any(|node| node.log().contains("raising the feature level"))
}

#[test]
fn level_rises_with_the_last_upgraded_manager() {
    let mut managers = Managers::with(3, |at| node(if at == 0 { OLD } else { NEW }));
    for at in 0..3 {
        managers.wait_writes(at, &format!("mixed{at}"));
    }

    // A mixed swarm uses the old level, so an old manager may still join and leave.
    let mut worker = node(OLD);
    managers.join(&worker, "worker");
    let id = worker.id();
    managers.nodes[1].wsw(&["node", "promote", &id]).ok();
    managers.wait_settled(1, 4);
    managers.nodes[1].wsw(&["node", "demote", &id]).ok();
    managers.wait_settled(1, 3);
    assert!(!is_raised(&managers));

    managers.nodes[0].terminate();
    assert_eq!(encodings(&managers.nodes[0]), [Encoding::Positional]);
    start_at(&mut managers.nodes[0], NEW);
    until("the feature level to rise", || {
        if is_raised(&managers) {
            Ok(())
        } else {
            Err("not yet".to_owned())
        }
    });
    managers.wait_settled(0, 3);
    for at in 0..3 {
        managers.wait_writes(at, &format!("raised{at}"));
    }

    // From now on an old version can only be a worker.
    let refused = managers.nodes[0].wsw(&["node", "promote", &id]).failed();
    assert!(refused.contains(TOO_OLD), "{refused}");
    let late = node(OLD);
    let token = managers.nodes[0]
        .wsw(&["swarm", "join-token", "-q", "manager"])
        .ok();
    let join = [
        "swarm",
        "join",
        "--token",
        token.trim(),
        &managers.nodes[0].remote(),
    ];
    let refused = late.wsw(&join).failed();
    assert!(refused.contains(TOO_OLD), "{refused}");
    managers.join(&late, "worker");

    set_level(&mut worker, NEW);
    until("the upgraded worker to be promoted", || {
        let done = managers.nodes[0].wsw(&["node", "promote", &id]);
        if done.code == 0 {
            Ok(())
        } else {
            Err(done.err)
        }
    });
    managers.wait_settled(0, 4);

    // A manager that came later has each entry in the encoding of its proposer.
    let read = || worker.line("node ls").code;
    until_value("the new manager to catch up", read, |code| *code == 0);
    worker.terminate();
    assert_eq!(encodings(&worker), SWITCHED);
}

#[test]
fn downgraded_manager_refuses_to_start() {
    let mut only = node(NEW);
    only.wsw(&["swarm", "init"]).ok();
    only.wsw(&["node", "update", "--label-add", "kept=yes", &only.id()])
        .ok();
    only.terminate();
    assert_eq!(encodings(&only), [Encoding::Numbered]);
    start_at(&mut only, OLD);
    let swarm = only.json("/info")["Swarm"].clone();
    let error = swarm["Error"].as_str().unwrap_or_default();
    assert!(error.contains(TOO_OLD), "{swarm}");
    set_level(&mut only, NEW);
    until("the upgraded manager to lead again", || {
        let shown = only.wsw(&["node", "inspect", "-f", "{{.Spec.Labels.kept}}", "self"]);
        if shown.out.trim() == "yes" {
            Ok(())
        } else {
            Err(format!("{shown}"))
        }
    });
}
