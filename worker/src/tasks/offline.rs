//! Tasks while no manager answers: the node restarts those that their service keeps offline, and leads
//! its own clients to them.
//!
//! Owns: what is stored for that, and the tables as this node changes them meanwhile.
//! Invariants: the next set of a leader replaces all of that. Only tasks that a leader wanted to run
//! are started.

use super::Tasks;
use crate::clock;
use crate::kept::Dependencies;
use crate::set::TaskEntry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use wsw_api::gateway::{self, table::Key};
use wsw_api::offline::Offline;
use wsw_api::overlay::{TableChange, TaskRow};
use wsw_api::payload::PayloadKind;
use wsw_api::session::{Assignments, ServiceEndpoint};
use wsw_api::{DesiredState, NetworkId, ServiceId, TaskId};
use wsw_ingress::RouteChange;

/// Interval of checks that the files of an exited task are removed.
const REMOVAL_INTERVAL: Duration = Duration::from_millis(20);

/// One period without a manager.
pub(super) struct Outage {
    since: Instant,
    /// Time of each exited task's restart; none if it stays down.
    restarts: BTreeMap<TaskId, Option<Instant>>,
    /// Tasks of other nodes that served until this node's own took their place.
    hidden: BTreeSet<(NetworkId, TaskId)>,
}

impl TaskEntry {
    /// True if the node runs the task on its own.
    pub(super) fn is_kept(&self) -> bool {
        !self.task.offline.is_replace() && self.desired().wants_run()
    }
}

impl Tasks {
    fn kept(&self) -> impl Iterator<Item = &TaskEntry> {
        self.set.tasks.values().filter(|entry| entry.is_kept())
    }

    pub fn is_offline(&self) -> bool {
        self.outage.is_some()
    }

    /// True if a frame changes what kept tasks depend on. Tasks of other nodes change too often for the
    /// flash memory of a small machine; their rows are stored when the session ends.
    pub(super) fn concerns_dependencies(&self, frame: &Assignments) -> bool {
        let table = &frame.networks;
        frame.complete
            || !(frame.tasks.is_empty() && frame.removed.is_empty())
            || !(frame.volumes.is_empty() && frame.removed_volumes.is_empty())
            || frame
                .gateway
                .iter()
                .any(|(key, _)| !matches!(key, Key::Task(..) | Key::Challenge(_) | Key::Confirm))
            || !(table.networks.is_empty() && table.services.is_empty())
            || table.tasks.iter().any(|row| row.node == self.context.node)
    }

    /// Adds the dependencies of the kept tasks to the next write, as a leader has sent them.
    pub fn store_dependencies(&mut self) {
        if self.is_offline() || !self.limits.admission.is_open() {
            return;
        }
        let (mut payloads, mut all) = (BTreeMap::new(), Dependencies::default());
        let mut services = BTreeMap::new();
        for entry in self.kept() {
            services.insert(entry.task.service, entry.task.offline);
            let templates = self.set.template(&entry.task).into_iter();
            let used = templates.flat_map(|template| &template.spec.container.payloads);
            let has_secrets = entry.task.offline == Offline::KeepWithSecrets;
            for own in used.filter(|own| has_secrets || own.kind != PayloadKind::Secret) {
                payloads.extend(self.set.payloads.get_key_value(&own.id));
            }
        }
        if !services.is_empty() {
            let table = self.context.networks.table();
            all.networks = TableChange {
                complete: true,
                networks: table.networks().cloned().collect(),
                services: table.services().cloned().collect(),
                tasks: table.tasks().cloned().collect(),
                ..TableChange::default()
            };
            all.payloads = payloads.into_values().cloned().collect();
            all.volumes = (self.executor.volume_store())
                .map(|volumes| volumes.claimed())
                .unwrap_or_default();
        }
        all.routes = self.context.gateway.kept(&services);
        self.disk.keep(all);
    }

    /// Begins an outage. After a start of the daemon the stored dependencies replace the leader's.
    fn go_offline(&mut self, now: Instant) -> Outage {
        let mut outage = Outage {
            since: now,
            restarts: BTreeMap::new(),
            hidden: BTreeSet::new(),
        };
        if let Some(stored) = self.disk.kept() {
            self.context.gateway.restore(stored.routes.table());
        }
        if self.kept().next().is_none() {
            return outage;
        }
        tracing::info!("no manager answers; this node runs its kept tasks on its own");
        let stored = self.disk.kept().filter(|stored| stored.networks.complete);
        if let Some(stored) = stored.filter(|_| !self.limits.admission.is_open()) {
            let payloads = stored
                .payloads
                .iter()
                .map(|payload| (payload.id, payload.clone()));
            self.set.payloads.extend(payloads);
            self.context.networks.apply(stored.networks.clone());
            self.executor.set_dialer(Arc::clone(&self.context.dialer));
            if let Some(volumes) = self.executor.volume_store() {
                volumes.remember(stored.volumes.clone());
            }
            self.has_stored_dependencies = true;
            // Those that have exited with the machine have waited long enough.
            for entry in self.kept().filter(|entry| !self.is_live(entry.task.id)) {
                let at = self.restart_delay(entry).map(|_| now);
                outage.restarts.insert(entry.task.id, at);
            }
        }
        outage
    }

    /// Ends an outage, before the set of a leader is applied.
    pub(super) fn go_online(&mut self) {
        if self.outage.take().is_some() && self.kept().next().is_some() {
            let routes = self.context.relay.routes();
            routes.restore(&self.set.endpoints, &self.set.peers);
        }
    }

