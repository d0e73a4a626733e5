//! Node under test: a real `wsw daemon` with all its directories in one temporary directory with a short
//! path.
//!
//! Invariant: drop removes everything: daemon, shims, mounts and files. After a failed test it
//! keeps the evidence first.

use super::WAN;
use super::WSW;
use super::command::{Run, run, wait, words_of};
use super::http::{Response, over_unix};
use super::leftovers::{kill, payload_directories};
use super::net::Host;
use super::ports::free_udp_port;
use super::remains::Remains;
use super::user::{give_to_ordinary_user, ordinary_user};
use super::wait::{limit, until};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Settings that differ from the default.
#[derive(Default)]
pub struct Setup {
    /// Data root outside the node's directory.
    pub data_root: Option<PathBuf>,
    /// Additional flags of `wsw daemon`.
    pub flags: Vec<String>,
    /// Runs the daemon as an ordinary user, even if the tests run as root.
    pub ordinary_user: bool,
    /// HTTP proxy for registries that are not on loopback.
    pub proxy: Option<String>,
    /// Binary to run instead of the one under test: that of an earlier release, or one for another
    /// architecture.
    pub binary: Option<PathBuf>,
    /// Address of a node among several; 127.0.0.1 otherwise.
    pub addr: Option<IpAddr>,
    /// UDP port for other nodes; a free one otherwise.
    pub port: Option<u16>,
    /// Host of a test network; otherwise the machine itself.
    pub host: Option<Host>,
    /// Listens on all addresses of its host and chooses the advertised address by itself.
    pub everywhere: bool,
    /// Additional environment variables of the daemon.
    pub env: Vec<(String, String)>,
    /// Program and arguments that execute the daemon's command line.
    pub prefix: Vec<String>,
}

/// Node whose daemon runs or has been killed.
pub struct Node {
    directory: tempfile::TempDir,
    data_root: PathBuf,
    flags: Vec<String>,
    proxy: String,
    binary: PathBuf,
    user: Option<u32>,
    addr: IpAddr,
    host: Option<Host>,
    everywhere: bool,
    env: Vec<(String, String)>,
    prefix: Vec<String>,
    udp_port: u16,
    daemon: Option<Child>,
    remains: Remains,
}

impl Node {
    /// Starts a node outside any swarm.
    pub fn start() -> Self {
        Self::start_with(Setup::default())
    }

    /// Starts a node and initializes a swarm.
    pub fn swarm() -> Self {
        Self::swarm_with(Setup::default())
    }

    /// Starts a node with other settings and initializes a swarm. Raft's timing decides nothing for a
    /// single manager, and the slow one wakes it a fifth as often.
    pub fn swarm_with(mut setup: Setup) -> Self {
        setup.flags.extend(WAN.map(str::to_owned));
        let node = Self::start_with(setup);
        node.line("swarm init --advertise-addr 127.0.0.1").ok();
        node
    }

    /// Starts a node with other settings.
    pub fn start_with(setup: Setup) -> Self {
        let directory = tempfile::Builder::new()
            .prefix("w")
            .rand_bytes(5)
            .tempdir()
            .expect("there is a temporary directory");
        // Shims may run as another user, who must be able to enter the directory.
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(directory.path(), open).expect("the directory is writable");
        let data_root = setup
            .data_root
            .unwrap_or_else(|| directory.path().join("d"));
        let (binary, user) = if setup.ordinary_user {
            ordinary_user(directory.path())
        } else {
            let current = || PathBuf::from(*WSW);
            (setup.binary.unwrap_or_else(current), None)
        };
        if setup.ordinary_user {
            give_to_ordinary_user(directory.path());
        }
        // No request leaves the machine: registries outside loopback are behind a proxy address
        // where nothing listens.
        let proxy = setup.proxy.unwrap_or_else(|| "http://127.0.0.1:1".into());
        let addr = setup
            .addr
            .or_else(|| setup.host.as_ref().map(|host| host.v4.into()))
            .unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let (flags, host, everywhere, env, prefix, udp_port) = (
            setup.flags,
            setup.host,
            setup.everywhere,
            setup.env,
            setup.prefix,
            setup.port.unwrap_or_else(free_udp_port),
        );
        let mut node = Self {
            remains: Remains::of(directory.path(), &data_root),
            directory,
            data_root,
            flags,
            proxy,
            binary,
            user,
            addr,
            host,
            everywhere,
            env,
            prefix,
            udp_port,
            daemon: None,
        };
        node.restart();
        node
    }

