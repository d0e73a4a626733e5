//! The table that the leader keeps up to date on each node with a gateway.
//!
//! Invariants: without a route it has floating addresses at most, and otherwise a [`Key::Settings`]. It
//! contains private keys, so nodes write only a [part](super::kept) to disk.

use super::certificate::Challenge;
use super::requests::Judged;
use super::route::Route;
use super::settings::Serving;
use crate::floating::Assignment;
use crate::id::{NodeId, PayloadId, ServiceId, TaskId};
use crate::payload::PayloadData;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

pub type Table = BTreeMap<Key, Row>;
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
    /// By the name of its certificate.
    Challenge(String),
    Confirm,
    /// An error page.
    Page(PayloadId),
    Address(IpAddr),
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
    Page(PayloadData),
    Address(Assignment),
}

/// Returns the floating addresses of a table.
pub fn addresses(table: &Table) -> impl Iterator<Item = (IpAddr, Assignment)> {
    let later = table.range(Key::Address(Ipv4Addr::UNSPECIFIED.into())..);
    later.filter_map(|row| match row {
        (Key::Address(address), Row::Address(own)) => Some((*address, *own)),
        _ => None,
    })
}

/// Returns a change as a node of version 0.3.0 can read it; none if it has no use for it. Routes that it
/// cannot serve as their labels say are disabled.
pub fn before_front_door(key: Key, row: Option<&Row>) -> Option<(Key, Option<Row>)> {
    let row = match (&key, row) {
        (Key::Page(_) | Key::Address(_), _) => return None,
        (_, Some(Row::Challenge(Challenge::Dns(_)))) => None,
        (_, Some(Row::Routes(routes))) => {
            let why = "it needs a later version of wsw";
            Some(disable_if(routes, Route::needs_front_door, why))
        }
        (_, row) => row.cloned(),
    };
    Some((key, row))
}

/// Returns the row of these routes, in which some are disabled.
pub(super) fn disable_if(routes: &[Arc<Route>], is_disabled: fn(&Route) -> bool, why: &str) -> Row {
    let mut routes = routes.to_vec();
    for route in routes.iter_mut().filter(|it| is_disabled(it)) {
        Arc::make_mut(route).disable(why.into());
    }
    Row::Routes(routes)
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
