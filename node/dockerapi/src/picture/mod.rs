//! Compact picture of the cluster for live views: nodes, services and unfinished tasks, first as a
//! whole and then as differences.
//!
//! Owns: the format, and the numbers that stand for ids in it. [`feed`] shares the encoded bytes among
//! viewers.
//! Invariants: each frame has an 8-byte header: its kind, three zeros, and the length of its content
//! (little endian, like all numbers). A number names one object until a later frame removes it; then
//! it may name another.
//!
//! | kind | content |
//! |---|---|
//! | 1 | empty: forget everything, a whole picture follows |
//! | 2 | JSON ([`Names`]): new, changed and removed nodes and services |
//! | 3 | task records of [`RECORD`] bytes |
//! | 4 | empty: the picture is consistent and can be shown. Comes alone while nothing changes |

pub mod feed;
mod numbers;

use bytes::{BufMut, Bytes, BytesMut};
use numbers::Numbers;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::automation::STACK;
use wsw_api::object::{Node, PATH_LABEL, Service, UpdateState};
use wsw_api::service_labels::{addresses, is_stopped};
use wsw_api::spec::{Availability, PortConfig, Protocol, ServiceMode};
use wsw_api::{NodeId, ServiceId, Task, TaskId, Time};
use wsw_planner::Store;
use wsw_planner::gateway::Routing;
use wsw_planner::plan::{diagnosis, is_current, next_run_by_wall_clock};
use wsw_planner::store::TaskChange;

const RESET: u8 = 1;
const NAMES: u8 = 2;
const TASKS: u8 = 3;
const DONE: u8 = 4;

/// Length of a task record: number, node, service and slot (4 bytes each), id (16), state, desired
/// state, flags, zero.
const RECORD: usize = 36;
/// Node number of a task that has no node.
const NOWHERE: u32 = u32::MAX;
/// State of a task whose record the cluster has deleted.
const DELETED: u8 = u8::MAX;
/// Flag of a task that runs an earlier version of its service.
const OUTDATED: u8 = 1;
/// SwarmKit's numbers of states are multiples of this one, so a quotient fits into a byte.
const STATE_STEP: u16 = 64;

/// Nodes and services of a difference. `gone` has numbers and is read first.
#[derive(Default, Serialize)]
struct Names<'a> {
    gone: Removals,
    nodes: Vec<NodeRow<'a>>,
    services: Vec<ServiceRow<'a>>,
}

#[derive(Default, Serialize)]
struct Removals {
    nodes: Vec<u32>,
    services: Vec<u32>,
}

#[derive(Serialize)]
struct NodeRow<'a> {
    number: u32,
    id: String,
    name: &'a str,
    state: &'static str,
    availability: &'static str,
    manager: bool,
    architecture: &'a str,
    cpus: u64,
    address: &'a str,
    version: &'a str,
    /// `direct` or `relayed` behind NAT, otherwise none.
    path: Option<&'a String>,
    problems: &'a [String],
}

#[derive(Serialize)]
struct ServiceRow<'a> {
    number: u32,
    id: String,
    name: &'a str,
    image: &'a str,
    mode: &'static str,
    /// Number of tasks that a replicated service should have.
    replicas: Option<u64>,
    /// The service has no replicas until a request arrives.
    asleep: bool,
    /// State of the last update; none if there was no update.
    update: Option<&'static str>,
    removed: bool,
    stack: Option<&'a String>,
    stopped: bool,
    /// A job runs by a schedule.
    scheduled: bool,
    ports: Vec<String>,
    #[serde(flatten)]
    notes: Notes,
}

/// What the row of a service shows of other objects.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct Notes {
    /// Its kind, and the reason.
    problem: Option<(&'static str, String)>,
    routes: Vec<String>,
}

/// State that viewers have, and the numbers of its objects.
#[derive(Default)]
pub struct Picture {
    store: Store,
    nodes: Numbers<NodeId>,
    services: Numbers<ServiceId>,
    tasks: Numbers<TaskId>,
    notes: BTreeMap<ServiceId, Notes>,
}

impl Picture {
    /// Returns the frames that lead from the current state to `later`, which becomes the current one;
    /// none if viewers would see no difference.
    pub fn advance(&mut self, later: &Store, now: Time) -> Option<Bytes> {
        let earlier = std::mem::replace(&mut self.store, later.clone());
        let mut out = BytesMut::new();
        let noted = self.update_notes(&earlier, later, now);
        let names = self.changed_names(&earlier, later, &noted);
        if !names.is_empty() {
            names.write(&mut out);
        }
        let mut records = BytesMut::new();
        for change in earlier.task_changes(later) {
            match change {
                TaskChange::Present(task) => self.write_task(task, &mut records),
                TaskChange::Removed(task) => self.write_end(task, DELETED, &mut records),
            }
        }
        // A new version of a service changes the flag of tasks that are the same as before.
        let updated = later.all_services().filter(|service| {
            earlier
                .service(&service.id)
                .is_some_and(|known| known.template != service.template)
        });
        for task in updated.flat_map(|service| later.tasks_of_service(&service.id)) {
            self.write_task(task, &mut records);
        }
        if !records.is_empty() {
            frame(TASKS, &records, &mut out);
        }
        if out.is_empty() {
            return None;
        }
        frame(DONE, &[], &mut out);
        Some(out.freeze())
    }

