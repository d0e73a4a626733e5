//! One task on the status board, and the events that its changes of state cause.

use crate::clock;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;
use wsw_api::event::{TaskEvent, What};
use wsw_api::object::Template;
use wsw_api::{NodeId, ServiceId, TaskId, TaskState, TaskStatus, Time};

pub const PAUSED: &str = "it is paused; run wsw unpause on its node";

/// State of a task that this worker keeps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskRecord {
    pub id: TaskId,
    pub service: ServiceId,
    pub slot: u32,
    pub status: TaskStatus,
    pub created: Time,
    pub started: Option<Time>,
    pub finished: Option<Time>,
    /// True after a user removed the exited container. The task remains in its service's history.
    pub container_removed: bool,
    /// Template that the task runs, once it is known.
    pub template: Option<Arc<Template>>,
}

impl TaskRecord {
    /// Returns the time of a further status in the same state, later than the previous one's even if
    /// this machine's clock was set back: the leader ignores an older status.
    pub fn next_time(&self) -> Time {
        clock::now().max(self.status.at.after(1))
    }
}

#[derive(Debug)]
pub struct Row {
    pub record: TaskRecord,
    /// Its creation was announced as an event, so its exit and removal are announced too.
    pub announced: bool,
    /// Its desired state is running, so connections may wait for it.
    pub wanted: bool,
    /// It is in `pending`.
    pub queued: bool,
    /// Time since which the running task has to stop.
    pub ends_since: Option<Instant>,
    /// Text about restarts without a manager, for its status while it runs.
    pub note: Option<Arc<str>>,
    /// Why the running task is not known to be well: its health, or a stop that fails.
    pub trouble: Option<Arc<str>>,
    /// A user has frozen its processes.
    pub is_paused: bool,
    /// The daemon before this one may have reported it as ready.
    pub may_be_ready: bool,
}

impl Row {
    pub fn new(record: TaskRecord, wanted: bool) -> Self {
        Self {
            announced: record.status.state >= TaskState::Running && !record.container_removed,
            record,
            wanted,
            queued: false,
            ends_since: None,
            note: None,
            trouble: None,
            is_paused: false,
            may_be_ready: false,
        }
    }

    /// Error text of its status while it runs, given the problems of published ports.
    pub fn remark(&self, problems: &BTreeMap<ServiceId, Arc<str>>) -> Arc<str> {
        let problem = self.trouble.as_ref().or(problems.get(&self.record.service));
        match self.is_paused {
            true => PAUSED.into(),
            false => problem.or(self.note.as_ref()).cloned().unwrap_or_default(),
        }
    }

    /// Brings that text up to date. Returns true if the status has changed.
    pub fn update_remark(&mut self, problems: &BTreeMap<ServiceId, Arc<str>>) -> bool {
        let (text, status) = (self.remark(problems), &self.record.status);
        let differs = status.state == TaskState::Running && status.err != text;
        if differs {
            (self.record.status.err, self.record.status.at) = (text, self.record.next_time());
        }
        differs
    }

    /// Creates an event with the current time, so that a task's events are ordered by time even
    /// when a status carries an older one.
    pub fn event(&self, what: What, node: NodeId) -> TaskEvent {
        let TaskRecord {
            id, service, slot, ..
        } = self.record;
        TaskEvent {
            at: clock::now(),
            task: id,
            service,
            slot,
            node,
            template: self.record.template.clone(),
            what,
        }
    }

    /// Derives the events of a state change. States without a counterpart in Docker produce none.
    pub fn events_of_change(&mut self, before: TaskState) -> Vec<What> {
        let (now, at) = (self.record.status.state, self.record.status.at);
        let ran = before >= TaskState::Starting || self.record.status.exit_code.is_some();
        let mut what = Vec::new();
        if !self.announced && (now >= TaskState::Ready) && (now.is_live() || ran) {
            self.announced = true;
            what.push(What::Created);
        }
        if now == TaskState::Running && self.record.started.is_none() {
            self.record.started = Some(at);
            what.push(What::Started);
        }
        if before.is_live() && !now.is_live() && self.announced && ran {
            let ran_for = self.record.started.map_or(0, |started| at.since(started));
            what.push(What::Exited {
                code: self.record.status.exit_code.unwrap_or(1),
                ran_for,
            });
            what.extend((now == TaskState::Shutdown).then_some(What::Stopped));
        }
        what
    }
}
