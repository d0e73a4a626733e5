//! Selects a shim with ready tasks of a service for each connection.
//!
//! Owns: the ready tasks, and their number by shim. A task counts from its start until it is asked to
//! stop or has exited, so a task that is chosen to stop gets no new connections.
//! Never: chooses the replica, unless the client connected to the address of one; the shim does, for
//! each request.

use crate::wasm::shim::Pool;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU32, Ordering};
use wsw_api::runtime::Result;
use wsw_api::shim::HandoverOutcome;
use wsw_api::spec::Protocol;
use wsw_api::{ServiceId, TaskId};

/// Receiver of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) enum Receiver {
    /// Any ready task.
    Service(ServiceId),
    /// This task only.
    Task(ServiceId, TaskId),
}

#[derive(Default)]
struct ReadyTasks {
    /// Number of ready tasks by service and shim.
    services: BTreeMap<ServiceId, BTreeMap<u32, u32>>,
    /// Shim of each ready task.
    tasks: BTreeMap<TaskId, u32>,
}

/// Ready tasks.
#[derive(Default)]
pub(super) struct Services {
    ready: Mutex<ReadyTasks>,
    /// Number of the next connection.
    next: AtomicU32,
}

impl Services {
    fn lock(&self) -> MutexGuard<'_, ReadyTasks> {
        self.ready.lock()
    }

    pub(super) fn add(&self, service: ServiceId, task: TaskId, shim: u32) {
        let mut ready = self.lock();
        ready.tasks.insert(task, shim);
        let shims = ready.services.entry(service).or_default();
        *shims.entry(shim).or_default() += 1;
    }

    pub(super) fn remove_task(&self, service: ServiceId, task: TaskId, shim: u32) {
        let mut ready = self.lock();
        ready.tasks.remove(&task);
        let Some(shims) = ready.services.get_mut(&service) else {
            return;
        };
        if let Some(count) = shims.get_mut(&shim) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                shims.remove(&shim);
            }
        }
        if shims.is_empty() {
            ready.services.remove(&service);
        }
    }

    pub(super) fn has(&self, service: ServiceId) -> bool {
        self.lock().services.contains_key(&service)
    }

    pub(super) fn shim_of(&self, task: TaskId) -> Option<u32> {
        self.lock().tasks.get(&task).copied()
    }

    /// Shims of the service in the order in which they are offered a connection. Each comes first
    /// in proportion to its ready tasks.
    fn order(&self, service: ServiceId) -> Vec<u32> {
        let ready = self.lock();
        let Some(shims) = ready.services.get(&service) else {
            return Vec::new();
        };
        let total = shims.values().sum::<u32>().max(1);
        let mut number = self.next.fetch_add(1, Ordering::Relaxed) % total;
        let mut order = shims.keys().copied().collect::<Vec<_>>();
        let first = shims
            .values()
            .position(|count| match number.checked_sub(*count) {
                Some(rest) => {
                    number = rest;
                    false
                }
                None => true,
            });
        order.rotate_left(first.unwrap_or_default());
        order
    }

    pub(super) async fn handover(
        &self,
        pool: &Pool,
        receiver: Receiver,
        port: (Protocol, u16),
        client: SocketAddr,
        conn: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        let mut answer = HandoverOutcome::None;
        let (service, task, shims) = match receiver {
            Receiver::Service(service) => (service, None, self.order(service)),
            Receiver::Task(service, task) => {
                let shim = self.shim_of(task);
                (service, Some(task), shim.into_iter().collect())
            }
        };
        for number in shims {
            let Some(shim) = pool.get(number) else {
                continue;
            };
            let handovers = match shim.handovers() {
                Ok(handovers) => handovers,
                // Nothing was sent yet: the next shim may have the connection.
                Err(error) => {
                    tracing::warn!(shim = number, %error, "cannot connect to handover socket");
                    continue;
                }
            };
            let offered = match task {
                None => handovers.offer(service, port, client, conn).await,
                task => handovers.offer_to(service, task, port, client, conn).await,
            };
            match offered? {
                Some(HandoverOutcome::Taken) => return Ok(HandoverOutcome::Taken),
                Some(HandoverOutcome::Full) => answer = HandoverOutcome::Full,
                // Also if the shim died meanwhile: it had not read anything, so the next shim may
                // have the connection.
                Some(HandoverOutcome::None) | None => {}
            }
        }
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_shims_in_proportion_to_ready_tasks() {
        let services = Services::default();
        let service = ServiceId::from_bytes([1; 16]);
        let task = |number| TaskId::from_bytes([number; 16]);
        for (number, shim) in [(1, 1), (2, 1), (3, 1), (4, 2)] {
            services.add(service, task(number), shim);
        }
        let firsts = (0..8)
            .map(|_| services.order(service)[0])
            .collect::<Vec<_>>();
        assert_eq!(firsts.iter().filter(|shim| **shim == 1).count(), 6);
        for number in 1..=3 {
            services.remove_task(service, task(number), 1);
        }
        assert_eq!(services.order(service), [2]);
        assert_eq!([4, 3].map(|it| services.shim_of(task(it))), [Some(2), None]);
        services.remove_task(service, task(4), 2);
        assert!(!services.has(service));
        assert!(services.order(service).is_empty());
    }
}