    /// Returns the frames of the whole current state, for a new viewer.
    pub fn whole(&mut self) -> Bytes {
        let store = self.store.clone();
        let mut records = BytesMut::with_capacity(store.task_count().saturating_mul(RECORD));
        for task in store.tasks().filter(|task| task.status.state.is_live()) {
            self.write_task(task, &mut records);
        }
        let mut out = BytesMut::with_capacity(records.len().saturating_add(1024));
        frame(RESET, &[], &mut out);
        self.changed_names(&Store::default(), &store, &BTreeSet::new())
            .write(&mut out);
        frame(TASKS, &records, &mut out);
        frame(DONE, &[], &mut out);
        out.freeze()
    }

    /// Returns the services whose notes have changed. Only those that may have are diagnosed.
    fn update_notes(&mut self, earlier: &Store, later: &Store, now: Time) -> BTreeSet<ServiceId> {
        let touched: BTreeSet<ServiceId> = (earlier.task_changes(later))
            .map(|(TaskChange::Present(task) | TaskChange::Removed(task))| task.service)
            .collect();
        // A task's node may be the cause.
        let has_node_news = !later.has_same_nodes(earlier);
        let mut routes = (!later.has_same_routes(earlier)).then(|| routes(later));
        self.notes.retain(|id, _| later.service(id).is_some());
        let mut changed = BTreeSet::new();
        for service in later.all_services() {
            let id = service.id;
            let notes = self.notes.entry(id).or_default();
            let is_same = earlier
                .service(&id)
                .is_some_and(|known| Arc::ptr_eq(known, service));
            if !is_same || has_node_news || touched.contains(&id) || notes.problem.is_some() {
                let found =
                    diagnosis::problem(later, service, now).map(|it| (it.kind.as_str(), it.reason));
                changed.extend((notes.problem != found).then_some(id));
                notes.problem = found;
            }
            if let Some(routes) = &mut routes {
                let found = routes.remove(&id).unwrap_or_default();
                changed.extend((notes.routes != found).then_some(id));
                notes.routes = found;
            }
        }
        changed
    }

    fn changed_names<'a>(
        &mut self,
        earlier: &Store,
        later: &'a Store,
        noted: &BTreeSet<ServiceId>,
    ) -> Names<'a> {
        let mut names = Names::default();
        let removed_nodes = earlier
            .nodes()
            .filter(|node| later.node(&node.id).is_none());
        names.gone.nodes = removed_nodes
            .filter_map(|node| self.nodes.release(&node.id))
            .collect();
        let removed_services = earlier
            .all_services()
            .filter(|service| later.service(&service.id).is_none());
        names.gone.services = removed_services
            .filter_map(|service| self.services.release(&service.id))
            .collect();
        for node in later.nodes() {
            let known = earlier.node(&node.id);
            if !known.is_some_and(|known| Arc::ptr_eq(known, node)) {
                names.nodes.push(node_row(self.nodes.number(node.id), node));
            }
        }
        for service in later.all_services() {
            let known = earlier.service(&service.id);
            let is_known = known.is_some_and(|known| Arc::ptr_eq(known, service));
            if !is_known
                || noted.contains(&service.id)
                || earlier.scale(&service.id) != later.scale(&service.id)
            {
                let number = self.services.number(service.id);
                let notes = self.notes.get(&service.id).cloned().unwrap_or_default();
                names
                    .services
                    .push(service_row(number, service, later, notes));
            }
        }
        names
    }

    /// Writes an unfinished task. An exited one is written once, with its last state, and loses its
    /// number.
    fn write_task(&mut self, task: &Task, out: &mut BytesMut) {
        let state = small(task.status.state as u16);
        if !task.status.state.is_live() {
            self.write_end(task, state, out);
            return;
        }
        let number = self.tasks.number(task.id);
        self.write_record(number, task, state, out);
    }

    /// Writes the exit of a task, if viewers know it.
    fn write_end(&mut self, task: &Task, state: u8, out: &mut BytesMut) {
        if let Some(number) = self.tasks.release(&task.id) {
            self.write_record(number, task, state, out);
        }
    }

    fn write_record(&self, number: u32, task: &Task, state: u8, out: &mut BytesMut) {
        let node = task.node.and_then(|node| self.nodes.find(&node));
        let service = self.store.service(&task.service);
        let is_outdated = service.is_some_and(|service| !is_current(&self.store, service, task));
        out.put_u32_le(number);
        out.put_u32_le(node.unwrap_or(NOWHERE));
        out.put_u32_le(self.services.find(&task.service).unwrap_or(NOWHERE));
        out.put_u32_le(task.slot);
        out.put_slice(task.id.as_bytes());
        out.put_u8(state);
        out.put_u8(small(task.desired as u16));
        out.put_u8(if is_outdated { OUTDATED } else { 0 });
        out.put_u8(0);
    }
}

