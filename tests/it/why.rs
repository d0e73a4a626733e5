//! `service why` for each kind of problem of a task on another node, and the marks in lists.

use crate::harness::containers::INFINITE;
use crate::harness::place::Place;
use crate::harness::{
    Cluster, Node, Root, WSW, guest_path, newest_docker, on_a_terminal, require, run, until_value,
    wat,
};
use crate::oci_attach::AttachClient;
use std::path::Path;

fn create(node: &Node, flags: &str, program: &[&str]) {
    node.line_with(
        &format!("service create -d --restart-delay 1h --name {flags}"),
        &[program],
    )
    .ok();
}

/// Waits until the answer for a service has all these parts.
#[track_caller]
fn says(node: &Node, service: &str, parts: &[&str]) -> String {
    let why = || node.wsw(&["service", "why", service]).ok();
    until_value(service, why, |why| {
        parts.iter().all(|part| why.contains(part))
    })
}

#[test]
fn containers_have_their_reasons() {
    require!(Root);
    let swarm = Place::Remote.swarm();
    let sh = |script| [INFINITE, "sh", "-c", script];
    create(&swarm, "fine", &[INFINITE]);
    create(
        &swarm,
        "crash",
        &sh(r"echo -e 'no \033[31mdatabase\033]0;title\007 <b>' >&2; exit 3"),
    );
    create(
        &swarm,
        "hungry --limit-memory 8m",
        &sh("a=x; while :; do a=$a$a; done"),
    );
    let check = ["--health-cmd", "echo disk full; exit 1", INFINITE];
    create(
        &swarm,
        "sick --health-interval 100ms --health-retries 2",
        &check,
    );
    create(
        &swarm,
        "slow --health-interval 100ms --health-start-interval 100ms --health-start-period 1h",
        &check,
    );
    create(
        &swarm,
        "unknown --no-resolve-image",
        &["127.0.0.1:1/nosuch"],
    );
    create(
        &swarm,
        "wrong --mount type=bind,src=/no/where,dst=/x",
        &[INFINITE],
    );
    create(&swarm, "typo", &[INFINITE, "nosuch"]);
    create(&swarm, "big --reserve-memory 4096g", &[INFINITE]);
    create(&swarm, "later --label wsw.after=big", &[INFINITE]);

    says(
        &swarm,
        "fine",
        &["fine: 1 of 1 tasks run", "No problem found."],
    );
    let crash = says(
        &swarm,
        "crash",
        &[
            "Problem: crashing",
            "exit code 3",
            "  no database",
            "wsw service logs crash",
        ],
    );
    assert!(!crash.contains(['\x1b', '\x07']), "{crash:?}");
    says(
        &swarm,
        "hungry",
        &["Problem: out of memory", "--limit-memory"],
    );
    says(
        &swarm,
        "sick",
        &[
            "Problem: unhealthy",
            "Last health check: exit code 1: disk full",
        ],
    );
    says(
        &swarm,
        "slow",
        &["0 of 1 tasks run", "Problem: starting", "disk full"],
    );
    says(
        &swarm,
        "unknown",
        &["Problem: no image", "127.0.0.1:1/nosuch"],
    );
    says(&swarm, "wrong", &["Problem: cannot start", "/no/where"]);
    says(
        &swarm,
        "typo",
        &["Problem: cannot start", "executable file not found"],
    );
    says(
        &swarm,
        "big",
        &[
            "Problem: no node",
            ": is drained",
            "a task reserves 4194304 MiB",
        ],
    );
    says(
        &swarm,
        "later",
        &["Problem: waiting: waits for service big"],
    );

    swarm
        .line_with(
            "service update -d --update-failure-action rollback fine --args",
            &[&["sh -c 'echo bad; exit 1'"]],
        )
        .ok();
    says(
        &swarm,
        "fine",
        &[
            "was rolled back",
            "No problem found.",
            "exit code 1",
            "  bad",
        ],
    );
}

#[test]
fn wasm_tasks_have_their_reasons() {
    let mut cluster = Cluster::of(1);
    let manager = &cluster.manager;
    let tick = guest_path("tick");
    create(manager, "fine", &[&tick]);
    says(manager, "fine", &["1 of 1 tasks run"]);
    let plain = run(&mut manager.client(&newest_docker(), &["service", "ls"])).ok();
    assert_eq!(manager.line("service ls").ok(), plain);

    let [trap, hog] =
        ["trap", "hog"].map(|name| wat(manager.directory(), name).display().to_string());
    create(manager, "crash --constraint node.role==worker", &[&trap]);
    create(manager, "hungry --limit-memory 16m", &[&hog]);
    create(
        manager,
        "nowhere --constraint node.labels.disk==ssd",
        &[&tick],
    );
    let check = "--health-cmd /nosuch --health-interval 100ms --health-retries 2";
    create(
        manager,
        &format!("sick --constraint node.role==worker {check}"),
        &[&guest_path("hello_http")],
    );
    says(manager, "crash", &["Problem: crashing", "exit code 134"]);
    says(manager, "hungry", &["Problem: out of memory"]);
    says(
        manager,
        "nowhere",
        &["Problem: no node", "does not satisfy node.labels.disk==ssd"],
    );
    says(
        manager,
        "sick",
        &["Problem: unhealthy", "Last health check: exit code 1: 404"],
    );
    let json: serde_json::Value =
        serde_json::from_str(&manager.line("service why --json nowhere").ok()).expect("JSON");
    assert_eq!(json["Nodes"][0]["Count"], 2);

    assert!(!manager.line("service ls").ok().contains("PROBLEM"));
    let mut typed = crate::harness::on_a_terminal(
        manager,
        std::path::Path::new(*crate::harness::WSW),
        &["service", "ls"],
    );
    let list = crate::harness::run(&mut typed).ok();
    let row = |name: &str| {
        list.lines()
            .find(|line| line.contains(name))
            .unwrap_or_default()
            .trim_end()
    };
    assert!(
        row("NAME").ends_with("PROBLEM")
            && row(" crash ").ends_with("crashing")
            && row(" nowhere ").ends_with("no node"),
        "{list}"
    );
    let chosen = manager.line("service ls -f name=crash --format {{.Replicas}},{{.Problem}}");
    assert_eq!(chosen.ok(), "0/1,crashing\n");
    let mut command = on_a_terminal(manager, Path::new(*WSW), &["top"]);
    let mut top = AttachClient::of(command.env("TERM", "xterm").env("NO_COLOR", "1"));
    top.shows("no node: no suitable node");
    top.types(b"q");
    assert_eq!(top.ends().1, 0);

    cluster.workers[0].kill();
    let without = cluster.manager.line("service why crash");
    assert!(
        without.out.contains("exit code 134")
            && without.err.contains("no log and health checks from node"),
        "{without}"
    );
}
