//! `/containers/{id}/attach` and `…/attach/ws`: connect a client to the output and input of a
//! container. Also `POST /containers/{id}/resize`.
//!
//! Owns: the requests, and the output from a log where there is nothing else (a Wasm task;
//! `logs=1`).
//! Invariants: at most [`MAX_ATTACHED`] clients are attached. The connection closes when the client
//! closes it or the container's exit is recorded.
//! A client of a standalone container that does not run gets the
//! output of its next run from the first byte. Input for a container without an open input is read
//! and discarded, as in Docker.

use super::containers::find;
use super::control::local_task;
use super::hijack;
use super::stdio::{self, End, Output, Stdio};
use super::{logs, websocket};
use crate::backend::RawStream;
use crate::backend::{Backend, WaitCondition};
use crate::call::{self, Call};
use crate::convert::task::container_id;
use crate::error::{Answer, ApiError};
use crate::stdcopy::{self, Channel, Layout};
use bytes::Bytes;
use futures_util::future::{self, BoxFuture};
use futures_util::{FutureExt, StreamExt, stream};
use http::header;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use wsw_api::exec::Escape;
use wsw_api::log::Query;
use wsw_api::log_stream::LogSelector;
use wsw_api::standalone::state::ContainerState;
use wsw_api::{Error, LocalTask, TaskId};

/// Maximum number of attached clients; each holds a connection and a log reader.
const MAX_ATTACHED: usize = 256;
static PERMITS: Semaphore = Semaphore::const_new(MAX_ATTACHED);
/// Longest wait for an exit after the end of the output, which also ends for a client that was
/// dropped because it did not read.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Streams of a container for one client.
struct Attachment {
    backend: Arc<dyn Backend>,
    id: TaskId,
    stdio: Stdio,
    input: Option<mpsc::Sender<Bytes>>,
    output: Output,
    _permit: SemaphorePermit<'static>,
}

impl Attachment {
    async fn serve(self, client: RawStream) {
        if self.stdio.run(client, self.input, self.output).await == End::Detached {
            self.backend.detached(self.id);
        }
    }
}

/// `POST /containers/{id}/attach`.
pub async fn attach(mut call: Call) -> Answer {
    let wanted = ["stdin", "stdout", "stderr"].map(|name| call.query.flag(name));
    let attachment = open(&call, wanted).await?;
    let kind = logs::content_type(&call, !attachment.stdio.framed);
    hijack::take(&mut call, kind, |client| attachment.serve(client))
}

/// `GET /containers/{id}/attach/ws`.
pub async fn over_websocket(mut call: Call) -> Answer {
    find(&call).await?;
    let accept = websocket::accept(&call)?;
    // Clients before 1.42 get all streams.
    let has = |name| call.query.flag(name) || !call.version.has(42);
    let wanted = ["stdin", "stdout", "stderr"].map(has);
    let mut attachment = open(&call, wanted).await?;
    attachment.stdio.framed = false;
    websocket::take(&mut call, &accept, |client| attachment.serve(client))
}

