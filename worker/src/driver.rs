//! Driver of one task: executes the actions chosen by [`crate::step`] and posts each state to the
//! board.
//!
//! Owns: the calls to one controller and their retries. Uses two small futures per task (the second
//! waits for the exit) and no thread.
//! Invariants: per node at most [`MAX_CALLS`] preparations, as many starts and [`MAX_STOPS`] stops
//! are in progress. A stop never waits for a start.
//! Never: decides what to do next, writes to disk, communicates with the leader.

mod exit;
mod hooks;
mod start;

use crate::board::Board;
use crate::call_limits::{CallLimits, MAX_ATTEMPTS, pause};
use crate::clock;
use crate::health::HealthChecker;
use crate::step::{Action, Event, Facts, Stop, Target, step};
use crate::writers::Access;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::health::State;
use wsw_api::task::UNHEALTHY;
use wsw_api::{DesiredState, TaskId, TaskState, TaskStatus, Template};
use wsw_runtime::{Controller, Error, Exit};

/// Time after which SIGKILL is sent again.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Parameters of a driver.
pub struct Driver {
    pub task: TaskId,
    pub controller: Arc<dyn Controller>,
    /// Initial state: assigned, or the state found by adoption.
    pub state: TaskState,
    /// True when adoption found a started process, even if the task is not healthy yet.
    pub started: bool,
    /// Time between SIGTERM and SIGKILL.
    pub grace: Duration,
    pub template: Arc<Template>,
    pub target: watch::Receiver<Target>,
    pub board: Arc<Board>,
    pub limits: Arc<CallLimits>,
    /// Present while a task with data may write to it.
    pub access: Option<Access>,
}

type Call<T> = BoxFuture<'static, Result<T, Error>>;

/// State of a running driver.
struct Run {
    driver: Driver,
    facts: Facts,
    /// Attempts of the current call so far.
    attempt: u32,
    /// Latest reason why the current call waits for other nodes, and its attempts so far.
    waits: Option<(String, u32)>,
    deadline: Option<Instant>,
    /// Preparation that was interrupted by a new desired state and still runs.
    preparing: Option<Call<()>>,
    /// Waits for the exit in a separate tokio task. The wait also cleans up and takes permits that
    /// a concurrent signal may need, so it has to be polled all the time.
    waiting: Option<AbortOnDropHandle<Result<Exit, Error>>>,
    exit: Option<Exit>,
    error: Option<Error>,
    pid: Option<u32>,
    /// Present while a task with a health check is up.
    health_checker: Option<HealthChecker>,
    /// Present while the hooks after its start run.
    hooks: Option<AbortOnDropHandle<Result<(), String>>>,
    hook_failure: Option<String>,
}

impl Driver {
    /// Runs the task until it has exited and releases its resources. Returns the task's id, which
    /// the agent uses to remove the driver.
    pub async fn run(self) -> TaskId {
        let task = self.task;
        let target = *self.target.borrow();
        let started = self.started || self.state == TaskState::Running;
        let facts = Facts {
            state: self.state,
            desired: target.desired,
            kill: target.kill,
            stop: Stop::No,
            health: State::Healthy,
            started,
        };
        let pid = self.controller.pid();
        let mut run = Run {
            driver: self,
            facts,
            attempt: 0,
            waits: None,
            deadline: None,
            preparing: None,
            waiting: None,
            exit: None,
            error: None,
            pid,
            health_checker: None,
            hooks: None,
            hook_failure: None,
        };
        if started {
            run.after_start();
        }
        if run.facts.state == TaskState::Running {
            run.driver.controller.serve();
        }
        run.drive().await;
        Box::pin(run.clean_up()).await;
        task
    }
}

impl Run {
    /// The futures of the steps are boxed, so that thousands of waiting tasks do not keep room for them.
    async fn drive(&mut self) {
        let mut event = Event::Recheck;
        loop {
            self.read_target();
            event = match step(&self.facts, event) {
                Action::Enter(state, message) => self.enter(state, message),
                Action::Prepare => Box::pin(self.prepare()).await,
                Action::Start => Box::pin(self.start()).await,
                Action::Shutdown => Box::pin(self.stop(Stop::Requested, self.driver.grace)).await,
                Action::Terminate => Box::pin(self.stop(Stop::Killed, KILL_RETRY_INTERVAL)).await,
                Action::Retry => self.pause().await,
                Action::Wait => self.wait().await,
                Action::End(state, message) => return Box::pin(self.end(state, message)).await,
            };
        }
    }

