//! Secondary indexes of tasks: the contribution of a task to the counts of its node and service.
//!
//! Owns: [`Load`], [`TaskCounts`], and the functions through which every change of a task goes.
//! Invariant: an index is the sum of the [`Share`]s of the tasks in the table; a share depends on
//! the task and its (immutable) template only.

use super::{ChangeSet, Store, TemplateRow};
use imbl::OrdMap;
use std::sync::Arc;
use wsw_api::id::{NodeId, ServiceId, TaskId};
use wsw_api::object::Template;
use wsw_api::spec::{Protocol, PublishMode};
use wsw_api::task::{DesiredState, Task, TaskState};

/// Resources of a node that its tasks use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// Tasks that run or are to run.
    pub active: u32,
    /// Containers among them: they need more of a node than a Wasm task.
    pub containers: u32,
    /// Reserved by tasks that have not terminated.
    pub nano_cpus: u64,
    pub memory_bytes: u64,
    /// Tasks among them that reserve generic resources.
    pub claiming: u32,
}

/// Number of tasks of one service on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TaskCounts {
    /// Tasks that run or are to run.
    pub active: u32,
    /// Tasks that run and are wanted: the ingress balances over these.
    pub running: u32,
}

/// Contribution of one task to the indexes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Share {
    node: Option<NodeId>,
    active: bool,
    running: bool,
    /// Holds reservations and host ports: it is placed and has not terminated.
    holds: bool,
    /// Wanted, and waiting for a node.
    unplaced: bool,
    /// It has an error, or its slot has needed a restart.
    troubled: bool,
}

impl Share {
    fn of(task: &Task) -> Self {
        let placed = task.is_placed();
        Self {
            node: task.node,
            active: placed && task.is_runnable(),
            running: placed && task.status.state == TaskState::Running && task.desired.wants_run(),
            holds: placed && task.status.state.is_live(),
            unplaced: !placed && task.is_runnable(),
            troubled: !task.status.err.is_empty() || task.attempts > 0,
        }
    }
}

impl Store {
    /// True if a task of the service has an error, or follows a restart.
    pub(crate) fn has_troubled_tasks(&self, service: &ServiceId) -> bool {
        self.troubled.contains_key(service)
    }

    /// Adds a new task to the table.
    pub(super) fn insert_task(&mut self, task: Task, touched: &mut ChangeSet) {
        self.by_service
            .entry(task.service)
            .or_default()
            .insert((task.slot, task.id));
        if let Some(node) = task.node {
            self.by_node.entry(node).or_default().insert(task.id);
        }
        if let Some(row) = self.templates.get_mut(&(task.service, task.template)) {
            row.tasks = row.tasks.saturating_add(1);
        }
        let share = Share::of(&task);
        self.index_unplaced(&task, false, share.unplaced);
        self.shift(&task, Share::default(), share, 1, touched);
        self.tasks.insert(task.id, Arc::new(task));
    }

    /// Adds new tasks of one service and template, which differ in id, slot and placement only: each
    /// index is updated once per node, not once per task. Ids that exist are skipped.
    pub(super) fn insert_tasks(
        &mut self,
        template: (ServiceId, u64),
        tasks: impl Iterator<Item = Task>,
        touched: &mut ChangeSet,
    ) {
        let service = template.0;
        let slots = self.by_service.entry(service).or_default();
        let mut placements: Vec<(Option<NodeId>, TaskId)> = Vec::new();
        for task in tasks {
            let (id, slot, node) = (task.id, task.slot, task.node);
            let is_unplaced = Share::of(&task).unplaced;
            if let Some(old) = self.tasks.insert(id, Arc::new(task)) {
                self.tasks.insert(id, old);
                continue;
            }
            slots.insert((slot, id));
            if is_unplaced {
                self.unplaced.insert((service, slot, id));
            }
            placements.push((node, id));
        }
        if slots.is_empty() {
            self.by_service.remove(&service);
        }
        if let Some(row) = self.templates.get_mut(&template) {
            row.tasks = row.tasks.saturating_add(to_u32(placements.len()));
        }
        placements.sort_unstable();
        for group in placements.chunk_by(|a, b| a.0 == b.0) {
            let Some((node, sample)) = group
                .first()
                .and_then(|(node, id)| Some((*node, self.tasks.get(id)?.clone())))
            else {
                continue;
            };
            let share = Share::of(&sample);
            if let Some(node) = node {
                self.by_node
                    .entry(node)
                    .or_default()
                    .extend(group.iter().map(|(_, id)| *id));
                touched
                    .tasks_by_node
                    .entry(node)
                    .or_default()
                    .extend(group.iter().map(|(_, id)| *id));
            }
            self.shift(
                &sample,
                Share::default(),
                share,
                to_u32(group.len()),
                touched,
            );
        }
    }

