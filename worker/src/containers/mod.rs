//! Table of this node's containers: the tasks of services and the standalone ones.
//!
//! Owns: the one lookup that decides which of the two an id belongs to. It returns a [`Container`],
//! which has the operations of both.
//! Never: drives a container; their life cycles differ, so each kind has its own driver.

mod handle;

pub use handle::{Container, Supervisor};

use crate::board::Board;
use crate::execs;
use crate::standalone::Standalones;
use crate::worker::Worker;
use std::ops::RangeInclusive;
use std::sync::Arc;
use wsw_api::exec::{Size, Status};
use wsw_api::{Error, LocalTask, Result, TaskId};
use wsw_runtime::Streams;

/// View of this node's containers, for one request.
#[derive(Debug)]
pub struct Containers {
    standalones: Standalones,
    worker: Option<Worker>,
}

impl Containers {
    /// Creates the view; a node outside of a swarm has no worker.
    pub fn new(standalones: Standalones, worker: Option<Worker>) -> Self {
        Self {
            standalones,
            worker,
        }
    }

    /// Returns the worker; fails outside of a swarm.
    pub fn worker(&self) -> Result<&Worker> {
        let worker = self.worker.as_ref();
        worker.ok_or_else(|| Error::unavailable("This node is not part of a swarm"))
    }

    /// Returns the handle of a container. An id that no standalone container has counts as that of
    /// a service's task; the operations fail if there is none.
    pub fn get(&self, id: TaskId) -> Result<Container> {
        let supervisor = if self.standalones.has(id) {
            Supervisor::Standalones(self.standalones.clone())
        } else {
            Supervisor::Worker(self.worker()?.clone())
        };
        Ok(Container::new(id, supervisor))
    }

    /// Returns the state of one container.
    pub fn task(&self, id: TaskId) -> Option<LocalTask> {
        let standalone = self.standalones.task(id);
        standalone.or_else(|| self.worker.as_ref()?.task(id))
    }

    /// Returns the states of all containers, except those of plugins.
    pub fn tasks(&self) -> Vec<LocalTask> {
        let mut all = self.worker.as_ref().map_or_else(Vec::new, Worker::tasks);
        let is_plugin = |task: &LocalTask| {
            task.standalone
                .as_ref()
                .is_some_and(|own| own.settings.is_plugin)
        };
        all.extend(
            self.standalones
                .tasks()
                .into_iter()
                .filter(|task| !is_plugin(task)),
        );
        all
    }

    /// Returns the ids within a range.
    pub fn ids(&self, range: RangeInclusive<TaskId>) -> Vec<TaskId> {
        let mut all = self.standalones.ids(range.clone());
        if let Some(worker) = &self.worker {
            all.extend(worker.board.ids(range));
        }
        all
    }

    /// Returns the numbers of running, paused and other containers.
    pub fn counts(&self) -> (u64, u64, u64) {
        let tasks = self.worker.as_ref().map(|worker| worker.board.counts());
        let (running, paused, others) = tasks.unwrap_or_default();
        let own = self.standalones.counts();
        (running + own.0, paused + own.1, others + own.2)
    }

    /// Finds the board of a command by the rule of [`Self::get`].
    fn exec_board(&self, exec: &str) -> Result<&Arc<Board>> {
        let standalone = self.standalones.board();
        if standalone.execs.status(exec).is_ok() {
            return Ok(standalone);
        }
        Ok(&self.worker()?.board)
    }

    /// Starts a command that [`Container::exec_create`] has created.
    pub async fn exec_start(&self, exec: &str, size: Option<Size>) -> Result<Streams> {
        execs::start(self.exec_board(exec)?, exec, size).await
    }

    /// Sets the terminal size of a command.
    pub async fn exec_resize(&self, exec: &str, size: Size) -> Result<()> {
        execs::resize(self.exec_board(exec)?, exec, size).await
    }

    /// Kills a command, if it runs.
    pub async fn exec_kill(&self, exec: &str) {
        if let Ok(board) = self.exec_board(exec) {
            execs::kill(board, exec).await;
        }
    }

    /// Returns the state of a command. An unknown one is "not found", also outside of a swarm.
    pub fn exec_status(&self, exec: &str) -> Result<Status> {
        let board = self.exec_board(exec).unwrap_or(self.standalones.board());
        board.execs.status(exec)
    }

    /// Emits the event of a client that detached from a command.
    pub fn exec_detached(&self, exec: &str) {
        if let Ok(board) = self.exec_board(exec) {
            execs::detached(board, exec);
        }
    }

    /// Waits until the commands that a previous daemon process left running are known.
    pub async fn execs_adopted(&self) {
        self.standalones.adopted_in_time().await;
        self.standalones.board().execs.adopted().await;
        // Commands of tasks that are still unknown are unknown as well.
        if let Some(worker) = &self.worker
            && worker.ready().await.is_ok()
        {
            worker.board.execs.adopted().await;
        }
    }
}
