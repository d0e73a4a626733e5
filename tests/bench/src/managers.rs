//! The managers: real daemons, each a process with a directory and an address of its own.
//!
//! Owns: their start, the swarm's creation, and their end.
//! Invariants: managers run no tasks, so that their CPU time is that of the managers alone. A
//! manager is killed when its handle is dropped.

use crate::address::Addresses;
use crate::api::Node;
use crate::client::Client;
use crate::log_size::LogSize;
use crate::progress::Progress;
use crate::usage::Usage;
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::fs::{File, OpenOptions, create_dir_all, read_to_string};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Proxy address at which nothing listens: no request for an image leaves the machine.
const NOWHERE: &str = "http://127.0.0.1:1";
/// This binary, also after its file was replaced in the course of a run.
const OWN_BINARY: &str = "/proc/self/exe";
/// Log message of a manager that was the leader and is not any more.
const LOST: &str = "leadership lost";

/// Prevents a process from contacting registries.
pub fn without_registries(command: &mut Command) {
    for name in ["http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"] {
        command.env(name, NOWHERE);
    }
    command.env_remove("no_proxy").env_remove("NO_PROXY");
}

/// Settings that all managers share.
#[derive(Debug, Clone)]
pub struct Setup {
    pub binary: PathBuf,
    pub raft_timing: String,
}

/// A manager's process.
#[derive(Debug)]
pub struct Manager {
    directory: PathBuf,
    pub address: SocketAddr,
    /// Its node's id; empty until it is part of the swarm.
    pub node: String,
    setup: Setup,
    child: Option<Child>,
}

impl Manager {
    /// Starts a daemon in a new directory and waits until it answers.
    async fn start(directory: PathBuf, address: SocketAddr, setup: &Setup) -> Result<Self> {
        create_dir_all(&directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        let mut manager = Self {
            directory,
            address,
            node: String::new(),
            setup: setup.clone(),
            child: None,
        };
        manager.restart().await?;
        Ok(manager)
    }

    /// Starts the daemon, also again after [`Self::kill`], and waits until it answers.
    pub async fn restart(&mut self) -> Result<()> {
        let log: File = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log())?;
        let path = |name: &str| self.directory.join(name);
        let mut command = Command::new(OWN_BINARY);
        command
            .arg("manager")
            .arg(&self.setup.binary)
            .arg("daemon")
            .arg("-H")
            .arg(format!("unix://{}", self.socket().display()))
            .arg("--data-root")
            .arg(path("d"))
            .arg("--exec-root")
            .arg(path("e"))
            .arg("--pidfile")
            .arg(path("pid"))
            .arg("--listen-addr")
            .arg(self.address.to_string())
            .arg("--raft-timing")
            .arg(&self.setup.raft_timing);
        without_registries(&mut command);
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        self.child = Some(command.spawn().context("cannot start a manager")?);
        let mut progress = Progress::new("a manager's socket");
        let mut client = Client::new(&self.socket());
        while client.get::<Value>("/version").await.is_err() {
            let child = self.child.as_mut();
            let exited = child.and_then(|child| child.try_wait().ok().flatten());
            if let Some(status) = exited {
                bail!("a manager ended with {status}: {}", self.log_end());
            }
            progress.note(0, 1)?;
            progress.pause().await;
        }
        Ok(())
    }

    /// Path of its API socket.
    pub fn socket(&self) -> PathBuf {
        self.directory.join("s")
    }

    fn log(&self) -> PathBuf {
        self.directory.join("log")
    }

    /// Last line of its log.
    fn log_end(&self) -> String {
        let log = read_to_string(self.log()).unwrap_or_default();
        log.lines().last().unwrap_or("its log is empty").to_owned()
    }

    /// Number of times that it lost the leadership while it was running.
    pub fn lost_leaderships(&self) -> usize {
        let log = read_to_string(self.log()).unwrap_or_default();
        log.lines().filter(|line| line.contains(LOST)).count()
    }

