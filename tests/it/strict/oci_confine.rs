//! Confinement of containers as their service requests it: capabilities, limits, kernel parameters,
//! init, hosts and DNS servers, from flags and from a stack file.

use crate::harness::containers::{contained, node_with_image};
use crate::harness::{Node, Root, require};

/// Prints what the container finds, one fact per line.
const PROBE: &str = "grep -E '^(CapEff|CapBnd|NoNewPrivs|Seccomp):' /proc/self/status; echo files $(ulimit -n) $(ulimit -Hn); echo queue $(cat /proc/sys/net/core/somaxconn); \
    echo score $(cat /proc/self/oom_score_adj); echo first $(cat /proc/1/comm); grep -E '10.9.9.9' /etc/hosts; cat /etc/resolv.conf; touch /x || echo read-only; test -t 1 && echo terminal; true";

fn logs(node: &Node, service: &str) -> String {
    node.wait_task(service, "complete");
    node.wsw(&["service", "logs", "--raw", service])
        .ok()
        .replace('\r', "")
}

fn holds(logs: &str, lines: &[&str]) {
    let found = logs
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect::<Vec<_>>();
    for line in lines {
        assert!(
            found.iter().any(|known| known == line),
            "{line:?} in {logs}"
        );
    }
}

#[test]
fn flags_confine_the_container() {
    require!(Root);
    let node = node_with_image();
    let create = |name: &str, flags: &[&str]| {
        let image = ["eon01/infinite", "sh", "-c", PROBE];
        node.line_with(
            &format!("service create -d --restart-condition none --name {name}"),
            &[flags, &image],
        )
        .ok();
        logs(&node, name)
    };
    // Docker's default set of 14 capabilities.
    holds(
        &create("plain", &[]),
        &[
            "CapEff: 00000000a80425fb",
            "CapBnd: 00000000a80425fb",
            "NoNewPrivs: 0",
            "Seccomp: 2",
            "score 0",
            "first sh",
        ],
    );
    let limits = [
        "--ulimit",
        "nofile=100:200",
        "--sysctl",
        "net.core.somaxconn=77",
        "--oom-score-adj",
        "300",
        "--init",
        "--read-only",
    ];
    let names = [
        "--host",
        "db:10.9.9.9",
        "--dns",
        "10.1.1.1",
        "--dns-search",
        "example.org",
        "--dns-option",
        "ndots:2",
    ];
    let flags = [
        &[
            "--cap-drop",
            "ALL",
            "--cap-add",
            "net_admin",
            "--cap-add",
            "KILL",
        ][..],
        &limits,
        &names,
    ]
    .concat();
    let wanted = [
        "CapEff: 0000000000001020",
        "files 100 200",
        "queue 77",
        "score 300",
        "first docker-init",
        "10.9.9.9 db",
    ];
    let more = [
        "search example.org",
        "nameserver 10.1.1.1",
        "options ndots:2",
        "read-only",
    ];
    holds(&create("all", &flags), &[&wanted[..], &more].concat());
    let shown = node.wsw(&["service", "inspect", "--pretty", "all"]).ok();
    for line in [
        " Init:\t\ttrue",
        " Add: CAP_KILL, CAP_NET_ADMIN",
        " Drop: ALL",
        " net.core.somaxconn: 77",
        " nofile: 100:200",
    ] {
        assert!(shown.contains(line), "{line:?} in {shown}");
    }
    holds(
        &create("user", &["--user", "web"]),
        &["CapEff: 0000000000000000", "CapBnd: 00000000a80425fb"],
    );
    holds(&create("screen", &["--tty"]), &["terminal"]);
    // An update changes single values.
    node.line(
        "service update -d --cap-drop chown --ulimit-add nofile=7 --host-rm db:10.9.9.9 \
         plain",
    )
    .ok();
    let spec = node.json("/services/plain")["Spec"]["TaskTemplate"]["ContainerSpec"].clone();
    assert_eq!(
        (&spec["CapabilityDrop"], &spec["Ulimits"]),
        (
            &serde_json::json!(["CAP_CHOWN"]),
            &serde_json::json!([{"Name": "nofile", "Hard": 7, "Soft": 7}])
        )
    );
}

