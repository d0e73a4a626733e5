//! Decision table: the next action for one task (SwarmKit's `agent/exec/controller.go`, `Do`).
//!
//! ```text
//! assigned → accepted → preparing → ready → starting → running ─┬→ complete   exit code 0
//!     │          │          │         │         │         │     ├→ failed     another exit code, or an error from starting on
//!     └──────────┴────┬─────┴─────────┘         │         │     └→ shutdown   stopped on request
//!                     ├→ rejected  an error before starting        (SIGTERM, grace period, SIGKILL)
//!                     └→ shutdown  stopped on request before it was started
//! ```
//! Invariants: states only move forward; an exited task stays exited; SIGTERM is sent once, followed
//! by SIGKILL. A task with a health check stays `starting` until it is healthy, and gets
//! connections only while it is `running`.
//! Never: calls an executor, reads a clock. [`crate::driver`] executes the actions.

use wsw_api::health::State;
use wsw_api::{DesiredState, TaskState};

/// Desired state of a task, set by the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target {
    pub desired: DesiredState,
    /// The node leaves the swarm: stop without a grace period.
    pub kill: bool,
    /// The node runs the task on its own, so it does not wait for a leader's first assignment.
    pub is_kept: bool,
    /// The exit status is committed and stored, or the task was removed: the bundle may be removed.
    pub may_release: bool,
    /// A task that it joins has exited or is to stop.
    pub has_lost_partner: bool,
}

/// Progress of stopping a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    No,
    /// SIGTERM was sent and the grace period runs.
    Requested,
    /// SIGKILL was sent.
    Killed,
}

/// Input of a decision: the task's current situation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Facts {
    pub state: TaskState,
    pub desired: DesiredState,
    /// The node leaves the swarm: no grace period.
    pub kill: bool,
    pub stop: Stop,
    /// Result of the health check; healthy for a task without one.
    pub health: State,
    /// The process was started, even if the task is not healthy yet.
    pub started: bool,
}

impl Facts {
    /// Returns true when the task should stop because of its desired state.
    pub fn stopping(&self) -> bool {
        self.kill || !self.desired.wants_run()
    }

    /// Returns true when the task should stop for any reason.
    fn ending(&self) -> bool {
        self.stopping() || self.health == State::Unhealthy
    }
}

/// Event since the last decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// No event, or a new desired state or health: decide again.
    Recheck,
    Prepared,
    Started,
    /// The process exited: `failed` unless with exit code 0, `ran` unless it could not be executed
    /// at all.
    Exited {
        failed: bool,
        ran: bool,
    },
    /// A call of the executor failed; `again` when a retry may succeed.
    Error {
        again: bool,
    },
    /// The grace period is over, or SIGKILL had no effect in time.
    Overdue,
}

/// Next action of the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Wait for a new desired state or, while the process runs, for its exit.
    Wait,
    /// Post this state with this message, then decide again.
    Enter(TaskState, &'static str),
    Prepare,
    Start,
    /// Send SIGTERM and start the grace period.
    Shutdown,
    /// Send SIGKILL.
    Terminate,
    /// Repeat the same call after a pause.
    Retry,
    /// Post this final state with this message.
    End(TaskState, &'static str),
}

/// Returns the next action.
pub fn step(facts: &Facts, event: Event) -> Action {
    if !facts.state.is_live() {
        return Action::Wait;
    }
    match event {
        Event::Recheck if facts.state == TaskState::Running || facts.started => {
            recheck_running(facts)
        }
        Event::Recheck => recheck_before_running(facts),
        Event::Prepared => Action::Enter(TaskState::Ready, "prepared"),
        // As in SwarmKit, a task with a health check stays in `starting` until it is healthy.
        Event::Started if facts.health != State::Healthy => recheck_running(facts),
        Event::Started => Action::Enter(TaskState::Running, "started"),
        Event::Exited { .. } if facts.stopping() => Action::End(TaskState::Shutdown, "shutdown"),
        Event::Exited { failed: false, .. } => Action::End(TaskState::Complete, "finished"),
        Event::Exited {
            failed: true,
            ran: true,
        } if facts.state == TaskState::Running => Action::End(TaskState::Failed, "started"),
        Event::Exited {
            failed: true,
            ran: true,
        } => Action::End(TaskState::Failed, "starting"),
        Event::Exited {
            failed: true,
            ran: false,
        } => Action::End(TaskState::Failed, "starting"),
        Event::Error { again } => error(facts, again),
        Event::Overdue if facts.ending() && facts.stop > Stop::No => Action::Terminate,
        Event::Overdue => Action::Wait,
    }
}

fn recheck_before_running(facts: &Facts) -> Action {
    if facts.stopping() {
        return Action::End(TaskState::Shutdown, "shutdown");
    }
    match facts.state {
        TaskState::New | TaskState::Pending | TaskState::Assigned => {
            Action::Enter(TaskState::Accepted, "accepted")
        }
        TaskState::Accepted => Action::Enter(TaskState::Preparing, "preparing"),
        TaskState::Preparing => Action::Prepare,
        TaskState::Ready if facts.desired > DesiredState::Ready => {
            Action::Enter(TaskState::Starting, "starting")
        }
        TaskState::Starting => Action::Start,
        _ => Action::Wait,
    }
}

fn recheck_running(facts: &Facts) -> Action {
    match facts.stop {
        _ if facts.state < TaskState::Running
            && facts.health == State::Healthy
            && !facts.stopping() =>
        {
            Action::Enter(TaskState::Running, "started")
        }
        _ if !facts.ending() => Action::Wait,
        Stop::No | Stop::Requested if facts.kill => Action::Terminate,
        Stop::No => Action::Shutdown,
        Stop::Requested | Stop::Killed => Action::Wait,
    }
}

fn error(facts: &Facts, again: bool) -> Action {
    match facts.state {
        // The task never ran, so the failed preparation does not matter.
        state if state < TaskState::Running && !facts.started && facts.stopping() => {
            Action::End(TaskState::Shutdown, "shutdown")
        }
        _ if again => Action::Retry,
        TaskState::Running => Action::End(TaskState::Failed, "started"),
        TaskState::Starting => Action::End(TaskState::Failed, "starting"),
        _ => Action::End(TaskState::Rejected, "preparing"),
    }
}

#[cfg(test)]
mod tests;