    /// Changes a task in place. The closure returns whether it changed anything.
    pub(super) fn change_task(
        &mut self,
        id: &TaskId,
        touched: &mut ChangeSet,
        change: impl FnOnce(&mut Task) -> bool,
    ) -> bool {
        let (index, time) = (self.index, self.time);
        let Some(slot) = self.tasks.get_mut(id) else {
            return false;
        };
        let (before, old_row) = (Share::of(slot), row_state(slot));
        let task = Arc::make_mut(slot);
        if !change(task) {
            return false;
        }
        task.meta.version = index;
        task.meta.updated_at = time;
        let (after, is_live) = (Share::of(task), task.status.state.is_live());
        let changes_row = old_row != row_state(task);
        let task = (before != after).then(|| slot.clone());
        if changes_row {
            self.touch_attachments(id, touched);
        }
        if !is_live {
            self.detach(id, touched);
        }
        let Some(task) = task else { return true };
        if before.node != after.node {
            if let Some(set) = before.node.and_then(|node| self.by_node.get_mut(&node)) {
                set.remove(id);
            }
            if let Some(node) = after.node {
                self.by_node.entry(node).or_default().insert(*id);
            }
        }
        self.index_unplaced(&task, before.unplaced, after.unplaced);
        self.shift(&task, before, after, 1, touched);
        true
    }

    /// Removes a task from the table and returns it.
    pub(super) fn remove_task(
        &mut self,
        id: &TaskId,
        touched: &mut ChangeSet,
    ) -> Option<Arc<Task>> {
        let task = self.tasks.remove(id)?;
        if let Some(set) = self.by_service.get_mut(&task.service) {
            set.remove(&(task.slot, task.id));
            if set.is_empty() {
                self.by_service.remove(&task.service);
            }
        }
        if let Some(node) = task.node
            && let Some(set) = self.by_node.get_mut(&node)
        {
            set.remove(id);
            if set.is_empty() {
                self.by_node.remove(&node);
            }
        }
        if let Some(row) = self.templates.get_mut(&(task.service, task.template)) {
            row.tasks = row.tasks.saturating_sub(1);
        }
        let share = Share::of(&task);
        self.index_unplaced(&task, share.unplaced, false);
        self.shift(&task, share, Share::default(), 1, touched);
        self.detach(id, touched);
        Some(task)
    }

    /// Updates the index of the tasks that wait for a node.
    fn index_unplaced(&mut self, task: &Task, before: bool, after: bool) {
        let key = (task.service, task.slot, task.id);
        if after && !before {
            self.unplaced.insert(key);
        } else if before && !after {
            self.unplaced.remove(&key);
        }
    }

