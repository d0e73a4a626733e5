//! The table that the leader keeps up to date on each node with a gateway.
//!
//! Invariants: it is empty without a route, and has a [`Key::Settings`] otherwise. It contains private
//! keys, so no node writes it to disk.

use super::certificate::Challenge;
use super::requests::Judged;
use super::route::Route;
use super::settings::Serving;
use crate::id::{NodeId, ServiceId, TaskId};
use crate::payload::PayloadData;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Changed rows; none for a removed one.
pub type Changes = Vec<(Key, Option<Row>)>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Key {
    Settings,
    /// Routes that a service's labels describe.
    Routes(ServiceId),
    /// A service to which routes lead.
    Service(ServiceId),
    Task(ServiceId, TaskId),
    /// By host.
    Certificate(String),
    Challenge(String),
    Confirm,
}

/// Value for the key of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    Settings(Serving),
    Routes(Vec<Arc<Route>>),
    Service(ServiceRow),
    Task(TaskRow),
    /// PEM of the chain and the key.
    Certificate(PayloadData),
    Challenge(Challenge),
    /// Raft index of the latest challenge. A node reports it once its gateway has the table
    /// ([`WorkerFrame::Confirm`](crate::session::WorkerFrame::Confirm)).
    Confirm(u64),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRow {
    pub name: String,
    pub state: ServiceState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub judged: Option<Judged>,
}

/// What a request can expect while no task takes it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceState {
    #[default]
    Stopped,
    /// Tasks run or are to run.
    Started,
    /// The service sleeps, or was woken and has no running task yet.
    Asleep,
}

/// A running task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRow {
    pub node: NodeId,
    pub slot: u32,
    /// Number of the task's Wasm shim. The daemon sets it for tasks of its own node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shim: Option<u32>,
    /// Version of its template; none from a leader of an earlier version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<u64>,
}
