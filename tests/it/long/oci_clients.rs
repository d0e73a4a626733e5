//! Container commands with the same output and exit codes in docker's clients and `wsw`, and
//! network statistics.

use crate::harness::containers::infinite;
use crate::harness::{self, Comparison, Follow, Node, Root, WSW, require, run, until};
use std::path::{Path, PathBuf};

fn ours() -> PathBuf {
    PathBuf::from(*WSW)
}

/// Commands with the same output in all clients. `ID` stands for the container's ID, `NAME` for its
/// name.
const SAME_IN_ALL: &[&str] = &[
    "ps -q",
    "ps --format {{.Names}}|{{.Command}}|{{.Image}}|{{.Ports}}|{{.Mounts}}",
    "top ID",
    "top NAME -eo pid,comm",
    "port ID",
    "port ID 80/tcp",
    "inspect ID",
    "inspect --format {{.State.Status}}|{{.Config.User}}|{{.Config.WorkingDir}}|{{.HostConfig.Memory}}|{{.HostConfig.ReadonlyRootfs}} NAME",
    "container inspect --size ID",
    "logs ID",
    "logs -n 1 ID",
    "logs --tail 0 NAME",
    "logs --since 1h --until 1s ID",
    "stats --no-stream --no-trunc --format {{.Container}}|{{.ID}}|{{.Name}}|{{.PIDs}} ID",
    "kill --signal HUP ID",
    "exec ID echo here",
];

/// Commands with the same output in the newest client; older ones differ among themselves.
const SAME_IN_NEWEST: &[&str] = &[
    "ps",
    "ps --no-trunc",
    "ps --size",
    "ps -a --filter ancestor=eon01/infinite",
    "ps --filter health=none --filter status=running --format {{.ID}}|{{.Status}}|{{.Networks}}",
    "logs -t ID",
    "logs --details ID",
    "logs --since x ID",
    "logs --tail x ID",
    "top ID -eo comm",
    "top nosuch",
    "port ID 81",
    "port ID x",
    "kill --signal NOSUCH ID",
    "kill nosuch ID2",
    "wait nosuch",
    "stats --no-stream nosuch",
    "stats --no-stream --format {{.Nosuch}} ID",
    "inspect nosuch",
    "rm ID",
    "exec ID nosuch",
    "cp ID:/nosuch .",
];

#[test]
fn container_output_equals_docker() {
    require!(Root);
    let node = Node::swarm();
    let file = infinite(node.directory());
    node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
    let port = harness::free_tcp_port().to_string();
    let publish = format!("mode=host,published={port},target=80");
    let script = "trap : HUP; echo one; echo two >&2; echo three; httpd -f -p 80 & while :; do sleep 60 & wait; done";
    let words = [
        "service",
        "create",
        "--name",
        "box",
        "-p",
        &publish,
        "--user",
        "root",
        "--workdir",
        "/www",
        "--limit-memory",
        "64m",
        "--mount",
        "type=volume,source=data,target=/data",
    ];
    node.wsw(&[&words[..], &["eon01/infinite", "sh", "-c", script]].concat())
        .ok();
    let id = node.wsw(&["ps", "-q", "--no-trunc"]).ok().trim().to_owned();
    let name = node
        .wsw(&["ps", "--format", "{{.Names}}"])
        .ok()
        .trim()
        .to_owned();
    // All output is older than the times that the commands pass with `--until`.
    until("its output and processes", || {
        match (
            node.wsw(&["logs", "--until", "3s", &id]),
            node.wsw(&["top", &id]).out.lines().count(),
        ) {
            (logs, 4) if logs.out.lines().count() == 2 && logs.err.contains("two") => Ok(()),
            (logs, processes) => Err(format!("{processes} {logs}")),
        }
    });
    let replace = |word: &str| match word {
        "ID" => id.clone(),
        word => word
            .replace("ID2", "other")
            .replace("NAME", &name)
            .replace("ID:", &format!("{id}:")),
    };
    let newest = harness::newest_docker();
    for client in harness::docker_clients() {
        let mut comparison = Comparison::new(&client);
        let only_newest = SAME_IN_NEWEST.iter().filter(|_| client == newest);
        for line in SAME_IN_ALL.iter().chain(only_newest) {
            let words: Vec<String> = line.split(' ').map(replace).collect();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            comparison.words(&node, &words);
        }
        comparison.finish();
    }
    // Every client waits for the container's exit.
    let clients: Vec<_> = harness::docker_clients()
        .into_iter()
        .chain([ours()])
        .collect();
    let waiting: Vec<_> = clients
        .iter()
        .map(|client| Follow::start(&mut node.client(client, &["wait", &id])))
        .collect();
    let following: Vec<_> = clients
        .iter()
        .map(|client| Follow::start(&mut node.client(client, &["logs", "-f", &id])))
        .collect();
    following
        .iter()
        .for_each(|client| drop(client.line("the log", |line| line == "three")));
    node.wsw(&["exec", &id, "sh", "-c", "echo more > /proc/1/fd/1"])
        .ok();
    following
        .iter()
        .for_each(|client| drop(client.line("the new line", |line| line == "more")));
    node.wsw(&["kill", &id]).ok();
    waiting
        .into_iter()
        .for_each(|client| drop(client.line("the code", |line| line == "137")));
    following
        .into_iter()
        .for_each(|client| assert_eq!(client.end(), 0, "the log ends with its container"));
}

#[test]
fn stats_include_the_network() {
    require!(Root);
    let node = Node::swarm();
    let file = infinite(node.directory());
    node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
    node.wsw(&["service", "create", "--name", "box", "eon01/infinite"])
        .ok();
    let id = node.wsw(&["ps", "-q"]).ok().trim().to_owned();
    let shown = |client: &Path| {
        run(&mut node.client(
            client,
            &[
                "stats",
                "--no-stream",
                "--format",
                "{{.NetIO}}|{{.BlockIO}}",
                &id,
            ],
        ))
        .ok()
    };
    // Requests a closed port of the gateway: one packet is sent and one received.
    let script = "set -- $(while read -r link to gateway rest; do test $to = 00000000 && echo $gateway; done < /proc/net/route); \
        busybox timeout 2 busybox wget -q -O - http://$(busybox printf '%d.%d.%d.%d' 0x${1#??????} 0x$(echo $1 | busybox cut -c5-6) 0x$(echo $1 | busybox cut -c3-4) 0x$(echo $1 | busybox cut -c1-2)):9/; true";
    node.wsw(&["exec", &id, "sh", "-c", script]).ok();
    for client in harness::docker_clients() {
        until("both to show the same traffic", || {
            match (shown(&client), shown(&ours())) {
                (theirs, own)
                    if theirs == own && !own.starts_with("0B / ") && !own.contains(" / 0B|") =>
                {
                    Ok(())
                }
                different => Err(format!("{different:?}")),
            }
        });
    }
    let found = node.json(&format!("/containers/{id}/stats?stream=0&one-shot=1"));
    let link = &found["networks"]["eth0"];
    assert!(
        link["tx_packets"].as_u64() > Some(0)
            && link["rx_packets"].as_u64() > Some(0)
            && link["rx_errors"] == 0,
        "{found}"
    );
}
