//! Other accounts of a node's machine, which may not use the API: they read none of its files.

use crate::harness::containers::{INFINITE, infinite};
use crate::harness::{Node, Root, Setup, free_tcp_port, guest, require, run};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

const NOBODY: u32 = 65_534;
/// Prints the files among its arguments that the calling user can read, write or execute.
const PRINT_OPEN: &str =
    r#"for file; do if [ -r "$file" -o -w "$file" -o -x "$file" ]; then echo "$file"; fi; done"#;

/// Files and sockets below both roots that another account can use, even if it knows their paths.
fn open_files(node: &Node) -> String {
    let mut find = Command::new("find");
    find.arg(node.data_root()).arg(node.directory().join("e"));
    // Temporary files may vanish meanwhile, so the exit code says nothing.
    let found = run(find.args(["!", "-type", "d", "!", "-type", "l"])).out;
    assert!(found.contains("/_data/table\n"), "{found}");
    let mut check = Command::new("sh");
    check.args(["-c", PRINT_OPEN, "sh"]).args(found.lines());
    run(check.uid(NOBODY).gid(NOBODY).current_dir("/")).ok()
}

#[test]
fn other_accounts_read_no_file_of_a_node() {
    require!(Root);
    let prefix = ["sh", "-c", "umask 0; exec \"$@\"", "sh"];
    let mut node = Node::swarm_with(Setup {
        prefix: prefix.map(str::to_owned).to_vec(),
        ..Setup::default()
    });
    let image = infinite(node.directory());
    node.wsw(&["load", "-i", &image.to_string_lossy()]).ok();
    let create = "service create -q -e PASSWORD=hidden --mount source=db,target=/data";
    node.line(&format!("{create} --name db {INFINITE}")).ok();
    let wasm = guest("tick");
    node.line(&format!("{create} --name ticks {}", wasm.display()))
        .ok();
    let port = free_tcp_port();
    node.line(&format!(
        "run -d --name tool -p {port}:80 -v db:/data {INFINITE}"
    ))
    .ok();
    let write = "echo rows >/data/table; echo own >/own";
    node.wsw(&["exec", "tool", "sh", "-c", write]).ok();
    assert_eq!(open_files(&node), "");

    // Modes as 0.2.0 has left them.
    node.kill();
    for (path, mode) in [
        ("d/images", 0o711),
        ("d/swarm.json", 0o644),
        ("d/tasks", 0o755),
        ("d/volumes", 0o711),
        ("e/oci", 0o711),
        ("e/wasm", 0o711),
    ] {
        let mode = PermissionsExt::from_mode(mode);
        std::fs::set_permissions(node.directory().join(path), mode).expect("it exists");
    }
    assert!(open_files(&node).contains("tasks/assignments"));
    node.restart();
    node.line("service scale ticks=2").ok();
    assert_eq!(open_files(&node), "");
}
