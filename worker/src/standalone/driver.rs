//! Driver of one container: from a start until the container stays stopped.
//!
//! ```text
//! start ──► running ──► exited ─► (policy) pause ──► start …
//!              │           └────► exited, or removed (`--rm`)
//!              └ adopted from the previous daemon process
//! ```
//! Owns: the calls to the controllers, one for each run, and the decision after each exit.
//! Invariants: at most one driver per container; the exit of a run is on disk before it is reported;
//! the files that the container wrote stay for its next run.
//! Never: sends a signal (`stop` does).

use super::Shared;
use super::container::{Container, Ending, State};
use super::{attach, references};
use crate::call_limits::pause;
use crate::clock;
use crate::health::HealthChecker;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use wsw_api::event::What;
use wsw_api::overlay::{Attachment, NetworkRow};
use wsw_api::standalone::restart::Pauses;
use wsw_api::standalone::state::Activity;
use wsw_api::standalone::{LastRun, Standalone};
use wsw_api::{Error, Result, Time};
use wsw_runtime::{Controller, Error as Failure, Exit, ProcessStart};

/// Attempts of a step that fails for a reason which may pass: less than a second, because a user
/// waits for the answer.
const START_ATTEMPTS: u32 = 4;
/// Attempts to wait for an exit while the runtime does not answer.
const WAIT_ATTEMPTS: u32 = 8;
/// moby's exit code of a container that could not be started for a reason outside of it.
const NOT_STARTED: u32 = 128;
/// moby's exit code of a container whose exit nobody has seen.
pub const UNKNOWN_EXIT: u32 = 255;
/// Prefix of the runtime's exit reason when the kernel killed a process for lack of memory.
const OUT_OF_MEMORY: &str = "out of memory";
const STOPPED: &str = "the container was stopped while it started";

/// Result of [`Step::Prepare`], which starts no process.
const NO_PROCESS: ProcessStart = ProcessStart {
    pid: 0,
    at: Time(0),
};

/// Step of a start.
#[derive(Debug, Clone, Copy)]
enum Step {
    Prepare,
    Start,
}

/// Origin of a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A user, who gets the error of a failure.
    User,
    /// The restart policy, which goes on while the reason of a failure may pass.
    Policy,
}

/// Decision after the exit of a run.
#[derive(Debug, Default, PartialEq, Eq)]
enum Next {
    #[default]
    Stay,
    Restart,
    Remove,
}

/// See the module's documentation.
pub struct Driver {
    shared: Arc<Shared>,
    container: Arc<Container>,
    pauses: Pauses,
}

/// Starts a container whose activity is `Starting`, and drives it from then on.
pub async fn start(shared: &Arc<Shared>, container: &Arc<Container>, cause: Cause) -> Result<()> {
    let (reply, started) = oneshot::channel();
    let mut driver = Driver::new(shared, container);
    shared.spawn(async move {
        // An error of `send` means that the client has gone.
        let begun = driver.start().await;
        match begun {
            Ok(controller) => {
                let _ = reply.send(Ok(()));
                driver.follow(controller).await;
            }
            Err(failure) if cause == Cause::Policy && driver.tries_again(&failure) => {
                driver.container.change(&driver.shared.board, |state| {
                    state.activity = Activity::Restarting;
                });
                let _ = reply.send(Err(refused(failure)));
                if let Some(controller) = driver.restart(0).await {
                    driver.follow(controller).await;
                }
            }
            Err(failure) => {
                driver.end_attempt(&failure).await;
                let _ = reply.send(Err(refused(failure)));
            }
        }
    });
    let closed = |_| Error::unavailable("the daemon stops; start the container again later");
    started.await.map_err(closed)?
}

/// Drives a container that a previous daemon process started. Its ports are open when this returns, because
/// requests that have waited for the adoption list them.
pub async fn adopt(
    shared: &Arc<Shared>,
    container: &Arc<Container>,
    controller: Arc<dyn Controller>,
) {
    let driver = Driver::new(shared, container);
    shared
        .board
        .controllers
        .put(container.id, controller.clone());
    shared.bind_joined(container, &*controller).await;
    // Nobody waits for its first byte any more.
    drop(container.clients.open());
    if let Err(error) = shared.open_ports(&container.record()).await {
        tracing::warn!(container = %container.id, %error, "cannot publish the ports of a running container again");
    }
    shared.spawn(async move { driver.follow(controller).await });
}