    /// Replaces the contribution of `tasks` equal tasks in the counts.
    fn shift(
        &mut self,
        task: &Task,
        before: Share,
        after: Share,
        tasks: u32,
        touched: &mut ChangeSet,
    ) {
        if before.troubled != after.troubled {
            count(&mut self.troubled, task.service, after.troubled, tasks);
        }
        if before.node == after.node {
            if let Some(node) = after.node {
                self.shift_on(node, task, before, after, tasks, touched);
            }
            return;
        }
        if let Some(node) = before.node {
            self.shift_on(node, task, before, Share::default(), tasks, touched);
        }
        if let Some(node) = after.node {
            self.shift_on(node, task, Share::default(), after, tasks, touched);
        }
    }

    fn shift_on(
        &mut self,
        node: NodeId,
        task: &Task,
        before: Share,
        after: Share,
        tasks: u32,
        touched: &mut ChangeSet,
    ) {
        if before.active != after.active || before.running != after.running {
            let of_service = self.placed.entry(task.service).or_default();
            let placed = of_service.entry(node).or_default();
            step(&mut placed.active, before.active, after.active, tasks);
            step(&mut placed.running, before.running, after.running, tasks);
            if *placed == TaskCounts::default() {
                of_service.remove(&node);
                if of_service.is_empty() {
                    self.placed.remove(&task.service);
                }
            }
            if before.running != after.running || before.active != after.active {
                touched.endpoints.insert(task.service);
            }
        }
        if before.active != after.active || before.holds != after.holds {
            let load = self.loads.entry(node).or_default();
            step(&mut load.active, before.active, after.active, tasks);
            if let Some(row) = self.templates.get(&(task.service, task.template)) {
                if is_container(&row.template) {
                    step(&mut load.containers, before.active, after.active, tasks);
                }
                if before.holds != after.holds {
                    hold(load, row, after.holds, tasks);
                    for (protocol, port) in host_ports(row) {
                        count(
                            &mut self.host_ports,
                            (node, protocol, port),
                            after.holds,
                            tasks,
                        );
                    }
                }
            }
            if *load == Load::default() {
                self.loads.remove(&node);
            }
            touched.capacity |= before.holds && !after.holds;
        }
    }
}

/// Properties of a task that its rows in networks depend on.
fn row_state(task: &Task) -> (bool, DesiredState) {
    (task.status.state == TaskState::Running, task.desired)
}

/// True if the template's tasks are containers according to its platforms. An image that no client
/// resolved has none, and counts as Wasm, which needs less.
pub(crate) fn is_container(template: &Template) -> bool {
    template.spec.placement.is_for_containers()
}

fn hold(load: &mut Load, row: &TemplateRow, holds: bool, tasks: u32) {
    let wants = row.template.spec.resources.reservations;
    let change = if holds {
        u64::saturating_add
    } else {
        u64::saturating_sub
    };
    load.nano_cpus = change(
        load.nano_cpus,
        wants.nano_cpus.saturating_mul(u64::from(tasks)),
    );
    load.memory_bytes = change(
        load.memory_bytes,
        wants.memory_bytes.saturating_mul(u64::from(tasks)),
    );
    if !row.template.spec.resources.generic.is_empty() {
        step(&mut load.claiming, !holds, holds, tasks);
    }
}

/// Ports that a task of the template binds on its node.
fn host_ports(row: &TemplateRow) -> impl Iterator<Item = (Protocol, u16)> + '_ {
    let ports = row.template.endpoint.ports.iter();
    ports
        .filter(|port| port.mode == PublishMode::Host && port.published != 0)
        .map(|port| (port.protocol, port.published))
}

fn step(counter: &mut u32, before: bool, after: bool, tasks: u32) {
    *counter = counter
        .saturating_add(u32::from(after) * tasks)
        .saturating_sub(u32::from(before) * tasks);
}

fn to_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Adds to or subtracts from a count; a count of zero is removed.
fn count<K: Ord + Clone>(map: &mut OrdMap<K, u32>, key: K, more: bool, tasks: u32) {
    let counter = map.entry(key.clone()).or_default();
    step(counter, !more, more, tasks);
    if *counter == 0 {
        map.remove(&key);
    }
}
