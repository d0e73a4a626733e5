//! Tasks that join namespaces of another service's task.
//!
//! Owns: the choice of that task among those of this node: the one of the same slot, or else of the lowest.
//! Invariant: a task is prepared only while the process that it joins runs, and stops with it. The leader
//! then creates its successor.

use super::Tasks;
use std::collections::BTreeMap;
use wsw_api::session::AssignedTask;
use wsw_api::{TaskId, Template, Time};

/// Joined tasks, by the names of their services.
pub(super) type Joined = BTreeMap<String, TaskId>;

/// The wanted tasks of this node, by the name of their service and by slot.
struct Candidates<'a>(BTreeMap<&'a str, BTreeMap<u32, Vec<TaskId>>>);

impl Candidates<'_> {
    fn of(&self, service: &str, slot: u32) -> &[TaskId] {
        let slots = self.0.get(service);
        let tasks = slots.and_then(|all| all.get(&slot).or(all.values().next()));
        tasks.map_or(&[], Vec::as_slice)
    }
}

impl Tasks {
    fn candidates(&self) -> Candidates<'_> {
        let mut all = Candidates(BTreeMap::new());
        let wanted = self.set.tasks.values();
        for entry in wanted.filter(|entry| entry.desired().wants_run()) {
            if let Some(template) = self.set.template(&entry.task) {
                let slots = all.0.entry(&template.annotations.name).or_default();
                slots
                    .entry(entry.task.slot)
                    .or_default()
                    .push(entry.task.id);
            }
        }
        all
    }

    /// Returns the time at which a task's process has started, while it runs.
    fn running_since(&self, id: TaskId) -> Option<Time> {
        let row = self.board.get(id)?;
        let is_leaving = (self.targets.get(&id)).is_some_and(|it| it.borrow().has_lost_partner);
        row.started
            .filter(|_| row.status.state.is_live() && !is_leaving)
    }

    /// Finds the newest tasks to join that have run at this time. An error says what is missing.
    pub(super) fn find_joined(
        &self,
        task: &AssignedTask,
        template: &Template,
        at: Time,
    ) -> Result<Joined, String> {
        let candidates = std::cell::LazyCell::new(|| self.candidates());
        let find = |service: &str| {
            let tasks = candidates.of(service, task.slot).iter();
            let started = tasks.filter_map(|id| Some((self.running_since(*id)?, *id)));
            let newest = started.filter(|(since, _)| *since <= at).max();
            let missing = || format!("waiting for a task of service {service} on this node");
            Ok((service.to_owned(), newest.ok_or_else(missing)?.1))
        };
        template.spec.container.joins().map(find).collect()
    }

    /// Stops the tasks whose partners have exited or are to stop, and starts those that wait for theirs.
    pub fn follow_joined(&mut self) {
        let joins = |id: &TaskId| {
            let template = self.set.template(&self.set.tasks.get(id)?.task)?;
            template.spec.container.joins().next()
        };
        if self.waiting.iter().any(|id| joins(id).is_some()) {
            self.start_waiting();
        }
        if self.joiners.is_empty() {
            return;
        }
        let (mut joiners, candidates) = (std::mem::take(&mut self.joiners), self.candidates());
        joiners.retain(|id, joined| {
            let Some((entry, target)) = self.set.tasks.get(id).zip(self.targets.get(id)) else {
                return false;
            };
            // An adopted task has joined the ones that ran when it started.
            if joined.is_none() {
                let known = self.set.template(&entry.task).zip(self.running_since(*id));
                *joined = known.and_then(|(own, at)| self.find_joined(&entry.task, own, at).ok());
            }
            let is_there = |(service, task): (&String, &TaskId)| {
                candidates.of(service, entry.task.slot).contains(task)
                    && self.running_since(*task).is_some()
            };
            let stays = joined.as_ref().is_some_and(|all| all.iter().all(is_there));
            if !stays {
                target.send_modify(|target| target.has_lost_partner = true);
            }
            stays
        });
        self.joiners = joiners;
    }
}
