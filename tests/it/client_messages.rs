//! Error messages and warnings of the client, and shell completion.

use crate::harness::{Node, WSW, free_tcp_port, guest, newest_docker, run, until_value};
use std::path::Path;
use std::process::Command;

/// The words that a shell is offered for the last one typed.
fn offered(host: &str, typed: &[&str]) -> Vec<String> {
    let mut command = Command::new(*WSW);
    command
        .env("WSW_HOST", host)
        .env("WSW_COMPLETE", "bash")
        .env("_CLAP_COMPLETE_INDEX", typed.len().to_string())
        .env("_CLAP_IFS", "\n");
    run(command.args(["--", "wsw"]).args(typed))
        .ok()
        .lines()
        .map(str::to_owned)
        .collect()
}

/// Waits until these names are offered: there are none when a busy daemon takes half a second.
fn wait_offered(host: &str, typed: &[&str], names: &[&str]) {
    until_value("the names", || offered(host, typed), |found| found == names);
}

#[test]
fn completion_offers_object_names() {
    let node = Node::swarm();
    for name in ["web", "webmail", "db"] {
        node.line(&format!(
            "service create -d --replicas 0 --name {name} {}",
            guest("tick").display()
        ))
        .ok();
    }
    node.wsw(&["volume", "create", "data"]).ok();
    let host = node.host();
    wait_offered(&host, &["service", "ps", "we"], &["web", "webmail"]);
    wait_offered(&host, &["service", "ps", ""], &["db", "web", "webmail"]);
    wait_offered(&host, &["service", "ps", "db", "w"], &["web", "webmail"]);
    wait_offered(&host, &["service", "scale", "d"], &["db="]);
    wait_offered(&host, &["volume", "rm", ""], &["data"]);
    until_value(
        "the node's name",
        || offered(&host, &["-H", &host, "node", "inspect", ""]),
        |found| found.len() == 1,
    );
    assert_eq!(
        offered(&host, &["service", "create", "--no-res"]),
        ["--no-resolve-image"]
    );
    // Without a daemon completion offers no names and prints no error into the command line.
    let nowhere = format!("unix://{}", node.directory().join("none").display());
    assert_eq!(
        offered(&nowhere, &["service", "ps", "we"]),
        Vec::<String>::new()
    );
    assert_eq!(offered(&nowhere, &["service", "rollb"]), ["rollback"]);
}

#[test]
fn a_missing_daemon_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let socket = format!("unix://{}", directory.path().join("s").display());
    let message = run(Command::new(*WSW).args(["-H", &socket, "service", "ls"])).failed();
    assert_eq!(
        message,
        format!(
            "Cannot connect to the wsw daemon at {socket}. Is the wsw daemon running? \"wsw up\" starts one.\n"
        )
    );
    let elsewhere = format!("tcp://127.0.0.1:{}", free_tcp_port());
    let message = run(Command::new(*WSW).args(["-H", &elsewhere, "service", "ls"])).failed();
    assert!(
        message.ends_with("Is the wsw daemon running?\n"),
        "{message}"
    );
}

#[test]
fn swarm_commands_warn_of_ineffective_settings() {
    let node = Node::swarm();
    for (words, warning) in [
        (
            "join-token worker",
            "WARNING: this node advertises 127.0.0.1, which other machines cannot reach",
        ),
        (
            "update --max-snapshots 3",
            "WARNING: --max-snapshots has no effect",
        ),
    ] {
        let done = node.line(&format!("swarm {words}"));
        assert!(done.code == 0 && done.err.starts_with(warning), "{done}");
    }
    // Scripts read the token alone.
    let token = node.line("swarm join-token -q worker");
    assert!(token.code == 0 && token.err.is_empty(), "{token}");
}

#[test]
fn times_without_a_zone_are_local() {
    let (node, docker) = (Node::swarm(), newest_docker());
    node.line(&format!(
        "service create -d --replicas 0 --name web {}",
        guest("tick").display()
    ))
    .ok();
    until_value(
        "the event to be reported",
        || {
            node.line("events --since 1h --until 0s --filter type=service")
                .ok()
        },
        |events| events.contains("name=web"),
    );
    let in_tokyo = |command: &mut Command| run(command.env("TZ", "Asia/Tokyo"));
    // Local time in Tokyo, five minutes ago.
    let since = in_tokyo(Command::new("date").args(["-d", "-5 min", "+%Y-%m-%dT%H:%M:%S"])).ok();
    let words = [
        "events",
        "--since",
        since.trim(),
        "--until",
        "0s",
        "--filter",
        "type=service",
        "--format",
        "{{.Action}}",
    ];
    let theirs = in_tokyo(&mut node.client(&docker, &words)).ok();
    assert_eq!(theirs, "create\n");
    assert_eq!(
        in_tokyo(&mut node.client(Path::new(*WSW), &words)).ok(),
        theirs
    );
}
