//! Calls by name while the called service is updated: none may fail. Requires root.

use crate::harness::overlay::{Container, SERVER, tun};
use crate::harness::{Cluster, Net, Root, require, stays, until_value};
use std::time::Duration;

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

/// Number of answered calls. Panics if one has failed.
#[track_caller]
fn answered(caller: &Container) -> usize {
    // The file is missing until the first answer.
    let calls = caller.run(&["cat", "/calls"]).out;
    let failed = calls.lines().filter(|line| *line == "failed").count();
    let answered = calls.lines().count() - failed;
    assert_eq!(failed, 0, "beside {answered} answers on {}", caller.node);
    answered
}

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

#[test]
fn a_stopping_task_answers_a_node_that_learns_of_it_late() {
    require!(Root, tun());
    let net = Net::of(2);
    let cluster = Cluster::on(&net);
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    manager.line("network create -d overlay back").ok();
    let create = "service create -q --name api --replicas 2 --network back \
        --constraint node.role==manager --health-interval 1h --health-start-period 1h \
        --health-start-interval 200ms --health-cmd";
    let server = [LISTENS, "eon01/infinite", "sh", "-c", SERVER];
    manager.line_with(create, &[&server]).ok();
    let create = "service create -q --name caller --constraint node.role==worker --network back";
    manager
        .line_with(create, &[&["eon01/infinite", "sh", "-c", CALLER]])
        .ok();
    let caller = &Container::wait(manager, "caller", 1)[0];
    until_value("the first calls", || answered(caller), |now| *now > MORE);

    // The worker's kernel goes on choosing between both tasks.
    worker.hold(true);
    manager.line("service scale -d api=1").ok();
    stays("both tasks run", BUSY_PERIOD, || {
        let tasks = manager.tasks("api");
        let running = tasks.iter().filter(|it| it["Status"]["State"] == "running");
        match running.count() {
            2 => Ok(()),
            count => Err(format!("{count} run")),
        }
    });
    worker.hold(false);
    until_value("one to end", || manager.tasks("api").len(), |now| *now == 1);
    answered(caller);
}
