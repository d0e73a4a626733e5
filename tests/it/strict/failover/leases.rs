//! Failovers, and the faults that must not cause one. Requires root.

use super::counter::Counter;
use super::{entries, wait_snapshot, wait_standby};
use crate::harness::programs::programs;
use crate::harness::{Root, Workload, require, sized, until_value};
use std::time::{Duration, Instant};

/// A client that is to see every answer, and one that is to find the new home soon.
const PATIENT: Duration = Duration::from_secs(120);
const HASTY: Duration = Duration::from_millis(500);

/// Cuts the home off together with a client, in each round the other worker.
fn fails_over_without_two_answers(workload: Workload, rounds: usize) {
    require!(Root, programs());
    let counter = Counter::of(workload);
    let (manager, mut times) = (counter.manager(), Vec::new());
    for round in 0..rounds {
        let home = counter.wait_protected(true);
        let near = counter.client(home, PATIENT);
        let saved = near.next();
        if workload == Workload::Container {
            wait_snapshot(manager, "data");
        }
        counter.wait_protected(true);
        counter.cut_off(home);
        let (cut, far) = (Instant::now(), counter.client(1 - home, HASTY));
        let first = far.first_after(cut);
        let last = near.last();
        assert!(last.at < first.asked, "round {round}: {last:?} {first:?}");
        let kept = if workload == Workload::Wasm {
            last
        } else {
            saved
        };
        assert!(
            first.value > kept.value,
            "round {round}: {kept:?} {first:?}"
        );
        assert!(
            workload == Workload::Wasm || last.at > cut,
            "the lease lets it go on"
        );
        times.push(first.at - cut);

        // The old task stays silent until it is stopped, and its files stay.
        counter.net.heal();
        let old = &counter.cluster.workers[home];
        let copies = until_value(
            "the old copy",
            || entries(old, ".old-"),
            |all| !all.is_empty(),
        );
        until_value("its exit", || old.line("ps -q").ok(), String::is_empty);
        // The volume may be protected again, and on a slow disk a commit then takes seconds.
        assert!(counter.client(home, PATIENT).next().value > first.value);
        let late = near.last();
        assert!(
            late.at == last.at || late.value > first.value,
            "round {round}: {late:?}"
        );
        let problem = manager.problem("data", "failed over");
        let loss = if workload == Workload::Wasm {
            "with all commits"
        } else {
            "without the writes after"
        };
        assert!(
            problem["Reason"].as_str().unwrap().contains(loss),
            "{problem}"
        );
        old.wsw(&["volume", "rm", &copies[0]]).ok();
    }
    counter.wait_protected(true);
    until_value("no problem", || manager.problems(), Vec::is_empty);
    times.sort();
    println!(
        "{rounds} failovers: median {:.1?}, at most {:.1?}",
        times[rounds / 2],
        times[rounds - 1]
    );
}

#[test]
fn container_fails_over_without_two_answers() {
    fails_over_without_two_answers(Workload::Container, sized(1, 50));
}

#[test]
fn wasm_task_fails_over_without_losing_a_commit() {
    fails_over_without_two_answers(Workload::Wasm, sized(1, 50));
}

mod long {
    use super::*;
    use crate::harness::{LoopDisk, Setup};
    use wsw_api::volume::lease::PROMOTION_DELAY;

    /// Longer than any lease that has been granted.
    const OUTAGE: Duration = Duration::from_nanos(PROMOTION_DELAY + 1_000_000_000);

    fn single_faults_fail_no_request(workload: Workload) {
        require!(Root, programs());
        let mut counter = Counter::of(workload);
        let (client, task) = (counter.client(0, PATIENT), counter.manager().running("db"));
        client.next();
        client.failures();
        let goes_on = |fault: &str| {
            client.first_after(Instant::now() + OUTAGE);
            assert_eq!(client.failures(), [""; 0], "{fault}");
        };
        counter.net.isolate(0);
        goes_on("no quorum");
        // Each node goes on with what it has on its disk.
        for worker in &mut counter.cluster.workers {
            worker.kill();
            worker.restart();
        }
        goes_on("restarts without a quorum");
        counter.net.heal();
        counter.wait_protected(true);

        counter.net.isolate(2);
        goes_on("no standby");
        counter.manager().problem("data", "standby behind");
        counter.net.heal();
        for (from, to) in [(1, 2), (2, 1)] {
            counter.wait_protected(true);
            counter.net.cut_from_to(from, to);
            goes_on("a link that fails in one direction");
            counter.net.heal();
        }
        for worker in [1, 0] {
            counter.wait_protected(true);
            counter.cluster.workers[worker].terminate();
            goes_on("a stopped daemon");
            counter.cluster.workers[worker].restart();
        }
        assert_eq!(counter.wait_protected(true), 0);
        assert_eq!(counter.manager().running("db"), task);
    }

    #[test]
    fn single_faults_fail_no_request_of_a_container() {
        single_faults_fail_no_request(Workload::Container);
    }

    #[test]
    fn single_faults_fail_no_request_of_a_wasm_task() {
        single_faults_fail_no_request(Workload::Wasm);
    }

