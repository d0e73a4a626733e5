//! Several managers of one swarm on this machine.

use super::cluster::Cluster;
use super::leftovers::kill;
use super::net::Net;
use super::node::Node;
use super::wait::until;
use rustix::process::Signal;
use std::collections::BTreeMap;

/// Managers in the order in which they joined, and their node IDs.
pub struct Managers {
    pub nodes: Vec<Node>,
    pub ids: Vec<String>,
}

/// Manager status by node ID as `node ls` prints it: `Leader`, `Reachable`, `Unreachable`, or empty
/// for a worker.
pub type Statuses = BTreeMap<String, String>;

/// Longer timeouts before a leader counts as dead, because tests share the machine.
pub const WAN: [&str; 2] = ["--raft-timing", "wan"];

impl Managers {
    /// Starts this number of managers and waits until all are voters and ready.
    pub fn of(count: usize) -> Self {
        Self::with(count, |_| Self::node())
    }

    /// The same on the first hosts of a test network.
    pub fn on(net: &Net, count: usize) -> Self {
        Self::with(count, |at| net.node(at, &WAN))
    }

    /// The same with nodes that `node` starts.
    pub fn with(count: usize, node: impl Fn(usize) -> Node) -> Self {
        let first = node(0);
        first.wsw(&["swarm", "init"]).ok();
        let mut managers = Self {
            ids: vec![first.id()],
            nodes: vec![first],
        };
        for at in 1..count {
            let node = node(at);
            managers.join(&node, "manager");
            managers.ids.push(node.id());
            managers.nodes.push(node);
        }
        managers.wait_settled(0, count);
        managers
    }

    /// Starts a node outside any swarm.
    pub fn node() -> Node {
        Cluster::apart_with(&WAN)
    }

    /// Joins a node to the swarm.
    #[track_caller]
    pub fn join(&self, node: &Node, role: &str) {
        let token = self.nodes[0]
            .wsw(&["swarm", "join-token", "-q", role])
            .ok()
            .trim()
            .to_owned();
        let message = node
            .wsw(&["swarm", "join", "--token", &token, &self.nodes[0].remote()])
            .ok();
        assert_eq!(message, format!("This node joined a swarm as a {role}.\n"));
    }

    /// Manager statuses according to one manager.
    pub fn statuses(&self, at: usize) -> Result<Statuses, String> {
        let listed = self.nodes[at].wsw(&["node", "ls", "--format", "{{.ID}} {{.ManagerStatus}}"]);
        if listed.code != 0 {
            return Err(listed.err);
        }
        Ok(listed
            .out
            .lines()
            .filter_map(|line| line.split_once(' '))
            .map(|(id, status)| (id.to_owned(), status.to_owned()))
            .collect())
    }

    /// Waits until one manager shows `count` reachable managers, one of them the leader, and all
    /// nodes ready.
    #[track_caller]
    pub fn wait_settled(&self, at: usize, count: usize) {
        until(&format!("{count} managers as node {at} sees them"), || {
            let statuses = self.statuses(at)?;
            let with = |wanted: &str| statuses.values().filter(|status| *status == wanted).count();
            let nodes = self.nodes[at].api("GET", "/nodes", &[]);
            let nodes = if nodes.status == 200 {
                nodes.json()
            } else {
                return Err(nodes.body);
            };
            let ready = nodes
                .as_array()
                .into_iter()
                .flatten()
                .all(|node| node["Status"]["State"] == "ready");
            let settled = with("Leader") == 1
                && with("Reachable") == count - 1
                && with("Unreachable") == 0
                && ready;
            if settled {
                Ok(())
            } else {
                Err(format!("{statuses:?}, all ready: {ready}"))
            }
        });
    }

    /// Index of the leader according to one manager.
    #[track_caller]
    pub fn leader(&self, at: usize) -> usize {
        let id = until("somebody to lead", || {
            let statuses = self.statuses(at)?;
            statuses
                .iter()
                .find(|(_, status)| *status == "Leader")
                .map(|(id, _)| id.clone())
                .ok_or_else(|| format!("{statuses:?}"))
        });
        let index = self.ids.iter().position(|known| *known == id);
        index.unwrap_or_else(|| panic!("{id} leads, which is none of them"))
    }

    /// Indexes of all other managers.
    pub fn others(&self, than: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|at| *at != than).collect()
    }

    /// Creates a service without tasks, whose labels the tests write.
    pub fn idle(&self) {
        self.nodes[0]
            .line("service create -d --name idle --replicas 0 nothing:latest")
            .ok();
    }

    /// API socket of every manager.
    pub fn sockets(&self) -> Vec<std::path::PathBuf> {
        self.nodes.iter().map(Node::socket).collect()
    }

    /// Waits until a write through this manager succeeds.
    #[track_caller]
    pub fn wait_writes(&self, at: usize, label: &str) {
        until("a write to be carried out", || {
            let done = self.nodes[at].wsw(&[
                "node",
                "update",
                "--label-add",
                &format!("{label}=yes"),
                &self.ids[0],
            ]);
            if done.code == 0 {
                Ok(())
            } else {
                Err(done.err)
            }
        });
    }

    /// Returns true if a manager shows such a write. Without a leader a manager shows nothing.
    #[track_caller]
    pub fn shows(&self, at: usize, label: &str) -> bool {
        let answer = self.nodes[at].api("GET", &format!("/nodes/{}", self.ids[0]), &[]);
        answer.status == 200 && answer.json()["Spec"]["Labels"][label] == "yes"
    }

    /// Waits until a manager shows the write.
    #[track_caller]
    pub fn wait_shows(&self, at: usize, label: &str) {
        until(&format!("node {at} to show the write {label}"), || {
            if self.shows(at, label) {
                Ok(())
            } else {
                Err(String::new())
            }
        });
    }
}

impl Node {
    /// Suspends the daemon's process, or resumes it.
    pub fn hold(&self, held: bool) {
        kill(self.pid(), if held { Signal::STOP } else { Signal::CONT });
    }
}