async fn open(call: &Call, [stdin, stdout, stderr]: [bool; 3]) -> Result<Attachment, ApiError> {
    let keys = super::exec::keys(call.query.get("detachKeys"))?;
    let id = find(call).await?;
    let task = local_task(call, id)?;
    check_state(&task)?;
    let permit = PERMITS.try_acquire().map_err(|_| {
        Error::unavailable(format!(
            "{MAX_ATTACHED} clients are attached; end one and try again"
        ))
    })?;
    let tty = logs::is_terminal(call, id);
    let (follows, has_past) = (call.query.flag("stream"), call.query.flag("logs"));
    let query = Query {
        follow: follows,
        stdout,
        stderr,
        tail: (!has_past).then_some(0),
        since: None,
        until: None,
    };
    let exit = recorded_exit(call, &task);
    // Where the log is enough, it joins past and future output without a gap.
    let streams = if follows && (!has_past || stdin || task.started.is_none()) {
        // Without an upgraded connection a client cannot send input.
        let sends_input = stdin && call.headers.contains_key(header::UPGRADE);
        call.backend.attach(id, sends_input).await?
    } else {
        None
    };
    let (input, output) = match streams {
        Some(streams) => {
            let end = stream::once(exit).filter_map(|()| future::ready(None));
            let mut output = stdio::output(streams.output).chain(end).boxed();
            if has_past && task.started.is_some() {
                let past = Query {
                    follow: false,
                    until: Some(call.backend.now()),
                    ..query
                };
                output = log(call, id, past).await?.chain(output).boxed();
            }
            (streams.input, output)
        }
        None if follows && call.query.flag("stdin") => {
            return Err(ApiError::missing(
                "attach with standard input",
                "this Wasm task has none; attach with --no-stdin",
            ));
        }
        None => (None, log(call, id, query).await?),
    };
    let stdio = Stdio {
        framed: !tty,
        stdout,
        stderr,
        escape: (tty && stdin).then(|| Escape::new(&keys)),
        ends_with_input: input.is_some() && !passes_end_of_input(&task),
    };
    Ok(Attachment {
        backend: call.backend.clone(),
        id,
        stdio,
        input,
        output,
        _permit: permit,
    })
}

/// Returns a future for the end of the output. It completes once `inspect` shows the exit.
fn recorded_exit(call: &Call, task: &LocalTask) -> BoxFuture<'static, ()> {
    let (backend, id, may_restart) = (call.backend.clone(), task.id, task.standalone.is_some());
    let mut next = future::maybe_done(Box::pin(async move {
        if may_restart {
            let _ = backend.container_wait(id, "next-exit").await;
        } else {
            future::pending::<()>().await;
        }
    }));
    // The first poll registers the wait: the container may run again by the time of the second.
    let _ = (&mut next).now_or_never();
    let backend = call.backend.clone();
    Box::pin(async move {
        // A start that fails has no exit.
        let stopped = backend.task_wait(id, WaitCondition::NotRunning);
        let _ = tokio::time::timeout(EXIT_TIMEOUT, future::select(next, stopped)).await;
    })
}

/// Refuses a container that a client cannot attach to.
fn check_state(task: &LocalTask) -> Result<(), ApiError> {
    let id = container_id(task.id);
    let state = ContainerState::of_task(task);
    let text = match state {
        None if !task.is_running() && !task.awaits_client() => {
            format!("container {id} is not running")
        }
        Some(ContainerState::Paused) => {
            format!("container {id} is paused, unpause the container before attach")
        }
        Some(ContainerState::Restarting) => {
            format!("container {id} is restarting, wait until the container is running")
        }
        _ => return Ok(()),
    };
    Err(Error::conflict(text).into())
}

/// Returns true when the end of a client's input is also the end of the container's. The client then
/// still receives the output.
fn passes_end_of_input(task: &LocalTask) -> bool {
    let container = task.template.as_ref().map(|it| &it.spec.container);
    match &task.standalone {
        Some(own) => own.settings.ends_input(),
        None => container.is_some_and(|it| it.is_one_off() && !it.tty),
    }
}

/// Returns the task's output from its log.
async fn log(call: &Call, id: TaskId, query: Query) -> Result<Output, ApiError> {
    const RAW: Layout = Layout {
        framed: false,
        timestamps: false,
    };
    let lines = call.backend.logs(LogSelector::Task(id), query).await?;
    let chunks = lines.map(|line| match line {
        Ok(line) => (line.stream.into(), line.text.into()),
        Err(warning) => (
            Channel::SystemError,
            stdcopy::warning(&warning.message, RAW),
        ),
    });
    Ok(chunks.boxed())
}

/// `POST /containers/{id}/resize`.
pub async fn resize(call: Call) -> Answer {
    let size = super::exec::window(&call)?;
    let id = find(&call).await?;
    if !local_task(&call, id)?.is_running() {
        return Err(
            Error::conflict(format!("container {} is not running", container_id(id))).into(),
        );
    }
    call.backend.resize(id, size).await?;
    call::empty()
}
