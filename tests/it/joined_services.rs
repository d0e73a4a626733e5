//! Services that join the namespaces of others, and hooks. Requires root. `compose_oracle` has the cases
//! without faults.

use crate::harness::gateway::Kind;
use crate::harness::overlay::tun;
use crate::harness::project::Project;
use crate::harness::{Cluster, Follow, Net, Node, Root, kill, require, until};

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

#[test]
fn hooks_run_once_although_the_daemon_restarts() {
    require!(Root);
    let mut cluster = Cluster::of(0);
    cluster.load_infinite();
    let hook = |script: &str| format!("{{command: [busybox, sh, -c, '{script}']}}");
    let hooks = [
        hook("echo first >> /runs"),
        hook("echo second >> /runs; until [ -e /go ]; do busybox sleep 0.1; done"),
        hook("echo third >> /runs"),
    ];
    let project = Project::new(&format!(
        "services: {{a: {{{BOX}, post_start: [{}]}}}}",
        hooks.join(", ")
    ));
    let node = &mut cluster.manager;
    let _deployment = Follow::start(&mut project.command(node, "--yes"));
    let inside = |node: &Node, command: &str| {
        let container = node.line("ps -q").ok();
        node.line(&format!("exec {} busybox {command}", container.trim()))
    };
    until("the second hook", || {
        let runs = inside(node, "cat /runs");
        runs.out.contains("second").then_some(()).ok_or(runs.err)
    });

    node.kill();
    node.restart();
    until("the adopted container", || {
        match inside(node, "touch /go") {
            run if run.code == 0 => Ok(()),
            run => Err(run.err),
        }
    });
    node.wait_running("app_a", 1);
    assert_eq!(inside(node, "cat /runs").ok(), "first\nsecond\nthird\n");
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
