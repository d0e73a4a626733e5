//! What toolchains produce beside plain components, and the loop of changing and running a guest.

use crate::harness::spin::{Lab, wait_logged};
use crate::harness::{
    Follow, Node, WSW, free_tcp_port, get, guest, kill, module, until, wait_body,
};
use std::path::{Path, PathBuf};

fn assemble(node: &Node, wat: &str) -> PathBuf {
    let file = node.directory().join("app.wasm");
    std::fs::write(&file, wat::parse_str(wat).unwrap()).unwrap();
    file
}

#[test]
fn unserved_import_is_a_warning_until_it_is_called() {
    let node = Node::swarm();
    let wat = r#"(component
        (import "acme:mail/send@1.0.0" (instance $mail (export "send" (func))))
        (core func $send (canon lower (func $mail "send")))
        (core module $m (import "" "send" (func $send)) (func $notify call $send)
            (func $main (export "run") (result i32) call $notify i32.const 0))
        (core instance $i (instantiate $m (with "" (instance (export "send" (func $send))))))
        (func $run (result (result)) (canon lift (core func $i "run")))
        (instance $run (export "run" (func $run)))
        (export "wasi:cli/run@0.2.3" (instance $run)))"#;
    let create = "service create -d --name mail --restart-condition none";
    let created = node.line(&format!("{create} {}", assemble(&node, wat).display()));
    assert!(
        created.code == 0 && created.err.contains("acme:mail/send@1.0.0"),
        "{created}"
    );
    let task = node.wait_task("mail", "failed");
    assert!(
        task["Status"]["Err"]
            .to_string()
            .contains("`send` of acme:mail/send@1.0.0"),
        "{task:#}"
    );
    for function in ["!notify", "!main"] {
        wait_logged(&node, "mail", function);
    }
}

#[test]
fn core_module_with_a_component_type_is_a_server() {
    let node = Node::swarm();
    let (lab, _) = Lab::create(&node, "", module("hello_http"));
    assert!(lab.ask("", "").unwrap().starts_with("Hello from shop.1."));
}

#[test]
fn watch_replaces_the_guest_unless_the_file_is_broken() {
    let (node, port) = (Node::start(), free_tcp_port());
    let file = node.directory().join("app.wasm");
    std::fs::copy(guest("hello_http"), &file).unwrap();
    let run = [
        "-c",
        "exec \"$@\" 2>&1",
        "sh",
        *WSW,
        "run",
        "--watch",
        "-p",
        &format!("{port}:80"),
        &file.to_string_lossy(),
    ];
    let watch = Follow::start(&mut node.client(Path::new("/bin/sh"), &run));
    let hello = until("the first guest", || get(port, "/")).body;
    std::fs::write(&file, "\0asm\u{1}\0\0\0broken").unwrap();
    watch.line("the error", |line| line.contains("not valid"));
    assert_eq!(get(port, "/").unwrap().body, hello);
    std::fs::copy(guest("spin_lab"), &file).unwrap();
    wait_body((node.addr(), port).into(), "/health", "well");
    kill(watch.pid(), rustix::process::Signal::INT);
    assert_eq!(watch.end(), 0);
    assert_eq!(node.line("ps -aq").ok(), "");
}

/// A command whose memory is as full as that of an interpreter. It succeeds if its global equals the first
/// byte of its data.
fn interpreter(data: &str, global: u8) -> String {
    format!(
        r#"(component
        (core module $m (memory 33) (data (i32.const 0) "{data}") (data (i32.const 64) "{}")
            (global $own (mut i32) (i32.const {global}))
            (func (export "run") (result i32) (i32.ne (i32.load8_u (i32.const 0)) (global.get $own))))
        (core instance $i (instantiate $m))
        (func $run (result (result)) (canon lift (core func $i "run")))
        (instance $run (export "run" (func $run)))
        (export "wasi:cli/run@0.2.3" (instance $run)))"#,
        "x".repeat(2 << 20)
    )
}

#[test]
fn programs_of_one_interpreter_share_its_compilation() {
    use std::os::unix::fs::MetadataExt;
    let mut node = Node::swarm();
    let mut inodes = std::collections::BTreeSet::new();
    for (data, global, code) in [("a", b'a', 0), ("b", b'a', 1), ("b", b'b', 0)] {
        let file = assemble(&node, &interpreter(data, global));
        let exited = node.line(&format!("run --rm {}", file.display()));
        assert_eq!(exited.code, code, "{exited}");
        let cache = std::fs::read_dir(node.data_root().join("images/compiled")).unwrap();
        for entry in cache.map(Result::unwrap) {
            let name = entry.file_name().into_string().unwrap();
            if name.contains("-stencil-") && name.ends_with(".cwasm") {
                let status = entry.metadata().unwrap();
                inodes.insert((status.ino(), status.created().ok()));
            }
        }
        assert_eq!(inodes.len(), 1);
        node.terminate();
        node.restart();
    }
}

#[cfg(target_arch = "x86_64")]
#[test]
fn first_server_of_an_interpreter_begins_with_baseline_code() {
    const HEADER: usize = 8;
    let (mut node, port) = (Node::start(), free_tcp_port());
    let data = "x".repeat(2 << 20);
    let unused = format!(r#"(component (core module (memory 33) (data (i32.const 0) "{data}")))"#);
    let mut bytes = std::fs::read(guest("hello_http")).unwrap();
    bytes.extend(&wat::parse_str(unused).unwrap()[HEADER..]);
    let file = node.directory().join("app.wasm");
    std::fs::write(&file, bytes).unwrap();
    let cache = node.data_root().join("images/compiled");
    // For the component and for its stencil.
    let are_baseline = || {
        let entries = std::fs::read_dir(&cache).unwrap().flatten();
        let names = entries.map(|it| it.file_name().into_string().unwrap());
        let code = names.filter(|it| it.ends_with(".cwasm"));
        Vec::from_iter(code.map(|it| it.contains("-baseline-")))
    };
    node.line(&format!(
        "create --name web -p {port}:80 {}",
        file.display()
    ))
    .ok();
    assert_eq!(are_baseline(), [true, true]);
    node.line("start web").ok();
    let hello = until("the first answer", || get(port, "/")).body;
    node.kill();
    node.restart();
    until("optimized code", || match are_baseline()[..] {
        [false, false] => Ok(()),
        ref other => Err(format!("{other:?}")),
    });
    assert_eq!(until("an answer", || get(port, "/")).body, hello);
}
