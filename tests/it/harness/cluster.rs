//! Several nodes of one swarm on this machine: real daemons, each with its own directories and loopback
//! address.

use super::containers::infinite;
use super::guests::image_tar;
use super::net::Net;
use super::node::{Node, Setup};
use super::wait::{until, until_value};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};

/// One manager and its workers.
pub struct Cluster {
    pub manager: Node,
    pub workers: Vec<Node>,
}

/// Loopback address that no other node uses, in this test run or in a concurrent one.
fn next_addr() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let pid = std::process::id();
    Ipv4Addr::new(
        127,
        1 + (pid % 199) as u8,
        (pid / 199 % 250) as u8,
        NEXT.fetch_add(1, Ordering::Relaxed),
    )
}

/// Loads an image of this guest on each node.
pub fn load_everywhere<'a>(nodes: impl IntoIterator<Item = &'a Node>, name: &str, wasm: &Path) {
    for node in nodes {
        node.wsw(&[
            "image",
            "load",
            "-q",
            "-i",
            &image_tar(node.directory(), name, wasm).to_string_lossy(),
        ])
        .ok();
    }
}

impl Cluster {
    /// Sets the heartbeat period. A node counts as down after three of them, and restarting a daemon
    /// takes long on a busy machine.
    pub fn set_heartbeat(&self, period: &str) {
        let update = format!("swarm update --dispatcher-heartbeat {period}");
        self.manager.line(&update).ok();
    }

    /// Creates the service `ticking` of the image `tick`. Failed tasks are not restarted in the
    /// course of a test.
    pub fn create_ticking(&self, flags: &[&str]) {
        let create = "service create --name ticking --restart-delay 1h";
        self.manager
            .line_with(create, &[flags, &["tick:latest"]])
            .ok();
    }

    /// Waits until this worker runs no tasks.
    pub fn wait_idle(&self, worker: usize) {
        let local = || self.workers[worker].local();
        until_value("the replaced tasks to end", local, BTreeSet::is_empty);
    }

    /// Starts a manager and this number of workers, and waits until all are ready.
    pub fn of(workers: usize) -> Self {
        let manager = Self::apart();
        manager.wsw(&["swarm", "init"]).ok();
        let mut cluster = Self {
            manager,
            workers: Vec::new(),
        };
        for _ in 0..workers {
            let worker = Self::apart();
            cluster.join(&worker);
            cluster.workers.push(worker);
        }
        cluster.wait_states(&["ready"], workers + 1);
        cluster
    }

    /// Starts a manager and workers on all hosts of a test network, with the image `eon01/infinite`,
    /// and waits until they are ready.
    pub fn on(net: &Net) -> Self {
        Self::on_with(net, |_| Setup::default())
    }

    /// The same with settings for each host.
    pub fn on_with(net: &Net, setup: impl Fn(usize) -> Setup) -> Self {
        let manager = net.node_with(0, setup(0));
        manager.wsw(&["swarm", "init"]).ok();
        let mut cluster = Self {
            manager,
            workers: Vec::new(),
        };
        for host in 1..net.hosts.len() {
            let worker = net.node_with(host, setup(host));
            cluster.join(&worker);
            cluster.workers.push(worker);
        }
        cluster.wait_states(&["ready"], net.hosts.len());
        cluster.load_infinite();
        cluster
    }

    /// Loads the image `eon01/infinite` on all nodes.
    pub fn load_infinite(&self) {
        let file = infinite(self.manager.directory());
        for node in self.nodes() {
            node.wsw(&["load", "-q", "-i", &file.to_string_lossy()])
                .ok();
        }
    }

