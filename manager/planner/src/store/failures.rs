//! Recent failures of services by node: the scheduler prefers other nodes (SwarmKit's
//! `recentFailures`).
//!
//! Owns: the record. It is part of the state, because a slot's history is short and a new leader
//! must place tasks as the old one would have. Limits: only failures of the current template,
//! [`KEPT`] times per node, nothing older than [`FAILURE_WINDOW`] after the next failure.
//! Never: counts statuses that the planner sets, or tasks whose node is not chosen (global
//! services).

use super::Store;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use wsw_api::id::{NodeId, ServiceId, TaskId};
use wsw_api::object::Service;
use wsw_api::spec::ServiceMode;
use wsw_api::task::TaskState;
use wsw_api::time::{Nanos, SECOND, Time};

/// SwarmKit's `monitorFailures`: a failure counts against its node for five minutes.
const FAILURE_WINDOW: Nanos = 300 * SECOND;
/// Maximum number of failures that are distinguished: nodes count as failing from five on, and more
/// rank lower.
const KEPT: usize = 32;

/// Failures of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    template: u64,
    /// Times of the failures, the oldest first.
    nodes: BTreeMap<NodeId, VecDeque<Time>>,
}

impl Failures {
    fn drop_old(&mut self, now: Time) {
        self.nodes.retain(|_, times| {
            while times
                .front()
                .is_some_and(|at| now.since(*at) > FAILURE_WINDOW)
            {
                times.pop_front();
            }
            !times.is_empty()
        });
    }
}

impl Store {
    /// Records the end of a task that its worker reported, if it is a failure that counts against
    /// the node.
    pub(super) fn note_failure(&mut self, id: &TaskId) {
        let Some(task) = self
            .tasks
            .get(id)
            .filter(|task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected))
        else {
            return;
        };
        let (now, template) = (self.time, task.template);
        let (Some(service), Some(node)) = (self.services.get(&task.service), task.node) else {
            return;
        };
        let chosen = matches!(
            service.spec.mode,
            ServiceMode::Replicated { .. } | ServiceMode::ReplicatedJob { .. }
        );
        if !chosen || service.pending_delete || service.template != template {
            return;
        }
        let record = self.failures.entry(task.service).or_default();
        if record.template != template {
            *record = Failures {
                template,
                ..Failures::default()
            };
        }
        record.drop_old(now);
        let times = record.nodes.entry(node).or_default();
        times.push_back(now);
        if times.len() > KEPT {
            times.pop_front();
        }
    }

    /// Number of recent failures of the service's current template, by node.
    pub(crate) fn recent_failures(
        &self,
        service: &Service,
        now: Time,
    ) -> impl Iterator<Item = (NodeId, u32)> + '_ {
        let record = self
            .failures
            .get(&service.id)
            .filter(|record| record.template == service.template);
        let count = move |times: &VecDeque<Time>| {
            times
                .iter()
                .filter(|at| now.since(**at) <= FAILURE_WINDOW)
                .count()
        };
        record
            .into_iter()
            .flat_map(|record| &record.nodes)
            .map(move |(node, times)| (*node, u32::try_from(count(times)).unwrap_or(u32::MAX)))
    }

    /// Deletes the record of a removed service.
    pub(super) fn forget_failures(&mut self, service: &ServiceId) {
        self.failures.remove(service);
    }

    /// Deletes the records of a removed node.
    pub(super) fn forget_failures_on(&mut self, node: &NodeId) {
        let touched: Vec<ServiceId> = self
            .failures
            .iter()
            .filter(|(_, record)| record.nodes.contains_key(node))
            .map(|(id, _)| *id)
            .collect();
        for id in touched {
            if let Some(record) = self.failures.get_mut(&id) {
                record.nodes.remove(node);
            }
        }
    }
}
