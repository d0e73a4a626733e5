//! Help pages: those of docker's commands are the same, and `wsw` has some of its own.

use crate::harness::{self, Comparison, Node, run};

/// Commands with exactly the same `--help`.
const SAME_HELP: &[&str] = &[
    "volume",
    "volume create",
    "volume inspect",
    "volume ls",
    "volume prune",
    "volume rm",
    "volume update",
    "plugin create",
    "plugin disable",
    "plugin enable",
    "plugin inspect",
    "plugin ls",
    "plugin rm",
    "plugin set",
    "attach",
    "container attach",
    "container cp",
    "container exec",
    "container inspect",
    "container kill",
    "container logs",
    "container ls",
    "container pause",
    "container port",
    "container prune",
    "container restart",
    "container rm",
    "container stats",
    "container stop",
    "container top",
    "container unpause",
    "container wait",
    "config create",
    "config inspect",
    "config ls",
    "config rm",
    "cp",
    "events",
    "exec",
    "image history",
    "image inspect",
    "image load",
    "image ls",
    "image prune",
    "image pull",
    "image push",
    "image rm",
    "image save",
    "image tag",
    "images",
    "info",
    "kill",
    "logs",
    "network",
    "network connect",
    "network create",
    "network disconnect",
    "network inspect",
    "network ls",
    "network prune",
    "network rm",
    "node",
    "node demote",
    "node inspect",
    "node ls",
    "node promote",
    "node ps",
    "node rm",
    "node update",
    "pause",
    "port",
    "ps",
    "restart",
    "rm",
    "rmi",
    "secret create",
    "secret inspect",
    "secret ls",
    "secret rm",
    "service",
    "service create",
    "service inspect",
    "service logs",
    "service ls",
    "service ps",
    "service rm",
    "service rollback",
    "service scale",
    "service update",
    "stack",
    "stack config",
    "stack deploy",
    "stack ls",
    "stack ps",
    "stack rm",
    "stack services",
    "stats",
    "stop",
    "swarm",
    "swarm ca",
    "swarm init",
    "swarm join",
    "swarm join-token",
    "swarm leave",
    "swarm unlock",
    "swarm unlock-key",
    "swarm update",
    "system events",
    "system info",
    "system prune",
    "unpause",
    "wait",
    "builder",
    "builder build",
    "builder prune",
    "commit",
    "container commit",
    "container create",
    "container diff",
    "container export",
    "container rename",
    "container run",
    "container start",
    "container update",
    "create",
    "diff",
    "export",
    "image build",
    "image import",
    "import",
    "rename",
    "run",
    "start",
    "update",
];

/// Commands and flags that these pages have in addition.
const ADDITIONS: &[(&str, &str)] = &[
    ("volume", "backup"),
    ("volume", "cancel"),
    ("volume", "claim"),
    ("volume", "export"),
    ("volume", "import"),
    ("service", "run"),
    ("volume", "restore"),
    ("volume", "snapshots"),
    ("volume", "move"),
    ("volume", "promote"),
    ("volume", "release"),
    ("service", "exec"),
    ("service", "stats"),
    ("service", "why"),
    ("service", "promote"),
    ("service", "refresh"),
    ("service", "restart"),
    ("service", "start"),
    ("service", "stop"),
    ("stack", "grant"),
    ("stack", "grants"),
    ("stack", "revoke"),
    ("stack", "history"),
    ("stack", "rollback"),
    ("node", "add"),
    ("node", "upgrade"),
    ("run", "--watch"),
    ("container run", "--watch"),
    ("swarm", "backup"),
    ("swarm", "confirm"),
    ("swarm", "restore"),
    ("swarm init", "--offline"),
    ("swarm update", "--offline"),
    ("swarm init", "--volume-scope"),
    ("swarm update", "--volume-scope"),
    ("swarm update", "--api-host"),
    ("swarm update", "--api-port"),
    ("swarm update", "--audit-driver"),
    ("swarm update", "--audit-opt"),
    ("swarm update", "--backup-check"),
    ("swarm update", "--backup-keep"),
    ("swarm update", "--backup-schedule"),
    ("swarm update", "--backup-secret"),
    ("swarm update", "--backup-to"),
    ("swarm update", "--backup-zone"),
    ("swarm update", "--copy-allow"),
];

fn both_renamed(text: &str) -> String {
    text.replace("docker", "wsw").replace("Docker", "wsw")
}

/// Replaces Docker's default of the heartbeat period by that of wsw.
fn with_own_defaults(command: &str, page: &str) -> String {
    match command {
        "swarm init" | "swarm update" => page.replace(" 5s)", " 1s)"),
        _ => page.to_owned(),
    }
}

fn without_additions(command: &str, page: &str) -> String {
    let mut is_added = false;
    let is_kept = |line: &&str| {
        let first = line.split_whitespace().next().unwrap_or_default();
        // A long description continues on lines that are indented further.
        let continues = is_added && line.starts_with(&" ".repeat(20));
        is_added = continues || ADDITIONS.contains(&(command, first));
        !is_added
    };
    page.split_inclusive('\n').filter(is_kept).collect()
}

#[test]
fn help_equals_docker() {
    let newest = harness::newest_docker();
    let node = Node::swarm();
    let mut comparison = Comparison::new(&newest);
    for command in SAME_HELP {
        let words: Vec<&str> = command.split(' ').chain(["--help"]).collect();
        let (docker, wsw) = (run(&mut node.client(&newest, &words)), node.wsw(&words));
        // Both are renamed, because some pages of `wsw` mention docker.
        let expected = both_renamed(&with_own_defaults(command, &docker.out));
        let is_same = expected == both_renamed(&without_additions(command, &wsw.out));
        if !is_same || wsw.code != 0 {
            comparison.differ(command, &docker, &wsw);
        }
    }
    comparison.finish();
    // Pages that docker does not have.
    for topic in [
        "labels",
        "automation",
        "files",
        "environment",
        "exit-codes",
        "formats",
    ] {
        assert!(
            node.wsw(&["help", topic]).ok().lines().count() > 8,
            "{topic}"
        );
    }
    assert_eq!(
        node.wsw(&["help", "service", "ls"]).ok(),
        node.wsw(&["service", "ls", "--help"]).ok()
    );
    assert!(
        node.wsw(&["help", "nosuch"])
            .failed()
            .contains("unknown help topic: nosuch")
    );
    for command in ["up", "down"] {
        let page = node.wsw(&[command, "--help"]).ok();
        assert!(
            page.contains("Exit codes:") && page.contains("Examples:\n  wsw "),
            "{page}"
        );
    }
    let top = node.wsw(&["help", "top"]).ok();
    assert!(
        top.contains("wsw top [CONTAINER [ps OPTIONS]]") && top.contains("\nKeys:\n"),
        "{top}"
    );
    let daemon = node.wsw(&["daemon", "--help"]).ok();
    for part in [
        "Files:",
        "Environment:",
        "Signals:",
        "Exit codes:",
        "Examples:",
        "--data-root",
        "[default: info]",
    ] {
        assert!(daemon.contains(part), "{part} in {daemon}");
    }
}
