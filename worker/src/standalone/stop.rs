//! Termination of containers that users request: stop, kill, restart, removal.
//!
//! Owns: the signals of a stop, and everything that a removal deletes.
//! Invariants: once a user has stopped a container, its policy does not start it again; a removal
//! deletes the record last, so that the next daemon process completes one that was interrupted; a
//! removed container leaves neither files nor a log.
//! Never: starts a run.

use super::Shared;
use super::container::{Container, Ending, State};
use super::driver::exit_code;
use crate::controllers;
use crate::logs::paths;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use wsw_api::standalone::WaitedExit;
use wsw_api::standalone::names::container_id;
use wsw_api::standalone::restart::is_stop;
use wsw_api::standalone::state::{Activity, WaitFor};
use wsw_api::{Error, Result, signal};

const SIGKILL: u32 = 9;
/// Time after which SIGKILL is sent again.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Signal and grace period of a stop; none for the container's own.
#[derive(Debug, Clone, Copy, Default)]
pub struct Request {
    pub signal: Option<u32>,
    pub grace: Option<Duration>,
}

/// Returns true while the container has a driver.
pub fn is_live(state: &State) -> bool {
    state.is_up() || state.activity == Activity::Starting
}

async fn changed(state: &mut watch::Receiver<State>) {
    // An error means that the container is gone: its caller holds the sender.
    let _ = state.changed().await;
}

impl Shared {
    /// Stops a container's run and its restarts. Returns false when there is none.
    pub(super) async fn end(
        &self,
        container: &Arc<Container>,
        ending: Ending,
        request: Request,
    ) -> bool {
        let was_live = container.change(&self.board, |state| {
            let was_live = is_live(state);
            if was_live {
                state.ending = ending;
                Arc::make_mut(&mut state.record).is_stopped = ending == Ending::Stopped;
            }
            was_live
        });
        if !was_live {
            return false;
        }
        container.save(&self.directory).await;
        let mut state = container.state.subscribe();
        let mut next = Some(request);
        loop {
            let activity = state.borrow_and_update().activity;
            match activity {
                Activity::Running => {
                    let limit = self.send(container, next.take()).await;
                    let over = state.wait_for(|state| state.activity != Activity::Running);
                    // Still running after the limit: the next round sends SIGKILL.
                    let _ = tokio::time::timeout(limit, over).await;
                }
                Activity::Starting | Activity::Restarting => changed(&mut state).await,
                Activity::None | Activity::Removing | Activity::Removed | Activity::Dead => break,
            }
        }
        true
    }

    /// Sends the stop signal, without a request SIGKILL. Returns the time until the next signal.
    async fn send(&self, container: &Container, request: Option<Request>) -> Duration {
        let id = container.id;
        let (signal, limit) = match request {
            None => (SIGKILL, KILL_RETRY_INTERVAL),
            Some(Request { signal, grace }) => {
                let record = container.record();
                let own_grace = record.settings.spec.container.stop_grace();
                let controller = self.board.controllers.of(id);
                let own_signal = || controller.map_or(SIGKILL, |own| own.stop_signal());
                let grace = grace.unwrap_or(Duration::from_nanos(own_grace));
                (signal.unwrap_or_else(own_signal), grace)
            }
        };
        if let Err(error) = controllers::signal(&self.board, id, signal).await {
            // A lost signal needs no handling: the exit or SIGKILL follows.
            tracing::debug!(container = %id, %error, "cannot deliver signal");
        }
        limit
    }

    /// Sends a signal for a user. One that stops the container also stops its restarts.
    pub(super) async fn signal(&self, container: &Arc<Container>, signal: u32) -> Result<()> {
        let own = signal::parse(&container.record().settings.spec.container.stop_signal).ok();
        let (is_running, is_restarting) = container.change(&self.board, |state| {
            if state.is_up() && is_stop(signal, own) {
                state.ending = Ending::Stopped;
                Arc::make_mut(&mut state.record).is_stopped = true;
            }
            (
                state.activity == Activity::Running,
                state.activity == Activity::Restarting,
            )
        });
        if is_restarting {
            // It has no process: the driver stops.
            return Ok(());
        }
        if !is_running {
            return Err(not_running(container));
        }
        container.save(&self.directory).await;
        controllers::signal(&self.board, container.id, signal).await
    }

    /// Removes a container; one that runs only with `force`.
    pub(super) async fn remove(
        self: &Arc<Self>,
        container: &Arc<Container>,
        force: bool,
        volumes: bool,
    ) -> Result<()> {
        let mut state = container.state.subscribe();
        let mut was_stopped = false;
        loop {
            let activity = state.borrow_and_update().activity;
            match activity {
                Activity::None | Activity::Dead => {
                    let is_ours = container.change(&self.board, |state| {
                        let is_ours = matches!(state.activity, Activity::None | Activity::Dead);
                        if is_ours {
                            state.activity = Activity::Removing;
                        }
                        is_ours
                    });
                    if is_ours {
                        return self.erase(container, volumes).await;
                    }
                }
                Activity::Starting if !force => changed(&mut state).await,
                Activity::Running | Activity::Restarting if !force => {
                    return Err(self.still_running(container, activity));
                }
                Activity::Starting | Activity::Running | Activity::Restarting => {
                    let request = Request {
                        signal: Some(SIGKILL),
                        grace: Some(KILL_RETRY_INTERVAL),
                    };
                    was_stopped |= self.end(container, Ending::Stopped, request).await;
                }
                Activity::Removing if force => return self.removal(container).await,
                Activity::Removing => {
                    let id = container_id(container.id);
                    return Err(Error::conflict(format!(
                        "removal of container {id} is already in progress"
                    )));
                }
                // It has removed itself after the kill.
                Activity::Removed if was_stopped => return Ok(()),
                Activity::Removed => return Err(no_such(&container_id(container.id))),
            }
        }
    }

