//! [Hooks](wsw_api::hooks) of a task: commands after its start and before its stop.
//!
//! Invariants: a task counts as running only after its hooks have succeeded, which may take any time. Those
//! before a stop get one grace period, and cannot prevent the stop. A hook that the node could not start says
//! nothing about the task, so it is tried again. One after the start runs once, also if the daemon restarts.

use super::{Run, changed, waits};
use crate::board::Board;
use crate::step::Event;
use crate::{execs, health};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::exec::Command;
use wsw_api::health::State;
use wsw_api::hooks;
use wsw_api::labels::{POST_START, PRE_STOP};
use wsw_api::{TaskId, TaskState};

/// Characters of a failed hook's output in the status of its task.
const SHOWN_OUTPUT: usize = 200;
/// Pause before another attempt at a hook that the node could not start.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs a command as soon as the node can, and returns its exit code and output. Until then, the status of a
/// starting task says why it waits.
async fn run_one(board: &Arc<Board>, task: TaskId, id: &str, command: &Command) -> (i32, String) {
    if let Some(code) = board.execs.exited(id).await {
        let output = "it was begun before the daemon restarted".to_owned();
        return (code.cast_signed(), output);
    }

    // The board ignores this for a task that has been running.
    let report = |why| board.post(task, waits(TaskState::Starting, why));
    let mut has_waited = false;
    loop {
        let attempt = async {
            let id = execs::create_as(board, id.to_owned(), task, command.clone())?;
            health::run(board, &id, Duration::MAX).await
        };
        match attempt.await {
            Err(error) if error.is_retryable() => {
                if !std::mem::replace(&mut has_waited, true) {
                    report(format!("its hook cannot run yet: {error}"));
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => {
                if has_waited {
                    report(String::new());
                }
                return result.unwrap_or_else(health::not_started);
            }
        }
    }
}

/// Runs the commands one after the other, until one fails. `id_of` names a command by its number.
async fn run(
    board: Arc<Board>,
    task: TaskId,
    commands: Vec<Command>,
    id_of: fn(TaskId, u32) -> String,
) -> Result<(), String> {
    for (number, command) in (1..).zip(commands) {
        let (code, output) = run_one(&board, task, &id_of(task, number), &command).await;
        if code != 0 {
            let last = output.trim_end().lines().last().unwrap_or_default();
            return Err(format!(
                "hook {number} exited with {code}: {last:.SHOWN_OUTPUT$}"
            ));
        }
    }
    Ok(())
}

impl Run {
    /// The leader has checked the label.
    fn commands(&self, label: &str) -> Vec<Command> {
        hooks::parse(&self.driver.template.spec.container.labels, label).unwrap_or_default()
    }

    /// Begins what follows the start of the process: its hooks, then its health check.
    pub(super) fn after_start(&mut self) {
        let commands = self.commands(POST_START);
        if commands.is_empty() || self.facts.state == TaskState::Running {
            return self.start_health_check();
        }
        self.facts.health = State::Starting;
        let (board, task) = (Arc::clone(&self.driver.board), self.driver.task);
        let hooks = async move {
            board.execs.adopted().await;
            run(board, task, commands, execs::once).await
        };
        self.hooks = Some(AbortOnDropHandle::new(tokio::spawn(hooks)));
    }

    pub(super) fn after_hooks(&mut self, result: Result<(), String>) -> Event {
        self.hooks = None;
        match result {
            Ok(()) => {
                self.facts.health = State::Healthy;
                self.start_health_check();
            }
            Err(why) => {
                self.facts.health = State::Unhealthy;
                self.hook_failure = Some(format!("post_start {why}"));
            }
        }
        Event::Recheck
    }

    /// Runs the hooks before a stop. Returns false when the task has to be killed meanwhile.
    pub(super) async fn before_stop(&mut self) -> bool {
        let (task, commands) = (self.driver.task, self.commands(PRE_STOP));
        let anew = |task, _| wsw_api::exec::id(rand::random(), task);
        let hooks = run(Arc::clone(&self.driver.board), task, commands, anew);
        let mut hooks = Box::pin(tokio::time::timeout(self.driver.grace, hooks));
        let result = loop {
            tokio::select! {
                result = &mut hooks => break result,
                () = changed(&mut self.driver.target) => {
                    if self.driver.target.borrow().kill {
                        return false;
                    }
                }
            }
        };
        if let Err(why) = result.unwrap_or_else(|_| Err("they outlast the grace period".into())) {
            tracing::warn!(%task, why, "the hooks before the stop of a task have failed");
        }
        true
    }
}