fn refused(failure: Failure) -> Error {
    match failure {
        // The client derives its own exit code from the text.
        Failure::NotStarted { why, .. } => Error::invalid(why),
        other => other.into(),
    }
}

/// Waits until a user stops the container.
async fn stopped_by_user(state: &mut watch::Receiver<State>) {
    // An error means that the container is gone, which its driver prevents.
    let _ = state.wait_for(|state| state.ending != Ending::No).await;
}

impl Driver {
    fn new(shared: &Arc<Shared>, container: &Arc<Container>) -> Self {
        Self {
            shared: Arc::clone(shared),
            container: Arc::clone(container),
            pauses: Pauses::default(),
        }
    }

    /// Starts one run.
    async fn start(&self) -> Result<Arc<dyn Controller>, Failure> {
        let (shared, id) = (&self.shared, self.container.id);
        if let Err(failure) = shared.bind_for_start(&self.container).await {
            // There is no run yet whose release does this.
            self.container.clients.close();
            return Err(failure);
        }
        let record = self.container.record();
        let mut request = shared.request(&record);
        request.networks = self.attach(&record).await?;
        let of_swarm = request.networks.iter().map(|own| Arc::clone(&own.network));
        let of_swarm = of_swarm.collect();
        let controller = shared.executor.controller(request);
        shared.board.controllers.put(id, Arc::clone(&controller));
        match self.begin(&*controller, of_swarm).await {
            Ok(()) => Ok(controller),
            Err(failure) => {
                self.release(&*controller).await;
                Err(failure)
            }
        }
    }

    /// Gets the container's addresses in networks of the swarm, unless a user stops it meanwhile.
    async fn attach(&self, record: &Standalone) -> Result<Vec<Attachment>, Failure> {
        let mut state = self.container.state.subscribe();
        let attached = tokio::select! {
            attached = self.shared.attach(record) => attached,
            () = stopped_by_user(&mut state) => Err(Failure::Refused(STOPPED.into())),
        };
        if attached.is_err() {
            // There is no run yet whose release does this.
            self.container.clients.close();
        }
        attached
    }

    /// `networks` are those of the swarm, in which a Wasm task has no interfaces.
    async fn begin(
        &self,
        controller: &dyn Controller,
        mut networks: Vec<Arc<NetworkRow>>,
    ) -> Result<(), Failure> {
        self.attempt(controller, Step::Prepare).await?;
        self.shared.open_ports(&self.container.record()).await?;
        let mut clients = self.container.clients.open();
        let ends = self.container.record().settings.ends_input();
        attach::connect_guest(controller, &mut clients, ends);
        // A refusal is repeated below, once the process runs.
        let _ = attach::connect(controller, &mut clients).await;
        let (started, ()) = tokio::join!(
            self.attempt(controller, Step::Start),
            self.container.save_ahead(&self.shared.directory),
        );
        if started.is_err() {
            // The record on disk says that it runs.
            self.container.save(&self.shared.directory).await;
        }
        let started = started?;
        networks.extend(references::networks_of(controller));
        self.record_start(started, &networks);
        controller.serve();
        if let Err(error) = attach::connect(controller, &mut clients).await {
            tracing::warn!(container = %self.container.id, %error, "cannot attach a client that waited for the start");
            clients.clear();
        }
        attach::follow_log(&self.shared.readers, self.container.id, started.at, clients);
        Ok(())
    }

