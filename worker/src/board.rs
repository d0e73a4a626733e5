//! Status board: the current state of every task on this node, and the statuses that the leader has
//! not confirmed.
//!
//! Owns: one row per task. Drivers post statuses, the agent sends them in batches, the API and the
//! ingress read them.
//! Invariants: a status only moves forward. At most one status per task, the newest, waits to be
//! sent, so the queue is bounded by the number of tasks. The lock is held for work in memory only,
//! never across an await.
//! Never: performs I/O.

mod controllers;
pub mod execs;
mod health;
pub mod holds;
pub mod loads;

use crate::clock;
use crate::events::Ring;
use crate::row::{Row, TaskRecord};
use controllers::Controllers;
use execs::Execs;
use health::HealthResults;
use holds::LogHolds;
use loads::LoadReports;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::Instant;
use wsw_api::event::{TaskEvent, What};
use wsw_api::metrics::Histogram;
use wsw_api::object::Template;
use wsw_api::session::AssignedTask;
use wsw_api::{NodeId, ServiceId, TaskId, TaskState, TaskStatus, Time};
use wsw_ingress::Waking;
use wsw_ingress::ports::LocalTasks;
use wsw_runtime::ProcessStart;

#[derive(Debug, Default)]
struct Inner {
    rows: BTreeMap<TaskId, Row>,
    /// Tasks with a status to send, the oldest first. Entries of forgotten tasks are skipped.
    pending: VecDeque<TaskId>,
    /// Error messages for published ports, by service.
    problems: BTreeMap<ServiceId, Arc<str>>,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Board {
    inner: Mutex<Inner>,
    /// Notified when there is a status to send.
    pub changed: Notify,
    /// Events of this node's tasks.
    pub events: Ring<TaskEvent>,
    /// Controllers of the tasks that have a driver.
    pub controllers: Controllers,
    /// Commands started in tasks (`docker exec`).
    pub execs: Execs,
    /// Results of health checks.
    pub health_results: HealthResults,
    /// Logs that are kept for their readers.
    pub holds: Arc<LogHolds>,
    /// Connections that wait for services without a running task.
    pub waking: Arc<Waking>,
    /// Load of this node's tasks for the leader.
    pub loads: Arc<LoadReports>,
    /// Images that the leader has asked for.
    pub fetches: Arc<crate::fetches::Fetches>,
    /// Times that running tasks took to exit on request, with their open connections.
    pub stops: Histogram,
    /// Id of this node, for events.
    pub node: NodeId,
}

impl Inner {
    fn queue(&mut self, id: TaskId) {
        if let Some(row) = self.rows.get_mut(&id).filter(|row| !row.queued) {
            row.queued = true;
            self.pending.push_back(id);
        }
    }
}

impl Board {
    /// Creates the board of a node.
    pub fn of(node: NodeId) -> Self {
        Self {
            node,
            ..Self::default()
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Adds a new task. Nothing is queued for the leader yet.
    pub fn add(&self, task: &AssignedTask, wanted: bool) {
        let now = clock::now();
        let status = TaskStatus::new(TaskState::Assigned, now, "assigned");
        let (id, service, slot) = (task.id, task.service, task.slot);
        let record = TaskRecord {
            id,
            service,
            slot,
            status,
            created: now,
            started: None,
            finished: None,
            container_removed: false,
            template: None,
        };
        self.lock()
            .rows
            .entry(task.id)
            .or_insert(Row::new(record, wanted));
    }

    /// Adds or replaces a task without an event: one that was read from disk, or whose state may go
    /// back.
    pub fn restore(&self, record: TaskRecord, wanted: bool) {
        self.lock().rows.insert(record.id, Row::new(record, wanted));
    }

    /// Sets the text about a task's restarts without a manager.
    pub fn set_note(&self, id: TaskId, note: &str) {
        if let Some(row) = self.lock().rows.get_mut(&id).filter(|_| !note.is_empty()) {
            row.note = Some(note.into());
        }
    }

    /// Takes an exited task back to the time before its start.
    pub fn begin_again(&self, id: TaskId, note: &str) {
        if let Some(record) = self.lock().rows.get_mut(&id).map(|row| &mut row.record) {
            record.status = TaskStatus::new(TaskState::Assigned, record.next_time(), "assigned");
            (record.started, record.finished, record.container_removed) = (None, None, false);
        }
        self.set_note(id, note);
    }

    /// Records whether the task should be running.
    pub fn set_wanted(&self, id: TaskId, wanted: bool) {
        if let Some(row) = self.lock().rows.get_mut(&id) {
            row.wanted = wanted;
            let ends = !wanted && row.record.status.state == TaskState::Running;
            row.ends_since = ends.then(|| row.ends_since.unwrap_or_else(Instant::now));
        }
    }

    /// Notes that an earlier daemon may have prepared a task, which has not started.
    pub fn inherit_prepared(&self, id: TaskId) {
        if let Some(row) = self.lock().rows.get_mut(&id) {
            row.may_be_ready = true;
        }
    }

    /// Stores a status and queues it for the leader, unless it would move the state back.
    pub fn post(&self, id: TaskId, mut status: TaskStatus) {
        let (node, is_frozen) = (self.node, self.controllers.is_paused(id));
        let mut inner = self.lock();
        let Inner { rows, problems, .. } = &mut *inner;
        let Some(row) = rows.get_mut(&id) else { return };
        // A backup freezes tasks, too. A user's pause is known by its text after the daemon has restarted.
        row.is_paused = is_frozen && *row.record.status.err == *crate::row::PAUSED;
        // The leader ignores an earlier state, and has to learn why a task waits that is prepared again.
        if row.may_be_ready && !status.err.is_empty() {
            status.state = status.state.max(TaskState::Ready);
        }
        if status.state < row.record.status.state {
            return;
        }
        // The leader may know a restarted task in any state.
        if status.state == row.record.status.state || row.note.is_some() {
            status.at = row.record.next_time();
        }
        if status.state == TaskState::Running && status.err.is_empty() {
            status.err = row.remark(problems);
        }
        if !status.state.is_live() {
            row.record.finished.get_or_insert(status.at);
            if let Some(since) = row.ends_since.take() {
                self.stops.observe(since.elapsed());
            }
        }
        let before = std::mem::replace(&mut row.record.status, status).state;
        // Sent while the lock is held, so that the events of a task have the order of its states.
        for what in row.events_of_change(before) {
            self.events.send(row.event(what, node));
        }
        let (service, state) = (row.record.service, row.record.status.state);
        inner.queue(id);
        drop(inner);
        if state == TaskState::Running {
            self.waking.has_task(service);
        }
        self.changed.notify_one();
    }

    /// Records the start of the task's process. A task with a health check enters the state
    /// `running` only later.
    pub fn started(&self, id: TaskId, at: Time) {
        let mut inner = self.lock();
        if let Some(row) = inner
            .rows
            .get_mut(&id)
            .filter(|row| row.record.started.is_none())
        {
            row.record.started = Some(at);
            let created = (!std::mem::replace(&mut row.announced, true)).then_some(What::Created);
            for what in created.into_iter().chain([What::Started]) {
                self.events.send(row.event(what, self.node));
            }
        }
        // Other tasks may wait to join it.
        self.changed.notify_one();
    }

    /// Records a new process of a running task.
    pub fn restarted(&self, id: TaskId, started: ProcessStart) {
        let mut inner = self.lock();
        let Inner { rows, problems, .. } = &mut *inner;
        let Some(row) = (rows.get_mut(&id)).filter(|row| row.record.status.state.is_live()) else {
            return;
        };
        if std::mem::take(&mut row.is_paused) {
            row.update_remark(problems);
        }
        row.record.started = Some(started.at);
        row.record.status.pid = Some(started.pid);
        row.record.status.at = row.record.next_time();
        for what in [What::Started, What::Restarted] {
            self.events.send(row.event(what, self.node));
        }
        inner.queue(id);
        drop(inner);
        self.changed.notify_one();
    }

    /// Emits an event that is not a change of state.
    pub fn emit(&self, id: TaskId, what: What) {
        let mut inner = self.lock();
        let Inner { rows, problems, .. } = &mut *inner;
        let Some(row) = rows.get_mut(&id) else { return };
        let is_about_pause = matches!(what, What::Paused | What::Unpaused);
        row.is_paused = matches!(what, What::Paused) || (row.is_paused && !is_about_pause);
        self.events.send(row.event(what, self.node));
        if is_about_pause && row.update_remark(problems) {
            inner.queue(id);
            self.changed.notify_one();
        }
    }

    /// Sets or removes the text that the status of a running task has while it is not known to be well.
    pub fn set_trouble(&self, id: TaskId, trouble: Option<&str>) {
        let mut inner = self.lock();
        let Inner { rows, problems, .. } = &mut *inner;
        let row = rows.get_mut(&id);
        let Some(row) = row.filter(|row| row.trouble.as_deref() != trouble) else {
            return;
        };
        row.trouble = trouble.map(Arc::from);
        if row.update_remark(problems) {
            inner.queue(id);
            self.changed.notify_one();
        }
    }

    /// Queues current statuses again when a session closed before the leader confirmed them.
    pub fn requeue(&self, ids: impl IntoIterator<Item = TaskId>) {
        let mut inner = self.lock();
        ids.into_iter().for_each(|id| inner.queue(id));
        drop(inner);
        self.changed.notify_one();
    }

    /// Replaces the error messages for published ports. They appear in the statuses of running
    /// tasks for as long as the problem lasts.
    pub fn set_problems(&self, problems: BTreeMap<ServiceId, Arc<str>>) {
        let mut inner = self.lock();
        if inner.problems == problems {
            return;
        }
        let update = |row: &mut Row| row.update_remark(&problems).then_some(row.record.id);
        let touched: Vec<TaskId> = inner.rows.values_mut().filter_map(update).collect();
        inner.problems = problems;
        touched.into_iter().for_each(|id| inner.queue(id));
        drop(inner);
        self.changed.notify_one();
    }

    /// Returns true while a status waits to be sent.
    pub fn has_pending(&self) -> bool {
        !self.lock().pending.is_empty()
    }

    /// Removes and returns the next statuses to send, the oldest first.
    pub fn take(&self, limit: usize) -> Vec<(TaskId, TaskStatus)> {
        let mut inner = self.lock();
        let mut batch = Vec::with_capacity(limit.min(inner.pending.len()));
        while batch.len() < limit {
            let Some(id) = inner.pending.pop_front() else {
                break;
            };
            if let Some(row) = inner.rows.get_mut(&id) {
                row.queued = false;
                batch.push((id, row.record.status.clone()));
            }
        }
        batch
    }

    /// Returns the records to store after the leader has committed these statuses: running or exited
    /// tasks without a newer status.
    pub fn committed(&self, sent: &[(TaskId, Time)]) -> Vec<TaskRecord> {
        let inner = self.lock();
        let current = sent
            .iter()
            .filter_map(|(id, at)| inner.rows.get(id).filter(|row| row.record.status.at == *at));
        current
            .filter(|row| row.record.status.state >= TaskState::Running)
            .map(|row| row.record.clone())
            .collect()
    }

    /// Returns one task.
    pub fn get(&self, id: TaskId) -> Option<TaskRecord> {
        self.lock().rows.get(&id).map(|row| row.record.clone())
    }

    /// Returns all tasks.
    pub fn tasks(&self) -> Vec<TaskRecord> {
        self.lock()
            .rows
            .values()
            .map(|row| row.record.clone())
            .collect()
    }

    /// Returns the ids within a range, except those of removed containers.
    pub fn ids(&self, range: RangeInclusive<TaskId>) -> Vec<TaskId> {
        self.lock()
            .rows
            .range(range)
            .filter(|(_, row)| !row.record.container_removed)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Counts running, paused and other tasks, except removed containers.
    pub fn counts(&self) -> (u64, u64, u64) {
        let (mut up, mut others) = (Vec::new(), 0);
        for (id, row) in self
            .lock()
            .rows
            .iter()
            .filter(|(_, row)| !row.record.container_removed)
        {
            if row.record.status.state == TaskState::Running {
                up.push(*id)
            } else {
                others += 1
            }
        }
        let paused = up
            .iter()
            .filter(|id| self.controllers.is_paused(**id))
            .count();
        ((up.len() - paused) as u64, paused as u64, others)
    }

    /// Counts the tasks by state, except removed containers.
    pub fn states(&self) -> BTreeMap<TaskState, u64> {
        let inner = self.lock();
        let mut states = BTreeMap::new();
        for row in inner.rows.values() {
            if !row.record.container_removed {
                *states.entry(row.record.status.state).or_default() += 1;
            }
        }
        states
    }

    /// Counts the running tasks that have to exit.
    pub fn ending(&self) -> u64 {
        let inner = self.lock();
        let rows = inner.rows.values();
        rows.filter(|row| row.ends_since.is_some()).count() as u64
    }

    /// Returns the tasks of a service, each with whether it has exited.
    pub fn of_service(&self, service: ServiceId) -> Vec<(TaskId, bool)> {
        self.lock()
            .rows
            .values()
            .filter(|row| row.record.service == service)
            .map(|row| (row.record.id, !row.record.status.state.is_live()))
            .collect()
    }

    /// Returns the tasks that are running and should be, for ports published in host mode.
    pub fn running(&self) -> Vec<TaskId> {
        let inner = self.lock();
        let running = inner
            .rows
            .values()
            .filter(|row| row.wanted && row.record.status.state == TaskState::Running);
        running.map(|row| row.record.id).collect()
    }

    /// Returns the running tasks of some services.
    pub fn running_of(&self, services: &BTreeSet<ServiceId>) -> Vec<(ServiceId, TaskId)> {
        let inner = self.lock();
        let records = inner.rows.values().map(|row| &row.record);
        let running = records.filter(|record| record.status.state == TaskState::Running);
        running
            .filter(|record| services.contains(&record.service))
            .map(|record| (record.service, record.id))
            .collect()
    }

    /// Returns the names of the services that have running tasks here.
    pub fn running_services(&self) -> BTreeMap<ServiceId, String> {
        let (inner, mut names) = (self.lock(), BTreeMap::new());
        let records = inner.rows.values().map(|row| &row.record);
        for record in records.filter(|record| record.status.state == TaskState::Running) {
            if let Some(template) = &record.template {
                names
                    .entry(record.service)
                    .or_insert_with(|| template.annotations.name.clone());
            }
        }
        names
    }

    /// Sets the template that the task runs.
    pub fn set_template(&self, id: TaskId, template: &Arc<Template>) {
        if let Some(row) = self.lock().rows.get_mut(&id) {
            row.record.template = Some(Arc::clone(template));
        }
    }

    /// Returns the images of live tasks, each with one task that uses it.
    pub fn images(&self) -> BTreeMap<Arc<str>, TaskId> {
        let inner = self.lock();
        let templates: BTreeMap<_, _> = inner
            .rows
            .iter()
            .filter(|(_, row)| row.record.status.state.is_live())
            .filter_map(|(id, row)| {
                row.record
                    .template
                    .as_ref()
                    .map(|template| ((template.service, template.version), (template, *id)))
            })
            .collect();
        templates
            .values()
            .flat_map(|(template, id)| {
                let images = wsw_api::host_labels::images(&template.spec.container);
                images.into_iter().map(|image| (image.into(), *id))
            })
            .collect()
    }

    /// Marks an exited container as removed by a user. Returns false when there is none.
    pub fn remove_container(&self, id: TaskId) -> bool {
        let mut inner = self.lock();
        let Some(row) = inner
            .rows
            .get_mut(&id)
            .filter(|row| !row.record.status.state.is_live() && !row.record.container_removed)
        else {
            return false;
        };
        row.record.container_removed = true;
        if std::mem::take(&mut row.announced) {
            self.events.send(row.event(What::Destroyed, self.node));
        }
        true
    }

    /// Deletes the row of a task that this node forgets.
    pub fn forget(&self, id: TaskId) {
        self.health_results.forget(id);
        let gone = self.lock().rows.remove(&id);
        if let Some(row) = gone.filter(|row| row.announced) {
            self.events.send(row.event(What::Destroyed, self.node));
        }
    }
}

impl LocalTasks for Board {
    fn may_serve(&self, service: ServiceId) -> bool {
        self.lock().rows.values().any(|row| {
            row.record.service == service && row.wanted && row.record.status.state.is_live()
        })
    }

    fn waking(&self) -> &Arc<Waking> {
        &self.waking
    }
}

#[cfg(test)]
mod tests;
