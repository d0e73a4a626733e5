//! Limits of tasks and nodes.

use crate::harness::{Node, Setup, guest_path, until};

/// A node with a limit of three tasks runs three. The others wait with a reason and start when
/// there is room.
#[test]
fn a_node_limits_its_tasks() {
    let node = Node::swarm_with(Setup {
        flags: ["--max-tasks", "3"].map(str::to_owned).to_vec(),
        ..Setup::default()
    });
    node.line(&format!(
        "service create -d --name many --replicas 5 {}",
        guest_path("tick")
    ))
    .ok();
    node.wait_running("many", 3);
    until("the others to say why they wait", || {
        let shown = node.wsw(&["service", "ps", "--no-trunc", "many"]).ok();
        let waiting = shown
            .matches("no suitable node (insufficient resources on 1 node)")
            .count();
        if waiting == 2 { Ok(()) } else { Err(shown) }
    });
    node.wsw(&[
        "service",
        "create",
        "-d",
        "--name",
        "other",
        &guest_path("tick"),
    ])
    .ok();
    node.wsw(&["service", "rm", "many"]).ok();
    node.wait_running("other", 1);
}

/// Opening a FIFO does not block, and closed files do not count.
#[test]
fn open_files_are_limited() {
    let node = Node::swarm();
    let directory = node.directory().join("data");
    std::fs::create_dir(&directory).expect("the directory is writable");
    std::fs::write(directory.join("x"), "text").expect("the directory is writable");
    let (fifo, open) = (
        directory.join("fifo"),
        std::os::unix::fs::PermissionsExt::from_mode(0o777),
    );
    std::fs::set_permissions(&directory, open).expect("the directory is writable");
    rustix::fs::mknodat(
        rustix::fs::CWD,
        &fifo,
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::from_raw_mode(0o666),
        0,
    )
    .expect("the directory is writable");
    let mount = format!("type=bind,source={},target=/data", directory.display());
    let mut words = vec![
        "service",
        "create",
        "-d",
        "--name",
        "reads",
        "--restart-condition",
        "none",
        "--mount",
        &mount,
    ];
    let image = guest_path("files");
    let reads: Vec<String> = std::iter::repeat_n("read:/data/x".to_owned(), 1_100).collect();
    words.push(&image);
    words.extend(["read:/data/fifo", "append:/data/fifo:x", "list:/data"]);
    words.extend(reads.iter().map(String::as_str));
    node.wsw(&words).ok();
    node.wait_task("reads", "complete");
    let log = node.wsw(&["service", "logs", "--raw", "reads"]).ok();
    for line in [
        "read:/data/fifo ! ",
        "append:/data/fifo:x ! ",
        "list:/data = fifo x",
        "read:/data/x = text",
    ] {
        assert!(
            log.lines().any(|other| other.starts_with(line)),
            "{line:?} is not in {log}"
        );
    }
    assert_eq!(
        log.matches("read:/data/x = text").count(),
        1_100,
        "each was closed again"
    );
}