    /// Repeats a step that fails for a reason which may pass, unless a user stops the container.
    async fn attempt(
        &self,
        controller: &dyn Controller,
        step: Step,
    ) -> Result<ProcessStart, Failure> {
        let limits = &self.shared.limits;
        let mut state = self.container.state.subscribe();
        let mut attempts = 0;
        loop {
            let ending = state.borrow().ending;
            if ending != Ending::No {
                return Err(Failure::Refused(STOPPED.into()));
            }
            let result = match step {
                Step::Prepare => {
                    let _permit = limits.preparations.acquire().await;
                    controller.prepare().await.map(|()| NO_PROCESS)
                }
                Step::Start => {
                    let _permit = limits.starts.acquire().await;
                    controller.start().await
                }
            };
            attempts += 1;
            match result {
                Err(failure) if failure.is_temporary() && attempts < START_ATTEMPTS => {
                    tracing::debug!(container = %self.container.id, %failure, "trying again");
                }
                result => return result,
            }
            tokio::select! {
                () = tokio::time::sleep(pause(attempts)) => {}
                () = stopped_by_user(&mut state) => {}
            }
        }
    }

    fn record_start(&self, started: ProcessStart, networks: &[Arc<NetworkRow>]) {
        let (container, board) = (&self.container, &self.shared.board);
        container.change(board, |state| {
            Arc::make_mut(&mut state.record).last_run = Some(LastRun {
                started: Some(started.at),
                ..LastRun::default()
            });
            references::bind_networks(state, networks);
            state.pid = Some(started.pid);
            state.activity = Activity::Running;
        });
        board.emit(container.id, What::Started);
        // Nobody waits for it: the record on disk says already that the container runs.
        let (container, directory) = (Arc::clone(container), self.shared.directory.clone());
        tokio::spawn(async move { container.save(&directory).await });
    }

    /// Follows a running container and its restarts until it stays stopped.
    async fn follow(mut self, mut controller: Arc<dyn Controller>) {
        loop {
            let check = controller.health_check();
            let health = check
                .map(|check| HealthChecker::start(&self.shared.board, self.container.id, check));
            let exit = self.wait(&*controller).await;
            drop(health);
            let ran_for = self.record_exit(&*controller, exit).await;
            match self.finish(ran_for) {
                Next::Stay => return,
                Next::Remove => return self.remove().await,
                Next::Restart => {}
            }
            match self.restart(ran_for).await {
                Some(next) => controller = next,
                None => return,
            }
        }
    }

    /// Starts the next run after a pause, if necessary repeatedly. Returns none if the container stays
    /// stopped.
    async fn restart(&mut self, ran_for: u64) -> Option<Arc<dyn Controller>> {
        let mut state = self.container.state.subscribe();
        let mut pause = self.pauses.after(ran_for);
        loop {
            tokio::select! {
                () = tokio::time::sleep(Duration::from_nanos(pause)) => {}
                () = stopped_by_user(&mut state) => {
                    self.settle().await;
                    return None;
                }
            }
            let failure = match self.start().await {
                Ok(next) => return Some(next),
                Err(failure) => failure,
            };
            tracing::warn!(container = %self.container.id, %failure, "cannot restart a container");
            if !self.tries_again(&failure) {
                self.end_attempt(&failure).await;
                return None;
            }
            pause = self.pauses.after(0);
        }
    }

    /// Returns true if the restart policy goes on after a failed start, and shows the reason meanwhile.
    /// It does while a container, port or path that the container needs may still become available.
    fn tries_again(&self, failure: &Failure) -> bool {
        let is_final = matches!(
            failure,
            Failure::NotStarted { .. } | Failure::Unsupported(_) | Failure::NoSuchImage(_)
        );
        self.container.change(&self.shared.board, |state| {
            let record = Arc::make_mut(&mut state.record);
            record.last_run.get_or_insert_default().error = failure.to_string();
            if failure.is_temporary() {
                return true;
            }
            let goes_on = !is_final
                && state.ending == Ending::No
                && record
                    .settings
                    .restart
                    .applies(NOT_STARTED, record.restarts);
            record.restarts = record.restarts.saturating_add(goes_on.into());
            goes_on
        })
    }

