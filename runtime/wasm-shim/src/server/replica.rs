//! HTTP services of this shim: their ready replicas and the choice of a replica for each request.
//!
//! Owns: readiness and the number of requests in flight.
//! Invariants:
//! - A request goes to the ready replica with the fewest requests in flight, round-robin among
//!   equals.
//! - A replica in standby gets only the probes of its health check.
//! - A draining replica gets no new requests; its task exits after the last response.
//! - When a service has no ready replica left, its connections are closed and new ones are
//!   rejected. The last replica still answers requests on connections that were accepted before, so
//!   no request is lost between the handover of a connection and its first bytes.

use super::{
    calls::MAX_CALL_DEPTH,
    instances::{Instances, Job, Occupant, Position},
    queue::Queue,
    reuse::Limits,
};
use crate::{
    activity::Active,
    linker::LinkedProgram,
    metered::Metered,
    modules::{Program, Programs},
    task::{Stop, Task},
    ticker::Ticker,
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
    /// At least one.
    pub components: Vec<Component>,
    /// Queue for the instances.
    pub queue: Queue,
    /// Cancels the requests in flight.
    pub cut: CancellationToken,
    ticker: Arc<Ticker>,
    in_flight: AtomicUsize,
    idle: Notify,
}

/// Program of a replica, with its instances.
pub struct Component {
    /// For new instances.
    pub program: RwLock<Arc<Program>>,
    /// An instance serves several requests. Otherwise a client's request runs its instance itself.
    pub is_shared: bool,
    /// By the depth of their calls.
    instances: Vec<Instances>,
}

impl Replica {
    pub fn new(task: Arc<Task>, programs: Vec<Arc<Program>>) -> Arc<Self> {
        let queue = Queue::new(task.spec.max_instances, task.spec.queue);
        let deepest = task.spec.application.as_ref().map_or(0, |_| MAX_CALL_DEPTH);
        let component = |program: Arc<Program>| {
            let limits = match program.pooled() {
                Ok(LinkedProgram::Service(_)) => Some(Limits::of_service(task.spec.reuse)),
                _ => Limits::of_http(task.spec.reuse),
            };
            let instances = (0..=deepest).map(|_| Instances::new(limits.unwrap_or(Limits::SINGLE)));
            Component {
                program: RwLock::new(program),
                is_shared: limits.is_some(),
                instances: instances.collect(),
            }
        };
        Arc::new(Self {
            ticker: programs[0].engines().ticker().clone(),
            components: programs.into_iter().map(component).collect(),
            task,
            queue,
            cut: CancellationToken::new(),
            in_flight: AtomicUsize::new(0),
            idle: Notify::new(),
        })
    }

    /// Assigns a request to an instance, which begins to serve it.
    pub fn assign(self: &Arc<Self>, position: Position, job: Job) -> Occupant {
        self.components[position.component].instances[position.depth].assign(self, position, job)
    }

    /// Makes a future that runs guest code interruptible, at the task's expense.
    pub fn metered<F: Future<Output: Send + 'static> + Send + 'static>(
        &self,
        guest: F,
    ) -> Metered<F> {
        Metered::new(guest, self.ticker.clone(), self.task.cpu.clone())
    }

    /// Replaces baseline code as soon as there is optimized code. Running instances keep theirs.
    pub async fn optimize(self: Arc<Self>, programs: Arc<Programs>) {
        let each = self.components.iter().map(|component| async {
            let current = component.program.read().clone();
            match programs.optimized(current).await {
                Ok(optimized) => *component.program.write() = optimized,
                Err(error) => tracing::warn!(task = self.task.id, "keeps baseline code: {error}"),
            }
        });
        let all = futures_util::future::join_all(each);
        self.cut.run_until_cancelled(all).await;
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
pub struct InFlight(Arc<Replica>, Option<Active>);

impl InFlight {
    fn begin(replica: &Arc<Replica>) -> Self {
        replica.in_flight.fetch_add(1, Ordering::SeqCst);
        Self(replica.clone(), None)
    }

    pub fn count_as_load(&mut self) {
        self.1 = Some(self.0.task.activity.begin());
    }

    pub const fn replica(&self) -> &Arc<Replica> {
        &self.0
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.1.take();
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
    fn connect(self: Arc<Self>) -> ServiceConnection {
        self.connections.fetch_add(1, Ordering::SeqCst);
        ServiceConnection(self)
    }

    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// Returns the last replica, for a request that arrives when none is ready any more.
    pub fn pick_last(&self) -> Option<InFlight> {
        self.last.lock().as_ref().map(InFlight::begin)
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
        Some(InFlight::begin(replica))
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
            .map(InFlight::begin)
    }
}

/// Services with a ready replica in this shim.
#[derive(Default)]
pub struct Services {
    services: Mutex<HashMap<ServiceId, Arc<Service>>>,
    /// All running replicas, by task. Locked before `services`.
    replicas: Mutex<HashMap<String, Arc<Replica>>>,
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
        Some(services.get(id)?.clone().connect())
    }

    /// Opens a connection to one replica for its health check.
    pub fn probe(&self, task: &str) -> Option<ServiceConnection> {
        let service = Service {
            ready: RwLock::new(vec![self.replicas.lock().get(task)?.clone()]),
            ..Service::default()
        };
        Some(Arc::new(service).connect())
    }

    /// Makes the replica available for probes, and for requests unless it is in standby.
    pub fn add(&self, id: ServiceId, replica: Arc<Replica>) {
        let task = replica.task.clone();
        self.replicas.lock().insert(task.id.clone(), replica);
        if !task.net.is_standby() {
            self.resume(id, &task.id);
        }
    }

    /// Makes a running replica available for requests.
    pub fn resume(&self, id: ServiceId, task: &str) {
        if let Some(replica) = self.replicas.lock().get(task) {
            let mut services = self.services.lock();
            services
                .entry(id)
                .or_default()
                .ready
                .write()
                .push(replica.clone());
        }
    }

    /// Removes the replica from the ready ones; returns the service when it was the last one.
    pub fn remove(&self, id: &ServiceId, replica: &Arc<Replica>) -> Option<Arc<Service>> {
        self.replicas.lock().remove(&replica.task.id);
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
