//! HTTP services of this shim: their ready replicas and the choice of a replica for each request.
//!
//! Owns: readiness and the number of requests in flight.
//! Invariants:
//! - A request goes to the ready replica with the fewest requests in flight, round-robin among
//!   equals.
//! - A draining replica gets no new requests; its task exits after the last response.
//! - When a service has no ready replica left, its connections are closed and new ones are
//!   rejected. The last replica still answers requests on connections that were accepted before, so
//!   no request is lost between the handover of a connection and its first bytes.

use super::{instances::Instances, queue::Queue, reuse::Limits};
use crate::{
    linker::LinkedProgram,
    modules::Program,
    task::{Stop, Task},
};
use parking_lot::{Mutex, RwLock};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use wsw_api::{id::ServiceId, shim::ExitReport};

/// Task of a server, with its limit on concurrent requests.
pub struct Replica {
    pub task: Arc<Task>,
    pub program: Arc<Program>,
    /// Queue for the instances.
    pub queue: Queue,
    /// Instances that serve several requests; `None` if each request gets one of its own.
    pub instances: Option<Instances>,
    /// Cancels the requests in flight.
    pub cut: CancellationToken,
    in_flight: AtomicUsize,
    idle: Notify,
}

impl Replica {
    pub fn new(task: Arc<Task>, program: Arc<Program>) -> Arc<Self> {
        let queue = Queue::new(task.spec.max_instances, task.spec.queue);
        let limits = match program.pooled() {
            Ok(LinkedProgram::Service(_)) => Some(Limits::of_service(task.spec.reuse)),
            _ => Limits::of_http(task.spec.reuse),
        };
        Arc::new(Self {
            task,
            program,
            queue,
            instances: limits.map(Instances::new),
            cut: CancellationToken::new(),
            in_flight: AtomicUsize::new(0),
            idle: Notify::new(),
        })
    }

    async fn idle(&self) {
        loop {
            let notified = self.idle.notified();
            if self.in_flight.load(Ordering::SeqCst) == 0 {
                return;
            }
            notified.await;
        }
    }
}

/// Request assigned to a replica; dropped when it is answered.
pub struct InFlight(Arc<Replica>);

impl InFlight {
    fn new(replica: Arc<Replica>) -> Self {
        replica.in_flight.fetch_add(1, Ordering::SeqCst);
        replica.task.activity.begin();
        Self(replica)
    }

    pub const fn replica(&self) -> &Arc<Replica> {
        &self.0
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.task.activity.end();
        if self.0.in_flight.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.idle.notify_waiters();
        }
    }
}

/// Longest wait of a service's last replica for its connections to close, once it has answered the
/// requests in flight. It exceeds [`super::connection::FIRST_REQUEST_TIMEOUT`], the longest time in which a
/// connection without a request stays open.
const LAST_REQUESTS_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Ready replicas of one service.
#[derive(Default)]
pub struct Service {
    ready: RwLock<Vec<Arc<Replica>>>,
    next: AtomicUsize,
    /// Last replica that was ready, while connections may still bring requests for it.
    last: Mutex<Option<Arc<Replica>>>,
    /// Accepted connections that have not closed.
    connections: AtomicUsize,
    left: Notify,
    /// Cancelled when no ready replica is left: connections close after their current response.
    pub closing: CancellationToken,
}

/// Connection of the service, counted until dropped.
pub struct ServiceConnection(Arc<Service>);

impl ServiceConnection {
    pub const fn service(&self) -> &Arc<Service> {
        &self.0
    }
}

impl Drop for ServiceConnection {
    fn drop(&mut self) {
        if self.0.connections.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.left.notify_waiters();
        }
    }
}

impl Service {
    /// Returns the last replica, for a request that arrives when none is ready any more.
    pub fn pick_last(&self) -> Option<InFlight> {
        self.last.lock().clone().map(InFlight::new)
    }

