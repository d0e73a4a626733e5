//! Commands of the manual, run as they are written: those of all pages in their order on one node,
//! and the first ones of a new user without any daemon.
//!
//! A page's files are its code blocks with a file name. Published ports are replaced by free ones, and
//! public domains by private ones.

use crate::harness::containers::{config, docker_save, system};
use crate::harness::{
    Home, Node, WSW, docker_compose, free_tcp_port, free_udp_port, give_to_ordinary_user, guest,
    image_tar, is_root, link_plugins, newest_docker, ordinary_user, processes_below, run, until,
};
use crate::manual::search_path;
use serde_json::json;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use wsw_tidy::pages::{code, commands, pages, shown_files};

/// Words that begin a command line, as opposed to other text in a code block.
const PROGRAMS: [&str; 5] = ["wsw ", "docker ", "curl ", "printf ", "source <"];

/// Parts of command lines that cannot run on this node, with the reason. `manual.rs` checks that
/// the client accepts them.
const PARSED_ONLY: [(&str, &str); 35] = [
    (
        "--name dns-hook",
        "needs the reader's DNS server; `front_door` runs it",
    ),
    ("--api-port", "needs a fixed port; `strict/access` runs it"),
    ("wsw stack grant", "would bind the stack of other pages"),
    ("wsw user ", "follows those"),
    ("wsw context import", "follows those"),
    ("--context prod", "follows those"),
    (
        "wsw source ",
        "needs the reader's repository; `strict/sources.rs` runs it",
    ),
    ("create shop_git", "needs the reader's token"),
    ("create shop_env", "needs the reader's variables"),
    ("--audit-driver", "would send to other machines"),
    (
        "/var/lib/docker/",
        "needs dockerd; `moving_manual.rs` runs it",
    ),
    ("--with-registry-auth -c stack.yml", "follows that"),
    ("wsw-alerts", "would send to other machines"),
    ("wsw alert test", "would send to other machines"),
    ("--backup-to", "needs the reader's repository"),
    ("wsw swarm backup\n", "needs the reader's repository"),
    ("wsw daemon", "the node has its daemon"),
    ("wsw swarm init", "the node is in a swarm"),
    ("wsw swarm join ", "needs another machine"),
    ("wsw swarm leave", "ends the swarm of the other commands"),
    ("wsw swarm restore", "the node is in a swarm"),
    ("wsw swarm unlock", "needs a locked manager"),
    (" NODE", "needs another machine"),
    ("wsw events", "does not end"),
    ("wsw dashboard", "does not end"),
    ("wsw service stats", "does not end"),
    ("wsw port-forward", "does not end"),
    ("docker cp db.1:", "needs the reader's database"),
    (" nginx -s reload", "needs the real nginx"),
    (" prom/prometheus", "needs the real Prometheus"),
    (" --watch ", "does not end"),
    (" -it ", "needs a terminal"),
    (" parent=", "would use the machine's own LAN"),
    ("--config-from lan", "would use the machine's own LAN"),
    ("--network lan", "would use the machine's own LAN"),
];

/// Changes to lines of `wsw`: a follower does not end, and an update is watched for five seconds
/// after its last task.
const SHORTENED: [(&str, &str); 3] = [
    ("logs -f ", "logs "),
    ("service update ", "service update --detach "),
    ("service rollback ", "service rollback --detach "),
];

/// Parts of commands that need containers or networks of the node, which only root has.
const ROOT_ONLY: [&str; 7] = [
    "docker build -t site",
    "docker run ",
    "wsw exec tool",
    "docker compose",
    "--retry-all-errors",
    "network create app",
    "--network app",
];

/// Published ports in the manual.
const PORTS: [&str; 4] = ["8080", "8081", "8082", "9000"];

/// Images that the manual takes from a registry, besides `nginx`. The node has a Wasm image under
/// these names.
const IMAGES: [&str; 2] = ["nginx:alpine", "postgres:17"];

/// Files that a reader has and no page shows.
const TEXTS: [&str; 4] = ["keys.env", "schema.sql", "web.conf", "new-password.txt"];

/// It has tests of its own, because it starts and stops a daemon and uses the gateway's ports.
pub(crate) const README: &str = "README.md";

fn page(name: &str) -> String {
    std::fs::read_to_string(wsw_tidy::root().join(name)).expect("the page exists")
}

fn with_free_ports(text: &str, ports: &[(&str, String)]) -> String {
    // `-p 8080:80`, `"8081:80"` and `http://127.0.0.1:8080/`, but not the target in `-p 9000:8080`.
    let delimiters = [(" ", ":"), ("\"", ":"), (":", "/")];
    // For a public domain the node would order a certificate from Let's Encrypt.
    let mut text = text.replace("example.com", "example.test");
    for (typed, free) in ports {
        for (before, after) in delimiters {
            let pattern = format!("{before}{typed}{after}");
            text = text.replace(&pattern, &format!("{before}{free}{after}"));
        }
    }
    text
}

/// Directory with the reader's files, on a node that has the images.
fn prepare(node: &Node) -> PathBuf {
    let directory = node.directory().join("reader");
    std::fs::create_dir(&directory).expect("the directory is writable");
    link_plugins(&node.directory().join("docker"), &[docker_compose()]);
    for (name, program) in [
        ("echo-tcp.wasm", "echo-tcp"),
        ("web.wasm", "hello_http"),
        ("api.wasm", "hello_http"),
        ("report.wasm", "sum"),
    ] {
        std::fs::copy(guest(program), directory.join(name)).expect("the directory is writable");
    }
    for name in TEXTS {
        std::fs::write(directory.join(name), name).expect("the directory is writable");
    }
    let wasm = |name: &str| image_tar(&directory, name, &guest("hello_http"));
    let alpine = directory.join("image.tar");
    if is_root() {
        let layers = [system()];
        let settings = json!({"Env": ["PATH=/bin"], "StopSignal": "SIGKILL"});
        let archive = docker_save("alpine:latest", &layers, &config(&layers, &settings));
        std::fs::write(&alpine, archive).expect("the directory is writable");
    } else {
        // Without root a node runs no containers, so a Wasm image has the name.
        std::fs::rename(wasm("alpine"), &alpine).expect("the directory is writable");
    }
    node.wsw(&["load", "-i", &alpine.to_string_lossy()]).ok();
    node.wsw(&["load", "-i", &wasm("nginx").to_string_lossy()])
        .ok();
    for name in IMAGES {
        node.wsw(&["tag", "nginx", name]).ok();
    }
    directory
}