    fn read_target(&mut self) {
        let target = *self.driver.target.borrow_and_update();
        self.facts.desired = match target.has_lost_partner {
            true => target.desired.max(DesiredState::Shutdown),
            false => target.desired,
        };
        self.facts.kill = target.kill;
    }

    fn enter(&mut self, state: TaskState, message: &str) -> Event {
        self.facts.state = state;
        self.attempt = 0;
        let mut message = message.to_owned();
        if state == TaskState::Running {
            self.driver.controller.serve();
            if let Some(node) = self.driver.controller.image_origin() {
                message += &format!(" with the image from node {node}");
            }
        }
        let status = TaskStatus {
            pid: self.pid,
            ..TaskStatus::new(state, clock::now(), &message)
        };
        self.driver.board.post(self.driver.task, status);
        Event::Recheck
    }

    async fn pause(&mut self) -> Event {
        let attempt = self.waits.as_ref().map_or(self.attempt, |waits| waits.1);
        tokio::select! {
            () = tokio::time::sleep(pause(attempt)) => {}
            _ = changed(&mut self.driver.target) => {}
        }
        Event::Recheck
    }

    async fn wait(&mut self) -> Event {
        if !self.facts.started {
            changed(&mut self.driver.target).await;
            return Event::Recheck;
        }
        let call = self.waiting.get_or_insert_with(|| {
            let controller = Arc::clone(&self.driver.controller);
            AbortOnDropHandle::new(tokio::spawn(async move { controller.wait().await }))
        });
        let overdue = async {
            match self.deadline {
                Some(deadline) => tokio::time::sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        let health = async {
            match &mut self.health_checker {
                Some(health_checker) => health_checker.next_state().await,
                None => std::future::pending().await,
            }
        };
        let hooks = async {
            match &mut self.hooks {
                Some(hooks) => hooks.await.unwrap_or_else(|broken| Err(broken.to_string())),
                None => std::future::pending().await,
            }
        };
        let result = tokio::select! {
            result = call => result.unwrap_or_else(|broken| Err(Error::Temporary(format!("waiting for its end: {broken}")))),
            state = health => {
                self.facts.health = state;
                if state == State::Unhealthy {
                    // The task is stopped now, whatever a later probe returns.
                    self.health_checker = None;
                    self.driver.board.set_trouble(self.driver.task, Some(UNHEALTHY));
                }
                return Event::Recheck;
            }
            result = hooks => return self.after_hooks(result),
            () = overdue => {
                self.deadline = None;
                return Event::Overdue;
            }
            _ = changed(&mut self.driver.target) => return Event::Recheck,
        };
        (self.waiting, self.health_checker, self.hooks) = (None, None, None);
        match result {
            Ok(mut exit) => {
                let is_unhealthy = self.facts.health == State::Unhealthy;
                if is_unhealthy && exit.reason.is_none() {
                    exit.reason = Some(self.hook_failure.take().unwrap_or(UNHEALTHY.into()));
                }
                let (failed, ran) = (exit.code != 0 || !exit.ran || is_unhealthy, exit.ran);
                self.exit = Some(exit);
                Event::Exited { failed, ran }
            }
            Err(error) => self.outcome(Err(error)),
        }
    }

    fn outcome(&mut self, result: Result<Event, Error>) -> Event {
        match result {
            Ok(event) => {
                self.attempt = 0;
                self.waits = None;
                self.error = None;
                event
            }
            Err(Error::Waiting(why)) => {
                self.wait_for(why);
                Event::Error { again: true }
            }
            Err(error) => {
                self.attempt += 1;
                self.waits = None;
                let again = error.is_temporary() && self.attempt < MAX_ATTEMPTS;
                self.error = Some(error);
                Event::Error { again }
            }
        }
    }

    /// Records why the task waits for other nodes, and posts a new reason. They may need any time, so
    /// these attempts do not count.
    fn wait_for(&mut self, why: String) {
        self.attempt = 0;
        self.error = None;
        let (known, attempts) = self.waits.take().unwrap_or_default();
        if known != why {
            let status = waits(self.facts.state, why.clone());
            self.driver.board.post(self.driver.task, status);
        }
        self.waits = Some((why, attempts.saturating_add(1)));
    }
}

/// Waits for a new desired state; pending for ever when the agent has stopped, because tasks outlive
/// it.
async fn changed(target: &mut watch::Receiver<Target>) {
    if target.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Creates the status of a task that waits in this state.
pub fn waits(state: TaskState, why: String) -> TaskStatus {
    let mut status = TaskStatus::new(state, clock::now(), state.as_str());
    status.err = why.into();
    status
}
