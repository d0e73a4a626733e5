//! Flags of `service update`, `node update` and `swarm update`, which must have the same effect as
//! with docker's client.
//!
//! Each client updates its own service, and the specifications must be equal after each command.

use crate::harness::{self, Comparison, Node, guest, run};
use serde_json::Value;
use std::path::Path;

/// Flags of `service update`, applied one after the other: added, changed, removed.
const CHANGES: &[&str] = &[
    "--env-add A=1 --env-add B=2",
    "--env-add A=3 --env-rm B",
    "--env-rm A",
    "--label-add tier=front --label-add team=a",
    "--label-rm tier",
    "--container-label-add x=y",
    "--container-label-rm x",
    "--publish-add published=18080,target=80,mode=host --publish-add published=18081,target=81,protocol=udp,mode=host",
    "--publish-rm 81/udp",
    "--publish-rm 80",
    "--limit-cpu 0.5 --limit-memory 64M --limit-pids 10",
    "--limit-memory 0 --limit-pids 0",
    "--reserve-cpu 0.25 --reserve-memory 32M",
    "--constraint-add node.role==manager --constraint-add node.labels.a!=b",
    "--constraint-rm node.labels.a!=b",
    "--placement-pref-add spread=node.labels.zone",
    "--placement-pref-rm spread=node.labels.zone",
    "--replicas-max-per-node 3",
    "--replicas 0",
    "--force",
    "--restart-condition on-failure --restart-delay 2s --restart-max-attempts 3 --restart-window 30s",
    "--stop-grace-period 20s",
    "--stop-signal SIGINT",
    "--hostname box",
    "--workdir /work",
    "--user 1000:1000",
    "--read-only",
    "--read-only=false",
    "--init",
    "--tty=false",
    "--no-healthcheck",
    "--update-parallelism 2 --update-delay 1s --update-order start-first --update-failure-action continue --update-max-failure-ratio 0.5 --update-monitor 3s",
    "--rollback-parallelism 3 --rollback-delay 2s --rollback-order stop-first --rollback-failure-action pause --rollback-max-failure-ratio 0.25 --rollback-monitor 4s",
    "--endpoint-mode dnsrr",
    "--endpoint-mode vip",
    "--network-add front",
    "--network-rm front",
    "--image other",
    "--replicas 1 --replicas 0",
    "--rollback",
    "--quiet --label-add last=one",
];

/// Changes that the client or the daemon rejects, with the same error and exit code.
const REFUSED: &[&str] = &[
    "--publish-add 99999:80",
    "--publish-rm nonsense",
    "--constraint-add nonsense",
    "--limit-memory lots",
    "--limit-cpu 0.00001",
    "--replicas -1",
    "--restart-condition sometimes",
    "--restart-delay soon",
    "--update-order sideways",
    "--update-max-failure-ratio 2",
    "--placement-pref-add odd=x",
    "--network-add nosuch",
    "--nosuch",
    "--env-add =x",
    "--endpoint-mode odd",
    "--rollback --force",
];

fn spec(node: &Node, service: &str) -> Value {
    let mut spec = node.json(&format!("/services/{service}"))["Spec"].take();
    spec["Name"] = Value::Null;
    // docker adds variables in random order.
    if let Some(env) = spec["TaskTemplate"]["ContainerSpec"]["Env"].as_array_mut() {
        env.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
    }
    spec
}

#[test]
fn node_and_swarm_update_equal_docker() {
    let docker = harness::newest_docker();
    let node = Node::swarm();
    let own = node.wsw(&["node", "ls", "-q"]).ok().trim().to_owned();
    let changes: [&[&str]; 5] = [
        &["node", "update", "--label-add", "a=b", "--label-add", "c=d"],
        &["node", "update", "--availability", "pause"],
        &["swarm", "update", "--task-history-limit", "3"],
        &[
            "swarm",
            "update",
            "--cert-expiry",
            "720h",
            "--dispatcher-heartbeat",
            "10s",
        ],
        &["swarm", "update", "--snapshot-interval", "5000"],
    ];
    let specs = || {
        [
            node.json("/nodes")[0]["Spec"].take(),
            node.json("/swarm")["Spec"].take(),
        ]
    };
    for words in changes {
        let words: Vec<&str> = words
            .iter()
            .copied()
            .chain((words[0] == "node").then_some(own.as_str()))
            .collect();
        let theirs = run(&mut node.client(&docker, &words));
        let after_theirs = specs();
        let ours = node.wsw(&words);
        assert_eq!(
            (ours.code, &ours.out),
            (theirs.code, &theirs.out),
            "{words:?}: {theirs} {ours}"
        );
        assert_eq!(theirs.code, 0, "{theirs}");
        assert_eq!(specs(), after_theirs, "{words:?}");
    }
    // A label can be removed once; the second attempt fails.
    run(&mut node.client(&docker, &["node", "update", "--label-rm", "a", "self"])).ok();
    node.wsw(&["node", "update", "--label-rm", "c", "self"])
        .ok();
    assert_eq!(
        node.json("/nodes")[0]["Spec"]["Labels"],
        serde_json::json!({})
    );
    assert!(
        node.wsw(&["node", "update", "--label-rm", "a", "self"])
            .failed()
            .contains("key a doesn't exist in node's labels")
    );
}

mod long {
    use super::*;

    #[test]
    fn service_update_equals_docker() {
        let docker = harness::newest_docker();
        let node = Node::swarm();
        let directory = tempfile::tempdir().unwrap();
        for (name, file) in [("tick", guest("tick")), ("other", guest("sum"))] {
            let archive = harness::image_tar(directory.path(), name, &file);
            node.wsw(&["load", "-i", &archive.to_string_lossy()]).ok();
        }
        node.wsw(&["network", "create", "-d", "overlay", "front"])
            .ok();
        for service in ["theirs", "ours"] {
            node.line(&format!(
                "service create -d --no-resolve-image --name {service} --replicas 0 \
             tick:latest"
            ))
            .ok();
        }
        let words = |flags: &'static str, service: &'static str| {
            let mut words = vec!["service", "update", "-d"];
            // A rollback cannot be combined with other flags.
            words.extend((!flags.contains("--rollback")).then_some("--no-resolve-image"));
            words.extend(flags.split(' '));
            words.push(service);
            words
        };
        let mut comparison = Comparison::new(&docker).once();
        // Each client updates a service of its own.
        let update = |program: &Path, flags: &'static str| {
            let service = if program == docker { "theirs" } else { "ours" };
            let mut run = run(&mut node.client(program, &words(flags, service)));
            run.out = run.out.replace("theirs", "ours");
            run.err = run.err.replace("theirs", "ours");
            run
        };
        for flags in CHANGES {
            let ours = comparison.run(flags, |program| update(program, flags));
            assert_eq!(ours.code, 0, "service update {flags}: {ours}");
            let specs = ["theirs", "ours"].map(|service| spec(&node, service));
            if specs[0] != specs[1] {
                comparison.differ(flags, &specs[0], &specs[1]);
            }
        }
        for flags in REFUSED {
            let ours = comparison.run(flags, |program| update(program, flags));
            assert_ne!(ours.code, 0, "service update {flags}: {ours}");
        }
        assert_eq!(
            spec(&node, "theirs"),
            spec(&node, "ours"),
            "what was refused changed nothing"
        );
        comparison.finish();
    }
}