#[test]
fn stack_files_confine_the_container() {
    require!(Root);
    let node = node_with_image();
    let service = serde_json::json!({
        "image": "eon01/infinite", "command": ["sh", "-c", PROBE.replace('$', "$$")], "cap_drop": ["ALL"], "cap_add": ["CHOWN"], "sysctls": {"net.core.somaxconn": 78},
        "ulimits": {"nofile": {"soft": 101, "hard": 201}}, "init": true, "extra_hosts": ["db:10.9.9.9"], "dns": ["10.1.1.2"], "dns_search": ["example.net"],
        "read_only": true, "deploy": {"restart_policy": {"condition": "none"}, "resources": {"limits": {"pids": 50}}},
    });
    let file = node.directory().join("stack.yml");
    std::fs::write(
        &file,
        serde_json::json!({"version": "3.13", "services": {"box": service}}).to_string(),
    )
    .expect("the directory is writable");
    node.wsw(&["stack", "deploy", "-c", &file.to_string_lossy(), "s"])
        .ok();
    let wanted = [
        "CapEff: 0000000000000001",
        "files 101 201",
        "queue 78",
        "first docker-init",
        "10.9.9.9 db",
        // The DNS server of the stack's network asks the configured one.
        "nameserver 127.0.0.11",
        "search example.net",
        "read-only",
    ];
    holds(&logs(&node, "s_box"), &wanted);
}

#[test]
fn the_api_sets_privileges() {
    require!(Root);
    let node = node_with_image();
    let create = |name: &str, container: serde_json::Value| {
        let mut spec =
            serde_json::json!({"Image": "eon01/infinite", "Command": ["sh", "-c", PROBE]});
        spec.as_object_mut()
            .expect("it is valid")
            .extend(container.as_object().cloned().unwrap_or_default());
        let body = serde_json::json!({"Name": name, "TaskTemplate": {"ContainerSpec": spec, "RestartPolicy": {"Condition": "none"}}});
        node.api("POST", "/services/create", body.to_string().as_bytes())
            .status
    };
    let status = create(
        "locked",
        serde_json::json!({"Privileges": {"NoNewPrivileges": true, "Seccomp": {"Mode": "unconfined"}}}),
    );
    assert_eq!(status, 201);
    holds(&logs(&node, "locked"), &["NoNewPrivs: 1", "Seccomp: 0"]);
    // {"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"names":["sethostname"],"action":"SCMP_ACT_ERRNO"}]}
    let profile = "eyJkZWZhdWx0QWN0aW9uIjoiU0NNUF9BQ1RfQUxMT1ciLCJzeXNjYWxscyI6W3sibmFtZXMiOlsic2V0aG9zdG5hbWUiXSwiYWN0aW9uIjoiU0NNUF9BQ1RfRVJSTk8ifV19";
    assert_eq!(
        create(
            "own",
            serde_json::json!({"Privileges": {"Seccomp": {"Mode": "custom", "Profile": profile}}})
        ),
        201
    );
    holds(&logs(&node, "own"), &["NoNewPrivs: 0", "Seccomp: 2"]);
    let before = node.wsw(&["service", "ls", "-q"]).ok();
    for (flags, expected) in [
        (&["--cap-add", "fly"][..], "unknown capability: \"CAP_FLY\""),
        (
            &["--sysctl", "kernel.panic=1"],
            "sysctl 'kernel.panic=1' is not allowed",
        ),
        (
            &["--ulimit", "nofile=5:1"],
            "ulimit soft limit must be less than or equal to hard limit: 5 > 1",
        ),
        (
            &["--isolation", "hyperv"],
            "invalid isolation 'hyperv' on linux",
        ),
        (
            &["--credential-spec", "file://a"],
            "credential specs are for Windows containers",
        ),
        (
            &["--oom-score-adj", "2000"],
            "range for oom score adj is [-1000, 1000]",
        ),
    ] {
        let message = node
            .line_with(
                "service create -d --name bad",
                &[flags, &["eon01/infinite"]],
            )
            .failed();
        assert!(message.contains(expected), "{flags:?}: {message}");
    }
    assert_eq!(node.wsw(&["service", "ls", "-q"]).ok(), before);
    // A Wasm task rejects these settings with an explanation.
    let tick = crate::harness::guest("tick");
    node.line(&format!(
        "service create -d --name wasm --sysctl net.core.somaxconn=5 --restart-condition \
         none {}",
        tick.display()
    ))
    .ok();
    let task = node.wait_task("wasm", "rejected");
    assert!(
        task["Status"]["Err"]
            .as_str()
            .is_some_and(|why| why.contains("ContainerSpec.Sysctls: means nothing to a Wasm task")),
        "{task}"
    );
    assert!(contained(node.data_root()).is_empty());
}