    /// Size of its log.
    pub fn log_size(&self) -> Result<LogSize> {
        LogSize::read(&self.directory.join("d"))
    }

    /// Resources that its process has used; none while it does not run.
    pub fn usage(&self) -> Result<Usage> {
        match &self.child {
            Some(child) => Usage::of(child.id()),
            None => Ok(Usage::default()),
        }
    }

    /// Kills it as a power failure does.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Both fail only for a process that has exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        self.kill();
    }
}

/// All managers of a run.
pub struct Managers {
    pub all: Vec<Manager>,
    /// Token that admits workers.
    pub token: String,
}

impl Managers {
    /// Starts the managers and makes a swarm of them.
    pub async fn start(
        directory: &Path,
        addresses: Addresses,
        count: u8,
        setup: &Setup,
    ) -> Result<Self> {
        let first = Manager::start(directory.join("m0"), addresses.manager(0), setup).await?;
        let mut client = Client::new(&first.socket());
        let _id: Value = client
            .post("/swarm/init", &json!({"Availability": "drain"}))
            .await?;
        let swarm: Value = client.get("/swarm").await?;
        let token = |role: &str| {
            let token = swarm.pointer(&format!("/JoinTokens/{role}"));
            let token = token.and_then(Value::as_str).map(str::to_owned);
            token.with_context(|| format!("the swarm has no join token for the role {role}"))
        };
        let join = json!({
            "RemoteAddrs": [first.address.to_string()],
            "JoinToken": token("Manager")?,
            "Availability": "drain",
        });
        let mut managers = Self {
            all: vec![first],
            token: token("Worker")?,
        };
        for number in 1..count {
            let path = directory.join(format!("m{number}"));
            let manager = Manager::start(path, addresses.manager(number), setup).await?;
            let _none: Value = Client::new(&manager.socket())
                .post("/swarm/join", &join)
                .await?;
            managers.all.push(manager);
        }
        for manager in &mut managers.all {
            let info: Value = Client::new(&manager.socket()).get("/info").await?;
            let node = info.pointer("/Swarm/NodeID").and_then(Value::as_str);
            manager.node = node.context("a manager has no node id")?.to_owned();
        }
        managers.wait_reachable(&mut client).await?;
        Ok(managers)
    }

    /// Waits until the leader reaches all managers.
    pub async fn wait_reachable(&self, client: &mut Client) -> Result<()> {
        let wanted = self.all.len() as u64;
        let mut progress = Progress::new("managers reachable");
        loop {
            // A request fails while there is no leader.
            let nodes: Vec<Node> = client.get("/nodes").await.unwrap_or_default();
            let managers = nodes.iter().filter_map(|node| node.manager.as_ref());
            let reachable = managers.filter(|manager| manager.reachability == "reachable");
            let reachable = reachable.count() as u64;
            progress.note(reachable, wanted)?;
            if reachable == wanted {
                return Ok(());
            }
            progress.pause().await;
        }
    }

    /// Position of the leader, as another manager sees it.
    pub async fn leader(&self, client: &mut Client) -> Result<usize> {
        let nodes: Vec<Node> = client.get("/nodes").await?;
        let leads = |node: &&Node| node.manager.as_ref().is_some_and(|manager| manager.leader);
        let leader = nodes
            .iter()
            .find(leads)
            .context("the swarm has no leader")?;
        let mut all = self.all.iter();
        all.position(|manager| manager.node == leader.id)
            .context("the leader is not one of this run")
    }

    /// Resources that the manager at this position has used.
    pub fn usage_of(&self, index: usize) -> Result<Usage> {
        let manager = self.all.get(index);
        manager.context("there is no such manager")?.usage()
    }

    /// Resources that all managers together have used.
    pub fn usage(&self) -> Result<Usage> {
        self.all.iter().try_fold(Usage::default(), |sum, manager| {
            Ok(sum.plus(manager.usage()?))
        })
    }
}
