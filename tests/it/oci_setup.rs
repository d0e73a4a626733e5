//! Defaults of a container's environment: groups, limits, swap, host names, mounts below a
//! read-only directory, and ownership of volumes. Requires root.

use crate::harness::containers::{container_of, infinite, node_with_image};
use crate::harness::{Net, Node, Root, Setup, require, run, until};
use std::process::Command;

/// Runs a service once and returns its output.
fn output_of(node: &Node, name: &str, flags: &[&str], script: &str) -> String {
    let image = ["eon01/infinite", "sh", "-c", script];
    node.line_with(
        &format!("service create -d --restart-condition none --name {name}"),
        &[flags, &image],
    )
    .ok();
    node.wait_task(name, "complete");
    node.wsw(&["service", "logs", "--raw", name]).ok()
}

#[test]
fn supplementary_groups_include_the_primary_one() {
    require!(Root);
    let node = node_with_image();
    assert_eq!(
        output_of(
            &node,
            "once",
            &["--user", "1000:1000", "--group", "777", "--group", "logs"],
            "busybox id -G"
        ),
        "1000 50 777\n"
    );
    node.line("service create -d --name box --user web --group 777 eon01/infinite")
        .ok();
    let id = container_of(&node, "box");
    for (user, groups) in [
        ("", "34 50 777"),
        ("0:0", "0 777"),
        ("1000:logs", "50 777"),
        ("web", "34 50 777"),
    ] {
        assert_eq!(
            node.wsw(&["exec", "-u", user, &id, "busybox", "id", "-G"])
                .ok()
                .trim(),
            groups,
            "{user}"
        );
    }
}

#[test]
fn the_daemons_limits_are_inherited() {
    require!(Root);
    let flags = [
        "--default-ulimit",
        "nproc=4000:5000",
        "--host-gateway-ip",
        "10.1.2.3",
    ]
    .map(str::to_owned)
    .to_vec();
    let prefix = ["prlimit", "--nofile=3000:4000", "--core=8192:16384"]
        .map(str::to_owned)
        .to_vec();
    let node = Node::swarm_with(Setup {
        flags,
        prefix,
        ..Setup::default()
    });
    node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
        .ok();
    let script = "busybox awk '/core file/{print $5, $6} /open files/{print $4, $5} /processes/{print $3, $4}' /proc/self/limits; busybox grep gate /etc/hosts";
    let plain = output_of(&node, "plain", &["--host", "gate:host-gateway"], script);
    assert_eq!(plain, "8192 16384\n4000 5000\n3000 4000\n10.1.2.3\tgate\n");
    assert!(
        output_of(
            &node,
            "own",
            &["--ulimit", "nofile=100:200", "--host", "gate:1.1.1.1"],
            script
        )
        .contains("\n100 200\n")
    );
}

#[test]
fn a_memory_limit_includes_swap() {
    require!(Root);
    let node = node_with_image();
    let script = "cat /sys/fs/cgroup/memory/memory.memsw.limit_in_bytes /sys/fs/cgroup/memory.swap.max 2>/dev/null; \
        gateway=$(busybox ip route | busybox awk '/default/{print $3}'); busybox grep -c \"^$gateway.gate$\" /etc/hosts";
    let lines = output_of(
        &node,
        "small",
        &["--limit-memory", "100M", "--host", "gate:host-gateway"],
        script,
    );
    // Version 1 limits the sum of memory and swap, version 2 swap alone.
    assert!(
        ["209715200\n1\n", "104857600\n1\n"].contains(&lines.as_str()),
        "{lines}"
    );
}

#[test]
fn forced_removal_releases_volumes() {
    require!(Root);
    let node = node_with_image();
    node.line(
        "service create -d --name box --restart-condition none --mount \
         source=vol,target=/data eon01/infinite",
    )
    .ok();
    node.wsw(&["rm", "-f", &container_of(&node, "box")]).ok();
    node.wsw(&["volume", "rm", "vol"]).ok();
}

#[test]
fn real_time_signals_can_be_named() {
    require!(Root);
    let node = node_with_image();
    let script = "trap 'echo got37; exit 7' 37; echo ready; while :; do busybox sleep 0.1; done";
    let create = |name: &str, signal: &str| {
        node.line_with(
            &format!(
                "service create -d --restart-condition none --name {name} --stop-signal {signal}"
            ),
            &[&["eon01/infinite", "sh", "-c", script]],
        )
    };
    for (name, signal, stop) in [
        ("a", "SIGRTMIN+3", &["stop"][..]),
        ("b", "TERM", &["kill", "-s", "RTMAX-27"]),
        ("c", "TERM", &["stop", "-s", "sigrtmin+3"]),
    ] {
        create(name, signal).ok();
        let id = container_of(&node, name);
        let logs = || node.wsw(&["logs", &id]).out;
        until("the trap to be set", || {
            logs()
                .contains("ready")
                .then_some(())
                .ok_or("not yet".to_owned())
        });
        node.wsw(&[stop, &[&id]].concat()).ok();
        until("the signal to arrive", || {
            logs().contains("got37").then_some(()).ok_or_else(logs)
        });
    }
    assert!(
        create("d", "SIGNOPE")
            .failed()
            .contains("ContainerSpec.StopSignal: invalid signal: SIGNOPE")
    );
}

