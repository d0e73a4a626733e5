//! Nodes whose kernel has no Landlock, as that of Raspberry Pi OS.

use crate::harness::Prerequisite::{Feature, Program};
use crate::harness::containers::infinite;
use crate::harness::gateway::Kind;
use crate::harness::git::{GitServer, Repository};
use crate::harness::overlay::{Container, create_server, net_shim, tun};
use crate::harness::{Net, Node, Root, Setup, get_from, require, until};
use crate::strict::sources::{ROUTE, grant, project, wait_page};
use rustix::io::Errno;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

/// Runs a program with a seccomp filter by which the three calls of Landlock fail with an error number.
const WITHOUT_LANDLOCK: &str = r#"
import ctypes, os, struct, sys
program = [(0x20, 0, 0, 0), (0x35, 0, 2, 444), (0x25, 1, 0, 446), (6, 0, 0, 0x50000 + int(sys.argv[1])), (6, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in program))
prctl, word = ctypes.CDLL(None).prctl, ctypes.c_ulong
assert prctl(38, word(1), word(0), word(0), word(0)) == 0
assert prctl(22, word(2), struct.pack("HP", len(program), ctypes.addressof(code))) == 0
os.execvp(sys.argv[2], sys.argv[2:])
"#;

pub(super) fn without_landlock(error: Errno) -> Setup {
    let error = error.raw_os_error().to_string();
    let prefix = ["python3", "-c", WITHOUT_LANDLOCK, &error];
    Setup {
        prefix: prefix.map(str::to_owned).to_vec(),
        ..Setup::default()
    }
}

/// Deploys a guest with a volume, then a commit that reads a file of the node.
fn deploy_source(node: &Node, labels: &str) {
    let info = node.line("info");
    assert!(info.out.contains("seccomp, mount-namespace"), "{info}");
    assert!(!info.err.contains("Landlock"), "{info}");

    let repository = Repository::new();
    let server = GitServer::start(repository.directory());
    let compose = project(Kind::Wasm, &repository).replace(ROUTE, labels);
    let commit = repository.commit(&[("deploy/compose.yaml", &compose), ("page", "one")]);
    grant(node);
    let url = server.url("#main:deploy");
    node.line(&format!("source add --interval 1s app {url}"))
        .ok();
    node.wait_source(&commit, "current");
    node.wait_running("app_web", 1);

    // Every account may read this file.
    let commit = repository.commit(&[(
        "deploy/compose.yaml",
        &format!("{compose}include: [/etc/passwd]"),
    )]);
    let error = node.wait_source(&commit, "failed")["Error"].to_string();
    assert!(
        error.contains("/etc/passwd") && error.to_lowercase().contains("no such file"),
        "{error}"
    );
}

#[test]
fn each_process_of_a_root_daemon_has_an_empty_root() {
    require!(Root, tun(), Program("git"), Program("python3"));
    let net = Net::of(1);
    let mut node = net.node_with(0, without_landlock(Errno::NOSYS));
    net.hosts[0].enter_thread();
    node.line("swarm init").ok();
    deploy_source(&node, ROUTE);
    wait_page(&node, "one");

    node.line(&format!(
        "load -q -i {}",
        infinite(node.directory()).display()
    ))
    .ok();
    node.line("network create -d overlay back").ok();
    create_server(&node, "box", "--network back -p 8001:80");
    let client = Container::only(&node, "box");
    until("a name", || client.load("http://box/"));
    until("the port", || get_from(([127, 0, 0, 1], 8001).into(), "/"));

    let guest = node.running("app_web").into_values().next().unwrap();
    for pid in [guest, net_shim(&node).unwrap().into()] {
        let root = PathBuf::from(format!("/proc/{pid}/root"));
        assert!(root.is_dir() && !root.join("etc/passwd").exists(), "{pid}");
    }

    // The next daemon adopts the shim, and mounts the volume of a new task into its namespace.
    node.kill();
    node.restart();
    assert_eq!(
        node.wait_running("app_web", 1).into_values().next(),
        Some(guest)
    );
    node.line("service update --force --update-order start-first app_web")
        .ok();
    wait_page(&node, "one");
}

#[test]
fn a_daemon_without_root_deploys_a_source() {
    let mut unshare = Command::new("unshare");
    unshare.args(["--user", "--map-root-user", "--mount", "true"]);
    if rustix::process::geteuid().is_root() {
        unshare.uid(65_534).gid(65_534);
    }
    let has_namespaces = unshare.status().is_ok_and(|status| status.success());
    require!(
        Program("git"),
        Program("python3"),
        Feature("user namespaces", has_namespaces)
    );

    let node = Node::swarm_with(Setup {
        ordinary_user: true,
        ..without_landlock(Errno::OPNOTSUPP)
    });
    deploy_source(&node, "");
}
