//! Tasks that stay with their node while it is offline: the labels, and the restarts that the node
//! decides on by itself.
//!
//! Invariant: such a restart keeps the task's id, and so its addresses and names. The leader learns of it
//! from the task's next status.

use crate::error::Result;
use crate::labels::{Labels, OFFLINE, OFFLINE_SECRETS, check_value};
use crate::spec::{RestartCondition, RestartPolicy, ServiceSpec};
use crate::task::{TaskState, TaskStatus};
use crate::time::{MILLISECOND, Nanos, Time};
use serde::{Deserialize, Serialize};

/// Beginning of the note in the status of a task that its node has started again.
pub const RESTARTED: &str = "restarted offline";

/// Error of a task that was running when its machine stopped.
pub const LOST: &str = "task: lost when the node was restarted";
/// Shortest pause before a restart: no round trip to a leader slows a failing task down.
const MIN_DELAY: Nanos = 250 * MILLISECOND;
/// Attempts whose times are kept. A policy that allows more within its window is not enforced.
const MAX_ATTEMPTS: usize = 1_000;

/// What happens to a service's tasks on a node that no manager hears from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Offline {
    /// They are replaced on other nodes.
    #[default]
    Replace,
    /// They stay, and the node restarts them.
    Keep,
    /// The same, and the node stores their secrets.
    KeepWithSecrets,
}

impl Offline {
    /// Reads the labels of a service and of its swarm. Jobs are always replaced.
    pub fn of(service: &ServiceSpec, swarm: Option<&Labels>) -> Self {
        let own = &service.annotations.labels;
        let value = own.get(OFFLINE).or_else(|| swarm?.get(OFFLINE));
        match value.is_some_and(|value| value == "keep") && !service.mode.is_job() {
            false => Self::Replace,
            true if own
                .get(OFFLINE_SECRETS)
                .is_some_and(|value| value == "disk") =>
            {
                Self::KeepWithSecrets
            }
            true => Self::Keep,
        }
    }

    pub fn is_replace(&self) -> bool {
        *self == Self::Replace
    }
}

/// Checks the values of both labels.
pub fn check(labels: &Labels) -> Result<()> {
    let mut given = [OFFLINE, OFFLINE_SECRETS]
        .into_iter()
        .filter_map(|name| labels.get_key_value(name));
    given.try_for_each(|(name, value)| check_value(name, value))
}

/// The restarts of one task by its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restarts {
    count: u64,
    /// Restarts after an exit of the task itself, and the times of the last ones if the policy has a window.
    attempts: u64,
    recent: Vec<Time>,
    /// Reason of the last one.
    last: String,
}

/// False for a task that was stopped, or whose machine was.
fn is_attempt(exit: &TaskStatus) -> bool {
    exit.state != TaskState::Shutdown && &*exit.err != LOST
}

impl Restarts {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Pause before the restart after this exit; none if the policy allows no restart.
    pub fn delay(&self, policy: &RestartPolicy, exit: &TaskStatus) -> Option<Nanos> {
        let is_wanted = match policy.condition {
            RestartCondition::None => false,
            RestartCondition::OnFailure => exit.state != TaskState::Complete,
            RestartCondition::Any => true,
        };
        let attempts = match policy.window {
            0 => self.attempts,
            window => (self.recent.iter())
                .filter(|at| exit.at.since(**at) < window)
                .count() as u64,
        };
        let has_attempt = policy.max_attempts == 0 || attempts < policy.max_attempts;
        (is_wanted && (has_attempt || !is_attempt(exit))).then_some(policy.delay.max(MIN_DELAY))
    }

    /// Counts a restart after this exit.
    pub fn add(&mut self, policy: &RestartPolicy, exit: &TaskStatus, now: Time) {
        self.count += 1;
        if is_attempt(exit) {
            self.attempts += 1;
            self.recent.push(now);
        }
        let kept = usize::try_from(policy.max_attempts)
            .map_or(MAX_ATTEMPTS, |most| most.min(MAX_ATTEMPTS));
        self.recent.drain(..self.recent.len().saturating_sub(kept));
        self.last = match (&*exit.err, exit.state) {
            ("", TaskState::Shutdown) => "task: stopped".into(),
            ("", _) => "task: exit (0)".into(),
            (error, _) => error.into(),
        };
    }

    /// Text for the status of the running task; empty without a restart.
    pub fn note(&self) -> String {
        match self.count {
            0 => String::new(),
            1 => format!("{RESTARTED} after {}", self.last),
            count => format!("{RESTARTED} {count} times, last after {}", self.last),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::SECOND;

    fn exit(state: TaskState, second: u64, error: &str) -> TaskStatus {
        TaskStatus {
            err: error.into(),
            ..TaskStatus::new(state, Time(second * SECOND), "")
        }
    }

    #[test]
    fn condition_decides_about_a_restart() {
        use RestartCondition::{Any, None, OnFailure};
        for (condition, restarts) in [
            (Any, [true, true]),
            (OnFailure, [false, true]),
            (None, [false, false]),
        ] {
            let policy = RestartPolicy {
                condition,
                ..RestartPolicy::default()
            };
            let delay = |state| Restarts::default().delay(&policy, &exit(state, 1, ""));
            let delays = [TaskState::Complete, TaskState::Failed].map(delay);
            assert_eq!(
                delays,
                restarts.map(|restarts| restarts.then_some(policy.delay))
            );
        }
    }

    #[test]
    fn attempts_count_within_their_window_and_reboots_never() {
        let mut policy = RestartPolicy {
            max_attempts: 2,
            delay: 0,
            ..RestartPolicy::default()
        };
        let (mut restarts, lost) = (Restarts::default(), exit(TaskState::Failed, 9, LOST));
        for second in [10, 20] {
            let failed = exit(TaskState::Failed, second, "task: non-zero exit (1)");
            restarts.add(&policy, &lost, failed.at);
            assert_eq!(restarts.delay(&policy, &failed), Some(MIN_DELAY));
            restarts.add(&policy, &failed, failed.at);
        }
        assert_eq!(
            restarts.note(),
            "restarted offline 4 times, last after task: non-zero exit (1)"
        );
        let later = |second| exit(TaskState::Failed, second, "");
        assert!(
            restarts.delay(&policy, &later(99)).is_none()
                && restarts.delay(&policy, &lost).is_some()
        );
        policy.window = 30 * SECOND;
        assert_eq!(
            [39, 40].map(|second| restarts.delay(&policy, &later(second)).is_some()),
            [false, true]
        );
    }
}
