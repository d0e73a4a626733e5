//! Calls by name while the called service is updated: none may fail. Requires root.

use crate::harness::overlay::{Container, SERVER, tun};
use crate::harness::{Cluster, Net, Node, Root, require, until_value};
use std::time::{Duration, Instant};

/// Script of a client that calls the service `api` again and again, each time by its name, and
/// records the outcome from the first answer on.
const CALLER: &str = r#"
    until wget -q -O /dev/null http://api/; do busybox usleep 10000; done
    while :; do
        if wget -q -O - http://api/ > /dev/null; then echo answered; else echo failed; fi
        busybox usleep 10000
    done > /calls"#;
/// Health check of the server: without one a task would get calls before it listens.
const LISTENS: &str = "busybox wget -q -O /dev/null http://127.0.0.1/";
/// Further calls of each client during a change.
const MORE: usize = 20;
/// Pause of a daemon: longer than a stopping task waits without new connections, and shorter than a
/// leader waits for a node.
const BUSY_PERIOD: Duration = Duration::from_millis(1_500);
/// Pauses of a daemon, of which a stopping task has to outlast one.
const ATTEMPTS: usize = 8;

/// Numbers of answered and of failed calls.
fn counts(caller: &Container) -> (usize, usize) {
    // The file is missing until the first answer.
    let calls = caller.run(&["cat", "/calls"]).out;
    let failed = calls.lines().filter(|line| *line == "failed").count();
    (calls.lines().count() - failed, failed)
}

/// Number of answered calls. Panics if one has failed.
#[track_caller]
fn answered(caller: &Container) -> usize {
    let (answered, failed) = counts(caller);
    assert_eq!(failed, 0, "beside {answered} answers on {}", caller.node);
    answered
}

#[test]
fn a_stopping_task_answers_a_node_that_learns_of_it_late() {
    require!(Root, tun());
    let net = Net::of(2);
    let cluster = Cluster::on(&net);
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    cluster.set_heartbeat("1m");
    manager.line("network create -d overlay back").ok();
    let create = "service create -q --name api --stop-grace-period 1m --network back \
        --constraint node.role==manager --health-interval 1h --health-start-period 1h \
        --health-start-interval 200ms --health-cmd";
    let server = [LISTENS, "eon01/infinite", "sh", "-c", SERVER];
    manager.line_with(create, &[&server]).ok();
    let create = "service create -q --name caller --constraint node.role==worker --network back";
    manager
        .line_with(create, &[&["eon01/infinite", "sh", "-c", CALLER]])
        .ok();
    let caller = &Container::wait(manager, "caller", 1)[0];

    // On a starved CPU the caller itself may pause for so long that the task ends.
    let has_waited = (0..ATTEMPTS).any(|_| {
        manager.line("service scale api=2").ok();
        let before = counts(caller);
        until_value("calls", || counts(caller), |now| now.0 > before.0 + MORE);
        // The worker's kernel goes on choosing between both tasks.
        worker.hold(true);
        manager.line("service scale -d api=1").ok();
        let begun = Instant::now();
        let is_over = |running: &usize| *running < 2 || begun.elapsed() > BUSY_PERIOD;
        let running = until_value("the pause", || running(manager), is_over);
        worker.hold(false);
        until_value("one to end", || manager.tasks("api").len(), |now| *now == 1);
        running == 2 && counts(caller).1 == before.1
    });
    assert!(has_waited, "the task has ended, or calls have failed");
}

#[test]
fn last_task_waits_for_the_answer_that_it_owes_and_for_no_idle_connection() {
    require!(Root, tun());
    let net = Net::of(1);
    let cluster = Cluster::on(&net);
    let manager = &cluster.manager;
    manager.line("network create -d overlay back").ok();
    let create = |name: &str, script: &str| {
        let flags = "--network back --stop-signal SIGKILL --stop-grace-period 1m";
        let line = format!("service create -q --name {name} {flags}");
        (manager.line_with(&line, &[&["eon01/infinite", "sh", "-c", script]])).ok()
    };
    // It answers each line at once, except `slow`, for which it waits until a file exists.
    let answers = "while read line; do [ $line != slow ] || { : >/asked; until [ -e /go ]; do busybox usleep 10000; done; }; echo $line; done";
    create(
        "db",
        &format!("busybox nc -ll -p 5432 -e sh -c '{answers}'"),
    );
    let asks = |word| {
        format!("until busybox nc db 5432 -e sh -c 'echo {word}; busybox cat >/{word}'; do :; done")
    };
    create(
        "app",
        &format!("{} & {} & busybox sleep 999", asks("idle"), asks("slow")),
    );
    let [db, app] = ["db", "app"].map(|it| Container::only(manager, it));
    let answer = |word: &str| app.run(&["cat", &format!("/{word}")]).out;
    until_value("the first answer", || answer("idle"), |it| it == "idle\n");
    until_value(
        "the query",
        || db.run(&["cat", "/asked"]).code,
        |it| *it == 0,
    );

    let old = manager.running("db");
    manager.line("service update -d --force db").ok();
    let is_refused = || app.run(&["busybox", "nc", "db", "5432", "-e", "true"]).code != 0;
    until_value("the beginning of the drain", is_refused, |it| *it);
    let begun = Instant::now();
    db.run(&["sh", "-c", ": >/go"]);
    until_value("the slow answer", || answer("slow"), |it| it == "slow\n");
    until_value(
        "the next task",
        || manager.running("db"),
        |it| !it.is_empty() && *it != old,
    );
    assert!(
        begun.elapsed() < Duration::from_secs(25),
        "the drain has reached its limit"
    );
}

/// Number of tasks of `api` whose process runs.
fn running(manager: &Node) -> usize {
    let tasks = manager.tasks("api");
    let running = tasks.iter().filter(|it| it["Status"]["State"] == "running");
    running.count()
}

mod long {
    use super::*;

    #[test]
    fn updates_break_no_call_by_name() {
        require!(Root, tun());
        let net = Net::of(3);
        let cluster = Cluster::on(&net);
        let manager = &cluster.manager;
        manager.line("network create -d overlay back").ok();
        let create = "service create -q --name api --replicas 3 --update-monitor 100ms --network back \
        --health-interval 5s --health-start-period 1h --health-start-interval 200ms --health-cmd";
        let server = [LISTENS, "eon01/infinite", "sh", "-c", SERVER];
        manager.line_with(create, &[&server]).ok();
        let create = "service create -q --name caller --mode global --network back";
        let caller = ["eon01/infinite", "sh", "-c", CALLER];
        manager.line_with(create, &[&caller]).ok();
        let callers = cluster.containers("caller");
        let wait_more = || {
            for caller in &callers {
                let before = answered(caller);
                let now = || answered(caller);
                until_value("further calls", now, |now| *now > before + MORE);
            }
        };
        wait_more();
        for change in [
            "service update -q --force --update-order stop-first api",
            "service update -q --force --update-order start-first api",
            "service scale api=6",
            "service update -q --force --update-parallelism 2 api",
            "service scale api=1",
            "service scale api=3",
        ] {
            manager.line(change).ok();
            wait_more();
        }
    }
}
