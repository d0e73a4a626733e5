//! Runs a command: one instance of a component's `wasi:cli/run` or of a module's `_start`.
//!
//! Owns: the exit code and the reason for each way in which a guest can exit.
//! Invariant: WASI has no signals, so on a request to stop the guest's future is dropped at its
//! next yield. A command with open connections on a published port may first finish them.

use crate::{
    guest::{ComponentGuest, MAX_RESOURCES, ModuleGuest, component_store},
    limits::MemoryLimitReached,
    linker::LinkedProgram,
    metered::{Metered, interrupt_by_epochs},
    modules::Program,
    stdio::Sink,
    task::{KILLED, NOT_STARTED, Stop, TRAPPED, Task},
};
use futures_util::FutureExt;
use std::{panic::AssertUnwindSafe, pin::Pin, sync::Arc};
use wasmtime::{
    Store, Trap, WasmBacktrace,
    component::{Accessor, ResourceTableError},
};
use wasmtime_wasi::I32Exit;
use wsw_api::shim::ExitReport;

/// Exit code when a component's `run` returns an error; wasi:cli knows only ok and err.
const RUN_FAILED: u32 = 1;
/// Longest reason, which is sent in the task's status.
const MAX_REASON: usize = 512;
const MAX_BACKTRACE_LINES: usize = 40;

/// Running guest, to be polled. Boxed to stay small, because thousands may sleep.
type Guest = Pin<Box<dyn Future<Output = ExitReport> + Send>>;

/// Runs the task until it exits and records its exit.
pub async fn run(task: Arc<Task>, program: Arc<Program>) {
    let report = match guest(&task, &program) {
        Err(report) => report,
        Ok(guest) => tokio::select! {
            biased;
            stop = stop_requested(&task) => stopped(stop),
            result = AssertUnwindSafe(guest).catch_unwind() => result.unwrap_or_else(|_| {
                ExitReport { code: TRAPPED, reason: Some("internal error of the shim while the guest ran".to_owned()), ran: true }
            }),
        },
    };
    drop(program);
    Box::pin(task.finish(with_reason(report, &task))).await;
}

/// Adds a reason to an exit code that has none: a limit that the guest reached may be the cause.
fn with_reason(mut report: ExitReport, task: &Task) -> ExitReport {
    if report.code != 0 && report.reason.is_none() {
        report.reason = task.quota.hit().map(|full| full.to_string());
    }
    report
}

/// Completes when the guest has to be interrupted: at once, or for a server when its connections
/// have closed or the grace period is over.
async fn stop_requested(task: &Task) -> Stop {
    let stop = task.stopped().await;
    task.net.drain();
    match stop {
        Stop::Kill => Stop::Kill,
        Stop::Signal(_) => tokio::select! {
            biased;
            () = task.net.idle() => stop,
            () = task.killed() => Stop::Kill,
        },
    }
}

fn stopped(stop: Stop) -> ExitReport {
    ExitReport {
        code: stop.code(),
        reason: None,
        ran: true,
    }
}

/// Creates the guest's store and the future that instantiates and runs it. The instantiation is
/// boxed, because its state is larger than that of the running guest.
fn guest(task: &Arc<Task>, program: &Program) -> Result<Guest, ExitReport> {
    let (ticker, cpu) = (program.engines().ticker().clone(), task.cpu.clone());
    let sink = task.sink.clone();
    let report = move |result| report(&sink, result);
    match program
        .on_demand()
        .map_err(|error| not_started(&error.to_string()))?
    {
        LinkedProgram::Module(pre) => {
            let pre = pre.clone();
            let mut store = Store::new(pre.module().engine(), ModuleGuest::new(task));
            store.limiter(|guest| &mut guest.limiter);
            interrupt_by_epochs(&mut store);
            let run = async move {
                let instance = Box::pin(pre.instantiate_async(&mut store))
                    .await
                    .map_err(GuestFailure::Instantiate)?;
                let start = instance
                    .get_typed_func::<(), ()>(&mut store, "_start")
                    .map_err(GuestFailure::Instantiate)?;
                start
                    .call_async(&mut store, ())
                    .await
                    .map_err(GuestFailure::Run)
            };
            Ok(Box::pin(
                Metered::new(run, ticker, cpu).map(move |result| report(result.map(|()| 0))),
            ))
        }
        LinkedProgram::Command(pre) => {
            let pre = pre.clone();
            let mut store = component_store(pre.engine(), task, 0, None);
            let run = async move {
                let command = Box::pin(pre.instantiate_async(&mut store))
                    .await
                    .map_err(GuestFailure::Instantiate)?;
                command
                    .wasi_cli_run()
                    .call_run(&mut store)
                    .await
                    .map_err(GuestFailure::Run)
            };
            Ok(Box::pin(
                Metered::new(run, ticker, cpu).map(move |result| report(result.map(code))),
            ))
        }
        LinkedProgram::AsyncCommand(pre) => {
            let pre = pre.clone();
            let mut store = component_store(pre.engine(), task, 0, None);
            let run = async move {
                let command = Box::pin(pre.instantiate_async(&mut store))
                    .await
                    .map_err(GuestFailure::Instantiate)?;
                let result = store.run_concurrent(async |calls: &Accessor<ComponentGuest>| {
                    let answer = command.wasi_cli_run().call_run(calls).await?;
                    // Tasks that the guest has started may still write its last output.
                    std::future::poll_fn(|cx| calls.poll_no_interesting_tasks(cx)).await;
                    wasmtime::Result::Ok(answer)
                });
                result.await.flatten().map_err(GuestFailure::Run)
            };
            Ok(Box::pin(
                Metered::new(run, ticker, cpu).map(move |result| report(result.map(code))),
            ))
        }
        LinkedProgram::Http(_) | LinkedProgram::Service(_) => {
            Err(not_started("a server is not run as a command"))
        }
    }
}

