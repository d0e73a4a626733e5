//! Health checks of this node's tasks: schedules probes, runs them and publishes the results.
//!
//! Owns: one [`HealthChecker`] per running task with a check. `wsw_api::health`
//! decides what a result means.
//! Invariants: one probe per task at a time. A probe that exceeds its timeout is killed, and its
//! exit is awaited, so that probes do not accumulate. A paused task is not probed; a restarted task
//! starts again with an empty result. A probe that the node could not run says nothing about the task, so it
//! has no result.
//! Never: stops a task (its driver does).

use crate::board::Board;
use crate::{clock, execs};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::event::What;
use wsw_api::exec::Command;
use wsw_api::health::{Check, MAX_OUTPUT, Probe, State};
use wsw_api::{Error, TaskId};
use wsw_runtime::RunState;

/// Exit code that stands for a probe that could not run or timed out.
const NO_CODE: i32 = -1;

/// Probes one task until it is dropped.
pub struct HealthChecker {
    states: watch::Receiver<State>,
    _probes: AbortOnDropHandle<()>,
}

impl HealthChecker {
    /// Starts probing a task. Results from a previous daemon process are not kept.
    pub fn start(board: &Arc<Board>, task: TaskId, check: Check) -> Self {
        board.health_results.reset(task);
        let (send, states) = watch::channel(State::Starting);
        let board = Arc::clone(board);
        let probes = tokio::spawn(async move { run_probes(&board, task, &check, &send).await });
        Self {
            states,
            _probes: AbortOnDropHandle::new(probes),
        }
    }

    /// Waits for the next change of the task's health.
    pub async fn next_state(&mut self) -> State {
        if self.states.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        *self.states.borrow_and_update()
    }
}

async fn run_probes(
    board: &Arc<Board>,
    task: TaskId,
    check: &Check,
    states: &watch::Sender<State>,
) {
    let (_none, constant) = watch::channel(RunState::default());
    let mut run_state = board
        .controllers
        .of(task)
        .ok()
        .and_then(|controller| Some(controller.interactive().ok()??.run_state()))
        .unwrap_or(constant);
    let (mut started, mut restarts) = (clock::now(), run_state.borrow().restarts);
    let mut is_unknown = false;
    loop {
        let Ok(now) = run_state
            .wait_for(|state| !state.paused)
            .await
            .map(|state| *state)
        else {
            return;
        };
        if now.restarts != restarts {
            (started, restarts) = (clock::now(), now.restarts);
            board.health_results.reset(task);
        }
        let pause =
            board
                .health_results
                .of(task)
                .unwrap_or_default()
                .pause(check, started, clock::now());
        if tokio::time::timeout(Duration::from_nanos(pause), run_state.changed())
            .await
            .is_ok()
        {
            continue;
        }
        let start = clock::now();
        let probed = probe(board, task, check).await;
        if run_state.has_changed().unwrap_or_default() {
            // The task was paused or restarted during the probe: discard the result.
            continue;
        }
        let (code, output) = match probed {
            Err(error) if error.is_retryable() => {
                let trouble = format!("its health is unknown: {error}");
                board.set_trouble(task, Some(&trouble));
                is_unknown = true;
                continue;
            }
            probed => probed.unwrap_or_else(not_started),
        };
        if std::mem::take(&mut is_unknown) {
            board.set_trouble(task, None);
        }

        let result = Probe {
            start,
            end: clock::now(),
            code,
            output,
        };
        let changed = board.health_results.record(task, check, started, result);
        if let Some(state) = changed {
            board.emit(task, What::Health(state.as_str()));
            states.send_replace(state);
        }
    }
}

/// Runs the check once and returns its exit code and output.
async fn probe(board: &Arc<Board>, task: TaskId, check: &Check) -> Result<(i32, String), Error> {
    if let Ok(controller) = board.controllers.of(task)
        && let Some(result) = controller.probe().await
    {
        return Ok(result.map_or_else(|output| (1, output), |output| (0, output)));
    }
    let command = Command {
        args: check.args.clone(),
        stdout: true,
        stderr: true,
        ..Command::default()
    };
    let id = execs::create(board, task, command)?;
    run(board, &id, Duration::from_nanos(check.timeout)).await
}

/// Exit code and output that stand for a command that could not be started.
pub fn not_started(error: Error) -> (i32, String) {
    (NO_CODE, error.message)
}

/// Runs a command that has been created, and returns its exit code and output.
pub async fn run(board: &Arc<Board>, id: &str, timeout: Duration) -> Result<(i32, String), Error> {
    // The timeout begins after the start, which depends on the node and not on the task.
    let mut streams = execs::start(board, id, None).await?;
    let (mut output, mut cut) = (Vec::new(), false);
    let mut deadline = std::pin::pin!(tokio::time::sleep(timeout));
    let mut late = false;
    loop {
        tokio::select! {
            piece = streams.output.recv() => {
                let Some((_, bytes)) = piece else { break };
                let room = MAX_OUTPUT - output.len();
                cut |= bytes.len() > room;
                output.extend_from_slice(bytes.get(..bytes.len().min(room)).unwrap_or_default());
            }
            () = &mut deadline, if !late => {
                late = true;
                execs::kill(board, id).await;
            }
        }
    }
    let mut text = String::from_utf8_lossy(&output).into_owned();
    if cut {
        text.push_str("...");
    }
    let code = board.execs.status(id).ok().and_then(|status| status.code);
    // A slow shim may report a success only after the timeout.
    if late && code != Some(0) {
        let words = format!("Health check exceeded timeout ({timeout:?})");
        return Ok((
            NO_CODE,
            if text.is_empty() {
                words
            } else {
                format!("{words}: {text}")
            },
        ));
    }
    let code = code.and_then(|code| i32::try_from(code).ok());
    Ok((code.unwrap_or(NO_CODE), text))
}
