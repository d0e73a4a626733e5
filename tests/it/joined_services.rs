//! Services that join the namespaces of others, and hooks. Requires root. `compose_oracle` has the cases
//! without faults.

use crate::harness::gateway::Kind;
use crate::harness::overlay::tun;
use crate::harness::project::Project;
use crate::harness::{Cluster, Net, Node, Root, kill, require, until};

const BOX: &str = "image: eon01/infinite, stop_signal: SIGKILL, restart: always, deploy: *fast";

/// Waits until each slot of the followers runs in the namespaces of the owner's.
fn wait_joined(node: &Node, slots: u32, what: &str) {
    let link = |task: String, kind: &str| {
        let read = node.line(&format!(
            "service exec {task} busybox readlink /proc/self/ns/{kind}"
        ));
        Some(read.out).filter(|_| read.code == 0).ok_or(read.err)
    };
    until(what, || {
        for slot in 1..=slots {
            for (follower, kind) in [("network", "net"), ("processes", "pid")] {
                let own = link(format!("app_{follower}.{slot}"), kind)?;
                if own != link(format!("app_owner.{slot}"), kind)? {
                    return Err(format!("{follower}.{slot} is in {own}"));
                }
            }
        }
        Ok(())
    });
}

#[test]
fn followers_stay_with_a_task_that_crashes_and_moves() {
    require!(Root, tun());
    let net = Net::of(2);
    let mut cluster = Cluster::on(&net);
    cluster.set_heartbeat("10s");
    cluster.load_infinite();
    let project = Project::new(&format!(
        "services:
  owner: {{{BOX}, scale: 2}}
  network: {{{BOX}, scale: 2, network_mode: 'service:owner'}}
  processes: {{{BOX}, scale: 2, pid: 'service:owner'}}"
    ));
    project.deploy(&cluster.manager).ok();
    assert_eq!(cluster.placed("app_owner").len(), 2);
    wait_joined(&cluster.manager, 2, "the first tasks");

    let before = cluster.manager.wait_running("app_network", 2);
    cluster.workers[0].kill();
    cluster.workers[0].restart();
    wait_joined(
        &cluster.manager,
        2,
        "the tasks after a restart of the daemon",
    );
    assert_eq!(cluster.manager.running("app_network"), before);

    let node = &cluster.manager;
    let crashed = node.wait_running("app_owner", 2);
    crashed
        .values()
        .for_each(|pid| kill(*pid as i32, rustix::process::Signal::KILL));
    until("new tasks", || {
        let now = node.running("app_owner");
        let is_new = now.len() == 2 && now.keys().all(|it| !crashed.contains_key(it));
        is_new.then_some(()).ok_or(format!("{now:?}"))
    });
    wait_joined(node, 2, "the tasks after a crash");

    cluster.set_availability(&cluster.workers[0], "drain");
    for service in ["app_owner", "app_network", "app_processes"] {
        cluster.wait_placed(service, &[(&node.id(), 2)]);
    }
    wait_joined(node, 2, "the tasks after a drain");
}

mod long {
    use super::*;

    #[test]
    fn cycles_and_programs_without_namespaces_are_refused() {
        require!(Root);
        let cluster = Cluster::of(0);
        Kind::Container.load(&cluster);
        Kind::Wasm.load(&cluster);
        let node = &cluster.manager;
        let project = Project::new(&format!(
            "services: {{a: {{{BOX}, pid: 'service:b'}}, b: {{{BOX}, network_mode: 'service:a'}}}}"
        ));
        let error = project.deploy(node).failed();
        assert!(
            error.contains("app_a") && error.contains("app_b"),
            "{error}"
        );
        assert_eq!(node.line("service ls -q").ok(), "");

        for (keys, label) in [
            ("network_mode: 'service:a'", "wsw.network-mode"),
            ("post_start: [{command: ls}]", "wsw.post-start"),
        ] {
            project.compose(&format!(
            "services: {{a: {{{BOX}}}, b: {{image: files, command: wait, {keys}, deploy: *fast}}}}"
        ));
            let error = project.deploy(node).failed();
            assert!(error.contains(label), "{error}");
        }
    }

    #[test]
    fn failing_hook_fails_the_start_and_does_not_prevent_the_stop() {
        require!(Root);
        let cluster = Cluster::of(0);
        cluster.load_infinite();
        let node = &cluster.manager;
        let file =
            |key: &str| format!("services: {{a: {{{BOX}, {key}: [{{command: 'cat /missing'}}]}}}}");
        let project = Project::new(&file("post_start"));
        let error = project.deploy(node).failed();
        assert!(error.contains("hook 1 exited with 1"), "{error}");
        project.compose(&file("pre_stop"));
        project.deploy(node).ok();
        assert!(
            node.line("restart app_a.1")
                .failed()
                .contains("wsw service restart")
        );
        node.line("stack rm --detach=false app").ok();
        assert_eq!(node.line("ps -q").ok(), "");
    }
}
