//! Start of tasks: adoption of those that a previous daemon process left running, and drivers.
//!
//! Owns: the request to the executor, and the wait of new tasks for what only a manager can send.
//! Invariant: a running task is adopted with its process and needs nothing from a manager.

use super::Tasks;
use crate::clock;
use crate::disk::WriteResult;
use crate::driver::{Driver, waits};
use crate::execs;
use crate::set::TaskEntry;
use crate::step::Target;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use wsw_api::labels::POST_START;
use wsw_api::payload::PayloadRef;
use wsw_api::session::AssignedTask;
use wsw_api::{DesiredState, TaskId, TaskState, TaskStatus, Template, Time};
use wsw_runtime::{AdoptedState, AdoptedTask, Controller, TaskRequest};

impl Tasks {
    /// Adopts the tasks that a previous daemon process left running, and starts drivers for all
    /// live tasks.
    pub async fn adopt(&mut self) {
        let requests = self.exited_containers();
        let is_removed = |id: &TaskId| self.set.tasks.get(id).is_none_or(|entry| entry.removed);
        let exited: BTreeSet<TaskId> = requests
            .iter()
            .map(|request| request.task)
            .filter(|id| !is_removed(id))
            .collect();
        self.executor.keep(requests);
        for id in self.set.tasks.keys() {
            self.note_grants(*id);
            self.note_volumes(*id);
        }
        let mut found: BTreeMap<TaskId, AdoptedTask> = self
            .executor
            .adopt(&exited)
            .await
            .into_iter()
            .map(|adopted| (adopted.task, adopted))
            .collect();
        let tasks: Vec<(TaskId, TaskEntry)> = self
            .set
            .tasks
            .iter()
            .map(|(id, entry)| (*id, entry.clone()))
            .collect();
        for (id, entry) in &tasks {
            let Some(row) = self.board.get(*id) else {
                continue;
            };
            // The bundle of an exited task stays in `found` and is released below: its exit status
            // is on disk.
            let live = row.status.state.is_live();
            match live.then(|| found.remove(id)).flatten() {
                Some(adopted) => self.resume(entry, &row.status, adopted),
                None if !live => {}
                None if row.status.state == TaskState::Running
                    || entry.task.has_run
                    || !entry.restarts.is_empty() =>
                {
                    self.fail_lost(*id)
                }
                None => {
                    if entry.task.desired == DesiredState::Ready {
                        self.board.inherit_prepared(*id);
                    }
                    self.start_driver(&entry.task, None, TaskState::Assigned);
                }
            }
            if self.targets.contains_key(id) {
                continue;
            }
            if entry.removed {
                self.forget(*id)
            } else {
                self.store(*id)
            }
        }
        self.board.requeue(tasks.iter().map(|(id, _)| *id));
        for (task, adopted) in found {
            if !self.set.tasks.contains_key(&task)
                && matches!(adopted.state, AdoptedState::Running(_))
            {
                let directory = self.disk.directory().display();
                tracing::warn!(%task, %directory, "a running task is missing from the file of assignments; it runs on until a manager decides");
                self.unlisted.push(adopted);
                continue;
            }
            tracing::info!(%task, "removing a task that has exited or is not assigned to this node");
            self.reap(task, adopted.controller, exited.contains(&task));
        }
        self.follow_joined();
        self.start_write();
    }

    /// Resumes the unlisted tasks that are assigned now, and removes the others. The first set of a
    /// session is the complete one.
    pub(super) fn resolve_unlisted(&mut self) {
        for adopted in std::mem::take(&mut self.unlisted) {
            let entry = self.set.tasks.get(&adopted.task).cloned();
            match entry.zip(self.board.get(adopted.task)) {
                Some((entry, row)) => {
                    self.note_grants(adopted.task);
                    self.resume(&entry, &row.status, adopted);
                }
                None => self.reap(adopted.task, adopted.controller, false),
            }
        }
    }

    /// Tells the executor if the stack of a task has grants. The request of a new task says so itself.
    pub(super) fn note_grants(&self, id: TaskId) {
        if let Some(entry) = self.set.tasks.get(&id).filter(|it| it.task.has_grants)
            && let Some(template) = self.set.template(&entry.task)
        {
            (self.executor).note_grants(self.request(&entry.task, template));
        }
    }

    /// Notes the volumes without a home of a stored task, so that the first description of the node has them.
    fn note_volumes(&self, id: TaskId) {
        let has_mounts = |it: &&Arc<Template>| !it.spec.container.mounts.is_empty();
        if let Some(entry) = self.set.tasks.get(&id).filter(|it| !it.removed)
            && let Some(template) = self.set.template(&entry.task).filter(has_mounts)
            && let Some(volumes) = self.executor.volume_store()
        {
            self.request(&entry.task, template).note_homeless(&volumes);
        }
    }

