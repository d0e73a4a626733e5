//! PostgreSQL under load on a volume that is moved and backed up. Requires root.

use crate::harness::programs::{program_images, programs};
use crate::harness::{
    Cluster, Follow, Node, Prerequisite::Program, Root, require, sized, until, until_value,
};
use std::path::Path;

/// Begins each script.
pub(crate) const ENVIRONMENT: &str = "export PATH=$(echo /usr/lib/postgresql/*/bin):$PATH PGHOST=/tmp PGDATABASE=postgres PGDATA=/data/db;";
/// A server that was killed has left the process id that its successor has, too.
pub(crate) const SERVER: &str = "[ -d $PGDATA ] || initdb --auth=trust --no-locale --wal-segsize=1; busybox rm -f $PGDATA/postmaster.pid; exec postgres -k /tmp -h '' -c shared_buffers=16MB -c max_wal_size=16MB";

/// Leaves only the first of two workers active, and gives it the volume `data`.
pub(crate) fn prepare(cluster: &Cluster) {
    cluster.set_availability(&cluster.manager, "drain");
    cluster.set_availability(&cluster.workers[1], "pause");
    let [.., image] = program_images(cluster.manager.directory());
    for node in cluster.nodes() {
        node.wsw(&["load", "-q", "-i", &image.to_string_lossy()])
            .ok();
    }
    cluster.workers[0].line("volume create data").ok();
    std::os::unix::fs::chown(cluster.workers[0].volume("data"), Some(33), None).unwrap();
}

/// A drained manager and two workers, with the service `db` on the volume `data`.
fn database() -> Cluster {
    let cluster = Cluster::of(2);
    cluster.set_heartbeat("5s");
    prepare(&cluster);
    let create = "service create -d --name db --restart-delay 100ms --mount source=data,target=/data shop/postgres sh -c";
    cluster
        .manager
        .line_with(create, &[&[&format!("{ENVIRONMENT} {SERVER}")]])
        .ok();
    sql(
        &cluster.workers[0],
        "create table commits (id serial); create extension amcheck",
    );
    cluster.set_availability(&cluster.workers[1], "active");
    cluster
}

pub(crate) fn script(node: &Node, container: &str, script: &str) -> std::process::Command {
    let script = format!("{ENVIRONMENT} {script}");
    node.client(
        Path::new(*crate::harness::WSW),
        &["exec", container, "sh", "-c", &script],
    )
}

/// Waits until a container of the node answers, and returns its id.
pub(crate) fn server(node: &Node, filter: &str) -> String {
    until("the server", || {
        let id = node
            .line(&format!("ps -q --filter name={filter}"))
            .out
            .trim()
            .to_owned();
        let answer = crate::harness::run(&mut script(node, &id, "psql -c 'select 1'"));
        if answer.code == 0 {
            Ok(id)
        } else {
            Err(answer.to_string())
        }
    })
}

fn sql(node: &Node, query: &str) -> String {
    let query = format!("psql -At -c '{query}'");
    crate::harness::run(&mut script(node, &server(node, "db"), &query)).ok()
}

#[test]
fn moves_under_load_lose_no_commit() {
    require!(Root, programs());
    let mut cluster = database();
    let ids: Vec<String> = cluster.workers.iter().map(Node::id).collect();
    let (mut home, mut moved, mut acknowledged) = (0, 0, 0);
    for round in 0.. {
        let insert =
            "while psql -qAt -c 'insert into commits default values returning id'; do :; done";
        // A daemon that was killed in the last round may not have its session yet.
        cluster.wait_states(&["ready"], 3);
        let node = &cluster.workers[home];
        let client = Follow::start(&mut script(node, &server(node, "db"), insert));
        let mut commits = vec![client.line("a commit", |line| line.parse::<u32>().is_ok())];
        cluster
            .manager
            .wsw(&["volume", "move", "-d", "data", &ids[1 - home]])
            .ok();

        // Every other move meets a fault: each daemon in each phase.
        if round % 2 == 1 {
            let (victim, phases) = (
                round / 2 % 3,
                &["copying", "stopping", "finishing"][round / 6 % 3..],
            );
            let phase = || {
                cluster.manager.claim("data")["Move"]["Phase"]
                    .as_str()
                    .map(str::to_owned)
            };
            until_value("the phase", phase, |phase| {
                phase.as_deref().is_none_or(|phase| phases.contains(&phase))
            });
            let node = match victim {
                2 => &mut cluster.manager,
                _ => &mut cluster.workers[(home + victim) % 2],
            };
            node.kill();
            node.restart();
        }
        let is_ready = |claim: &serde_json::Value| claim["Status"] == "ready";
        let claim = until_value(
            "the end of the move",
            || cluster.manager.claim("data"),
            is_ready,
        );
        if claim["NodeID"] != ids[home] {
            (home, moved) = (1 - home, moved + 1);
        }
        cluster.manager.wait_running("db", 1);
        commits.extend(std::iter::from_fn(|| client.next_line()));
        commits.retain(|line| line.parse::<u32>().is_ok());
        let query = format!(
            "select count(*) from commits where id in ({})",
            commits.join(",")
        );
        assert_eq!(
            sql(&cluster.workers[home], &query).trim(),
            commits.len().to_string(),
            "round {round}"
        );
        acknowledged += commits.len();
        if moved == sized(2, 100) {
            println!(
                "{moved} moves in {} attempts, {acknowledged} commits",
                round + 1
            );
            return;
        }
        assert!(round < 3 * moved + 6, "moves do not succeed: {claim}");
    }
}

#[test]
fn backups_under_pgbench_recover_and_pass_amcheck() {
    require!(Root, programs(), Program("restic"));
    let cluster = database();
    let (manager, [home, other]) = (&cluster.manager, &cluster.workers[..]) else {
        unreachable!()
    };
    manager.create_secret("keys", "word");
    // The tests share a slow machine.
    manager
        .line("service update -d --label-add wsw.volume.backup.pause=1m db")
        .ok();
    let repository = format!("--secret keys --to {}", manager.directory().display());
    let id = server(home, "db");
    crate::harness::run(&mut script(home, &id, "pgbench -i -q")).ok();
    let load = Follow::start(&mut script(home, &id, "pgbench -c 2 -R 50 -P 1 -T 86400"));
    load.line("the first transactions", |line| {
        line.starts_with("progress")
    });
    let check = "pg_amcheck --heapallindexed && psql -At -c 'select count(*) > 0 and sum(delta) = (select sum(abalance) from pgbench_accounts) from pgbench_history'";
    for _ in 0..sized(1, 100) {
        manager
            .line(&format!("volume backup -q data {repository}"))
            .ok();
        manager
            .line(&format!(
                "volume restore -fq data --as copy --node {} {repository}",
                other.id()
            ))
            .ok();
        until_value(
            "the copy",
            || other.volume("copy").exists(),
            |exists| *exists,
        );
        let run = "run -d --name copy -v copy:/data shop/postgres sh -c";
        other
            .line_with(run, &[&[&format!("{ENVIRONMENT} {SERVER}")]])
            .ok();
        assert_eq!(
            crate::harness::run(&mut script(other, &server(other, "copy"), check)).ok(),
            "t\n"
        );
        other.line("rm -f copy").ok();
        other.line("volume rm copy").ok();
        manager.wait_claims("{{.Name}}", "data");
    }
}