/// Returns the exit code for the answer of `run`.
fn code(answer: Result<(), ()>) -> u32 {
    if answer.is_ok() { 0 } else { RUN_FAILED }
}

/// Phase in which the guest failed, with the error.
enum GuestFailure {
    Instantiate(wasmtime::Error),
    Run(wasmtime::Error),
}

fn report(sink: &Sink, result: Result<u32, GuestFailure>) -> ExitReport {
    if let Err(GuestFailure::Run(error) | GuestFailure::Instantiate(error)) = &result
        && !error.is::<I32Exit>()
        && !error.is::<MemoryLimitReached>()
        && error.is::<WasmBacktrace>()
    {
        sink.note(&format!("wsw: the guest failed: {}", explain(error)));
    }
    match result {
        Ok(code) => ExitReport {
            code,
            reason: None,
            ran: true,
        },
        Err(GuestFailure::Run(error)) => failed(&error),
        // Instantiation can run guest code (a start function) and can exceed the memory limit: both
        // count as a failed run.
        Err(GuestFailure::Instantiate(error))
            if error.is::<Trap>() || error.is::<MemoryLimitReached>() || error.is::<I32Exit>() =>
        {
            failed(&error)
        }
        Err(GuestFailure::Instantiate(error)) => not_started(&format!("{error:#}")),
    }
}

fn failed(error: &wasmtime::Error) -> ExitReport {
    if let Some(exit) = error.downcast_ref::<I32Exit>() {
        // Keeps the low eight bits, as in a process's exit status.
        return ExitReport {
            code: u32::from(exit.0.to_le_bytes()[0]),
            reason: None,
            ran: true,
        };
    }
    let code = if error.is::<MemoryLimitReached>() {
        KILLED
    } else {
        TRAPPED
    };
    ExitReport {
        code,
        reason: Some(reason(error)),
        ran: true,
    }
}

fn not_started(text: &str) -> ExitReport {
    ExitReport {
        code: NOT_STARTED,
        reason: Some(cut(&format!("cannot start: {text}"))),
        ran: false,
    }
}

/// Returns a one-line reason for a guest's failure: the limit or the trap, without the stack trace.
fn reason(error: &wasmtime::Error) -> String {
    if let Some(limit) = error.downcast_ref::<MemoryLimitReached>() {
        return limit.to_string();
    }
    if matches!(
        error.downcast_ref::<ResourceTableError>(),
        Some(ResourceTableError::Full)
    ) {
        return format!("limit of {MAX_RESOURCES} resources of an instance reached");
    }
    match error.downcast_ref::<Trap>() {
        Some(trap) => trap.to_string(),
        None => cut(&error.root_cause().to_string()),
    }
}

/// Returns the reason, and a line for each function that was running, the innermost first.
pub fn explain(error: &wasmtime::Error) -> String {
    let backtrace = error
        .downcast_ref::<WasmBacktrace>()
        .map(ToString::to_string);
    let frames = backtrace.iter().flat_map(|text| text.lines().skip(1));
    let frames = frames
        .filter(|line| line.starts_with(' '))
        .take(MAX_BACKTRACE_LINES);
    frames.fold(reason(error), |text, frame| text + "\n" + &cut(frame))
}

fn cut(text: &str) -> String {
    text.chars()
        .filter(|c| !c.is_control())
        .take(MAX_REASON)
        .collect()
}