    /// Returns the exited tasks whose containers still exist on this node.
    fn exited_containers(&self) -> Vec<TaskRequest> {
        let is_container = |id: TaskId| {
            let row = self.board.get(id)?;
            let ran = row.started.is_some() || row.status.exit_code.is_some();
            Some(ran && !row.status.state.is_live() && !row.container_removed)
        };
        let exited = self
            .set
            .tasks
            .iter()
            .filter(|(id, _)| is_container(**id).unwrap_or_default());
        exited
            .filter_map(|(_, entry)| {
                Some(self.request(&entry.task, self.set.template(&entry.task)?))
            })
            .collect()
    }

    fn request(&self, task: &AssignedTask, template: &Template) -> TaskRequest {
        TaskRequest {
            task: task.id,
            service: task.service,
            service_name: template.annotations.name.clone(),
            service_labels: template.annotations.labels.clone(),
            slot: task.slot,
            generic: task.generic.clone(),
            node: self.context.node,
            hostname: self.context.hostname.clone(),
            template: task.template,
            spec: Arc::clone(&template.spec),
            ports: template.endpoint.ports.clone(),
            // A leader of version 0.4.0 passes a login on without its server.
            auth: (self.set.auths.get(&task.service).cloned())
                .map(|auth| auth.or_for_image(&template.spec.container.image)),
            payloads: references(template)
                .filter_map(|reference| self.set.payloads.get(&reference.id).cloned())
                .collect(),
            secret_env: Vec::new(),
            labelled: None,
            joined: Default::default(),
            networks: self.context.networks.attachments(&task.addresses),
            blocks_metadata: task.blocks_metadata,
            has_grants: task.has_grants,
            builds_for_stack: false,
            origin: task.origin,
            standalone: None,
        }
    }

    fn resume(&mut self, entry: &TaskEntry, known: &TaskStatus, adopted: AdoptedTask) {
        let template = self.set.template(&entry.task);
        let writes = |it: &Template| it.spec.container.mounts.iter().any(|it| !it.read_only);
        if let Some(template) = template.filter(|it| writes(it))
            && matches!(adopted.state, AdoptedState::Running(_))
        {
            (self.executor).note_adopted(self.request(&entry.task, template));
        }
        let has_hooks =
            template.is_some_and(|it| it.spec.container.labels.contains_key(POST_START));
        let state = match adopted.state {
            // Preparing again has the same result; afterwards the task waits or starts according to
            // its desired state.
            AdoptedState::Created => TaskState::Preparing,
            AdoptedState::Running(started)
                if known.state < TaskState::Running
                    && (has_hooks || adopted.controller.health_check().is_some()) =>
            {
                self.board.started(adopted.task, started.at);
                // The stored status may be an earlier one, in which the container would take no command.
                if known.state < TaskState::Starting {
                    let status = TaskStatus::new(TaskState::Starting, clock::now(), "starting");
                    self.board.post(adopted.task, status);
                }
                TaskState::Starting
            }
            AdoptedState::Running(started) => {
                self.board.started(adopted.task, started.at);
                if known.state != TaskState::Running {
                    let status = TaskStatus {
                        pid: Some(started.pid),
                        ..TaskStatus::new(TaskState::Running, clock::now(), "started")
                    };
                    self.board.post(adopted.task, status);
                }
                TaskState::Running
            }
            // `wait` returns immediately.
            AdoptedState::Exited(_) => TaskState::Running,
        };
        // The driver asks for the hooks that have run.
        let _adopting = self.board.execs.begin_adoption();
        self.start_driver(&entry.task, Some(adopted.controller), state);
        execs::adopt(&self.board, adopted.task);
    }

    /// Marks a running task without any trace in the runtime as failed: the machine was restarted.
    fn fail_lost(&mut self, id: TaskId) {
        let mut status = TaskStatus::new(TaskState::Failed, clock::now(), "started");
        status.err = wsw_api::offline::LOST.into();
        self.board.post(id, status);
    }

