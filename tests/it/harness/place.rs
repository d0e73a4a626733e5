//! Tests of a container that run twice: with the client on its node, and on a manager elsewhere.

use super::containers::{INFINITE, container_of};
use super::{Cluster, Node, until};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Local,
    Remote,
}

/// A swarm with one node for tasks. It stands for its manager, to which clients connect.
pub struct Swarm(pub Cluster);

impl std::ops::Deref for Swarm {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.0.manager
    }
}

impl Place {
    /// Starts a swarm with the image `eon01/infinite`.
    pub fn swarm(self) -> Swarm {
        let cluster = Cluster::of(usize::from(self == Self::Remote));
        cluster.load_infinite();
        if self == Self::Remote {
            cluster.set_heartbeat("30s");
            cluster.set_availability(&cluster.manager, "drain");
        }
        Swarm(cluster)
    }

    /// Starts a swarm with the service `box`, and returns the ID of its container.
    pub fn with_container(self, arguments: &[&str]) -> (Swarm, String) {
        let swarm = self.swarm();
        let create = "service create --name box --restart-delay 0s";
        swarm.line_with(create, &[arguments, &[INFINITE]]).ok();
        let id = swarm.container_of("box");
        (swarm, id)
    }
}

impl Swarm {
    /// The node that runs the tasks.
    pub fn runner(&self) -> &Node {
        self.0.workers.first().unwrap_or(&self.0.manager)
    }

    /// Kills that node's daemon and starts it again.
    pub fn restart_runner(&mut self) {
        let runner = self.0.workers.first_mut().unwrap_or(&mut self.0.manager);
        runner.kill();
        runner.restart();
    }

    /// Waits until a service's container runs and the manager reaches it, and returns its ID.
    #[track_caller]
    pub fn container_of(&self, service: &str) -> String {
        let id = container_of(self.runner(), service);
        until("the manager to reach it", || {
            match self.wsw(&["container", "inspect", &id]) {
                run if run.code == 0 => Ok(id.clone()),
                run => Err(run.err),
            }
        })
    }
}
