//! The end of a node: the evidence of a failed test is kept, everything else is removed.
//!
//! Invariant: this also happens when the test runner kills a test at its time limit, or on Ctrl-C,
//! although no destructor runs then.

use super::containers::remove_containers;
use super::http::over_unix_within;
use super::leftovers::{kill_below, payload_directories, remove_groups, unmount_below};
use parking_lot::{Mutex, MutexGuard};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Lists that are kept beside a daemon's log.
const LISTS: [(&str, &str); 4] = [
    ("nodes.json", "/nodes"),
    ("services.json", "/services"),
    ("tasks.json", "/tasks"),
    ("containers.json", "/containers/json?all=1"),
];
/// Time for each list. The daemon of a failed test may be stopped, or have no leader.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Logs below a node's directory, and the names that they are kept under.
const LOGS: [(&str, &str); 2] = [("daemon.log", "log"), ("net-shim.log", "e/net/shim.log")];
/// Lines of a daemon's log that are also printed, for CI systems that keep no files.
const PRINTED_LINES: usize = 40;

/// What a node leaves on the machine.
#[derive(Clone, PartialEq, Eq)]
pub struct Remains {
    directory: PathBuf,
    data_root: PathBuf,
    /// Directory for the evidence.
    kept_in: PathBuf,
}

/// Nodes of this process that have not been removed.
fn present() -> MutexGuard<'static, Vec<Remains>> {
    static PRESENT: Mutex<Vec<Remains>> = Mutex::new(Vec::new());
    PRESENT.lock()
}

impl Remains {
    /// Registers a node of the calling thread's test.
    pub fn of(directory: &Path, data_root: &Path) -> Self {
        static WATCHING: Once = Once::new();
        WATCHING.call_once(|| drop(std::thread::spawn(end_on_signal)));
        let variable = std::env::var("NEXTEST_TEST_NAME").ok();
        let test = variable.or_else(|| std::thread::current().name().map(str::to_owned));
        let evidence = std::env::var_os("WSW_TEST_EVIDENCE");
        let evidence = evidence.unwrap_or_else(|| "target/test-results/evidence".into());
        let remains = Self {
            directory: directory.to_owned(),
            data_root: data_root.to_owned(),
            kept_in: Path::new(&evidence)
                .join(test.unwrap_or_default().replace("::", "."))
                .join(directory.file_name().expect("it has a random name")),
        };
        present().push(remains.clone());
        remains
    }

    /// Copies the logs of the node and its containers, and the lists that its daemon still gives.
    /// Never panics, because the test already has.
    pub fn keep_evidence(&self) {
        let _ = std::fs::create_dir_all(&self.kept_in);
        for (name, file) in LOGS {
            let _ = std::fs::copy(self.directory.join(file), self.kept_in.join(name));
        }
        let tasks = std::fs::read_dir(self.data_root.join("logs"));
        for log in tasks.into_iter().flatten().flatten() {
            // Directories, which have the logs of Wasm tasks, are not copied.
            let _ = std::fs::copy(log.path(), self.kept_in.join(log.file_name()));
        }
        let socket = self.directory.join("s");
        for (name, path) in LISTS {
            if let Ok(answer) = over_unix_within(LIST_TIMEOUT, &socket, "GET", path, &[]) {
                let _ = std::fs::write(self.kept_in.join(name), answer.body);
            }
        }
        let log = std::fs::read_to_string(self.directory.join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let end = lines[lines.len().saturating_sub(PRINTED_LINES)..].join("\n");
        let kept_in = self.kept_in.display();
        eprintln!("--- a daemon's log and lists are in {kept_in}; the log ends with\n{end}\n---");
    }

    /// Removes the node's processes, containers, cgroups and mounts.
    pub fn remove(&self) {
        self.end();
        present().retain(|other| other != self);
    }

    /// The same for a node that will be started again.
    pub fn end(&self) {
        let exec_root = self.directory.join("e");
        kill_below(&self.directory);
        remove_groups(&exec_root);
        remove_containers(&self.data_root);
        unmount_below(&self.directory);
        for directory in payload_directories(&exec_root) {
            let _ = std::fs::remove_dir_all(directory);
        }
    }
}

/// Waits for SIGTERM or SIGINT, then stops all nodes and this process.
#[tokio::main(flavor = "current_thread")]
async fn end_on_signal() {
    let listen = |kind| signal(kind).expect("the signal can be caught");
    let mut terminate = listen(SignalKind::terminate());
    let mut interrupt = listen(SignalKind::interrupt());
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    let nodes = present().clone();
    nodes.iter().for_each(Remains::keep_evidence);
    for node in nodes {
        node.remove();
        let _ = std::fs::remove_dir_all(&node.directory);
    }
    std::process::exit(1);
}
