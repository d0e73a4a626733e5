//! Exit of a task: its signals, its final status, and the removal of its bundle.
//!
//! Invariants: the grace period includes the time in which the task's open connections close. The
//! bundle is removed only after the exit status was stored on disk, or when the task was removed.

use super::{Run, changed};
use crate::clock;
use crate::step::{Event, Stop};
use crate::writers::Access;
use std::time::Duration;
use tokio::time::Instant;
use wsw_api::event::What;
use wsw_api::health::State;
use wsw_api::task::{OUT_OF_MEMORY, UNHEALTHY};
use wsw_api::{DesiredState, TaskState, TaskStatus};
use wsw_runtime::{Error, Exit};

/// Signal sent after the grace period.
const SIGKILL: u32 = 9;
const FOLLOWED: &str = "stopped with the task that it has joined";

impl Run {
    pub(super) async fn stop(&mut self, how: Stop, limit: Duration) -> Event {
        let is_unhealthy = self.facts.health == State::Unhealthy;
        // A Wasm server that is asked to stop would wait for its requests, which may hang.
        let is_killed = is_unhealthy && !self.driver.controller.handles_signals();
        let how = if is_killed { Stop::Killed } else { how };
        self.facts.stop = how;
        self.driver.access.iter().for_each(Access::mark_stopping);
        let begun = Instant::now();
        // An unhealthy task is not trusted to answer.
        let drains = how == Stop::Requested && !is_unhealthy;
        if drains && !self.drain(limit).await {
            return Event::Recheck;
        }
        let limit = limit.saturating_sub(begun.elapsed());
        if drains && !self.before_stop().await {
            return Event::Recheck;
        }
        let was_paused = self.driver.board.controllers.is_paused(self.driver.task);
        let permit = self.driver.limits.stops.acquire().await;
        let result = if how == Stop::Requested {
            self.driver.controller.shutdown().await
        } else {
            self.driver.controller.terminate().await
        };
        drop(permit);
        let signal = if how == Stop::Requested {
            self.driver.controller.stop_signal()
        } else {
            SIGKILL
        };
        self.driver
            .board
            .emit(self.driver.task, What::Signalled(signal));
        if was_paused {
            self.driver.board.emit(self.driver.task, What::Unpaused);
        }
        if let Err(error) = result {
            // The exit or, after the grace period, SIGKILL follows. Until then the status says why it still runs.
            tracing::debug!(task = %self.driver.task, %error, "cannot deliver signal");
            let subject = if is_unhealthy { UNHEALTHY } else { "it" };
            let trouble = format!("{subject} cannot be stopped: {error}");
            self.driver
                .board
                .set_trouble(self.driver.task, Some(&trouble));
        }
        self.deadline = Some(Instant::now() + limit);
        Event::Recheck
    }

    /// Lets the task's open connections close. Returns false when the task has to be killed meanwhile.
    async fn drain(&mut self, grace: Duration) -> bool {
        let mut drained = self.driver.controller.drain(grace);
        loop {
            tokio::select! {
                () = &mut drained => return true,
                () = changed(&mut self.driver.target) => {
                    if self.driver.target.borrow().kill {
                        return false;
                    }
                }
            }
        }
    }

    pub(super) async fn end(&mut self, state: TaskState, message: &str) {
        // Wait for a signal in progress: its event precedes that of the exit it causes.
        let _quiet = self.driver.board.controllers.quiet(self.driver.task).await;
        if self
            .exit
            .as_ref()
            .and_then(|exit| exit.reason.as_deref())
            .is_some_and(|reason| reason.starts_with(OUT_OF_MEMORY))
        {
            self.driver.board.emit(self.driver.task, What::OutOfMemory);
        }
        // After an error of the runtime the process may live until its bundle is removed.
        if self.exit.is_some() || !self.facts.started {
            self.driver.access = None;
        }
        self.driver.access.iter().for_each(Access::mark_stopping);
        self.facts.state = state;
        let at = clock::now();
        let has_followed =
            state == TaskState::Shutdown && self.driver.target.borrow().has_lost_partner;
        let message = if has_followed { FOLLOWED } else { message };
        let mut status = TaskStatus::new(state, at, message);
        if let Some(exit) = &self.exit {
            status.exit_code = Some(exit.code);
            // A process that exited while the daemon was not running keeps its own exit time.
            status.at = if exit.at.0 > 0 { exit.at.min(at) } else { at };
        } else if let Some(Error::NotStarted { code, .. }) = &self.error {
            status.exit_code = Some(*code);
        }
        status.err = self.reason(state).into();
        self.driver.board.post(self.driver.task, status);
    }

    fn reason(&self, state: TaskState) -> String {
        match (&self.exit, &self.error) {
            (Some(exit), _) => exit_text(exit, state),
            (None, Some(error)) if state != TaskState::Shutdown => error.to_string(),
            _ => String::new(),
        }
    }

    pub(super) async fn clean_up(&mut self) {
        (self.waiting, self.health_checker, self.hooks) = (None, None, None);
        if let Some(preparing) = self.preparing.take() {
            // The result does not matter: everything is removed below.
            let _ = preparing.await;
        }
        // Without an agent the bundle stays for the next daemon process.
        let target = self
            .driver
            .target
            .wait_for(|target| target.may_release || target.kill)
            .await
            .map(|target| *target);
        if let Ok(target) = target {
            let stays =
                self.exit.is_some() && !target.kill && target.desired != DesiredState::Remove;
            self.driver
                .limits
                .release(self.driver.task, &*self.driver.controller, stays)
                .await;
        }
    }
}

/// Returns SwarmKit's error text for an exit, with the limit or trap that caused it.
fn exit_text(exit: &Exit, state: TaskState) -> String {
    let text = match (state, exit.code, exit.ran) {
        // It was stopped for its health.
        (TaskState::Failed, 0, true) if exit.reason.is_some() => String::new(),
        (TaskState::Failed, _, true) => format!("task: non-zero exit ({})", exit.code),
        (TaskState::Failed, _, false) => String::new(),
        _ => return String::new(),
    };
    match exit.reason.as_deref() {
        Some(reason) if text.is_empty() => reason.to_owned(),
        Some(reason) => format!("{text}: {reason}"),
        None if text.is_empty() => format!("task: non-zero exit ({})", exit.code),
        None => text,
    }
}