    fn still_running(&self, container: &Container, activity: Activity) -> Error {
        let record = container.record();
        let why = if self.board.controllers.is_paused(container.id) {
            "container is paused and must be unpaused first"
        } else if activity == Activity::Restarting {
            "container is restarting: stop the container before removing or force remove"
        } else {
            "container is running: stop the container before removing or force remove"
        };
        Error::conflict(format!(
            "cannot remove container \"/{}\": {why}",
            record.name
        ))
    }

    /// Waits for a removal that is in progress.
    async fn removal(&self, container: &Arc<Container>) -> Result<()> {
        let exit = wait(Arc::clone(container), WaitFor::Removed).await;
        if exit.error.is_empty() {
            Ok(())
        } else {
            Err(Error::internal(exit.error))
        }
    }

    /// Deletes everything of a container whose activity is `Removing`. A failure leaves it `Dead`, and
    /// the removal can be repeated.
    pub(super) async fn erase(
        self: &Arc<Self>,
        container: &Arc<Container>,
        volumes: bool,
    ) -> Result<()> {
        // Continues when the client that asked for it has gone.
        let (shared, container) = (Arc::clone(self), Arc::clone(container));
        let removal = tokio::spawn(async move {
            let done = shared.delete(&container, volumes).await;
            if let Err(error) = &done {
                container.change(&shared.board, |state| {
                    state.activity = Activity::Dead;
                    state.removal_error.clone_from(&error.message);
                });
            }
            done
        });
        let broken = |error| Error::internal(format!("the removal ended with a fault: {error}"));
        removal.await.map_err(broken)?
    }

    async fn delete(self: &Arc<Self>, container: &Container, volumes: bool) -> Result<()> {
        let id = container.id;
        let failed = |why: String| {
            let name = container_id(id);
            Error::internal(format!("cannot remove container {name}: {why}"))
        };
        container.begin_removal(&self.directory, volumes).await;
        self.executor
            .discard(id)
            .await
            .map_err(|error| failed(error.to_string()))?;
        self.executor.forget(id, volumes).await;
        if let Some(store) = self.executor.volume_store().filter(|_| volumes) {
            store.remove_inherited(&container.record().settings).await;
        }
        container
            .delete_record(&self.directory)
            .await
            .map_err(|error| failed(error.to_string()))?;
        self.registry().remove(id);
        container.clients.close();
        // Emits the event. The row stays for readers of the log.
        self.board.remove_container(id);
        self.delete_log(container).await;
        container
            .state
            .send_modify(|state| state.activity = Activity::Removed);
        Ok(())
    }

    /// Deletes the log, after its current readers have reached its end.
    async fn delete_log(self: &Arc<Self>, container: &Container) {
        let id = container.id;
        let service = super::container::service_of(id);
        let has_readers = self.board.holds.announce_removal(id, service);
        let shared = Arc::clone(self);
        let deletion = tokio::spawn(async move {
            shared.board.holds.released(id).await;
            let log = paths::log_path(&shared.logs, id);
            // An error means that the daemon exits.
            let _ = tokio::task::spawn_blocking(move || paths::remove(&[log])).await;
            shared.board.forget(id);
        });
        if !has_readers {
            // A fault is logged by the runtime; the container is gone all the same.
            let _ = deletion.await;
        }
    }
}

/// Waits for an exit or a removal.
pub async fn wait(container: Arc<Container>, condition: WaitFor) -> WaitedExit {
    let mut state = container.state.subscribe();
    let before = state.borrow().exits;
    let reached = state
        .wait_for(|state| condition.holds(state.activity, state.exits > before))
        .await;
    // Cannot fail: the container holds the sender.
    reached.map_or_else(|_| WaitedExit::default(), |state| waited(&state, condition))
}

fn waited(state: &State, condition: WaitFor) -> WaitedExit {
    let error = if condition == WaitFor::Removed {
        state.removal_error.clone()
    } else {
        String::new()
    };
    WaitedExit {
        code: exit_code(&state.record),
        error,
    }
}

/// Returns moby's error for an unknown container.
pub fn no_such(name: &str) -> Error {
    Error::not_found(format!("No such container: {name}"))
}

/// Returns moby's error for an operation that needs a running container.
pub fn not_running(container: &Container) -> Error {
    let id = container_id(container.id);
    Error::conflict(format!("container {id} is not running"))
}
