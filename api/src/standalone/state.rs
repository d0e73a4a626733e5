//! States of a container as Docker names them, and the conditions of `wait`.
//!
//! Owns: how a state follows from a container's record and its current activity, and how a
//! [`TaskStatus`] carries it. Pure.

use super::Standalone;
use crate::error::{Error, Result};
use crate::task::{TaskState, TaskStatus};
use crate::time::Time;

/// State of a container in Docker's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContainerState {
    Created,
    Running,
    Paused,
    /// It has exited and starts again after a pause.
    Restarting,
    Removing,
    Exited,
    /// Its removal failed; it can only be removed again.
    Dead,
}

/// Current activity of a container on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// It does not run; its record says why.
    None,
    /// A start is in progress.
    Starting,
    Running,
    /// It has exited and starts again after a pause.
    Restarting,
    Removing,
    /// It was removed.
    Removed,
    /// A removal failed.
    Dead,
}

const ALL: [ContainerState; 7] = [
    ContainerState::Created,
    ContainerState::Running,
    ContainerState::Paused,
    ContainerState::Restarting,
    ContainerState::Removing,
    ContainerState::Exited,
    ContainerState::Dead,
];

impl ContainerState {
    /// Derives the state from a record and the container's activity. A start that fails leaves the
    /// state as it was.
    pub fn of(record: &Standalone, activity: Activity) -> Self {
        let has_run = record
            .last_run
            .as_ref()
            .is_some_and(|run| run.started.is_some());
        match activity {
            Activity::None | Activity::Starting if has_run => Self::Exited,
            Activity::None | Activity::Starting => Self::Created,
            Activity::Running => Self::Running,
            Activity::Restarting => Self::Restarting,
            Activity::Removing | Activity::Removed => Self::Removing,
            Activity::Dead => Self::Dead,
        }
    }

    /// Reverses [`Self::status`].
    pub(crate) fn of_status(status: &TaskStatus) -> Option<Self> {
        ALL.into_iter()
            .find(|state| state.as_str() == &*status.message)
    }

    /// Describes the container like a task: the message is the state's name. As in Docker, a
    /// container that waits for its restart counts as running.
    pub fn status(self, record: &Standalone, at: Time, pid: Option<u32>) -> TaskStatus {
        let last = record.last_run.as_ref();
        let exit_code = last.map(|run| run.exit_code);
        let state = match self {
            Self::Created => TaskState::Ready,
            Self::Running | Self::Paused => TaskState::Running,
            Self::Restarting => TaskState::Starting,
            Self::Dead => TaskState::Orphaned,
            Self::Removing | Self::Exited if exit_code.unwrap_or_default() == 0 => {
                TaskState::Complete
            }
            Self::Removing | Self::Exited => TaskState::Failed,
        };
        let is_up = state == TaskState::Running;
        TaskStatus {
            pid: pid.filter(|_| is_up),
            exit_code: exit_code.filter(|_| !is_up),
            err: last.map_or("", |run| &run.error).into(),
            ..TaskStatus::new(state, at, self.as_str())
        }
    }

    /// Docker's name of the state.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Removing => "removing",
            Self::Exited => "exited",
            Self::Dead => "dead",
        }
    }
}

/// Condition of `POST /containers/{id}/wait`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitFor {
    /// It does not run; at once for one that was never started.
    NotRunning,
    /// Its next exit, also that of a run that has not begun.
    NextExit,
    Removed,
}

impl WaitFor {
    /// Parses the parameter `condition`.
    pub fn parse(text: &str) -> Result<Self> {
        match text {
            "" | "not-running" => Ok(Self::NotRunning),
            "next-exit" => Ok(Self::NextExit),
            "removed" => Ok(Self::Removed),
            other => Err(Error::invalid(format!("invalid condition: {other:?}"))),
        }
    }

    /// Returns true when the condition holds. `has_exited`: a run has exited since the request.
    pub fn holds(self, activity: Activity, has_exited: bool) -> bool {
        let is_removed = activity == Activity::Removed;
        let is_up = matches!(activity, Activity::Running | Activity::Restarting);
        match self {
            Self::NotRunning => has_exited || !is_up,
            Self::NextExit => has_exited || is_removed,
            Self::Removed => is_removed || activity == Activity::Dead,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::container;
    use super::*;
    use crate::local_task::LocalTask;
    use crate::standalone::LastRun;
    use crate::standalone::service_of;
    use std::sync::Arc;

    fn exited(exit_code: u32) -> Standalone {
        Standalone {
            last_run: Some(LastRun {
                started: Some(Time(1)),
                finished: Some(Time(2)),
                exit_code,
                error: String::new(),
            }),
            ..container("web")
        }
    }

    fn shown(record: Standalone, activity: Activity, paused: bool) -> LocalTask {
        let state = ContainerState::of(&record, activity);
        LocalTask {
            id: record.id,
            service: service_of(record.id),
            slot: 0,
            template: None,
            status: state.status(&record, Time(3), Some(7)),
            created: record.created,
            started: record.last_run.as_ref().and_then(|run| run.started),
            finished: record.last_run.as_ref().and_then(|run| run.finished),
            health: None,
            paused,
            standalone: Some(Arc::new(record)),
        }
    }

    #[test]
    fn states_follow_from_record_and_activity() {
        let cases = [
            (container("a"), Activity::None, false, "created"),
            (container("a"), Activity::Starting, false, "created"),
            (exited(0), Activity::Starting, false, "exited"),
            (exited(3), Activity::None, false, "exited"),
            (exited(0), Activity::Running, false, "running"),
            (exited(0), Activity::Running, true, "paused"),
            (exited(1), Activity::Restarting, false, "restarting"),
            (exited(1), Activity::Removing, false, "removing"),
            (exited(1), Activity::Dead, false, "dead"),
        ];
        for (record, activity, paused, name) in cases {
            let task = shown(record, activity, paused);
            let state = ContainerState::of_task(&task).unwrap();
            assert_eq!(state.as_str(), name);
        }
    }

    #[test]
    fn restarting_containers_count_as_running() {
        assert!(shown(exited(1), Activity::Restarting, false).is_running());
        assert!(!shown(exited(1), Activity::None, false).is_running());
        assert!(!shown(container("a"), Activity::Starting, false).is_running());
    }

    #[test]
    fn ended_containers_show_their_exit_code() {
        let task = shown(exited(3), Activity::None, false);
        assert_eq!((task.status.exit_code, task.status.pid), (Some(3), None));
        let running = shown(exited(3), Activity::Running, false).status;
        assert_eq!((running.exit_code, running.pid), (None, Some(7)));
    }

    #[test]
    fn wait_conditions_follow_docker() {
        let holds =
            |text, activity, has_exited| WaitFor::parse(text).unwrap().holds(activity, has_exited);
        assert!(holds("", Activity::None, false));
        assert!(!holds("not-running", Activity::Running, false));
        assert!(holds("not-running", Activity::Restarting, true));
        assert!(!holds("next-exit", Activity::None, false));
        assert!(holds("next-exit", Activity::None, true));
        assert!(!holds("removed", Activity::None, true));
        assert!(holds("removed", Activity::Removed, false));
        let error = WaitFor::parse("gone").unwrap_err();
        assert_eq!(error.message, "invalid condition: \"gone\"");
    }
}
