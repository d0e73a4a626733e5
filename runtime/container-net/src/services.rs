//! Containers that accept published connections, as this daemon process knows them.
//!
//! ```text
//! put, remove_task ──► state ──► net shim (Admit, Dismiss), and the kernel (`ports`)
//! handover ──► waits until the shim knows the service's tasks ──► net shim, which connects and copies
//! flow     ──► connects the datagram socket to the task with the fewest flows
//! ```
//! Owns: the tasks of each service that accept connections; sending them to the net shim, and again
//! to each new one.
//! Invariants: a connection is offered to the shim only when it knows the tasks that were put before;
//! a task that is known keeps its connections, whichever daemon process admitted it.
//! Never: touches a TCP connection.

use crate::kernel::socket_option;
use crate::net_shim::NetShim;
use crate::ports::Ports;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use wsw_api::overlay::shim::{Answer, Command, MAX_STATE_ENTRIES, Target};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::HandoverOutcome;
use wsw_api::usage::ServedCount;
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;

/// Pause before what the shim refused is sent again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time limit for sending a service's tasks to the shim before it is offered a connection anyway.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(5);
/// Offers of one connection: the first shim may end before it takes the connection, and the second
/// offer only starts another one, which has to learn the tasks first.
const OFFERS: usize = 3;

type Key = (ServiceId, TaskId);

/// Task that accepts connections.
struct Entry {
    target: Target,
    /// Number of flows since the start. Their ends are not observed, so the number only rises:
    /// tasks are used in turn.
    flows: AtomicUsize,
}

#[derive(Default)]
struct State {
    services: BTreeMap<ServiceId, BTreeMap<TaskId, Arc<Entry>>>,
    /// Tasks that the shim of an earlier daemon process serves.
    adopted: Vec<Key>,
    /// Added and removed tasks that the shim does not know yet.
    changed: BTreeSet<Key>,
    /// Task that is being sent to the shim.
    current: Option<Key>,
    /// Tasks that could not be sent to the shim.
    failed: BTreeSet<Key>,
    /// Process that knows all other tasks.
    process: u64,
    /// Addresses of standalone containers whose networks were changed while they run; none for a
    /// container that accepts no connections any more.
    moved: BTreeMap<TaskId, Option<IpAddr>>,
    /// Containers that accept connections as soon as they join a network. The address of such a target
    /// has no meaning.
    apart: BTreeMap<TaskId, Target>,
}

impl State {
    fn target(&self, (service, task): Key) -> Option<&Target> {
        let entry = self.services.get(&service)?.get(&task)?;
        Some(&entry.target)
    }

    /// Removes a task. Returns false if it is unknown.
    fn remove(&mut self, (service, task): Key) -> bool {
        let Some(tasks) = self.services.get_mut(&service) else {
            return false;
        };
        let is_known = tasks.remove(&task).is_some();
        if tasks.is_empty() {
            self.services.remove(&service);
        }
        is_known
    }

    /// Returns true when all the service's tasks were sent to `process`, or could not be sent.
    fn is_settled(&self, service: ServiceId, process: u64) -> bool {
        let first = (service, TaskId::from_bytes([0; 16]));
        let mut changed = self.changed.range(first..).chain(&self.current);
        self.process == process && !changed.any(|(other, _)| *other == service)
    }
}

/// Tasks that accept connections, by service.
pub struct Services {
    state: Mutex<State>,
    shim: Arc<NetShim>,
    ports: Arc<Ports>,
    /// Notified when the state has changed, and at the end.
    changed: Arc<Notify>,
    /// Notified when a task was sent to the shim.
    sent: Notify,
}

impl Drop for Services {
    fn drop(&mut self) {
        self.changed.notify_one();
    }
}

