//! Files of guests: the limit on open files, and calls that block.

use crate::harness::{Shim, until};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    os::fd::AsRawFd,
    path::Path,
};

/// Creates a guest that opens `name` in its directory `times` times and closes every fourth. Exits
/// with the error number, or 0.
fn opener(name: &str, times: u32) -> String {
    format!(
        r#"(module
          (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
          (import "wasi_snapshot_preview1" "fd_close" (func $close (param i32) (result i32)))
          (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
          (memory (export "memory") 1) (data (i32.const 64) "{name}")
          (func (export "_start") (local $left i32) (local $error i32)
            (local.set $left (i32.const {times}))
            (loop $again
              (local.set $error (call $open (i32.const 3) (i32.const 1) (i32.const 64) (i32.const {length})
                (i32.const 0) (i64.const 2) (i64.const 0) (i32.const 0) (i32.const 8)))
              (if (local.get $error) (then (call $exit (local.get $error))))
              (if (i32.eqz (i32.rem_u (local.get $left) (i32.const 4))) (then
                (if (call $close (i32.load (i32.const 8))) (then unreachable))))
              (br_if $again (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))))"#,
        length = name.len()
    )
}

fn with_directory(directory: &Path) -> impl FnOnce(&mut Value) {
    let source = directory.to_str().unwrap().to_owned();
    move |config| config["mounts"] = json!([{ "destination": "/data", "type": "bind", "source": source, "options": ["rbind", "rw"] }])
}

#[tokio::test]
async fn limits_open_files_and_rejects_fifos() {
    let shim = Shim::start(10).await;
    let directory = shim.directory.path().join("data");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("x"), "x").unwrap();
    let fifo = directory.join("fifo");
    rustix::fs::mknodat(
        rustix::fs::CWD,
        &fifo,
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::from_raw_mode(0o666),
        0,
    )
    .unwrap();
    // A quarter is closed again: 1,024 files fit, the rest does not.
    for (id, name, times, code, reason) in [
        ("few", "x", 1_300, 0, None),
        (
            "many",
            "x",
            1_400,
            33,
            Some("limit of 1024 open files of a task reached"),
        ),
        ("fifo", "fifo", 1, 58, None),
        ("missing", "no", 1, 44, None),
    ] {
        shim.run(
            id,
            &shim.program(&opener(name, times)),
            with_directory(&directory),
        )
        .await;
        let end = shim.wait(id).await;
        assert_eq!(
            (end.code, end.report.reason.as_deref()),
            (code, reason),
            "{id}"
        );
    }
    assert!(shim.log("many").iter().any(|(_, _, text)| text
        == "wsw: a file was not opened: limit of 1024 open files of a task reached"));
    // All permits were released.
    shim.run(
        "again",
        &shim.program(&opener("x", 1_300)),
        with_directory(&directory),
    )
    .await;
    assert_eq!(shim.wait("again").await.code, 0);
}

/// Writes the file `key` in its directory to stdout. Traps if the file can be opened for writing.
const READER: &str = r#"(module
  (import "wasi_snapshot_preview1" "path_open" (func $path_open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1) (data (i32.const 64) "key")
  (func $open (param $rights i64) (result i32)
    (call $path_open (i32.const 3) (i32.const 1) (i32.const 64) (i32.const 3)
      (i32.const 0) (local.get $rights) (i64.const 0) (i32.const 0) (i32.const 8)))
  (func (export "_start")
    (if (i32.eqz (call $open (i64.const 66))) (then unreachable))
    (if (call $open (i64.const 2)) (then unreachable))
    (i32.store (i32.const 16) (i32.const 1024))
    (i32.store (i32.const 20) (i32.const 100))
    (if (call $read (i32.load (i32.const 8)) (i32.const 16) (i32.const 1) (i32.const 24)) (then unreachable))
    (i32.store (i32.const 20) (i32.load (i32.const 24)))
    (drop (call $write (i32.const 1) (i32.const 16) (i32.const 1) (i32.const 24)))))"#;

#[tokio::test]
async fn guests_read_secrets_but_cannot_write_them() {
    let shim = Shim::start(10).await;
    let directory = shim.directory.path().join("secrets");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("key"), "hidden\n").unwrap();
    let source = directory.to_str().unwrap();
    shim.run("reader", &shim.program(READER), |config| {
        config["mounts"] = json!([{ "destination": "/run/secrets", "type": "bind", "source": source, "options": ["bind", "ro"] }])
    })
    .await;
    let end = shim.wait("reader").await;
    assert_eq!(end.code, 0, "{end:?}");
    let texts = shim.log("reader").into_iter().map(|(_, _, text)| text);
    assert_eq!(texts.collect::<Vec<_>>(), ["hidden"]);
}

/// libc does not define it.
const F_SETSIG: i32 = 10;

/// File whose lease blocks other processes that open it, until dropped (or for 45 s, the kernel's
/// limit).
struct LeasedFile(#[allow(dead_code, reason = "held open")] File);

impl LeasedFile {
    fn new(path: &Path) -> Self {
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .open(path)
            .unwrap();
        let control = |command: i32, argument: i32| {
            #[allow(unsafe_code)]
            // SAFETY: both commands take a number, and the descriptor is open.
            let done = unsafe { libc::fcntl(file.as_raw_fd(), command, argument) };
            assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
        };
        // The kernel announces the conflict with a signal; SIGURG is ignored by default.
        control(F_SETSIG, libc::SIGURG);
        control(libc::F_SETLEASE, libc::F_WRLCK);
        Self(file)
    }
}

/// Blocks more guests than a small thread pool could serve. Other guests still read their files,
/// and the blocked ones can be killed at once.
#[tokio::test]
async fn blocked_file_calls_delay_no_other_guest() {
    const HANGING: usize = 40;
    let shim = Shim::start(100).await;
    let directory = shim.directory.path().join("data");
    fs::create_dir(&directory).unwrap();
    let leased = LeasedFile::new(&directory.join("leased"));
    fs::write(directory.join("free"), "x").unwrap();
    let hang = shim.program(&opener("leased", 1));
    for n in 0..HANGING {
        shim.run(&format!("hang{n}"), &hang, with_directory(&directory))
            .await;
    }
    // Each blocked guest occupies a thread in the kernel.
    let threads = || {
        fs::read_dir(format!("/proc/{}/task", shim.child.id()))
            .unwrap()
            .count()
    };
    until("a thread for each", async || {
        (threads() > HANGING).then_some(())
    })
    .await;
    assert!(
        fs::read_to_string("/proc/locks")
            .unwrap()
            .lines()
            .any(|line| line.contains("LEASE") && line.contains("BREAKING"))
    );
    shim.run(
        "free",
        &shim.program(&opener("free", 1)),
        with_directory(&directory),
    )
    .await;
    assert_eq!(shim.wait("free").await.code, 0);
    for n in 0..HANGING {
        let id = format!("hang{n}");
        assert!(
            shim.state(&id).await.unwrap().exited_at.is_none(),
            "it hangs"
        );
        shim.kill(&id, 9).await.unwrap();
        assert_eq!(shim.wait(&id).await.code, 137);
    }
    drop(leased);
}
