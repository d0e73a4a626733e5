//! Adopts the Wasm tasks of a previous daemon process.
//!
//! Owns: checking the records against the shims, whose `State` decides. A record without a task in
//! its shim belongs to a task that exited (it has an exit report), whose shim died, or that was
//! never created. Tasks that the worker does not know are stopped by it.

use super::Wasm;
use super::controller::{TaskController, lost};
use crate::clock::now;
use crate::executor::{AdoptedState, AdoptedTask, Exit, ProcessStart};
use crate::task_api::{Refusal, TaskState};
use crate::wasm::bundle::Record;
use crate::wasm::shim::Lease;
use futures_util::StreamExt;
use std::sync::Arc;
use std::time::Duration;
use ttrpc::Code;
use wsw_api::shim::ExitReport;
use wsw_api::standalone::Owner;

/// Concurrent `State` calls: shims answer them from memory.
const CONCURRENT_CALLS: usize = 256;
/// Time limit between a task's exit report and its end: one step of the shim.
const END_DELAY: Duration = Duration::from_secs(2);

pub(super) async fn adopt(wasm: &Wasm) -> Vec<AdoptedTask> {
    wasm.bundles.unmount_debris().await;
    let records = match wasm.bundles.records().await {
        Ok(records) => records,
        Err(error) => {
            tracing::error!(%error, "cannot read bundles");
            return Vec::new();
        }
    };
    let found = futures_util::stream::iter(records)
        .map(|(record, report)| one(wasm, record, report))
        .buffer_unordered(CONCURRENT_CALLS);
    let adopted = found.filter_map(std::future::ready).collect().await;
    // Now all tasks have their slots: shims of older builds, and spare ones, can exit if they are
    // empty.
    wasm.pool.end_idle(false).await;
    wasm.pool.sweep();
    adopted
}

async fn one(wasm: &Wasm, record: Record, report: Option<ExitReport>) -> Option<AdoptedTask> {
    if !record.volumes.is_empty() {
        wasm.volumes.adopt(record.task, &record.volumes);
        let fence = wasm.bundles.fence(record.shim, record.task, record.service);
        wasm.volumes.adopt_fence(record.task, fence);
    }
    let lease = if record.boot == wasm.boot {
        let lease = wasm.pool.resume(record.shim, record.service, record.memory);
        lease.map(|lease| wasm.serve_guests(lease, &record))
    } else {
        None
    };
    let (state, lease, pid) = match (report, lease) {
        // The report is written before the exit is reported: the task has exited whatever the shim
        // still says.
        (Some(report), lease) => {
            release(&record, lease).await;
            (
                AdoptedState::Exited(Exit {
                    code: report.code,
                    reason: report.reason,
                    ran: report.ran,
                    at: now(),
                }),
                None,
                None,
            )
        }
        (None, None) => (
            AdoptedState::Exited(lost("its shim ended while the daemon was away".into())),
            None,
            None,
        ),
        (None, Some(lease)) => ask(wasm, &record, lease).await?,
    };
    let exit = match &state {
        AdoptedState::Exited(exit) => Some(exit.clone()),
        _ => None,
    };
    let controller = Arc::new(TaskController::adopted(wasm, &record, lease, pid, exit));
    Some(AdoptedTask {
        task: record.task,
        owner: Owner::of(record.task, record.service),
        slot: record.slot,
        template: record.template,
        state,
        controller,
    })
}

/// Returns the task's state as its shim reports it. Removes the bundle and returns none if the task
/// was never created.
async fn ask(
    wasm: &Wasm,
    record: &Record,
    lease: Lease,
) -> Option<(AdoptedState, Option<Lease>, Option<u32>)> {
    match lease.shim.state(&record.task.to_string()).await {
        Ok(TaskState::Created) => Some((AdoptedState::Created, Some(lease), None)),
        Ok(TaskState::Running { pid, .. }) => Some((
            AdoptedState::Running(ProcessStart { pid, at: now() }),
            Some(lease),
            Some(pid),
        )),
        Ok(TaskState::Stopped { code, at }) => {
            let report = wasm.bundles.exit_report(record.shim, record.task).await;
            release(record, Some(lease)).await;
            let (reason, ran) = report.map_or((None, true), |report| (report.reason, report.ran));
            Some((
                AdoptedState::Exited(Exit {
                    code,
                    reason,
                    ran,
                    at,
                }),
                None,
                None,
            ))
        }
        Err(refusal) if refusal.is(Code::NOT_FOUND) => {
            let freed = wasm
                .mounts
                .release(record.task, wasm.bundles.path(record.shim, record.task))
                .await;
            let freed = freed.and_then(|()| wasm.mounts.abandon(record.task));
            if let Err(error) =
                async { freed.and(wasm.bundles.remove(record.shim, record.task).await) }.await
            {
                tracing::warn!(task = %record.task, %error, "cannot remove bundle without task");
            }
            None
        }
        Err(refusal) => Some((
            AdoptedState::Exited(lost(crate::Error::from(refusal).to_string())),
            None,
            None,
        )),
    }
}

/// Deletes an exited task from its shim.
async fn release(record: &Record, lease: Option<Lease>) {
    let Some(lease) = lease else { return };
    let id = record.task.to_string();
    let deleted = match lease.shim.delete(&id).await {
        // The report is written shortly before the task's exit.
        Err(refusal) if refusal.is(Code::FAILED_PRECONDITION) => {
            let _ = tokio::time::timeout(END_DELAY, lease.shim.wait(&id)).await;
            lease.shim.delete(&id).await
        }
        other => other,
    };
    match deleted {
        Ok(()) | Err(Refusal::Died(_)) => {}
        Err(refusal) if refusal.is(Code::NOT_FOUND) => {}
        Err(refusal) => {
            tracing::warn!(task = %record.task, error = %crate::Error::from(refusal), "cannot delete exited task")
        }
    }
}
