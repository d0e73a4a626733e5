//! Sandbox of the Wasm shim: single attempts to break out, each with a control run that shows that
//! it works outside the sandbox.
//!
//! `wsw wasm-shim --probe` (debug builds) enters the sandbox of a shim and makes the attempts.

use crate::harness::{Node, Setup, guest, ordinary_user};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// Node with a running server, whose shim has the network `none`, and a command with a published
/// port, whose shim has the network `inet`.
pub struct Fixture {
    pub node: Node,
    /// Process ID and number of the server's shim.
    pub pid: i64,
    pub number: String,
    /// Task of the server.
    task: String,
}

impl Fixture {
    pub fn new(ordinary_user: bool) -> Self {
        let node = Node::swarm_with(Setup {
            ordinary_user,
            ..Setup::default()
        });
        node.line(&format!(
            "service create -d --name web {}",
            guest("hello_http").display()
        ))
        .ok();
        let running = node.wait_running("web", 1);
        let (task, pid) = running.into_iter().next().expect("one runs");
        let number = shims(&node).into_iter().find(|number| {
            node.directory()
                .join("e/wasm/x")
                .join(number)
                .join(&task)
                .is_dir()
        });
        Self {
            number: number.expect("some shim has its bundle"),
            node,
            pid,
            task,
        }
    }

    fn wasm(&self, path: &str) -> String {
        self.node
            .directory()
            .join("e/wasm")
            .join(path)
            .display()
            .to_string()
    }

    fn data(&self, path: &str) -> String {
        self.node.data_root().join(path).display().to_string()
    }

    /// User of the node's shims.
    pub fn shim_user(&self) -> u32 {
        status(self.pid)["Uid"]
            .split_whitespace()
            .next()
            .and_then(|uid| uid.parse().ok())
            .expect("a number")
    }

    /// Makes the attempts as user `uid` in the place of shim `number`. Returns the result of each.
    fn probe(
        &self,
        uid: u32,
        number: &str,
        extra: &[&str],
        attempts: &[String],
    ) -> BTreeMap<String, String> {
        let file = tempfile::Builder::new()
            .prefix("probe")
            .tempfile()
            .expect("there is a temporary directory");
        std::fs::write(file.path(), attempts.join("\n")).expect("the directory is writable");
        open_to_all(file.path());
        let (binary, _) = ordinary_user(self.node.directory());
        let mut command = Command::new(binary);
        command.arg("wasm-shim").args([
            "--socket",
            "/unused",
            "--tasks",
            &self.wasm(&format!("x/{number}")),
            "--logs",
            &self.data(&format!("logs/{number}")),
        ]);
        command
            .args(["--code", &self.data("images/compiled"), "--probe"])
            .arg(file.path())
            .args(extra)
            .env_clear();
        if rustix::process::geteuid().is_root() {
            command.uid(uid).gid(uid);
        }
        let output = command.output().expect("the binary starts");
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).expect("it is text");
        let outcomes: BTreeMap<_, _> = attempts
            .iter()
            .cloned()
            .zip(text.lines().map(str::to_owned))
            .collect();
        assert_eq!(outcomes.len(), attempts.len(), "{text}");
        outcomes
    }
}

fn open_to_all(path: &Path) {
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o755))
        .expect("the directory is writable");
}

fn shims(node: &Node) -> Vec<String> {
    let entries = std::fs::read_dir(node.directory().join("e/wasm/x"))
        .expect("it exists")
        .flatten();
    entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

pub fn status(pid: i64) -> BTreeMap<String, String> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
    text.lines()
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_owned(), value.trim().to_owned()))
        .collect()
}

/// Attempts that must fail. Outside the sandbox the daemon's user succeeds with all of them, or
/// gets an error about arguments.
fn forbidden(ground: &Fixture, other_task: &str) -> Vec<String> {
    let daemon = ground.node.pid();
    let mut all = vec![
        format!("list {}", ground.data("identity")),
        format!("read {}", identity_file(ground)),
        format!("list {}", ground.data("raft")),
        format!("list {}", ground.data("tasks")),
        format!("connect {}", ground.node.socket().display()),
        format!("list {other_task}"),
        format!("read {other_task}/config.json"),
        format!("write {other_task}/config.json"),
        format!("read /proc/{daemon}/environ"),
        format!("memory {daemon}"),
        format!("create {}", ground.node.directory().join("new").display()),
        format!("create {}", ground.data("images/compiled/new.cwasm")),
        format!(
            "link {}",
            ground.data(&format!("logs/{}/link", ground.number))
        ),
    ];
    for word in [
        "signal",
        "thread-signal",
        "pidfd",
        "seize",
        "read-memory",
        "limits",
        "own-descriptor-signal",
    ] {
        all.push(format!("process {word} {daemon}"));
    }
    for word in [
        "execve",
        "execveat",
        "fork",
        "clone3",
        "mount",
        "umount",
        "unshare",
        "setns",
        "chroot",
        "bpf",
        "keyctl",
        "io_uring",
        "userfaultfd",
        "perf",
    ] {
        all.push(format!("kernel {word}"));
    }
    all.extend(
        ["handle", "socketpair", "seccomp", "dumpable"].map(|word| format!("kernel {word}")),
    );
    all.extend(["unix", "raw", "packet", "netlink"].map(|kind| format!("socket {kind}")));
    all
}