    async fn wait(&self, controller: &dyn Controller) -> Exit {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match controller.wait().await {
                Ok(exit) => return exit,
                Err(failure) if failure.is_temporary() && attempts < WAIT_ATTEMPTS => {
                    tokio::time::sleep(pause(attempts)).await;
                }
                Err(failure) => {
                    return Exit {
                        code: UNKNOWN_EXIT,
                        reason: Some(failure.to_string()),
                        ran: true,
                        at: clock::now(),
                    };
                }
            }
        }
    }

    /// Writes the result of a run to disk and releases the run. Returns how long it took.
    async fn record_exit(&self, controller: &dyn Controller, exit: Exit) -> u64 {
        let (container, board) = (&self.container, &self.shared.board);
        // A signal in progress: its event precedes that of the exit it causes.
        drop(board.controllers.quiet(container.id).await);
        let reason = exit.reason.unwrap_or_default();
        if reason.starts_with(OUT_OF_MEMORY) {
            board.emit(container.id, What::OutOfMemory);
        }
        let now = clock::now();
        let at = if exit.at.0 > 0 { exit.at.min(now) } else { now };
        let ran_for = container.change(board, |state| {
            let record = Arc::make_mut(&mut state.record);
            let run = record.last_run.get_or_insert_default();
            run.finished = Some(at);
            run.exit_code = exit.code;
            run.error = reason;
            run.started.map_or(0, |started| at.since(started))
        });
        // Before the release: after a crash the runtime still knows the exit, or the record has it.
        container.save(&self.shared.directory).await;
        self.release(controller).await;
        ran_for
    }

    /// Decides what follows a run, and notifies all that wait for its exit.
    fn finish(&self, ran_for: u64) -> Next {
        let (container, board) = (&self.container, &self.shared.board);
        let mut code = 0;
        let next = container.change(board, |state| {
            let record = Arc::make_mut(&mut state.record);
            code = exit_code(record);
            let is_restarted = state.ending == Ending::No
                && record.settings.restart.applies(code, record.restarts);
            state.exits += 1;
            state.pid = None;
            if is_restarted {
                record.restarts = record.restarts.saturating_add(1);
                state.activity = Activity::Restarting;
                Next::Restart
            } else if record.settings.auto_remove && state.ending != Ending::Restarted {
                state.activity = Activity::Removing;
                Next::Remove
            } else {
                state.activity = Activity::None;
                Next::Stay
            }
        });
        board.emit(container.id, What::Exited { code, ran_for });
        if next != Next::Restart {
            self.shared.detach();
        }
        next
    }

    /// Ends a container that a user stopped during the pause before its restart.
    async fn settle(&self) {
        self.container.change(&self.shared.board, |state| {
            state.activity = Activity::None;
        });
        self.shared.detach();
        self.container.save(&self.shared.directory).await;
    }

    /// Ends an attempt to start. The state of the container stays as it was before.
    async fn end_attempt(&self, failure: &Failure) {
        let code = if let Failure::NotStarted { code, .. } = failure {
            *code
        } else {
            NOT_STARTED
        };
        let is_removed = self.container.change(&self.shared.board, |state| {
            let record = Arc::make_mut(&mut state.record);
            let run = record.last_run.get_or_insert_default();
            run.exit_code = code;
            run.error = failure.to_string();
            let is_removed = record.settings.auto_remove && state.ending != Ending::Restarted;
            state.activity = if is_removed {
                Activity::Removing
            } else {
                Activity::None
            };
            is_removed
        });
        self.shared.detach();
        if is_removed {
            self.remove().await;
        } else {
            self.container.save(&self.shared.directory).await;
        }
    }

    /// Frees everything of a run but the files that the container wrote.
    async fn release(&self, controller: &dyn Controller) {
        let (shared, id) = (&self.shared, self.container.id);
        shared.close_ports(id).await;
        shared.limits.release(id, controller, true).await;
        shared.board.controllers.take(id);
        shared.board.execs.forget(id);
        self.container.clients.close();
    }

    async fn remove(&self) {
        if let Err(error) = self.shared.erase(&self.container, true).await {
            tracing::warn!(container = %self.container.id, %error, "cannot remove an exited container");
        }
    }
}

/// Exit code of the latest run.
pub fn exit_code(record: &Standalone) -> u32 {
    record.last_run.as_ref().map_or(0, |run| run.exit_code)
}