impl Services {
    /// `adopted` are the targets of the shim of an earlier daemon process.
    pub fn new(shim: Arc<NetShim>, ports: Arc<Ports>, adopted: &[Target]) -> Arc<Self> {
        let state = State {
            adopted: adopted
                .iter()
                .map(|target| (target.service, target.task))
                .collect(),
            process: *shim.process().borrow(),
            ..State::default()
        };
        let process = shim.process();
        let services = Arc::new(Self {
            state: Mutex::new(state),
            shim,
            ports,
            changed: Arc::default(),
            sent: Notify::new(),
        });
        let changed = services.changed.clone();
        tokio::spawn(send_changes(Arc::downgrade(&services), changed, process));
        services
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Admits connections to a task. `reachable_at` is its address, and whether that is in the router
    /// namespace.
    pub fn put(
        &self,
        service: ServiceId,
        task: TaskId,
        reachable_at: Option<(IpAddr, bool)>,
        proxy_protocol: bool,
    ) {
        let moved = self.lock().moved.get(&task).copied();
        let endpoint = match moved {
            Some(address) => address.map(|address| (address, false)),
            None => reachable_at,
        };
        let (address, in_router) = endpoint.unwrap_or((Ipv4Addr::UNSPECIFIED.into(), false));
        let target = Target {
            service,
            task,
            address,
            in_router,
            proxy_protocol,
            subnets: None,
        };
        if endpoint.is_some() {
            self.admit(target);
        } else {
            self.lock().apart.insert(task, target);
        }
    }

    fn admit(&self, mut target: Target) {
        target.subnets = self.ports.subnets(&target);
        let ipv6_only = self.ports.ipv6_only(&target);
        let (service, task) = (target.service, target.task);
        let mut state = self.lock();
        if state.target((service, task)) == Some(&target) {
            return;
        }
        self.ports.put(ipv6_only.as_ref().unwrap_or(&target));
        let entry = Entry {
            target,
            flows: AtomicUsize::new(0),
        };
        let tasks = state.services.entry(service).or_default();
        tasks.insert(task, Arc::new(entry));
        state.changed.insert((service, task));
        self.changed.notify_one();
    }

    /// Leads new connections to another address of a container whose networks were changed.
    pub fn relocate(&self, service: ServiceId, task: TaskId, address: Option<IpAddr>) {
        let target = {
            let mut state = self.lock();
            state.moved.insert(task, address);
            let current = state.target((service, task)).cloned();
            current.or_else(|| state.apart.remove(&task))
        };
        match (target, address) {
            (Some(target), Some(address)) => self.admit(Target { address, ..target }),
            (Some(target), None) => {
                self.remove_task(service, task);
                self.lock().apart.insert(task, target);
            }
            (None, _) => {}
        }
    }

    /// Forgets the changed address of a container that has exited.
    pub fn forget_address(&self, task: TaskId) {
        let mut state = self.lock();
        state.moved.remove(&task);
        state.apart.remove(&task);
    }

    /// Stops new connections to a task.
    pub fn remove_task(&self, service: ServiceId, task: TaskId) {
        let mut state = self.lock();
        state.apart.remove(&task);
        self.ports.remove(service, task);
        if state.remove((service, task)) {
            state.changed.insert((service, task));
            self.changed.notify_one();
        }
    }

    /// Returns true if an earlier daemon process gave the task connections until its end. Asked before
    /// [`Self::end_adoption`].
    pub fn was_admitted(&self, service: ServiceId, task: TaskId) -> bool {
        self.lock().adopted.contains(&(service, task))
    }

    /// Stops new connections to those tasks of an earlier daemon process that were not put again.
    pub fn end_adoption(&self) {
        let mut state = self.lock();
        let adopted = std::mem::take(&mut state.adopted);
        let unknown = adopted
            .into_iter()
            .filter(|key| state.target(*key).is_none())
            .collect::<Vec<_>>();
        state.changed.extend(unknown);
        self.ports.end_adoption();
        self.changed.notify_one();
    }

    /// Stops new connections to a task, and waits until the open ones have answered their requests
    /// and are closed, or until the limit. Connections that are still busy then stay open. `is_last` says
    /// that no other task of the service takes connections.
    pub async fn drain(
        &self,
        service: ServiceId,
        task: TaskId,
        limit: Duration,
        is_last: &(dyn Fn() -> bool + Sync),
    ) {
        {
            let mut state = self.lock();
            state.apart.remove(&task);
            state.remove((service, task));
            // The drain command has the same effect in the shim.
            state.changed.remove(&(service, task));
        }
        let command = Command::Drain {
            service,
            task,
            limit_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
        };
        let (copied, ()) = tokio::join!(
            self.shim.call(command, Vec::new()),
            self.ports.drain(service, task, limit, is_last)
        );
        if let Err(error) = copied {
            tracing::warn!(%task, %error, "cannot wait for the connections of a task");
            self.lock().changed.insert((service, task));
            self.changed.notify_one();
        }
    }

    pub fn has(&self, service: ServiceId) -> bool {
        self.lock().services.contains_key(&service)
    }

    /// True if a task of the service is reached on the node's own loopback interface.
    pub fn is_on_node(&self, service: ServiceId) -> bool {
        let state = self.lock();
        let tasks = state.services.get(&service);
        tasks.is_some_and(|tasks| tasks.values().any(|entry| entry.target.is_on_node()))
    }

    /// Offers a connection to the service's tasks. The caller keeps its copy until the answer.
    pub async fn handover(
        &self,
        receiver: (ServiceId, Option<TaskId>),
        port: u16,
        client: SocketAddr,
        conn: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        for _ in 0..OFFERS {
            let _ = tokio::time::timeout(UPDATE_TIMEOUT, self.settle(receiver.0)).await;
            let offered = self.shim.handover(receiver, port, client, conn).await?;
            if let Some(outcome) = offered {
                return Ok(outcome);
            }
        }
        Ok(HandoverOutcome::None)
    }

    /// Counts of the connections to these services' containers.
    pub async fn served(&self, services: &[ServiceId]) -> Vec<(ServiceId, ServedCount)> {
        let mut counts = Vec::new();
        for part in services.chunks(MAX_STATE_ENTRIES) {
            let command = Command::Served(part.to_vec());
            match self.shim.call(command, Vec::new()).await {
                Ok(Answer::Served(rows)) => counts.extend(rows),
                Ok(_) => {}
                // A shim of an earlier version, which runs until its containers have exited.
                Err(error) => tracing::debug!(%error, "no counts of connections to containers"),
            }
        }
        let ports = self.ports.clone();
        let whole = files::blocking(move || {
            ports.add_load(&mut counts);
            counts
        });
        whole.await.unwrap_or_default()
    }

    /// Waits until the service's tasks were sent to the shim.
    async fn settle(&self, service: ServiceId) {
        let process = self.shim.process();
        loop {
            let sent = self.sent.notified();
            if self.lock().is_settled(service, *process.borrow()) {
                return;
            }
            sent.await;
        }
    }

    /// Sends one task to the shim; `process` is its number. Returns false if none is left to send.
    async fn send_next(&self, process: u64) -> bool {
        let (key, target) = {
            let mut state = self.lock();
            if state.process != process {
                let tasks = state.services.iter();
                let all = tasks
                    .flat_map(|(service, tasks)| tasks.keys().map(|task| (*service, *task)))
                    .collect::<Vec<_>>();
                // It has no other tasks that would have to be dismissed.
                state.changed = all.into_iter().collect();
                state.failed.clear();
                state.process = process;
            }
            let Some(key) = state.changed.pop_first() else {
                self.sent.notify_waiters();
                return false;
            };
            state.current = Some(key);
            (key, state.target(key).cloned())
        };
        let (service, task) = key;
        let command = match &target {
            Some(target) => Command::Admit(target.clone()),
            None => Command::Dismiss { service, task },
        };
        let sent = self.shim.call(command, Vec::new()).await;
        let mut state = self.lock();
        state.current = None;
        if state.target(key) != target.as_ref() {
            state.changed.insert(key);
        } else if let Err(error) = sent {
            if state.failed.is_empty() {
                tracing::warn!(%task, %error, "published connections do not reach a task; trying again");
            }
            state.failed.insert(key);
        }
        drop(state);
        self.sent.notify_waiters();
        true
    }

    /// Queues the tasks that could not be sent for another attempt.
    fn retry(&self) {
        let mut state = self.lock();
        let failed = std::mem::take(&mut state.failed);
        state.changed.extend(failed);
    }

    /// Returns true while a task with this address accepts connections.
    pub fn accepts(&self, service: ServiceId, address: IpAddr) -> bool {
        let state = self.lock();
        let tasks = state.services.get(&service);
        tasks.is_some_and(|tasks| tasks.values().any(|entry| entry.target.address == address))
    }

    /// Connects a datagram socket to a task. Sockets of the daemon do not reach addresses in the
    /// router namespace.
    pub fn flow(
        &self,
        service: ServiceId,
        port: u16,
        client: SocketAddr,
        socket: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        let entry = {
            let state = self.lock();
            let tasks = state.services.get(&service).into_iter();
            let reachable = tasks
                .flat_map(BTreeMap::values)
                .filter(|entry| !entry.target.in_router);
            reachable
                .min_by_key(|entry| entry.flows.load(Ordering::Relaxed))
                .cloned()
        };
        let Some(entry) = entry else {
            return Ok(HandoverOutcome::None);
        };
        entry.flows.fetch_add(1, Ordering::Relaxed);
        let address = SocketAddr::from((entry.target.address, port));
        if let Some(option) = entry.target.option_for(client.ip()) {
            socket_option(socket, libc::IPPROTO_IP, libc::IP_OPTIONS, &option)
                .map_err(|e| Error::io("name the client of a flow", &e))?;
        }
        rustix::net::connect(socket, &address)
            .map_err(|e| Error::io("connect a flow", &e.into()))?;
        Ok(HandoverOutcome::Taken)
    }
}

/// Sends all changes to the shim, and everything to each new process.
async fn send_changes(
    services: Weak<Services>,
    changed: Arc<Notify>,
    mut process: watch::Receiver<u64>,
) {
    while let Some(known) = services.upgrade() {
        let number = *process.borrow_and_update();
        if known.send_next(number).await {
            continue;
        }
        let has_failed = !known.lock().failed.is_empty();
        drop(known);
        tokio::select! {
            () = changed.notified() => {}
            _ = process.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY), if has_failed => {}
        }
        if let Some(known) = services.upgrade() {
            known.retry();
        }
    }
}

#[cfg(test)]
mod tests;
