//! PostgreSQL on a volume with failover: the manual's guide, copies under load, and the cost. Requires root.

use super::{wait_snapshot, wait_standby};
use crate::deploy_manual::{load_postgres, run_line};
use crate::harness::programs::programs;
use crate::harness::{Cluster, Net, Root, require};
use wsw_tidy::pages::shown_files;

pub(crate) const PAGE: &str = "docs/guides/failover.md";

#[test]
fn guide_survives_the_loss_of_a_node() {
    require!(Root, programs());
    let net = Net::of(3);
    let mut cluster = Cluster::on(&net);
    cluster.set_availability(&cluster.manager, "drain");
    load_postgres(&cluster.manager);
    let text = std::fs::read_to_string(wsw_tidy::root().join(PAGE)).unwrap();
    let (_, guide) = text.split_once("\n## Protect PostgreSQL").unwrap();
    let (guide, _) = guide.split_once("\n## ").unwrap();
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in shown_files(guide) {
        std::fs::write(directory.path().join(name), content).unwrap();
    }
    let mut compared = 0;
    for line in guide.split("```").step_by(2).flat_map(str::lines) {
        if let Some(command) = line.strip_prefix("    ") {
            compared += usize::from(run_line(&cluster.manager, directory.path(), command));
        } else if line.contains("switch the home off") {
            wait_snapshot(&cluster.manager, "shop_rows");
            let claim = wait_standby(&cluster.manager, "shop_rows", "Protected", true);
            let home = usize::from(claim["NodeID"] != cluster.workers[0].id());
            cluster.workers[home].lose_power();
        }
    }
    assert!(compared >= 3, "only {compared} results are shown");
}

mod long {
    use super::super::entries;
    use super::*;
    use crate::harness::{Follow, LoopDisk, Node, run, sized, until_value};
    use crate::long::volume_postgres::{ENVIRONMENT, SERVER, prepare, script, server};
    use std::path::Path;
    use std::process::Command;
    use std::sync::mpsc::RecvTimeoutError;
    use std::time::{Duration, Instant};

    const CHECK: &str = "pg_amcheck --install-missing --heapallindexed && psql -At -c 'select count(*) > 0 and sum(delta) = (select sum(abalance) from pgbench_accounts) from pgbench_history'";

    /// The service `db` on the first of two workers, whose volumes are on this file system.
    fn database(kind: &str, mebibytes: u64, command: &str) -> (Cluster, [LoopDisk; 2]) {
        let disks = [(); 2].map(|()| LoopDisk::new(kind, mebibytes));
        let cluster = Cluster::with_workers(disks.iter().map(LoopDisk::setup));
        prepare(&cluster);
        let create = "service create -d --name db --stop-grace-period 1s --mount source=data,target=/data shop/postgres sh -c";
        cluster
            .manager
            .line_with(create, &[&[&format!("{ENVIRONMENT} {command}")]])
            .ok();
        server(&cluster.workers[0], "db");
        cluster.set_availability(&cluster.workers[1], "active");
        (cluster, disks)
    }

    fn within(node: &Node, command: &str) -> String {
        run(&mut script(node, &server(node, "db"), command)).ok()
    }

    fn promoted_copies_pass_amcheck(kind: &'static str, rounds: usize) {
        require!(Root, programs(), LoopDisk::available(kind));
        // The next snapshot comes after 50 times the last pause, which takes seconds on a busy machine.
        crate::harness::multiply_limits(4);
        let (mut cluster, _disks) = database(kind, 1_024, SERVER);
        within(&cluster.workers[0], "pgbench -i -q");
        let labels = "--label-add wsw.volume.standby=1s --label-add wsw.volume.standby.pause=1m --label-add wsw.volume.failover=5m";
        cluster
            .manager
            .line(&format!("service update -d {labels} db"))
            .ok();
        let mut times = Vec::new();
        for round in 0..rounds {
            let (home, other) = (round % 2, 1 - round % 2);
            let node = &cluster.workers[home];
            let load = Follow::start(&mut script(
                node,
                &server(node, "db"),
                "pgbench -n -c 2 -R 50 -P 1 -T 600",
            ));
            load.line("the first transactions", |line| {
                line.starts_with("progress")
            });
            wait_snapshot(&cluster.manager, "data");
            wait_standby(&cluster.manager, "data", "Protected", true);
            let (cut, task) = (Instant::now(), cluster.manager.running("db"));
            cluster.workers[home].lose_power();
            let is_new = |now: &std::collections::BTreeMap<_, _>| now.len() == 1 && *now != task;
            until_value("the new task", || cluster.manager.running("db"), is_new);
            times.push(cut.elapsed());
            assert_eq!(
                within(&cluster.workers[other], CHECK),
                "t\n",
                "round {round}"
            );
            cluster.workers[home].restart();
            let old = &cluster.workers[home];
            let copies = until_value(
                "the old copy",
                || entries(old, ".old-"),
                |all| !all.is_empty(),
            );
            old.wsw(&["volume", "rm", &copies[0]]).ok();
        }
        times.sort();
        println!(
            "{kind}: {rounds} starts, median {:.1?}, at most {:.1?}",
            times[rounds / 2],
            times[rounds - 1]
        );
        drop(cluster);
    }

