//! Tasks of other nodes from a manager: their names, `service exec`, `service stats` and `port-forward`.
//! The tests of `exec`, `attach` and `cp` have a module `remote` each.

use crate::harness::containers::INFINITE;
use crate::harness::place::Place;
use crate::harness::{
    Cluster, Follow, Node, Root, WSW, clients, get, guest_path, peak_memory_kib, require, run,
    sized, until_value,
};
use std::path::Path;

/// Starts `port-forward` and returns its local port.
pub fn forward(node: &Node, service: &str, port: u16) -> (Follow, u16) {
    let words = ["port-forward", service, &format!("0:{port}")];
    let client = Follow::start(&mut node.client(Path::new(*WSW), &words));
    let line = client.line("its address", |line| {
        line.starts_with("Forwarding 127.0.0.1:")
    });
    let local = line
        .split([':', ' '])
        .nth(2)
        .and_then(|port| port.parse().ok());
    (client, local.expect("a port"))
}

/// Waits until a local port answers with this text.
pub fn serves(port: u16, text: &str) {
    let body = || get(port, "/").map_or_else(|error| error, |answer| answer.body);
    until_value(text, body, |body| body.contains(text));
}

#[test]
fn every_manager_reaches_every_container() {
    require!(Root);
    let cluster = Cluster::of(2);
    cluster.load_infinite();
    let (leader, other) = (&cluster.manager, &cluster.workers[0]);
    leader.line(&format!("node promote {}", other.id())).ok();
    let create = "service create --name web --replicas 3 --env SLOT={{.Task.Slot}}";
    let script = "echo up $SLOT; exec tail -f /dev/null";
    leader
        .line_with(create, &[&[INFINITE, "sh", "-c", script]])
        .ok();
    until_value(
        "the second manager",
        || other.line("service ps -q web").out,
        |it| it.lines().count() == 3,
    );
    for (manager, client) in [leader, other].into_iter().cycle().zip(clients()) {
        let with = |words: &[&str]| run(&mut manager.client(&client, words));
        for slot in 1..=3 {
            let name = format!("web.{slot}");
            assert_eq!(
                with(&["exec", &name, "sh", "-c", "echo $SLOT"]).ok(),
                format!("{slot}\n")
            );
            until_value(
                "its log",
                || with(&["logs", &name]).ok(),
                |log| *log == format!("up {slot}\n"),
            );
            assert!(with(&["top", &name]).ok().contains("tail -f /dev/null"));
            let full = with(&["inspect", "-f", "{{.Name}}", &name]).ok();
            assert!(full.starts_with(&format!("/{name}.")), "{full}");
            assert_eq!(
                with(&["cp", &format!("{}:/etc/group", &full.trim()[1..]), "-"]).code,
                0
            );
        }
        let stats = with(&[
            "stats",
            "--no-stream",
            "--format",
            "{{.PIDs}}",
            "web.1",
            "web.2",
            "web.3",
        ]);
        assert_eq!(stats.ok(), "1\n1\n1\n");
        assert!(
            with(&["exec", "web.4", "true"])
                .failed()
                .contains("No such container: web.4")
        );
        assert_eq!(
            with(&["ps", "-q"]).ok().lines().count(),
            1,
            "lists stay local"
        );
    }
    // An exec's id finds its node from any manager.
    for slot in 1..=3 {
        let made = leader.api(
            "POST",
            &format!("/containers/web.{slot}/exec"),
            br#"{"Cmd": ["true"]}"#,
        );
        let id = made.json()["Id"].as_str().expect("an id").to_owned();
        assert_eq!(
            other
                .api("POST", &format!("/exec/{id}/start"), br#"{"Detach": true}"#)
                .status,
            200
        );
    }
    let worker = &cluster.workers[1];
    let refused = (1..=3).filter(|slot| worker.line(&format!("exec web.{slot} true")).code != 0);
    assert_eq!(refused.count(), 3, "a worker knows no slots");
    let own = worker.line(&format!("run -d {INFINITE}")).ok();
    assert!(
        leader
            .wsw(&["exec", own.trim(), "true"])
            .failed()
            .contains("No such container")
    );
    leader
        .line(&format!("run -d --name web.1 -e SLOT=own {INFINITE}"))
        .ok();
    assert_eq!(
        leader
            .wsw(&["exec", "web.1", "sh", "-c", "echo $SLOT"])
            .ok(),
        "own\n"
    );

    let exec = |flags: &str, script: &str| {
        leader.line_with(&format!("service exec {flags} sh -c"), &[&[script]])
    };
    assert_eq!(exec("web", "echo $SLOT").ok(), "1\n");
    assert_eq!(exec("web.3", "echo $SLOT; exit 4").code, 4);
    let all = exec(
        "--all web",
        "echo -n out $SLOT; echo err >&2; exit $((SLOT - 1))",
    );
    let mut lines: Vec<_> = all.out.lines().collect();
    lines.sort_unstable();
    assert_eq!(
        (all.code, lines),
        (2, vec!["web.1 | out 1", "web.2 | out 2", "web.3 | out 3"])
    );
    assert!(
        all.err.contains("web.2 | err\n") && all.err.contains("web.3: exit code 2"),
        "{all}"
    );
    assert!(
        exec("--all -t web", "true")
            .failed()
            .contains("--tty needs a single task")
    );
    let stats = leader.line("service stats --no-stream web").ok();
    assert_eq!(stats.matches(" web.").count(), 3, "{stats}");
    leader.line("service scale web=0").ok();
    assert!(exec("web", "true").failed().contains("no task of web runs"));
}

#[test]
fn manager_reaches_wasm_tasks() {
    let cluster = Cluster::of(1);
    let manager = &cluster.manager;
    let create = "service create --name hello --mode global --constraint node.role==worker";
    manager
        .line(&format!("{create} {}", guest_path("hello_http")))
        .ok();
    let name = format!("hello.{}", cluster.workers[0].id());
    for client in clients() {
        let with = |words: &[&str]| run(&mut manager.client(&client, words));
        assert_eq!(
            with(&["inspect", "-f", "{{.State.Status}}", &name]).ok(),
            "running\n"
        );
        with(&["logs", &name]).ok();
        assert_eq!(with(&["top", &name]).ok().lines().count(), 2);
        assert!(
            with(&["exec", &name, "sh"])
                .failed()
                .contains("a Wasm task has no shell")
        );
    }
    let refused = manager.line("service exec --all hello sh").failed();
    assert!(refused.contains("a Wasm task has no shell"), "{refused}");
    let stats = manager.line("service stats --no-stream hello").ok();
    assert!(stats.contains(&name), "{stats}");
    let (_client, port) = forward(manager, "hello", 80);
    serves(port, "hello");
}

#[test]
fn forwarded_port_follows_the_service() {
    require!(Root);
    let swarm = Place::Remote.swarm();
    // On the container's loopback address, and not published.
    let httpd = format!("{INFINITE} httpd -f -p 127.0.0.1:80 -h /www");
    swarm
        .line(&format!(
            "service create --name web --restart-delay 0s {httpd}"
        ))
        .ok();
    let (_client, port) = forward(&swarm, "web", 80);
    serves(port, "hello from a container");
    swarm.line("service restart web").ok();
    serves(port, "hello from a container");

    let (closed, port) = forward(&swarm, "web.1", 81);
    assert!(get(port, "/").is_err());
    closed.line("the reason", |line| {
        line.contains("port 81: connection refused")
    });
    for (words, error) in [
        (format!("web {port}:80"), "cannot listen on"),
        ("web 80:http".into(), "invalid ports"),
        ("nosuch 80".into(), "service nosuch not found"),
    ] {
        let refused = swarm.line(&format!("port-forward {words}")).failed();
        assert!(refused.contains(error), "{refused}");
    }
}

mod long {
    use super::*;

    #[test]
    fn large_copies_pass_the_manager_in_little_memory() {
        require!(Root);
        let (swarm, _) = Place::Remote.with_container(&[]);
        let size: u64 = sized(100 << 20, 1 << 30);
        let [sent, back] =
            ["sent", "back"].map(|name| swarm.directory().join(name).display().to_string());
        run(std::process::Command::new("sh")
            .args(["-c", &format!("head -c {size} /dev/urandom >{sent}")]))
        .ok();
        let before = peak_memory_kib(swarm.pid());
        swarm.wsw(&["cp", &sent, "box.1:/big"]).ok();
        swarm.wsw(&["cp", "box.1:/big", &back]).ok();
        run(std::process::Command::new("cmp").args([&sent, &back])).ok();
        let grown = peak_memory_kib(swarm.pid()) - before;
        assert!(grown < 48 << 10, "the manager grew by {grown} KiB");
        // The answer comes while the client still sends.
        let refused = swarm.api(
            "PUT",
            "/containers/box.1/archive?path=/no/where",
            &vec![0; 16 << 20],
        );
        assert_eq!(refused.status, 404, "{refused:?}");
    }
}
