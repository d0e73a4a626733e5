//! `service logs` and `logs` with every flag, compared with docker's client.

use crate::harness::{Comparison, Node, guest_path, newest_docker, until_value};

/// Command lines. `TASK`, `ENDED` and `TERMINAL` stand for task IDs, `BOX` and `ENDED_BOX` for
/// containers, `MOMENT` for a time between two lines.
const TYPED: &[&str] = &[
    "service logs main",
    "service logs --raw main",
    "service logs --raw --details main",
    "service logs -t main",
    "service logs --timestamps --details main",
    "service logs --details main",
    "service logs --no-trunc main",
    "service logs --no-task-ids main",
    "service logs --no-resolve main",
    "service logs --no-resolve --no-trunc --no-task-ids main",
    "service logs -n 0 main",
    "service logs --tail 1 main",
    "service logs --tail 3 main",
    "service logs --tail all main",
    "service logs --tail bad main",
    "service logs --tail -1 main",
    "service logs --tail= main",
    "service logs --since 1h main",
    "service logs --since 0s main",
    "service logs --since 1h30m5s main",
    "service logs --since 2020-01-02 main",
    "service logs --since 2020-01-02T03:04 main",
    "service logs --since 2020-01-02T03:04:05 main",
    "service logs --since 2020-01-02T03:04:05Z main",
    "service logs --since 2020-01-02T03:04:05.000000006+07:00 main",
    "service logs --since 1577934245 main",
    "service logs --since 1577934245.123456789 main",
    "service logs --since MOMENT main",
    "service logs --since MOMENT -t --tail 4 main",
    "service logs --since 2999-01-01 main",
    "service logs --since yesterday main",
    "service logs --since 2020-13-45 main",
    "service logs --since= main",
    "service logs TASK",
    "service logs --tail 2 -t TASK",
    "service logs -f ENDED",
    "service logs -f --tail 2 ENDED",
    "service logs -f --raw --since MOMENT ENDED",
    "service logs ended",
    "service logs nosuch",
    "service logs tol",
    "service logs main.1",
    "service logs main nosuch",
    "service logs",
    "service logs --nosuch main",
    "service logs --until 1h main",
    "service logs terminal",
    "service logs --raw terminal",
    "service logs TERMINAL",
    "service logs --raw TERMINAL",
    "service logs quiet",
    "logs BOX",
    "container logs BOX",
    "logs -t BOX",
    "logs --details BOX",
    "logs --details -t BOX",
    "logs -n 0 BOX",
    "logs --tail 1 BOX",
    "logs --tail all BOX",
    "logs --tail bad BOX",
    "logs --since 1h BOX",
    "logs --since MOMENT BOX",
    "logs --until MOMENT BOX",
    "logs --until 0s BOX",
    "logs --since MOMENT --until MOMENT BOX",
    "logs --since 2020-01-02T03:04 --until 2020-01-02 BOX",
    "logs --until tomorrow BOX",
    "logs -f ENDED_BOX",
    "logs -f --until 1s ENDED_BOX",
    "logs --follow --tail 1 ENDED_BOX",
    "logs QUIET_BOX",
    "logs TERMINAL_BOX",
    "logs nosuch",
    "logs BOX nosuch",
    "logs",
];

fn create(node: &Node, name: &str, flags: &[&str], arguments: &[&str]) {
    let wasm = guest_path("flood");
    node.line_with(
        &format!("service create -d --name {name}"),
        &[flags, &[wasm.as_str()], arguments],
    )
    .ok();
}

/// Waits until a service has logged exactly `lines` lines. Returns a task of it.
fn task(node: &Node, service: &str, lines: usize) -> String {
    until_value(
        "its lines",
        || node.wsw(&["service", "logs", "--raw", service]),
        |run| run.out.lines().count() + run.err.lines().count() == lines,
    );
    let tasks = node.tasks(service);
    tasks[0]["ID"]
        .as_str()
        .expect("a task has an id")
        .to_owned()
}

#[test]
fn log_output_equals_docker() {
    let node = Node::swarm();
    let details = [
        "--container-label",
        "tier=back, front",
        "-e",
        "COLOUR=red",
        "-e",
        "OTHER=x",
    ];
    let options = [
        "--log-driver",
        "json-file",
        "--log-opt",
        "labels=tier,com.docker.swarm.service.name,nosuch",
        "--log-opt",
        "env=COLOUR,NOSUCH",
    ];
    create(
        &node,
        "main",
        &[&["--replicas", "2"][..], &details, &options].concat(),
        &["5", "0", "30", "wait"],
    );
    create(
        &node,
        "ended",
        &["--restart-condition", "none"],
        &["6", "0", "30"],
    );
    create(&node, "terminal", &["--tty"], &["3", "0", "30", "wait"]);
    create(
        &node,
        "quiet",
        &["--log-driver", "none"],
        &["3", "0", "30", "wait"],
    );
    let (main, exited, terminal) = (
        task(&node, "main", 12),
        task(&node, "ended", 6),
        task(&node, "terminal", 4),
    );
    node.wait_task("ended", "complete");
    let quiet = node
        .wait_running("quiet", 1)
        .into_keys()
        .next()
        .expect("one runs");
    let stamps = node
        .wsw(&["service", "logs", "-t", "--raw", "--tail", "3", &exited])
        .ok();
    let moment = stamps
        .split(' ')
        .next()
        .expect("a line begins with its time");
    let replace = |typed: &&str| {
        let boxed = |service: &str, task: &str| {
            let slot = node
                .tasks(service)
                .iter()
                .find(|found| found["ID"] == task)
                .and_then(|found| found["Slot"].as_u64())
                .expect("it has a slot");
            format!("{service}.{slot}.{task}")
        };
        let typed = typed
            .replace("ENDED_BOX", &boxed("ended", &exited))
            .replace("TERMINAL_BOX", &boxed("terminal", &terminal));
        let typed = typed
            .replace("QUIET_BOX", &boxed("quiet", &quiet))
            .replace("BOX", &boxed("main", &main));
        typed
            .replace("TASK", &main)
            .replace("ENDED", &exited)
            .replace("TERMINAL", &terminal)
            .replace("MOMENT", moment)
    };
    let mut comparison = Comparison::new(&newest_docker());
    for typed in TYPED.iter().map(replace) {
        comparison.line(&node, &typed);
    }
    comparison.finish();
    // Checks that the compared output is not empty.
    let ok = |words: &[&str]| node.line_with("service logs", &[words]).ok();
    let line = ok(&["--details", "--tail", "2", &main]);
    assert!(
        line.contains(
            "    | COLOUR=red,com.docker.swarm.service.name=main,tier=back, front line 5 "
        ),
        "{line}"
    );
    assert_eq!(
        ok(&["--raw", "--since", moment, &exited]).lines().count(),
        3
    );
    assert_eq!(ok(&["main"]).lines().count(), 10);
    assert_eq!(ok(&["quiet"]), "");
}
