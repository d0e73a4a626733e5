//! Removal of the interfaces and namespaces of exited containers, and of their processes from the shims,
//! after the answer to the client.
//!
//! The kernel takes some 40 ms to remove an interface, because it waits until no CPU uses it any more.
//! A shim runs runc to delete a process, which takes some 20 ms.
//! Owns: the removals in progress.
//! Invariants: a container has at most one; its address is free once it is done; the bundle stays until
//! the shim has deleted the process; what a killed daemon leaves is removed at the next start
//! ([`crate::oci::adopt`]).
//! Never: changes a network, or a container that runs.

use crate::oci::Containers;
use crate::oci::bundle::Record;
use crate::oci::container::Container;
use crate::oci::shim::client::Shim;
use crate::oci::shim::groups::Slot;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};
use wsw_api::TaskId;
use wsw_archive::files;
use wsw_container_net::ExitedInterfaces;

/// Maximum number of removals in progress. Each one holds a thread. Beyond them a container that exits
/// waits for others.
const MAX_REMOVALS: usize = 32;
/// Attempts of one removal, which fails only if the kernel or the daemon lacks memory or descriptors.
const ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// See the module's documentation.
pub(crate) struct Removals {
    permits: Arc<Semaphore>,
    /// Cancelled when the container's removal is done.
    running: Mutex<BTreeMap<TaskId, CancellationToken>>,
}

impl Default for Removals {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(MAX_REMOVALS)),
            running: Mutex::default(),
        }
    }
}

/// Process of an exited container that its shim still knows.
pub(crate) struct ExitedProcess {
    pub shim: Arc<Shim>,
    pub shim_slot: Slot,
    pub record: Option<Record>,
}

impl Removals {
    fn running(&self) -> MutexGuard<'_, BTreeMap<TaskId, CancellationToken>> {
        self.running.lock()
    }

    /// Waits until nothing of a container's previous run is left.
    pub(crate) async fn finished(&self, task: TaskId) {
        let running = self.running().get(&task).cloned();
        if let Some(running) = running {
            running.cancelled().await;
        }
    }

    /// Waits until no removal is in progress that has begun before.
    pub(crate) async fn all_finished(&self) {
        let all: Vec<CancellationToken> = self.running().values().cloned().collect();
        for running in all {
            running.cancelled().await;
        }
    }

    /// Notes a removal, which is done when the guard is dropped.
    fn begin(&self, task: TaskId) -> DropGuard {
        let done = CancellationToken::new();
        self.running().insert(task, done.clone());
        done.drop_guard()
    }

    fn end(&self, task: TaskId, done: DropGuard) {
        self.running().remove(&task);
        drop(done);
    }
}

impl Containers {
    /// Removes the interfaces and the namespace of an exited container, and releases its address. Its shim
    /// deletes the process if that was postponed. Returns before that is done.
    pub(in crate::oci) async fn remove_rest(
        self: &Arc<Self>,
        interfaces: ExitedInterfaces,
        container: Option<&Container>,
    ) {
        let has_process =
            container.is_some_and(|container| container.lock().exited_process.is_some());
        if !has_process && !self.network.has_traces(&interfaces) {
            return;
        }
        // The semaphore is never closed.
        let permit = self.removals.permits.clone().acquire_owned().await.ok();
        // Taken after the last wait: a caller that is interrupted leaves it to the next attempt.
        let process = container.and_then(|container| container.lock().exited_process.take());
        let task = interfaces.task;
        let done = self.removals.begin(task);
        let this = self.clone();
        tokio::spawn(async move {
            let own = this.clone();
            let veths = files::blocking(move || own.remove_interfaces(&interfaces));
            let (removed, ()) = tokio::join!(veths, this.delete_exited(task, process));
            if let Err(error) = removed {
                tracing::warn!(%task, %error, "cannot remove the network of an exited container");
            }
            this.removals.end(task, done);
            drop(permit);
        });
    }

    /// Removes interfaces and namespace, if necessary repeatedly. Blocking.
    fn remove_interfaces(&self, interfaces: &ExitedInterfaces) {
        for attempt in 1..=ATTEMPTS {
            match self.network.remove_exited(interfaces) {
                Ok(()) => break,
                Err(error) if attempt == ATTEMPTS => {
                    tracing::warn!(task = %interfaces.task, %error, "the network of an exited container stays until the daemon starts again");
                }
                Err(_) => std::thread::sleep(RETRY_DELAY),
            }
        }
    }

    /// Lets the shim delete an exited process, and removes the bundle, which it needs until then.
    async fn delete_exited(self: &Arc<Self>, task: TaskId, process: Option<ExitedProcess>) {
        let Some(process) = process else {
            return;
        };
        let record = process.record.as_ref();
        self.delete_task(&process.shim, task, record).await;
        self.leave_shim(process.shim_slot).await;
        let this = self.clone();
        let removed = files::blocking(move || this.bundles.remove(task)).await;
        if let Err(error) = removed.and_then(|removed| removed) {
            tracing::warn!(%task, %error, "the bundle of an exited container stays until its next run");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn next_run_waits_for_its_own_removal() {
        let removals = Removals::default();
        let [own, other] = [1, 2].map(|byte| TaskId::from_bytes([byte; 16]));
        let done = removals.begin(own);
        assert!(removals.finished(own).now_or_never().is_none());
        removals.finished(other).await;
        assert!(removals.all_finished().now_or_never().is_none());
        removals.end(own, done);
        removals.finished(own).await;
        removals.all_finished().await;
    }
}