    /// Starts the tasks that waited for a completed write.
    pub fn write_done(&mut self, written: WriteResult) {
        let start = if self.leaving {
            Vec::new()
        } else {
            written.start
        };
        for id in start {
            let entry = self
                .set
                .tasks
                .get(&id)
                .filter(|_| !self.targets.contains_key(&id))
                .cloned();
            let live = self
                .board
                .get(id)
                .is_some_and(|row| row.status.state.is_live());
            match entry.filter(|_| live) {
                Some(entry) if entry.task.has_run && entry.restarts.is_empty() => {
                    self.fail_lost(id)
                }
                Some(entry) => self.start_driver(&entry.task, None, TaskState::Assigned),
                None => {}
            }
        }
        for id in written.release {
            if let Some(target) = self.targets.get(&id) {
                target.send_modify(|target| target.may_release = true);
            }
        }
    }

    /// Starts the driver of a task. A new task waits until a manager has sent what it needs.
    pub(super) fn start_driver(
        &mut self,
        task: &AssignedTask,
        controller: Option<Arc<dyn Controller>>,
        state: TaskState,
    ) {
        let Some(template) = self.set.template(task).cloned() else {
            let mut status = TaskStatus::new(TaskState::Rejected, clock::now(), "preparing");
            status.err = format!(
                "template {} of service {} did not arrive with the task",
                task.template, task.service
            )
            .into();
            self.board.post(task.id, status);
            controller
                .into_iter()
                .for_each(|controller| self.reap(task.id, controller, false));
            return;
        };
        self.board.set_template(task.id, &template);
        let entry = self.set.tasks.get(&task.id);
        let (desired, removed) = entry.map_or((task.desired, false), |entry| {
            (entry.desired(), entry.removed)
        });
        if controller.is_none()
            && desired.wants_run()
            && let Some(missing) = self.missing(task, &template)
        {
            self.wait(task.id, missing);
            return;
        }
        let joined = match self.find_joined(task, &template, Time(u64::MAX)) {
            Err(missing) if controller.is_none() && desired.wants_run() => {
                return self.wait(task.id, missing);
            }
            found => found.unwrap_or_default(),
        };
        if template.spec.container.joins().next().is_some() {
            let known = controller.is_none().then(|| joined.clone());
            self.joiners.insert(task.id, known);
        }
        let grace = Duration::from_nanos(template.spec.container.stop_grace());
        let started = controller.is_some() && state >= TaskState::Starting;
        let (sender, target) = watch::channel(Target {
            desired,
            kill: false,
            is_kept: false,
            may_release: removed,
            has_lost_partner: false,
        });
        let request = TaskRequest {
            joined,
            ..self.request(task, &template)
        };
        let access = self.writers.add(&request, &target);
        let controller = controller.unwrap_or_else(|| self.executor.controller(request));
        self.targets.insert(task.id, sender);
        self.board.controllers.put(task.id, Arc::clone(&controller));
        let (board, limits) = (Arc::clone(&self.board), Arc::clone(&self.limits));
        self.drivers.spawn(
            Driver {
                task: task.id,
                controller,
                state,
                started,
                grace,
                template,
                target,
                board,
                limits,
                access,
            }
            .run(),
        );
    }

    /// Returns what a manager has to send before a task can start, as a text for its status.
    /// Only for kept tasks are configs and networks in a file of this node.
    fn missing(&self, task: &AssignedTask, template: &Template) -> Option<String> {
        let payload =
            references(template).find(|reference| !self.set.payloads.contains_key(&reference.id));
        if let Some(PayloadRef { kind, name, .. }) = payload {
            let kind = kind.as_str();
            return Some(format!("waiting for {kind} {name} from a manager"));
        }
        if let Some(network) = self.context.networks.missing(&task.addresses) {
            return Some(format!("waiting for network {network} from a manager"));
        }
        let is_kept = self.set.tasks.get(&task.id).is_some_and(TaskEntry::is_kept);
        let has_assignment =
            self.limits.admission.is_open() || (is_kept && self.has_stored_dependencies);
        (!has_assignment).then(|| "waiting for a manager".to_owned())
    }

    fn wait(&mut self, id: TaskId, missing: String) {
        self.waiting.insert(id);
        let row = self.board.get(id);
        if row.is_some_and(|row| *row.status.err != *missing) {
            self.board.post(id, waits(TaskState::Preparing, missing));
        }
    }

    /// Starts the waiting tasks that have what they need, and stops those that are not wanted any
    /// more.
    pub(super) fn start_waiting(&mut self) {
        for id in std::mem::take(&mut self.waiting) {
            if let Some(entry) = self.set.tasks.get(&id).cloned() {
                self.start_driver(&entry.task, None, TaskState::Assigned);
            }
        }
    }
}

/// Secrets and configs that tasks of the template read.
fn references(template: &Template) -> impl Iterator<Item = &PayloadRef> {
    template.spec.container.payloads.iter()
}