    /// The manager, then the workers.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        std::iter::once(&self.manager).chain(&self.workers)
    }

    /// Starts a node outside any swarm, with its own address.
    pub fn apart() -> Node {
        Self::apart_with(&[])
    }

    /// The same with additional flags.
    pub fn apart_with(flags: &[&str]) -> Node {
        Self::apart_of(Setup {
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            ..Setup::default()
        })
    }

    /// The same with other settings.
    pub fn apart_of(setup: Setup) -> Node {
        Node::start_with(Setup {
            addr: Some(next_addr().into()),
            ..setup
        })
    }

    /// Join token of a role.
    pub fn token(&self, role: &str) -> String {
        self.manager
            .wsw(&["swarm", "join-token", "-q", role])
            .ok()
            .trim()
            .to_owned()
    }

    /// Joins a node to the swarm as a worker.
    #[track_caller]
    pub fn join(&self, node: &Node) {
        let message = node
            .line(&format!(
                "swarm join --token {} {}",
                self.token("worker"),
                self.manager.remote()
            ))
            .ok();
        assert_eq!(message, "This node joined a swarm as a worker.\n");
    }

    /// Loads an image of this guest on every node.
    pub fn load_everywhere(&self, name: &str, wasm: &Path) {
        load_everywhere(self.workers.iter().chain([&self.manager]), name, wasm);
    }

    /// Node states by ID.
    pub fn states(&self) -> BTreeMap<String, String> {
        let nodes = self.manager.json("/nodes");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        nodes
            .as_array()
            .into_iter()
            .flatten()
            .map(|node| (text(&node["ID"]), text(&node["Status"]["State"])))
            .collect()
    }

    /// Waits until the swarm has `count` nodes, each in one of these states.
    #[track_caller]
    pub fn wait_states(&self, states: &[&str], count: usize) {
        until(&format!("{count} nodes that are {states:?}"), || {
            let found = self.states();
            let right = found.len() == count
                && found.values().all(|state| states.contains(&state.as_str()));
            if right {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            }
        });
    }

    /// Waits until a node is in a state.
    #[track_caller]
    pub fn wait_state(&self, id: &str, state: &str) {
        until(&format!("node {id} to be {state}"), || {
            let found = self.states();
            if found.get(id).is_some_and(|found| found == state) {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            }
        });
    }

    /// Number of sessions that a node has opened with the manager.
    pub fn sessions(&self, id: &str) -> usize {
        self.manager
            .log()
            .lines()
            .filter(|line| line.contains("worker session started") && line.contains(id))
            .count()
    }

    /// Restarts the manager's daemon and waits until each of these nodes has opened a new session.
    /// Node states shown earlier are those from before the restart.
    #[track_caller]
    pub fn restart_manager(&mut self, ids: &[&str]) {
        let before: Vec<usize> = ids.iter().map(|id| self.sessions(id)).collect();
        self.manager.restart();
        until("the nodes' new sessions", || {
            let now: Vec<usize> = ids.iter().map(|id| self.sessions(id)).collect();
            if now.iter().zip(&before).all(|(now, before)| now > before) {
                Ok(())
            } else {
                Err(format!("{before:?} {now:?}"))
            }
        });
    }

    /// IDs of a service's running tasks by node.
    pub fn placed(&self, service: &str) -> BTreeMap<String, BTreeSet<String>> {
        let mut placed: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for task in self.manager.tasks(service) {
            if task["Status"]["State"] == "running" && task["DesiredState"] == "running" {
                let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                placed
                    .entry(text(&task["NodeID"]))
                    .or_default()
                    .insert(text(&task["ID"]));
            }
        }
        placed
    }

    /// Waits until each of these nodes runs the given number of the service's tasks, and no other
    /// node runs any.
    #[track_caller]
    pub fn wait_placed(
        &self,
        service: &str,
        wanted: &[(&str, usize)],
    ) -> BTreeMap<String, BTreeSet<String>> {
        until(&format!("tasks of {service} as {wanted:?}"), || {
            let placed = self.placed(service);
            let total: usize = placed.values().map(BTreeSet::len).sum();
            let right = wanted
                .iter()
                .all(|(node, count)| placed.get(*node).map_or(0, BTreeSet::len) == *count);
            let sum: usize = wanted.iter().map(|(_, count)| count).sum();
            if right && total == sum {
                Ok(placed)
            } else {
                Err(format!("{placed:?}"))
            }
        })
    }
}

impl Node {
    /// Node ID; empty outside a swarm.
    pub fn id(&self) -> String {
        self.json("/info")["Swarm"]["NodeID"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// IDs of the tasks that run on this node according to its own container list.
    pub fn local(&self) -> BTreeSet<String> {
        let containers = self.json("/containers/json");
        let id = |container: &Value| {
            container["Labels"]["com.docker.swarm.task.id"]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        };
        containers
            .as_array()
            .into_iter()
            .flatten()
            .map(id)
            .collect()
    }
}