    /// Does what a leader would do for the kept tasks. Returns the time at which more is due.
    pub fn run_offline(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let mut outage = self.outage.take().unwrap_or_else(|| self.go_offline(now));
        let mut next = Vec::new();
        let has_dependencies = self.has_stored_dependencies || self.limits.admission.is_open();
        let kept: Vec<TaskEntry> = self.kept().filter(|_| has_dependencies).cloned().collect();
        for entry in &kept {
            next.extend(match self.is_live(entry.task.id) {
                true => self.admit(entry, &outage, now),
                false => self.restart(entry, &mut outage, now),
            });
        }
        if !kept.is_empty() {
            self.start_waiting();
            self.prefer_own_tasks(&mut outage);
            self.start_write();
        }
        self.outage = Some(outage);
        next.into_iter().min()
    }

    pub(super) fn is_live(&self, id: TaskId) -> bool {
        self.board
            .get(id)
            .is_some_and(|row| row.status.state.is_live())
    }

    /// Lets a task start. One that waits for a leader's signal, as the successor of an exited one
    /// does, starts after the restart delay and after the other tasks of its slot.
    fn admit(&self, entry: &TaskEntry, outage: &Outage, now: Instant) -> Option<Instant> {
        let (task, target) = (&entry.task, self.targets.get(&entry.task.id)?);
        let at = outage.since + Duration::from_nanos(self.set.template(task)?.spec.restart.delay);
        let has_predecessor = || {
            self.set.tasks.values().any(|other| {
                (other.task.service, other.task.slot) == (task.service, task.slot)
                    && other.task.id != task.id
                    && self.is_live(other.task.id)
            })
        };
        let is_held = task.desired == DesiredState::Ready;
        let is_due = is_held && at <= now && !has_predecessor();
        target.send_if_modified(|target| {
            let before = *target;
            target.is_kept = true;
            if is_due {
                target.desired = DesiredState::Running;
            }
            *target != before
        });
        (is_held && at > now).then_some(at)
    }

    fn restart_delay(&self, entry: &TaskEntry) -> Option<Duration> {
        let policy = &self.set.template(&entry.task)?.spec.restart;
        let delay = entry
            .restarts
            .delay(policy, &self.board.get(entry.task.id)?.status);
        delay.map(Duration::from_nanos)
    }

    /// Takes the next step from an exit to the restart: its record, the delay, the removal of the
    /// container, the start.
    fn restart(&mut self, entry: &TaskEntry, outage: &mut Outage, now: Instant) -> Option<Instant> {
        let id = entry.task.id;
        let at = (*outage.restarts.entry(id).or_insert_with(|| {
            self.store(id);
            self.disk.batch().release.push(id);
            self.restart_delay(entry).map(|delay| now + delay)
        }))?;
        // The end of the driver is an event.
        if at > now || self.targets.contains_key(&id) {
            return (at > now).then_some(at);
        }
        while self.reapers.try_join_next().is_some() {}
        if self.reapers.is_empty() {
            self.remove_container_now(id, Vec::new());
        }
        if !self.reapers.is_empty() {
            return Some(now + REMOVAL_INTERVAL);
        }
        let (policy, exit) = (
            self.set.template(&entry.task)?.spec.restart,
            self.board.get(id)?.status,
        );
        let restarts = &mut self.set.tasks.get_mut(&id)?.restarts;
        restarts.add(&policy, &exit, clock::now());
        tracing::info!(task = %id, note = restarts.note(), "restarting a task without a manager");
        self.board.begin_again(id, &restarts.note());
        outage.restarts.remove(&id);
        self.store(id);
        // It starts once the restart is counted on disk, and the pass after that admits it.
        self.disk.batch().start.push(id);
        None
    }

    /// Makes names, virtual IPs, routes and published ports follow this node's tasks. A service with a kept task
    /// that runs here gets no other: the other nodes are probably out of reach.
    fn prefer_own_tasks(&self, outage: &mut Outage) {
        let own = self.context.node;
        let running: BTreeSet<TaskId> = self.board.running().into_iter().collect();
        let serves =
            |entry: &TaskEntry| entry.desired().wants_run() && running.contains(&entry.task.id);
        let local: BTreeSet<ServiceId> = self
            .kept()
            .filter(|entry| serves(entry))
            .map(|entry| entry.task.service)
            .collect();

        let mut routed = BTreeMap::<ServiceId, Vec<_>>::new();
        for entry in self.kept() {
            let row = gateway::table::TaskRow {
                node: own,
                slot: entry.task.slot,
                shim: None,
                template: Some(entry.task.template),
            };
            let tasks = routed.entry(entry.task.service).or_default();
            tasks.extend(serves(entry).then_some((entry.task.id, row)));
        }
        for (service, tasks) in routed {
            self.context.gateway.prefer(service, &tasks);
        }

        let mut change = TableChange::default();
        for row in self.context.networks.table().tasks() {
            let key = (row.network, row.task);
            let serving = match self.set.tasks.get(&row.task) {
                Some(entry) => serves(entry),
                None if local.contains(&row.service) => {
                    outage.hidden.extend(row.serving.then_some(key));
                    false
                }
                None => outage.hidden.remove(&key) || row.serving,
            };
            change
                .tasks
                .extend((serving != row.serving).then(|| TaskRow {
                    serving,
                    ..row.clone()
                }));
        }
        self.context.networks.apply(change);

        let (routes, mut change) = (self.context.relay.routes(), RouteChange::default());
        for row in self.set.endpoints.values() {
            let nodes = if local.contains(&row.service) {
                vec![(own, 1)]
            } else {
                row.nodes.clone()
            };
            if *routes.nodes(row.service) != *nodes {
                change.endpoints.push(ServiceEndpoint {
                    nodes,
                    ..row.clone()
                });
            }
        }
        routes.apply(&change);
    }
}
