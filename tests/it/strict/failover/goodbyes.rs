//! Planned steps of a home or a standby, which lose no write. Requires root.

use super::wait_standby;
use crate::harness::{Cluster, Node, Root, Workload, require, until_value};
use std::fs;

/// The volume `data` is protected, and has a row that only a last snapshot can bring to the standby.
fn protected(workload: Workload, interval: &str, window: &str) -> Cluster {
    let labels = [
        format!("-lwsw.volume.standby={interval}"),
        format!("-lwsw.volume.failover={window}"),
    ];
    let cluster = workload.database(&[&labels[0], &labels[1]]);
    wait_standby(&cluster.manager, "data", "Protected", true);
    fs::write(cluster.workers[0].volume("data").join("row"), "paid").unwrap();
    cluster
}

#[track_caller]
fn wait_row(node: &Node, starts: usize) {
    node.wait_starts("data", starts);
    assert_eq!(
        fs::read_to_string(node.volume("data").join("row")).unwrap(),
        "paid"
    );
}

fn standby_inherits_from_a_home_that_leaves(workload: Workload) {
    require!(Root);
    let cluster = protected(workload, "5m", "10m");
    cluster.workers[0].line("swarm leave").ok();
    wait_row(&cluster.workers[1], 2);
}

#[test]
fn standby_of_a_container_inherits_from_a_home_that_leaves() {
    standby_inherits_from_a_home_that_leaves(Workload::Container);
}

#[test]
fn standby_of_a_wasm_task_inherits_from_a_home_that_leaves() {
    standby_inherits_from_a_home_that_leaves(Workload::Wasm);
}

mod long {
    use super::*;

    fn standby_inherits_after_a_shutdown_without_a_leader(workload: Workload) {
        require!(Root);
        let mut cluster = protected(workload, "10s", "30s");
        cluster.manager.shut_down();
        cluster.workers[0].shut_down();
        cluster.workers[1].shut_down();
        cluster.manager.restart();
        cluster.workers[1].restart();

        wait_row(&cluster.workers[1], 2);
        let problem = cluster.manager.problem("data", "failed over");
        assert!(
            problem["Reason"].to_string().contains("with all"),
            "{problem}"
        );
    }

    #[test]
    fn standby_of_a_container_inherits_after_a_shutdown_without_a_leader() {
        standby_inherits_after_a_shutdown_without_a_leader(Workload::Container);
    }

    #[test]
    fn standby_of_a_wasm_task_inherits_after_a_shutdown_without_a_leader() {
        standby_inherits_after_a_shutdown_without_a_leader(Workload::Wasm);
    }

    fn standby_that_went_first_waits_for_the_home(workload: Workload) {
        require!(Root);
        let mut cluster = protected(workload, "5m", "10m");
        cluster.manager.shut_down();
        cluster.workers[1].shut_down();
        cluster.workers[0].shut_down();
        cluster.manager.restart();
        cluster.workers[1].restart();

        let reason = || cluster.manager.claim("data")["Standby"]["Reason"].to_string();
        until_value("the standby's refusal", reason, |it| {
            it.contains("only after `wsw volume promote`")
        });
        cluster.workers[0].restart();
        wait_row(&cluster.workers[0], 2);
        assert!(!cluster.workers[1].volume("data").exists());
    }

    #[test]
    fn standby_of_a_container_that_went_first_waits_for_the_home() {
        standby_that_went_first_waits_for_the_home(Workload::Container);
    }

    #[test]
    fn standby_of_a_wasm_task_that_went_first_waits_for_the_home() {
        standby_that_went_first_waits_for_the_home(Workload::Wasm);
    }

    #[test]
    fn standby_without_a_path_of_the_task_protects_nothing() {
        require!(Root);
        let directory = tempfile::tempdir().unwrap();
        let mount = format!(
            "--mount=type=bind,source={},target=/conf,ro",
            directory.path().display()
        );
        let cluster = Workload::Container.database(&[
            "-lwsw.volume.standby=1s",
            "-lwsw.volume.failover=1m",
            &mount,
        ]);
        wait_standby(&cluster.manager, "data", "Protected", true);

        drop(directory);
        wait_standby(&cluster.manager, "data", "Protected", false);
        let reason = || cluster.manager.claim("data")["Standby"]["Reason"].to_string();
        until_value("the reason", reason, |it| it.contains("which a task needs"));
    }
}
