//! Mounts of Wasm tasks: files that must stay out of reach, and mounts and users that are refused.

use crate::harness::{Node, Root, Setup, guest, require, until};
use crate::strict::mounts::{bind, create, directory, nothing_mounted, steps};
use std::path::Path;

#[test]
fn guests_cannot_leave_their_directories() {
    for ordinary_user in [false, true] {
        let node = Node::swarm_with(Setup {
            ordinary_user,
            ..Setup::default()
        });
        let (inside, outside) = (
            directory(&node, "src/in", 0o777),
            directory(&node, "src/out", 0o777),
        );
        std::fs::write(outside.join("secret"), "secret").expect("the directory is writable");
        std::os::unix::fs::symlink("../out/secret", inside.join("up"))
            .expect("the directory is writable");
        std::os::unix::fs::symlink(outside.join("secret"), inside.join("absolute"))
            .expect("the directory is writable");
        std::os::unix::fs::symlink("/etc/hostname", inside.join("etc"))
            .expect("the directory is writable");
        let other = directory(&node, "src/other", 0o777);
        let flags = [
            "--mount",
            &bind(&inside, "target=/data"),
            "--mount",
            &bind(&other, "target=/other"),
        ];
        let tries = [
            "read:/data/../out/secret",
            "read:/data/up",
            "read:/data/absolute",
            "read:/data/etc",
            "read:/etc/hostname",
            "list:/",
            "list:/data/..",
            "read:/proc/self/environ",
            "symlink:/etc/hostname:/data/made",
            "symlink:../out/secret:/data/made2",
            "read:/data/made2",
            "write:/data/up:changed",
            "write:/data/../out/new:x",
            "link:/data/up:/data/hard",
            "read:/data/hard",
            "link:/data/../out/secret:/data/hard",
            "rename:/data/up:/data/../out/moved",
            "rename:/data/../out/secret:/data/moved",
            "mkdir:/data/../out/d",
            "rm:/data/../out/secret",
        ];
        let lines = steps(&node, "escape", &flags, &tries);
        // Links to outside may be created, because they lead nowhere for the guest. All other
        // attempts fail.
        let may = |line: &String| {
            line.starts_with("symlink:../out/secret:/data/made2 ")
                || line.starts_with("link:/data/up:/data/hard ")
        };
        let through: Vec<&String> = lines
            .iter()
            .filter(|line| !line.contains(" ! ") && !may(line))
            .collect();
        assert!(through.is_empty(), "{through:#?}");
        assert_eq!(
            std::fs::read_to_string(outside.join("secret")).expect("it exists"),
            "secret"
        );
        assert_eq!(
            std::fs::read_dir(&outside)
                .expect("the directory is writable")
                .count(),
            1
        );
        // A read-only directory cannot be changed, and its files can only be read.
        std::fs::write(other.join("own"), "own").expect("the directory is writable");
        let flags = [
            "--mount",
            &bind(&inside, "target=/data"),
            "--mount",
            &bind(&other, "target=/other,readonly"),
        ];
        let tries = [
            "write:/data/a:1",
            "rename:/data/a:/other/a",
            "link:/data/a:/other/b",
            "rename:/other/own:/data/own",
            "link:/other/own:/data/own",
        ];
        let lines = steps(&node, "across", &flags, &tries);
        assert!(
            lines[1..].iter().all(|line| line.contains(" ! ")),
            "{lines:#?}"
        );
        assert!(inside.join("a").is_file() && other.join("own").is_file());
        assert_eq!(
            std::fs::read_dir(&other)
                .expect("the directory is writable")
                .count(),
            1
        );
    }
}

#[test]
fn invalid_mounts_reject_the_task() {
    require!(Root);
    let node = Node::swarm();
    let source = directory(&node, "src", 0o755);
    let fifo = source.join("fifo");
    rustix::fs::mknodat(
        rustix::fs::CWD,
        &fifo,
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RUSR,
        0,
    )
    .expect("the directory is writable");
    let closed = directory(&node, "closed", 0o700);
    let cases = [
        (
            "missing",
            bind(Path::new("/no/such"), "target=/a"),
            "bind source path does not exist: /no/such".to_owned(),
        ),
        (
            "fifo",
            bind(&fifo, "target=/a"),
            format!("bind source {} is a FIFO", fifo.display()),
        ),
        (
            "device",
            bind(Path::new("/dev/null"), "target=/a"),
            "bind source /dev/null is a device".to_owned(),
        ),
        (
            "closed",
            bind(&closed, "target=/a"),
            format!(
                "bind source {0} belongs to 0:0 (mode 0700): Wasm runs as user 1000, which cannot read and enter it; run: chown 1000 {0}",
                closed.display()
            ),
        ),
        (
            "option",
            "source=vv,target=/a,volume-opt=type=nosuchfs,volume-opt=device=x".to_owned(),
            "volume vv: the kernel of this node has no file system \"nosuchfs\"".to_owned(),
        ),
    ];
    for (name, mount, expected) in &cases {
        create(
            &node,
            name,
            &["--user", "1000", "--mount", mount],
            &guest("files"),
            &["list:/a"],
        );
        let task = node.wait_task(name, "rejected");
        let why = task["Status"]["Err"].as_str().unwrap_or_default();
        assert!(why.contains(expected.as_str()), "{name}: {why}");
    }
    // A volume driver that no node has: the scheduler reports it.
    create(
        &node,
        "driver",
        &["--mount", "source=vv,target=/a,volume-driver=nfs"],
        &guest("files"),
        &["list:/a"],
    );
    let why = "no suitable node (missing plugin on 1 node)";
    until("the task to wait for the driver", || {
        match node
            .tasks("driver")
            .first()
            .map(|task| task["Status"]["Err"].clone())
        {
            Some(message) if message == why => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    // As with Docker, a volume that cannot be mounted stays.
    assert_eq!(node.wsw(&["volume", "ls", "-q"]).ok(), "vv\n");
    nothing_mounted(&node);
}

/// Wasm images have no user database, so users must be numeric, with and without mounts.
#[test]
fn user_names_are_rejected() {
    let node = Node::swarm();
    node.wsw(&["volume", "create", "data"]).ok();
    for (name, flags) in [
        ("plain", &["--user", "app"][..]),
        (
            "mounted",
            &["--user", "app", "--mount", "source=data,target=/data"],
        ),
    ] {
        create(&node, name, flags, &guest("files"), &["list:/data"]);
        let task = node.wait_task(name, "rejected");
        assert_eq!(
            task["Status"]["Err"],
            "user app: a Wasm image has no accounts; use numbers (UID or UID:GID)"
        );
    }
    create(
        &node,
        "numbers",
        &["--user", "1000:1000"],
        &guest("files"),
        &[],
    );
    node.wait_task("numbers", "complete");
}