#[test]
fn avoids_address_ranges_in_use() {
    require!(Root);
    let net = Net::of(1);
    let ip = |words: &str| run(net.hosts[0].enter().arg("ip").args(words.split(' '))).ok();
    ip("route add 10.0.0.0/8 dev eth0");
    let address = |node: &Node, name: &str| {
        output_of(
            node,
            name,
            &[],
            "busybox ip -4 -o addr show eth0 | busybox awk '{print $4}'",
        )
    };
    let node = net.node(0, &[]);
    node.wsw(&["swarm", "init"]).ok();
    node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
        .ok();
    let found = address(&node, "one");
    assert!(
        found.starts_with("172.") && found.ends_with("/22\n"),
        "{found}"
    );
    drop(node);
    let node = net.node(
        0,
        &["--default-address-pool", "base=192.168.64.0/20,size=26"],
    );
    node.wsw(&["swarm", "init"]).ok();
    node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
        .ok();
    let found = address(&node, "one");
    assert!(
        found.starts_with("192.168.") && found.ends_with("/26\n"),
        "{found}"
    );
}

mod strict {
    use super::*;

    #[test]
    fn read_only_mounts_are_recursive() {
        require!(Root);
        let node = node_with_image();
        let source = node.directory().join("src");
        let below = source.join("below");
        std::fs::create_dir_all(&below).expect("the directory is writable");
        run(Command::new("mount")
            .args(["-t", "tmpfs", "none"])
            .arg(&below))
        .ok();
        let script = "for at in /data /data/below; do touch $at/x 2>/dev/null && echo written || echo refused; done";
        let mount =
            |more: &str| format!("type=bind,source={},target=/data{more}", source.display());
        for (name, more, lines) in [
            ("deep", ",readonly", "refused\nrefused\n"),
            (
                "forced",
                ",readonly,bind-propagation=rprivate,bind-recursive=readonly",
                "refused\nrefused\n",
            ),
            (
                "shallow",
                ",readonly,bind-recursive=writable",
                "refused\nwritten\n",
            ),
            (
                "alone",
                ",readonly,bind-recursive=disabled",
                "refused\nrefused\n",
            ),
            ("open", "", "written\nwritten\n"),
        ] {
            assert_eq!(
                output_of(&node, name, &["--mount", &mount(more)], script),
                lines,
                "{name}"
            );
        }
        let device = format!(
            "type=volume,source=elsewhere,target=/data,volume-opt=type=none,\"volume-opt=o=bind,ro\",volume-opt=device={}",
            source.display()
        );
        assert_eq!(
            output_of(&node, "volume", &["--mount", &device], script),
            "refused\nrefused\n"
        );
    }

    #[test]
    fn exited_containers_keep_their_volumes() {
        require!(Root);
        let mut node = node_with_image();
        let mounts = [
            "--mount",
            "source=kept-{{.Service.Name}},target=/data",
            "--mount",
            "target=/own,volume-label=wsw.volume.scope=node",
        ];
        output_of(
            &node,
            "one",
            &mounts,
            "echo precious >/data/file; echo own >/own/file",
        );
        let id = node
            .wsw(&["ps", "-aq", "--no-trunc"])
            .ok()
            .trim()
            .to_owned();
        let all = || {
            node.wsw(&["volume", "ls", "-q"])
                .ok()
                .lines()
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        let volumes = all();
        assert_eq!(
            (volumes.len(), volumes.contains(&"kept-one".to_owned())),
            (2, true),
            "{volumes:?}"
        );
        let in_use = |node: &Node| {
            for volume in &volumes {
                let refused = node.wsw(&["volume", "rm", "-f", volume]).failed();
                assert_eq!(
                    refused.trim(),
                    format!(
                        "Error response from daemon: remove {volume}: volume is in use - [{id}]"
                    )
                );
            }
            assert_eq!(
                node.wsw(&["volume", "prune", "-af"]).ok(),
                "Total reclaimed space: 0B\n"
            );
        };
        in_use(&node);
        node.terminate();
        node.restart();
        until("the node to be back", || {
            node.wsw(&["ps", "-aq", "--no-trunc"])
                .ok()
                .contains(&id)
                .then_some(())
                .ok_or("not yet".to_owned())
        });
        in_use(&node);
        let file = node.data_root().join("volumes/kept-one/_data/file");
        assert_eq!(
            std::fs::read_to_string(&file).expect("it was kept"),
            "precious\n"
        );
        // A removed container uses no volumes. `rm -v` also removes anonymous ones.
        node.wsw(&["rm", "-v", &id]).ok();
        assert_eq!(node.wsw(&["volume", "ls", "-q"]).ok(), "kept-one\n");
        node.wsw(&["volume", "rm", "kept-one"]).ok();
        output_of(&node, "two", &mounts, "true");
        node.wsw(&["service", "rm", "two"]).ok();
        until("its own volume to go", || {
            match node.wsw(&["volume", "ls", "-q"]).ok() {
                left if left == "kept-two\n" => Ok(()),
                left => Err(left),
            }
        });
    }
}
