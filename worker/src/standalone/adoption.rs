//! Adoption of the containers that a previous daemon process left, and their start with the daemon.
//!
//! Owns: the one search of the runtime for what exists on the node. Services' tasks and standalone
//! containers share it, because it removes everything that nobody claims. [`ServiceExecutor`] is the
//! executor for the worker, which claims the tasks of services.
//! Invariants: a container that runs is adopted, never stopped; the runtime searches once, also when
//! the node joins another swarm later.
//! Never: starts a container that its policy does not name.

use super::container::{Container, Ending};
use super::driver::{self, Cause, UNKNOWN_EXIT};
use super::{Shared, Standalones};
use crate::clock;
use crate::execs;
use async_trait::async_trait;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::task::JoinSet;
use wsw_api::TaskId;
use wsw_api::fetch::{Fetch, FetchProgress};
use wsw_api::standalone::state::Activity;
use wsw_api::standalone::{LastRun, Namespace, Standalone};
use wsw_runtime::{
    AdoptedState, AdoptedTask, Capabilities, ContainerFiles, Controller, Executor, Overlay, Result,
    ServiceDialer, TaskRequest,
};

/// Executor for the tasks of services.
struct ServiceExecutor(Arc<Shared>);

impl Standalones {
    /// Returns the executor for this node's worker, which adopts the containers, too.
    pub fn executor(&self) -> Arc<dyn Executor> {
        Arc::new(ServiceExecutor(Arc::clone(&self.0)))
    }

    /// Adopts the containers on a node without a worker.
    pub async fn adopt(&self) {
        let shared = &self.0;
        shared.keep(Vec::new());
        for task in shared.adopt(&BTreeSet::new()).await {
            tracing::info!(task = %task.task, "removing a task that is not assigned to this node");
            shared
                .limits
                .release(task.task, &*task.controller, false)
                .await;
            shared.executor.forget(task.task, true).await;
        }
    }
}

impl Shared {
    /// Keeps the volumes of exited tasks and of all containers.
    fn keep(&self, mut exited: Vec<TaskRequest>) {
        if !*self.adopted.borrow() {
            let own = self.all().into_iter().map(|container| container.record());
            // The runtime finds the volumes of these by their ids.
            let unreadable = self.unreadable.keys().map(|id| {
                Arc::new(Standalone {
                    id: *id,
                    ..Standalone::default()
                })
            });
            let all = own.chain(unreadable);
            exited.extend(all.map(|record| self.request(&record)));
        }
        self.executor.keep(exited);
    }

