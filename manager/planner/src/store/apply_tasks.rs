//! `apply` for tasks: creating, assigning and stopping them, and the statuses that workers report.
//!
//! Invariant: neither the state nor the desired state of a task moves back.

use super::{ChangeSet, Store};
use std::sync::Arc;
use wsw_api::entry::NewTasks;
use wsw_api::feature::Feature;
use wsw_api::generic::GenericResource;
use wsw_api::id::{NodeId, SessionId, TaskId};
use wsw_api::task::{DesiredState, Task, TaskState, TaskStatus};

/// SwarmKit's messages for a task that waits for a node, and for one that has been assigned.
const WAITS: &str = "pending task scheduling";
const ASSIGNED: &str = "scheduler assigned task to node";

impl Store {
    /// Creates tasks; those with a node are assigned to it, unless they wait for room there
    /// (`wait`).
    pub(super) fn create_tasks(&mut self, new: &NewTasks, wait: bool, touched: &mut ChangeSet) {
        let wanted = self
            .services
            .get(&new.service)
            .is_some_and(|service| !service.pending_delete);
        if !wanted || !self.templates.contains_key(&(new.service, new.template)) {
            return;
        }
        let meta = self.stamp(None);
        let [waits, assigned] = [(TaskState::Pending, WAITS), (TaskState::Assigned, ASSIGNED)].map(
            |(state, message)| {
                self.texts
                    .share_status(&TaskStatus::new(state, self.time, message))
            },
        );
        let nodes: Vec<Option<NodeId>> = new
            .nodes
            .iter()
            .map(|id| self.nodes.contains_key(id).then_some(*id))
            .collect();
        let tasks = new.rows.iter().map(|row| {
            let node = row
                .node
                .and_then(|at| nodes.get(at as usize).copied().flatten());
            Task {
                id: row.id,
                meta,
                service: new.service,
                slot: row.slot,
                template: new.template,
                node,
                desired: new.desired,
                restart_at: new.restart_at,
                replaces: row.replaces,
                job_iteration: new.job_iteration,
                status: if node.is_some() && !wait {
                    assigned.clone()
                } else {
                    waits.clone()
                },
                attempts: new.attempts,
                ended_at: None,
                claims: None,
                running_at: None,
            }
        });
        self.insert_tasks((new.service, new.template), tasks, touched);
    }

    pub(super) fn assign(&mut self, id: &TaskId, node: NodeId, touched: &mut ChangeSet) {
        if !self.nodes.contains_key(&node) {
            return;
        }
        let status =
            self.texts
                .share_status(&TaskStatus::new(TaskState::Assigned, self.time, ASSIGNED));
        let changed = self.change_task(id, touched, |task| {
            let waits = task.node.is_none_or(|own| own == node)
                && task.is_runnable()
                && task.status.state < TaskState::Assigned;
            if waits {
                task.node = Some(node);
                task.status = status;
            }
            waits
        });
        if changed {
            touched.tasks_by_node.entry(node).or_default().push(*id);
        }
    }

    /// Assigns reserved resources to a task, once, when it is placed.
    pub(super) fn claim(
        &mut self,
        id: &TaskId,
        resources: &Arc<[GenericResource]>,
        touched: &mut ChangeSet,
    ) {
        let mut node = None;
        self.change_task(id, touched, |task| {
            let open = task.is_placed()
                && task.status.state == TaskState::Assigned
                && task.claims.is_none();
            if open {
                node = task.node;
                task.claims = Some(resources.clone());
            }
            open
        });
        if let Some(node) = node {
            touched.tasks_by_node.entry(node).or_default().push(*id);
        }
    }

    pub(super) fn set_desired(
        &mut self,
        id: &TaskId,
        desired: DesiredState,
        touched: &mut ChangeSet,
    ) {
        let mut node = None;
        let changed = self.change_task(id, touched, |task| {
            node = task.node;
            let forward = desired > task.desired;
            if forward {
                task.desired = desired;
            }
            forward
        });
        if let Some(node) = node.filter(|_| changed) {
            touched.tasks_by_node.entry(node).or_default().push(*id);
        }
    }

    pub(super) fn explain(&mut self, id: &TaskId, reason: &Arc<str>, touched: &mut ChangeSet) {
        let (reason, time) = (self.texts.share(reason), self.time);
        self.change_task(id, touched, |task| {
            let differs = task.status.state < TaskState::Assigned && task.status.err != reason;
            if differs {
                task.status.err = reason;
                task.status.at = time;
            }
            differs
        });
    }

    pub(super) fn statuses(
        &mut self,
        node: &NodeId,
        session: &SessionId,
        rows: &[(TaskId, TaskStatus)],
        touched: &mut ChangeSet,
    ) {
        if self.sessions.get(node) != Some(session) {
            return;
        }
        for (id, status) in rows {
            let task = self.tasks.get(id);
            let theirs = task.filter(|task| task.node == Some(*node) && task.is_placed());
            let was_live = theirs.map(|task| task.status.state.is_live());
            // Orphaned is set by the planner for a removed node; a node cannot report it.
            let Some(was_live) = was_live.filter(|_| status.state != TaskState::Orphaned) else {
                continue;
            };
            let shared = self.texts.share_status(status);
            self.merge_status(id, shared, touched);
            // Most statuses are steps of a start, of which there are several for each task.
            if was_live && !status.state.is_live() {
                self.note_failure(id);
            }
        }
    }

    pub(super) fn merge_status(
        &mut self,
        id: &TaskId,
        status: TaskStatus,
        touched: &mut ChangeSet,
    ) {
        let (state, time) = (status.state, self.time);
        let is_timed = self.knows(Feature::UpdateProgress);
        let mut slot = None;
        let changed = self.change_task(id, touched, |task| {
            let moved = task.status.state != status.state;
            // A terminal state is final: a later status does not change it.
            let open = task.status.state.is_live() || !moved;
            let forward = open && status.supersedes(&task.status);
            if forward {
                if task.status.state.is_live() && !status.state.is_live() {
                    task.ended_at = Some(time);
                }
                if moved && status.state == TaskState::Running && is_timed {
                    task.running_at = Some(time);
                }
                task.status = status;
                slot = moved.then_some((task.service, task.slot, task.node));
            }
            forward
        });
        let Some((service, slot, node)) = slot.filter(|_| changed) else {
            return;
        };
        if state == TaskState::Starting {
            touched.starts.insert(service);
        }
        if !state.is_live() || (state == TaskState::Running && self.awaits_start(&service)) {
            touched.decide.entry(service).or_default().insert(slot);
            touched.homes.extend(node.filter(|_| slot == 0));
        }
    }
}