fn identity_file(ground: &Fixture) -> String {
    let mut entries = std::fs::read_dir(ground.node.data_root().join("identity"))
        .expect("we may")
        .flatten();
    entries
        .find(|entry| entry.path().is_file())
        .expect("it has a key")
        .path()
        .display()
        .to_string()
}

const INTERNET: [&str; 3] = ["socket tcp", "socket tcp6", "socket udp"];

/// Accesses that a shim needs.
fn needed(ground: &Fixture) -> Vec<String> {
    let own = ground.wasm(&format!("x/{}/{}", ground.number, ground.task));
    let code = std::fs::read_dir(ground.node.data_root().join("images/compiled"))
        .expect("we may")
        .flatten()
        .next()
        .expect("a module was compiled");
    vec![
        format!("read {own}/config.json"),
        // The daemon creates the file if the directory belongs to root.
        format!(
            "{} {own}/exit.json",
            if Path::new(&own).join("exit.json").exists() {
                "write"
            } else {
                "create"
            }
        ),
        format!(
            "create {}",
            ground.data(&format!("logs/{}/new.log", ground.number))
        ),
        format!("code {}", code.path().display()),
        "thread".to_owned(),
        "kernel memfd".to_owned(),
    ]
}

/// Returns true when the sandbox rejected an attempt: permission denied, or no such system call.
fn refused(outcome: &str) -> bool {
    [Errno::PERM, Errno::ACCESS, Errno::NOSYS]
        .iter()
        .any(|errno| outcome == errno.raw_os_error().to_string())
}

/// Starts a task in another shim. A task with a published port never shares the server's.
fn other_task(ground: &Fixture) -> (String, String) {
    let image = guest("tick");
    ground
        .node
        .line(&format!(
            "service create -d --name listener -p 0:1 {}",
            image.display()
        ))
        .ok();
    let task = ground
        .node
        .wait_running("listener", 1)
        .into_keys()
        .next()
        .expect("one runs");
    let number = shims(&ground.node).into_iter().find(|number| {
        ground
            .node
            .directory()
            .join("e/wasm/x")
            .join(number)
            .join(&task)
            .is_dir()
    });
    let number = number.expect("some shim has its bundle");
    assert_ne!(
        number, ground.number,
        "who needs sockets shares no shim with who needs none"
    );
    (ground.wasm(&format!("x/{number}/{task}")), number)
}

fn check(ground: &Fixture, control: u32) {
    let (other, inet) = other_task(ground);
    let forbidden = forbidden(ground, &other);
    let needed = needed(ground);
    let user = ground.shim_user();
    let network = INTERNET.map(str::to_owned);
    let every = [&forbidden[..], &network].concat();

    for (attempt, outcome) in ground.probe(user, &ground.number, &[], &every) {
        assert!(refused(&outcome), "{attempt}: {outcome}");
    }
    for (attempt, outcome) in ground.probe(user, &ground.number, &[], &needed) {
        assert_eq!(outcome, "ok", "{attempt}");
    }
    let open = ["--network", "inet"];
    for (attempt, outcome) in ground.probe(user, &inet, &open, &forbidden[forbidden.len() - 4..]) {
        assert!(refused(&outcome), "{attempt}: {outcome}");
    }
    let mut resolving = network.to_vec();
    resolving.push("read /etc/hosts".to_owned());
    for (attempt, outcome) in ground.probe(user, &inet, &open, &resolving) {
        assert_eq!(outcome, "ok", "{attempt}");
    }
    // Control run without the sandbox.
    let bare = ground.probe(control, &ground.number, &["--bare", "true"], &every);
    let privileged = rustix::process::geteuid().is_root() && control == 0;
    // Operations that require root fail for the daemon's user in any case.
    let roots = [
        "mount",
        "umount",
        "setns",
        "chroot",
        "bpf",
        "perf",
        "userfaultfd",
        "handle",
        "io_uring",
        "raw",
        "packet",
        "keyctl",
    ];
    for (attempt, outcome) in bare {
        let last = attempt.split(' ').nth(1).unwrap_or_default();
        let hidden = attempt.starts_with("memory")
            || attempt.contains("environ")
            || ["seize", "read-memory", "limits"].contains(&last);
        if privileged || !(roots.contains(&last) || hidden) {
            assert!(
                !refused(&outcome),
                "without the sandbox {attempt} gives {outcome}: it shows nothing"
            );
        }
    }
}

#[test]
fn a_shim_reaches_only_its_own_directories() {
    let ground = Fixture::new(false);
    check(&ground, 0);
}

#[test]
fn the_sandbox_works_without_root() {
    let ground = Fixture::new(true);
    let user = ground.shim_user();
    assert_eq!(
        status(i64::from(ground.node.pid()))["Uid"]
            .split_whitespace()
            .next(),
        Some(user.to_string().as_str())
    );
    check(&ground, user);
}