    /// Directory for files of the test.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }
    pub fn data_root(&self) -> &Path {
        &self.data_root
    }
    pub fn socket(&self) -> PathBuf {
        self.directory.path().join("s")
    }
    /// Address for other nodes and for published ports.
    pub fn addr(&self) -> IpAddr {
        self.addr
    }
    /// Makes the daemon's next start an upgrade to the same version in another file.
    pub fn replace_binary(&mut self) {
        self.binary = ordinary_user(self.directory.path()).0;
    }

    /// Sets a variable of the daemon's environment from its next start on.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.env.retain(|(known, _)| known != name);
        self.env.push((name.to_owned(), value.to_owned()));
    }
    /// Records a new address of the node's host.
    pub fn moved(&mut self, addr: IpAddr) {
        self.addr = addr;
    }
    /// `IP:PORT` for other nodes.
    pub fn remote(&self) -> String {
        SocketAddr::new(self.addr, self.udp_port).to_string()
    }
    /// Value for the client's `-H`.
    pub fn host(&self) -> String {
        format!("unix://{}", self.socket().display())
    }
    /// Directories in memory for the secrets and configs of this node's tasks.
    pub fn payload_directories(&self) -> [PathBuf; 2] {
        payload_directories(&self.directory.path().join("e"))
    }
    fn log_file(&self) -> PathBuf {
        self.directory.path().join("log")
    }
    /// Complete log of the daemon.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_file()).unwrap_or_default()
    }
    /// Process ID of the daemon.
    pub fn pid(&self) -> i32 {
        self.daemon.as_ref().expect("the daemon runs").id() as i32
    }

    /// Command line of the daemon, for tests that start a second one.
    pub fn daemon_command(&self) -> Command {
        self.daemon_beside("", self.udp_port)
    }

    /// Command line of a second daemon on the same data root. Its socket, exec root and pid file
    /// have this suffix.
    pub fn daemon_beside(&self, suffix: &str, udp_port: u16) -> Command {
        let mut command = match (&self.host, self.prefix.split_first()) {
            (None, None) => Command::new(&self.binary),
            (None, Some((program, words))) => {
                let mut command = Command::new(program);
                command.args(words).arg(&self.binary);
                command
            }
            (Some(host), _) => {
                let mut command = host.enter();
                command.args(&self.prefix).arg(&self.binary);
                command
            }
        };
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        let slow_disk = std::env::var_os("WSW_TEST_PRELOAD");
        if let Some(library) = slow_disk.filter(|file| !file.is_empty()) {
            command.env("LD_PRELOAD", library);
        }
        let path = |name: &str| self.directory.path().join(format!("{name}{suffix}"));
        command
            .arg("daemon")
            .arg("-H")
            .arg(format!("unix://{}", path("s").display()))
            .arg("--data-root")
            .arg(&self.data_root);
        command
            .arg("--exec-root")
            .arg(path("e"))
            .arg("--pidfile")
            .arg(path("pid"))
            .arg("--listen-addr")
            .arg(self.listens(udp_port).to_string());
        command
            .env("WSW_PLUGIN_SOCKETS", self.directory.path().join("plugins"))
            .env("NO_PROXY", "127.0.0.1,localhost,::1")
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .args(&self.flags)
            .env_remove("WSW_HOST")
            .env_remove("DOCKER_HOST");
        for name in ["http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"] {
            command.env(name, &self.proxy);
        }
        command
            .env_remove("no_proxy")
            .env_remove("ALL_PROXY")
            .env_remove("all_proxy");
        command
    }

    fn listens(&self, udp_port: u16) -> SocketAddr {
        match self.addr {
            IpAddr::V4(_) if self.everywhere => SocketAddr::from(([0, 0, 0, 0], udp_port)),
            IpAddr::V6(_) if self.everywhere => SocketAddr::from(([0_u16; 8], udp_port)),
            addr => SocketAddr::new(addr, udp_port),
        }
    }

    /// Starts the daemon and waits until its socket responds.
    pub fn restart(&mut self) {
        assert!(self.daemon.is_none(), "the daemon runs already");
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log_file())
            .expect("the directory is writable");
        let errors = log.try_clone().expect("a file can be shared");
        let child = self
            .daemon_command()
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .expect("the binary starts");
        self.daemon = Some(child);
        let socket = self.socket();
        until("the daemon's socket to answer", || {
            if let Some(status) = self
                .daemon
                .as_mut()
                .expect("just started")
                .try_wait()
                .expect("it is a child process")
            {
                panic!("the daemon ended with {status}");
            }
            match over_unix(&socket, "GET", "/_ping", &[]) {
                Ok(answer) if answer.status == 200 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    /// Does what a power failure does: all processes of the node die at once, and its exec root and the
    /// files of its secrets are lost.
    pub fn lose_power(&mut self) {
        if self.daemon.is_some() {
            self.kill();
        }
        self.remains.end();
        self.host.iter().for_each(Host::forget_rules);
        std::fs::remove_dir_all(self.directory().join("e")).expect("nothing uses it");
    }

    /// Starts the binary under test on the data root of a stopped daemon.
    pub fn restart_upgraded(&mut self) {
        self.restart_as(Path::new(*WSW));
    }

    /// Starts the daemon again with this binary.
    pub fn restart_as(&mut self, binary: &Path) {
        self.binary = binary.to_owned();
        self.restart();
    }

    /// Kills the daemon with SIGKILL; its tasks continue.
    pub fn kill(&mut self) {
        let mut child = self.daemon.take().expect("the daemon runs");
        child.kill().expect("it is a child process");
        child.wait().expect("it is a child process");
    }

    /// Stops the daemon with SIGTERM and returns its exit code.
    pub fn terminate(&mut self) -> Option<i32> {
        self.end_with(Signal::TERM)
    }

    /// Stops the daemon and its tasks, as a machine does that powers off.
    pub fn shut_down(&mut self) {
        assert_eq!(self.end_with(Signal::POWER), Some(0));
    }

    fn end_with(&mut self, signal: Signal) -> Option<i32> {
        let mut child = self.daemon.take().expect("the daemon runs");
        kill(child.id() as i32, signal);
        let status = wait(&mut child, limit());
        if status.is_none() {
            let _ = child.kill();
            let _ = child.wait();
        }
        status.expect("the daemon ends on SIGTERM").code()
    }

    /// Command line of a client program that connects to this node.
    pub fn client(&self, program: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        // Fixed terminal width and separate configuration directory, so that the user's settings do
        // not change the output.
        command
            .args(arguments)
            .env("WSW_HOST", self.host())
            .env("DOCKER_HOST", self.host())
            .env("DOCKER_CONFIG", self.directory.path().join("docker"));
        command
            .env_remove("DOCKER_CONTEXT")
            .env_remove("DOCKER_API_VERSION")
            .env("COLUMNS", "200");
        command
    }

    /// Runs `wsw` against this node.
    #[track_caller]
    pub fn wsw(&self, arguments: &[&str]) -> Run {
        run(&mut self.client(Path::new(*WSW), arguments))
    }

    /// Runs `wsw` with this command line against this node. Spaces separate the arguments, except in a
    /// template such as `{{json .x}}`.
    #[track_caller]
    pub fn line(&self, typed: &str) -> Run {
        self.line_with(typed, &[])
    }

    /// Does the same with further arguments, which may contain spaces.
    #[track_caller]
    pub fn line_with(&self, typed: &str, more: &[&[&str]]) -> Run {
        let typed = words_of(typed);
        let words: Vec<&str> = typed.iter().map(String::as_str).collect();
        self.wsw(&[words, more.concat()].concat())
    }

    /// Past events, once `is_whole` accepts them. Clients pass times in whole seconds, so events of
    /// the current second are missing at first.
    #[track_caller]
    pub fn past_events(&self, words: &[&str], is_whole: impl Fn(&str) -> bool) -> String {
        let words = [&["events", "--since", "1h", "--until", "0s"], words].concat();
        until("the last event", || {
            let events = self.wsw(&words).ok();
            if is_whole(&events) {
                Ok(events)
            } else {
                Err(events)
            }
        })
    }

    /// Sends a request to the Engine API.
    #[track_caller]
    pub fn api(&self, method: &str, path: &str, body: &[u8]) -> Response {
        over_unix(&self.socket(), method, path, body)
            .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Response to a `GET` request that must succeed, as JSON.
    #[track_caller]
    pub fn json(&self, path: &str) -> Value {
        let answer = self.api("GET", path, &[]);
        assert!(answer.status == 200, "GET {path}: {answer:?}");
        answer.json()
    }

    /// All tasks of a service, including terminated ones.
    #[track_caller]
    pub fn tasks(&self, service: &str) -> Vec<Value> {
        let filters = format!("%7B%22service%22%3A%7B%22{service}%22%3Atrue%7D%7D");
        self.json(&format!("/tasks?filters={filters}"))
            .as_array()
            .cloned()
            .unwrap_or_default()
    }

    /// IDs of a service's running tasks, and the process IDs of their shims.
    #[track_caller]
    pub fn running(&self, service: &str) -> BTreeMap<String, i64> {
        let tasks = self.tasks(service);
        let running = tasks.iter().filter(|task| {
            task["Status"]["State"] == "running" && task["DesiredState"] == "running"
        });
        running
            .map(|task| {
                (
                    task["ID"].as_str().unwrap_or_default().to_owned(),
                    task["Status"]["ContainerStatus"]["PID"]
                        .as_i64()
                        .unwrap_or(0),
                )
            })
            .collect()
    }

    /// Waits until exactly `count` tasks of a service run.
    #[track_caller]
    pub fn wait_running(&self, service: &str, count: usize) -> BTreeMap<String, i64> {
        until(&format!("{count} running tasks of {service}"), || {
            let running = self.running(service);
            if running.len() == count {
                Ok(running)
            } else {
                Err(format!(
                    "{} run: {}",
                    running.len(),
                    summary(&self.tasks(service))
                ))
            }
        })
    }

    /// Waits until a task of a service is in `state` and returns that task.
    #[track_caller]
    pub fn wait_task(&self, service: &str, state: &str) -> Value {
        until(&format!("a task of {service} to be {state}"), || {
            let tasks = self.tasks(service);
            tasks
                .iter()
                .find(|task| task["Status"]["State"] == state)
                .cloned()
                .ok_or_else(|| summary(&tasks))
        })
    }
}

fn summary(tasks: &[Value]) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for task in tasks {
        let status = &task["Status"];
        *counts
            .entry(format!("{} {}", status["State"], status["Err"]))
            .or_default() += 1;
    }
    format!("{counts:?}")
}

impl Drop for Node {
    fn drop(&mut self) {
        // A daemon survives the panic of a task or thread, so a test may not have noticed it.
        let has_panicked = self.log().contains(" panicked at ");
        if std::thread::panicking() || has_panicked {
            self.remains.keep_evidence();
        }
        if let Some(mut child) = self.daemon.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        self.remains.remove();
        assert!(
            !has_panicked || std::thread::panicking(),
            "the daemon has panicked"
        );
    }
}
