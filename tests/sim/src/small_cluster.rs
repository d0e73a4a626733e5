//! A cluster without random faults, which a scenario drives step by step.

use crate::bugs::Bug;
use crate::chance;
use crate::client::ask;
use crate::cluster::{World, with_panics};
use crate::history::Fate;
use crate::operator;
use crate::runtime::{Machine, block_on, one_is_slow_in};
use crate::settle::settle;
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::id::TaskId;
use wsw_api::spec::{
    Annotations, ContainerSpec, EndpointSpec, NodeRole, NodeSpec, ServiceMode, ServiceSpec,
    TaskSpec,
};
use wsw_api::task::TaskState;
use wsw_manager::Timing;

/// Plays a scenario. The seed decides only ids and small delays.
pub fn play(scenario: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    chance::begin(1);
    with_panics(|| block_on(scenario))
}

/// A cluster whose first leader is host 0.
pub struct SmallCluster {
    pub world: World,
    outside: Arc<Machine>,
}

impl Drop for SmallCluster {
    fn drop(&mut self) {
        self.outside.kill();
        self.world.end();
    }
}

impl SmallCluster {
    /// Makes a cluster whose nodes have running tasks of a service.
    pub async fn new(workers: usize, mode: ServiceMode, bug: Option<Bug>) -> Result<Self, String> {
        one_is_slow_in(usize::MAX);
        let mut small = Self {
            world: World::new(Timing::Lan, false, bug),
            outside: Arc::default(),
        };
        small.world.begin(&small.outside);
        // Nodes get tasks once their sessions are open.
        small.add(workers, NodeRole::Worker).await?;
        let world = &mut small.world;
        let spec = Box::new(service(mode));
        match ask(&world.common, Write::CreateService { spec }).await {
            Fate::Done(_) => settle(world).await?,
            fate => return Err(format!("the service is not created: {fate:?}")),
        }
        Ok(small)
    }

    /// Makes a cluster of managers only.
    pub async fn with_managers(managers: usize, bug: Option<Bug>) -> Result<Self, String> {
        let mut small = Self::new(0, ServiceMode::Global, bug).await?;
        small.add(managers - 1, NodeRole::Manager).await?;
        Ok(small)
    }

    /// Lets more nodes join, and waits until the cluster has settled.
    pub async fn add(&mut self, nodes: usize, role: NodeRole) -> Result<(), String> {
        for _ in 0..nodes {
            self.world.add_host(&self.outside);
            operator::join(&self.world, self.world.hosts.len() - 1, role).await?;
        }
        for host in &self.world.hosts {
            host.tasks.lock().flaky = 0;
        }
        settle(&mut self.world).await
    }

    /// Changes the spec of a host's node.
    pub async fn update_node(
        &self,
        host: usize,
        change: impl FnOnce(&mut NodeSpec),
    ) -> Result<(), String> {
        let (common, id) = (&self.world.common, self.world.hosts[host].node);
        let store = common.checks.newest().ok_or("there is no state")?;
        let node = store.node(&id).ok_or("the node is unknown")?;
        let (version, mut spec) = (node.meta.version, Box::new(node.spec.clone()));
        change(&mut spec);
        match ask(common, Write::UpdateNode { id, version, spec }).await {
            Fate::Done(_) => Ok(()),
            fate => Err(format!("host {host} is not updated: {fate:?}")),
        }
    }

    /// Cuts a host off from all others, or restores its links.
    pub fn isolate(&self, host: usize, cut: bool) {
        for other in (0..self.world.hosts.len()).filter(|other| *other != host) {
            self.world.common.net.cut(host, other, cut);
            self.world.common.net.cut(other, host, cut);
        }
    }

    /// Cuts a worker off from the manager, or restores its link.
    pub fn cut(&self, worker: usize, cut: bool) {
        for (from, to) in [(0, worker), (worker, 0)] {
            self.world.common.net.cut(from, to, cut);
        }
    }

    /// Index of the last entry that was applied.
    pub fn index(&self) -> u64 {
        let newest = self.world.common.checks.newest();
        newest.map_or(0, |store| store.index())
    }

    /// Tasks of a worker that are running now.
    pub fn running(&self, worker: usize) -> Vec<TaskId> {
        let tasks = self.world.hosts[worker].tasks.lock();
        let running = tasks
            .here
            .iter()
            .filter(|(_, task)| task.state == TaskState::Running);
        running.map(|(id, _)| *id).collect()
    }

    pub fn fail(&self, worker: usize, task: TaskId) {
        self.world.hosts[worker].tasks.lock().fail(task);
    }
}

pub fn service(mode: ServiceMode) -> ServiceSpec {
    ServiceSpec {
        annotations: Annotations {
            name: "web".into(),
            ..Annotations::default()
        },
        task: TaskSpec {
            container: ContainerSpec {
                image: "app:1".into(),
                ..ContainerSpec::default()
            },
            ..TaskSpec::default()
        },
        mode,
        update: None,
        rollback: None,
        endpoint: EndpointSpec::default(),
        sent: None,
    }
}