    /// Waits until the connections have closed; no request can arrive afterwards.
    async fn connections_closed(&self) {
        let waiting = async {
            loop {
                let notified = self.left.notified();
                if self.connections.load(Ordering::SeqCst) == 0 {
                    return;
                }
                notified.await;
            }
        };
        // Connections that stay silent are not awaited.
        let _ = tokio::time::timeout(LAST_REQUESTS_TIMEOUT, waiting).await;
        self.last.lock().take();
    }

    /// Reports whether a certain task is ready.
    pub fn is_ready(&self, id: &str) -> bool {
        let ready = self.ready.read();
        ready.iter().any(|replica| replica.task.id == id)
    }

    /// Chooses a certain task for a request, if it is ready.
    pub fn pick_task(&self, id: &str) -> Option<InFlight> {
        let ready = self.ready.read();
        let replica = ready.iter().find(|replica| replica.task.id == id)?;
        Some(InFlight::new(replica.clone()))
    }

    /// Chooses the replica for the next request.
    pub fn pick(&self) -> Option<InFlight> {
        let ready = self.ready.read();
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        let (before, after) = ready.split_at(next.checked_rem(ready.len())?);
        let load = |replica: &&Arc<Replica>| replica.in_flight.load(Ordering::Relaxed);
        // `min_by_key` returns the first of equals, which implements the round-robin. The request
        // is counted while the lock is held, so that draining sees it.
        after
            .iter()
            .chain(before)
            .min_by_key(load)
            .map(|replica| InFlight::new(replica.clone()))
    }
}

/// Services with a ready replica in this shim.
#[derive(Default)]
pub struct Services {
    services: Mutex<HashMap<ServiceId, Arc<Service>>>,
}

impl Services {
    /// Returns the service if it has a ready replica.
    pub fn get(&self, id: &ServiceId) -> Option<Arc<Service>> {
        self.services.lock().get(id).cloned()
    }

    /// Counts a connection of the service, if it has a ready replica. Counted while the lock is
    /// held, so that draining sees it.
    pub fn connect(&self, id: &ServiceId) -> Option<ServiceConnection> {
        let services = self.services.lock();
        let service = services.get(id)?.clone();
        service.connections.fetch_add(1, Ordering::SeqCst);
        Some(ServiceConnection(service))
    }

    /// Makes the replica available for requests.
    pub fn add(&self, id: ServiceId, replica: Arc<Replica>) {
        let mut services = self.services.lock();
        services.entry(id).or_default().ready.write().push(replica);
    }

    /// Removes the replica from the ready ones; returns the service when it was the last one.
    pub fn remove(&self, id: &ServiceId, replica: &Arc<Replica>) -> Option<Arc<Service>> {
        let mut services = self.services.lock();
        let service = services.get(id)?;
        let mut ready = service.ready.write();
        ready.retain(|other| !Arc::ptr_eq(other, replica));
        if !ready.is_empty() {
            return None;
        }
        *service.last.lock() = Some(replica.clone());
        drop(ready);
        let service = services.remove(id)?;
        service.closing.cancel();
        Some(service)
    }
}

async fn drain(emptied: Option<&Service>, replica: &Replica) {
    replica.idle().await;
    if let Some(service) = emptied {
        service.connections_closed().await;
        replica.idle().await;
    }
}

/// Runs a ready server: waits for a stop request, drains, and records the exit.
pub async fn run(services: Arc<Services>, service: ServiceId, replica: Arc<Replica>) {
    let stop = replica.task.stopped().await;
    let emptied = services.remove(&service, &replica);
    let drain = drain(emptied.as_deref(), &replica);
    let drained = match stop {
        Stop::Kill => false,
        Stop::Signal(_) => tokio::select! {
            biased;
            () = drain => true,
            () = replica.task.killed() => false,
        },
    };
    let report = match drained {
        true => ExitReport {
            code: 0,
            reason: None,
            ran: true,
        },
        false => ExitReport {
            code: Stop::Kill.code(),
            reason: None,
            ran: true,
        },
    };
    if let Some(service) = &emptied {
        service.last.lock().take();
    }
    replica.cut.cancel();
    replica.task.finish(report).await;
}