impl Names<'_> {
    fn is_empty(&self) -> bool {
        self.nodes.is_empty()
            && self.services.is_empty()
            && self.gone.nodes.is_empty()
            && self.gone.services.is_empty()
    }

    fn write(&self, out: &mut BytesMut) {
        // Encoding fails only for maps whose keys are no texts, and there are none.
        let text = serde_json::to_vec(self).unwrap_or_default();
        frame(NAMES, &text, out);
    }
}

fn frame(kind: u8, content: &[u8], out: &mut BytesMut) {
    out.reserve(content.len().saturating_add(8));
    out.put_slice(&[kind, 0, 0, 0]);
    out.put_u32_le(u32::try_from(content.len()).unwrap_or(u32::MAX));
    out.put_slice(content);
}

/// Returns the frames of a difference without changes.
fn unchanged() -> Bytes {
    let mut out = BytesMut::new();
    frame(DONE, &[], &mut out);
    out.freeze()
}

/// Returns the number of a state or desired state as a byte.
fn small(state: u16) -> u8 {
    u8::try_from(state / STATE_STEP).unwrap_or(DELETED)
}

fn node_row(number: u32, node: &Node) -> NodeRow<'_> {
    let about = &node.description;
    NodeRow {
        number,
        id: node.id.to_string(),
        name: &node.description.hostname,
        state: node.status.state.as_str(),
        availability: match node.spec.availability {
            Availability::Active => "active",
            Availability::Pause => "pause",
            Availability::Drain => "drain",
        },
        manager: node.manager.is_some(),
        architecture: &about.platform.architecture,
        cpus: about.resources.nano_cpus / 1_000_000_000,
        address: &about.addr,
        version: &about.engine_version,
        path: about.engine_labels.get(PATH_LABEL),
        problems: &about.problems,
    }
}

/// Returns the addresses of the routes that lead to each service.
fn routes(store: &Store) -> BTreeMap<ServiceId, Vec<String>> {
    let (routing, mut all) = (Routing::of(store), BTreeMap::<_, Vec<_>>::new());
    for (_, route) in routing.routes() {
        if let Ok(target) = &route.target {
            let urls = route
                .hosts()
                .into_iter()
                .map(|host| routing.url(route, host));
            all.entry(target.service).or_default().extend(urls);
        }
    }
    all
}

fn service_row<'a>(
    number: u32,
    service: &'a Service,
    store: &Store,
    notes: Notes,
) -> ServiceRow<'a> {
    let (mode, replicas) = match service.spec.mode {
        ServiceMode::Replicated { .. } => ("replicated", Some(store.replicas(service))),
        ServiceMode::Global => ("global", None),
        ServiceMode::ReplicatedJob {
            total_completions, ..
        } => ("replicated-job", Some(total_completions)),
        ServiceMode::GlobalJob => ("global-job", None),
    };
    let port = |it: &PortConfig| {
        let protocol = if it.protocol == Protocol::Udp {
            "/udp"
        } else {
            ""
        };
        let numbers = format!("{}:{}{protocol}", it.published, it.target);
        match addresses(&service.spec, it) {
            Some(ranges) => Vec::from_iter(
                ranges
                    .into_iter()
                    .map(|range| format!("{}:{numbers}", range.as_host())),
            ),
            None => vec![numbers],
        }
    };
    ServiceRow {
        number,
        id: service.id.to_string(),
        name: service.name(),
        image: &service.spec.task.container.image,
        mode,
        replicas,
        asleep: store.is_asleep(service),
        update: service
            .update_status
            .as_ref()
            .map(|status| update_name(status.state)),
        removed: service.pending_delete,
        stack: service.spec.annotations.labels.get(STACK),
        stopped: is_stopped(&service.spec.annotations.labels),
        scheduled: next_run_by_wall_clock(store, service).is_some(),
        ports: service.ports.iter().flat_map(port).collect(),
        notes,
    }
}

/// Returns Docker's name of an update's state.
const fn update_name(state: UpdateState) -> &'static str {
    match state {
        UpdateState::Updating => "updating",
        UpdateState::Paused => "paused",
        UpdateState::Completed => "completed",
        UpdateState::RollbackStarted => "rollback_started",
        UpdateState::RollbackPaused => "rollback_paused",
        UpdateState::RollbackCompleted => "rollback_completed",
    }
}