    #[test]
    fn promoted_copies_pass_amcheck_on_ext4() {
        promoted_copies_pass_amcheck("ext4", sized(2, 34));
    }

    #[test]
    fn promoted_copies_pass_amcheck_on_xfs() {
        promoted_copies_pass_amcheck("xfs", sized(2, 33));
    }

    #[test]
    fn promoted_copies_pass_amcheck_on_btrfs() {
        promoted_copies_pass_amcheck("btrfs", sized(2, 33));
    }

    /// Does the work while Btrfs makes a snapshot every 10 s and deletes the one before, without wsw.
    fn beside_snapshots<T>(volumes: &Path, work: impl FnOnce() -> T) -> T {
        let btrfs = |verb: &str, paths: &[&Path]| {
            run(Command::new("btrfs").args(["subvolume", verb]).args(paths)).ok()
        };
        let (working, done) = std::sync::mpsc::channel::<()>();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let [mut new, mut old] = [".one", ".other"].map(|name| volumes.join(name));
                btrfs("snapshot", &[volumes, &old]);
                while done.recv_timeout(Duration::from_secs(10)) == Err(RecvTimeoutError::Timeout) {
                    btrfs("snapshot", &[volumes, &new]);
                    btrfs("delete", &[&old]);
                    std::mem::swap(&mut new, &mut old);
                }
                btrfs("delete", &[&old]);
            });
            let _working = working;
            work()
        })
    }

    /// Prints the transactions a second before, with and after a standby, and those with the file system's
    /// snapshots alone. It asserts no figure.
    fn measure(kind: &'static str) {
        require!(Root, programs(), LoopDisk::available(kind));
        crate::harness::multiply_limits(sized(1, 8));
        let command = SERVER
            .replace("shared_buffers=16MB", "shared_buffers=128MB")
            .replace("max_wal_size=16MB", "max_wal_size=1GB");
        let (cluster, disks) = database(
            kind,
            sized(2_048, 16_384),
            &command.replace(" --wal-segsize=1", ""),
        );
        disks.iter().for_each(LoopDisk::bypass_cache);
        let (manager, [home, standby]) = (&cluster.manager, &cluster.workers[..]) else {
            unreachable!()
        };
        cluster.set_heartbeat("20s");
        // A scale of 340 makes 5 GiB. Without the step `v`, autovacuum would rewrite them during the runs.
        let scale = sized(1, 340);
        within(
            home,
            &format!("PGOPTIONS=--jit=off pgbench -i -q -I dtGvp -s {scale} && psql -c checkpoint"),
        );
        let rate = || {
            let report = within(home, &format!("pgbench -n -c 4 -T {}", sized(2, 30)));
            let (_, rest) = report.split_once("tps = ").unwrap();
            rest.split(' ').next().unwrap().parse::<f64>().unwrap()
        };
        let rates = |count| Vec::from_iter((0..sized(1, count)).map(|_| rate()));
        // The first run fills the caches.
        rate();
        let mut without = rates(2);
        let alone = (kind == "btrfs").then(|| beside_snapshots(&disks[0].volumes(), || rates(3)));
        let update = "service update -d --label-add wsw.volume.standby.pause=1m --label-add wsw.volume.standby=10s db";
        manager.line(update).ok();
        // On ext4 the second snapshot of this much data comes only after many minutes.
        match kind {
            "ext4" => drop(until_value(
                "the first copy",
                || manager.claim("data"),
                |it| it["Standby"]["Age"].is_u64(),
            )),
            _ => wait_snapshot(manager, "data"),
        }
        let measured = |_| (rate(), println!("{}", manager.claim("data")["Standby"])).0;
        let with = Vec::from_iter((0..sized(1, 3)).map(measured));
        manager
            .line("service update -d --label-add wsw.volume.standby=off db")
            .ok();
        until_value(
            "the end of the standby",
            || entries(standby, "."),
            Vec::is_empty,
        );
        without.extend(rates(2));
        let median = |all: &[f64]| {
            let mut all = all.to_vec();
            all.sort_by(f64::total_cmp);
            all[(all.len() - 1) / 2].midpoint(all[all.len() / 2])
        };
        for (what, own) in [("a standby", Some(with)), ("snapshots alone", alone)] {
            if let Some(own) = own {
                let ratio = median(&own) / median(&without);
                println!(
                    "{kind}: with {what} {own:.0?}, without {without:.0?}; ratio of medians {ratio:.2}"
                );
            }
        }
        drop(cluster);
    }

    #[test]
    fn cost_of_a_standby_on_btrfs() {
        measure("btrfs");
    }

    #[test]
    fn cost_of_a_standby_on_ext4() {
        measure("ext4");
    }
}