    fn is_silent_without_quorum_and_standby(workload: Workload) {
        require!(Root, programs());
        let counter = Counter::of(workload);
        let (client, task) = (counter.client(0, PATIENT), counter.manager().running("db"));
        client.next();
        client.failures();
        for returns in [0, 2] {
            counter.wait_protected(true);
            counter.net.isolate(0);
            counter.net.isolate(2);
            let last = client.wait_silence();
            let info = || counter.cluster.workers[0].line("info").to_string();
            until_value("a warning", info, |it| it.contains("its lease has ended"));
            counter.net.heal();
            counter.net.isolate(2 - returns);
            assert_eq!(client.first_after(last.at).value, last.value + 1);
            counter.net.heal();
        }
        counter.wait_protected(true);
        assert_eq!(
            (counter.manager().wait_running("db", 1), client.failures()),
            (task, Vec::new())
        );
    }

    #[test]
    fn container_is_silent_without_quorum_and_standby() {
        is_silent_without_quorum_and_standby(Workload::Container);
    }

    #[test]
    fn wasm_task_is_silent_without_quorum_and_standby() {
        is_silent_without_quorum_and_standby(Workload::Wasm);
    }

    fn fence_needs_no_daemon(workload: Workload) {
        require!(Root, programs());
        let mut counter = Counter::of(workload);
        let near = counter.client(0, PATIENT);
        near.next();
        counter.wait_protected(true);
        match workload {
            Workload::Container => counter.cluster.workers[0].kill(),
            Workload::Wasm => counter.cluster.workers[0].hold(true),
        }
        counter.net.cut(1, 2);
        let first = counter.client(1, HASTY).next();
        assert!(near.last().at < first.asked);
        if workload == Workload::Wasm {
            counter.cluster.workers[0].hold(false);
            assert!(first.value > near.last().value);
        }
    }

    #[test]
    fn container_is_fenced_after_the_daemon_is_killed() {
        fence_needs_no_daemon(Workload::Container);
    }

    #[test]
    fn wasm_task_is_fenced_while_the_daemon_is_suspended() {
        fence_needs_no_daemon(Workload::Wasm);
    }

    /// The home reaches its standby, which makes a last snapshot possible.
    #[test]
    fn home_that_has_lost_only_the_leader_loses_nothing() {
        require!(Root, programs());
        let counter = Counter::of(Workload::Container);
        let near = counter.client(0, PATIENT);
        near.next();
        counter.net.cut(0, 1);
        let standby = counter.cluster.workers[1].id();
        until_value(
            "the failover",
            || counter.manager().claim("data"),
            |it| it["NodeID"] == standby,
        );
        counter.cut_off(0);
        assert!(counter.client(1, HASTY).next().value > near.last().value);
    }

    /// The standby still grants leases, and the home cannot give up its protection.
    #[test]
    fn no_write_is_acknowledged_beyond_the_window() {
        require!(Root, programs(), LoopDisk::available("ext4"));
        let disk = LoopDisk::new("ext4", 64);
        let counter = Counter::new(Workload::Container, "20s", [Setup::default(), disk.setup()]);
        let client = counter.client(0, PATIENT);
        client.next();
        counter.wait_protected(true);
        counter.net.isolate(0);
        let filler = disk.volumes().join("filler");
        std::fs::write(&filler, vec![1; 64 << 20]).unwrap_err();
        let full = Instant::now();
        let last = client.wait_silence();
        assert!(
            last.asked < full + Duration::from_secs(20),
            "{:?}",
            last.asked - full
        );
        counter.net.heal();
        client.next();
        let claim = wait_standby(counter.manager(), "data", "State", "behind");
        assert_eq!(claim["Standby"]["Protected"], false);
        std::fs::remove_file(filler).unwrap();
        counter.wait_protected(true);
    }

    #[test]
    fn leader_and_standby_may_die_in_each_step() {
        require!(Root, programs());
        let mut counter = Counter::of(Workload::Wasm);
        let near = counter.client(0, PATIENT);
        near.next();
        counter.wait_protected(true);
        counter.cut_off(0);
        let restart = |node: &mut crate::harness::Node| {
            node.kill();
            node.restart();
        };
        restart(&mut counter.cluster.manager);
        wait_standby(counter.manager(), "data", "State", "promoting");
        restart(&mut counter.cluster.workers[1]);
        restart(&mut counter.cluster.manager);
        let first = counter.client(1, HASTY).next();
        assert!(near.last().at < first.asked && near.last().value < first.value);
    }

    /// The old home has not heard of the failover, and neither has the backup.
    #[test]
    fn swarm_from_before_a_failover_leaves_the_old_home_silent() {
        require!(Root, programs());
        let counter = Counter::of(Workload::Container);
        let (manager, near) = (counter.manager(), counter.client(0, PATIENT));
        near.next();
        let file = manager.directory().join("swarm.backup");
        manager
            .line(&format!("swarm backup {}", file.display()))
            .ok();
        counter.wait_protected(true);
        counter.cut_off(0);
        let far = counter.client(1, HASTY);
        let (first, last) = (far.next(), near.last());
        manager.line("swarm leave --force").ok();
        counter.net.heal();
        counter.net.cut(1, 2);
        manager
            .line(&format!("swarm restore {}", file.display()))
            .ok();
        manager.line("swarm confirm --all").ok();
        counter.cluster.wait_states(&["ready"], 3);
        let problem = manager.problem("data", "volume lost");
        crate::harness::stays("silence", Duration::from_secs(5), || match near.last() {
            answer if answer.at == last.at => Ok(()),
            answer => Err(format!("{answer:?}")),
        });
        let newest = far.last();
        let new_home = counter.cluster.workers[1].id();
        assert_eq!(problem["Fix"], format!("wsw volume claim data {new_home}"));
        manager
            .line(&format!("volume claim -f data {new_home}"))
            .ok();
        assert!(far.next().value > newest.value.max(first.value));
    }
}