    /// Searches for tasks of a previous daemon process, and adopts the containers among them. Returns
    /// the others.
    async fn adopt(self: &Arc<Self>, exited: &BTreeSet<TaskId>) -> Vec<AdoptedTask> {
        let _permit = self.adopting.lock().await;
        if *self.adopted.borrow() {
            // The node had no tasks of services before it joined this swarm.
            return Vec::new();
        }
        let containers = self.all();
        let own: BTreeSet<TaskId> = containers
            .iter()
            .map(|container| container.id)
            .chain(self.unreadable.keys().copied())
            .collect();
        let found = self.executor.adopt(&(exited | &own)).await;
        let (own, others): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|task| own.contains(&task.task));
        let found = own.into_iter().map(|task| (task.task, task)).collect();
        self.resume(containers, found).await;
        self.adopted.send_replace(true);
        others
    }

    pub(super) fn all(&self) -> Vec<Arc<Container>> {
        self.registry().containers.values().cloned().collect()
    }

    /// Drives what runs, and starts in the background what its policy names.
    async fn resume(
        self: &Arc<Self>,
        containers: Vec<Arc<Container>>,
        mut found: BTreeMap<TaskId, AdoptedTask>,
    ) {
        let mut idle = Vec::new();
        for container in containers {
            match found.remove(&container.id) {
                Some(task) if task.state != AdoptedState::Created => {
                    self.resume_run(&container, task).await;
                    continue;
                }
                // Prepared, but never started.
                Some(task) => {
                    let limits = &self.limits;
                    limits.release(task.task, &*task.controller, true).await;
                }
                None => {}
            }
            if self.removed.contains_key(&container.id) {
                // Its files may be gone, so it must not start again.
                container.change(&self.board, |state| state.activity = Activity::Removing);
            }
            let was_lost = self.end_lost(&container);
            idle.push((container, was_lost));
        }
        let shared = Arc::clone(self);
        self.spawn(async move {
            let mut starting = Vec::new();
            for (container, was_lost) in idle {
                if was_lost {
                    container.save(&shared.directory).await;
                }
                if shared.settle(&container).await {
                    starting.push(container);
                }
            }
            shared.start_all(starting).await;
        });
    }

    async fn resume_run(self: &Arc<Self>, container: &Arc<Container>, task: AdoptedTask) {
        container.change(&self.board, |state| {
            let record = Arc::make_mut(&mut state.record);
            let run = record.last_run.get_or_insert_default();
            if let AdoptedState::Running(started) = &task.state {
                // The previous process may have exited before it could write this.
                run.started = Some(started.at);
                run.finished = None;
                state.pid = Some(started.pid);
            }
            if record.is_stopped {
                state.ending = Ending::Stopped;
            }
            state.activity = Activity::Running;
        });
        driver::adopt(self, container, task.controller).await;
        execs::adopt(&self.board, container.id);
    }

    /// Ends the run of a container that is recorded as running and has no process: the machine was
    /// restarted. Returns true for such a container.
    fn end_lost(&self, container: &Container) -> bool {
        let runs = |run: &LastRun| run.started.is_some() && run.finished.is_none();
        let was_lost = container.record().last_run.as_ref().is_some_and(runs);
        if was_lost {
            container.change(&self.board, |state| {
                let record = Arc::make_mut(&mut state.record);
                record.last_run = record.last_run.take().map(|run| LastRun {
                    finished: Some(clock::now()),
                    exit_code: UNKNOWN_EXIT,
                    ..run
                });
            });
        }
        was_lost
    }

    /// Removes an exited container that removes itself, or whose removal was interrupted. Returns true
    /// for one that has to be started.
    async fn settle(self: &Arc<Self>, container: &Arc<Container>) -> bool {
        let state = container.state.borrow().clone();
        let record = state.record;
        let removal = match (state.activity, self.removed.get(&container.id)) {
            (Activity::Removing, Some(volumes)) => self.erase(container, *volumes).await,
            (Activity::None, _) if record.settings.auto_remove => {
                self.remove(container, false, true).await
            }
            (Activity::None, _) => return record.settings.restart.starts_with_daemon(&record),
            // A user was faster.
            _ => return false,
        };
        if let Err(error) = removal {
            tracing::warn!(container = %container.id, %error, "cannot remove an exited container");
        }
        false
    }

    /// Starts containers; those that use a part of another one come last.
    async fn start_all(self: &Arc<Self>, containers: Vec<Arc<Container>>) {
        let (dependent, first): (Vec<_>, Vec<_>) = containers
            .into_iter()
            .partition(|container| depends_on_another(&container.record()));
        for group in [first, dependent] {
            let mut starts = JoinSet::new();
            for container in group {
                let shared = Arc::clone(self);
                starts.spawn(async move {
                    if let Err(error) = shared.start(&container, Cause::Policy).await {
                        tracing::warn!(container = %container.id, %error, "cannot start a container with the daemon");
                    }
                });
            }
            while starts.join_next().await.is_some() {}
        }
    }
}

/// Returns true for a container that uses the network or another namespace of another one, or has a link
/// to one.
fn depends_on_another(record: &Standalone) -> bool {
    let host = &record.settings.host;
    let spaces = [&host.ipc, &host.pid, &host.uts, &host.cgroup];
    let shares = |space: &&Namespace| matches!(space, Namespace::Container(_));
    record.settings.names_containers() || spaces.iter().any(shares)
}

#[async_trait]
impl Executor for ServiceExecutor {
    fn describe(&self) -> Capabilities {
        self.0.executor.describe()
    }
    fn controller(&self, task: TaskRequest) -> Arc<dyn Controller> {
        self.0.executor.controller(task)
    }
    fn keep(&self, exited: Vec<TaskRequest>) {
        self.0.keep(exited);
    }
    fn note_grants(&self, task: TaskRequest) {
        self.0.executor.note_grants(task);
    }

    async fn fetch(
        &self,
        fetch: &Fetch,
        report: &(dyn Fn(FetchProgress) + Sync),
    ) -> wsw_api::runtime::Result<()> {
        self.0.executor.fetch(fetch, report).await
    }

    fn note_adopted(&self, task: TaskRequest) {
        self.0.executor.note_adopted(task);
    }
    fn expose_paths(&self, paths: &[String]) {
        self.0.executor.expose_paths(paths);
    }
    async fn adopt(&self, exited: &BTreeSet<TaskId>) -> Vec<AdoptedTask> {
        self.0.adopt(exited).await
    }
    async fn ended_files(&self, task: TaskId) -> Result<Arc<ContainerFiles>> {
        self.0.executor.ended_files(task).await
    }
    async fn discard(&self, task: TaskId) -> Result<()> {
        self.0.executor.discard(task).await
    }
    async fn forget(&self, task: TaskId, volumes: bool) {
        self.0.executor.forget(task, volumes).await;
    }
    fn set_dialer(&self, dialer: Arc<dyn ServiceDialer>) {
        self.0.executor.set_dialer(dialer);
    }
    fn volume_store(&self) -> Option<wsw_runtime::volumes::Volumes> {
        self.0.executor.volume_store()
    }
    fn overlay(&self) -> Option<Arc<dyn Overlay>> {
        self.0.executor.overlay()
    }
}