/// Waits until all tasks of all services run, and removes the services. Jobs with a schedule wait
/// for it.
fn finish_page(node: &Node) {
    until("all tasks of the page to run", || {
        let format = "{{.Mode}} {{.Name}} {{.Replicas}}";
        let services = node.wsw(&["service", "ls", "--format", format]).ok();
        let runs = |line: &str| {
            if line.starts_with("replicated job ") {
                return true;
            }
            let replicas = line
                .rsplit_once(' ')
                .and_then(|(_, text)| text.split_once('/'));
            replicas.is_some_and(|(running, wanted)| running == wanted)
        };
        if services.lines().all(runs) {
            Ok(())
        } else {
            Err(services)
        }
    });
    let ids = node.wsw(&["service", "ls", "-q"]).ok();
    let ids: Vec<&str> = ids.lines().collect();
    if !ids.is_empty() {
        node.wsw(&[&["service", "rm"], &ids[..]].concat()).ok();
    }
}

#[test]
fn commands_of_all_pages_work_in_order() {
    let (node, docker) = (Node::swarm(), newest_docker());
    let directory = prepare(&node);
    let path = search_path(&[Path::new(*WSW), &docker]);
    let ports = PORTS.map(|typed| (typed, free_tcp_port().to_string()));
    let (mut of_docker, mut unused) = (0, PARSED_ONLY.to_vec());
    for (_, text) in pages().iter().filter(|(name, _)| {
        ![
            README,
            crate::deploy_manual::PAGE,
            crate::strict::failover::postgres::PAGE,
            crate::long::external::moving_manual::COMPOSE_PAGE,
        ]
        .contains(&name.as_str())
    }) {
        for (name, content) in shown_files(text) {
            let content = with_free_ports(&content, &ports);
            std::fs::write(directory.join(name), content).expect("the directory is writable");
        }
        for command in code(text).into_iter().flat_map(commands) {
            if !PROGRAMS.iter().any(|start| command.starts_with(start)) {
                continue;
            }
            let whole = format!("{command}\n");
            if let Some((part, _)) = PARSED_ONLY.iter().find(|(part, _)| whole.contains(part)) {
                unused.retain(|(other, _)| other != part);
                continue;
            }
            if !is_root() && ROOT_ONLY.iter().any(|part| command.contains(part)) {
                continue;
            }
            let mut line = with_free_ports(command, &ports);
            if command.starts_with("docker ") {
                of_docker += 1;
            } else {
                for (long, short) in SHORTENED {
                    line = line.replace(long, short);
                }
            }
            let mut shell = node.client(Path::new("bash"), &["-c", &line]);
            shell
                .current_dir(&directory)
                .env("PATH", &path)
                .env("no_proxy", "*");
            run(&mut shell).ok();
        }
        finish_page(&node);
    }
    assert!(of_docker > 4, "only {of_docker} commands of docker");
    assert!(unused.is_empty(), "no command has these parts: {unused:?}");
}

/// Command line in an ordinary user's session, with `wsw` on the search path.
fn shell(home: &Path, line: &str) -> Command {
    let (binary, user) = ordinary_user(home);
    let mut command = Command::new("sh");
    command
        .args(["-c", line])
        .env_clear()
        .env("PATH", search_path(&[&binary]))
        .env("HOME", home)
        .env("XDG_DATA_HOME", home.join("d"))
        .env("XDG_RUNTIME_DIR", home.join("r"))
        .current_dir(home.join("empty"));
    if let Some(user) = user {
        command.uid(user).gid(user);
    }
    command
}

#[test]
fn first_commands_work_in_an_empty_directory() {
    let home = Home::new();
    for name in ["empty", "r"] {
        std::fs::create_dir(home.path().join(name)).expect("the directory is writable");
    }
    give_to_ordinary_user(home.path());
    let text = page(README);
    let heading = "## WebAssembly without root\n";
    let (_, section) = text.split_once(heading).expect("the heading exists");
    let section = section.split("\n## ").next().unwrap_or_default();
    let ports = [("8443", free_tcp_port().to_string())];
    let up = format!(
        "wsw up --listen-addr 127.0.0.1:{} && printf 'http-port: off\\nhttps-port: {}' | wsw config create wsw-gateway -",
        free_udp_port(),
        ports[0].1
    );
    let mut answers = 0;
    for command in code(section).into_iter().flat_map(commands) {
        let line = match command {
            "wsw up" => up.clone(),
            command => with_free_ports(command, &ports),
        };
        let output = run(&mut shell(home.path(), &line)).ok();
        if command.starts_with("curl ") {
            assert!(!output.is_empty(), "{command}: an empty answer");
            answers += 1;
        }
    }
    assert!(answers > 0, "no request was sent");
    run(&mut shell(home.path(), "wsw down --all")).ok();
    until(
        "nothing to run after down --all",
        || match processes_below(home.path()) {
            pids if pids.is_empty() => Ok(()),
            pids => Err(format!("{pids:?}")),
        },
    );
}
