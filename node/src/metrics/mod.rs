//! Metrics of this node, collected when somebody asks.
//!
//! Owns: the value of each family. The counters belong to the code that they count.
//! Invariants: each family is on the page of every node, without samples where it has no meaning. A
//! label has a fixed set of values, or those of the swarm's routes. Numbers of the whole swarm come from the leader alone: other
//! managers may lag behind.
//! Never: changes anything, is part of a request to a task.

mod families;
mod gateway;

use crate::node::Node;
use families::*;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use wsw_api::metrics::{Family, Format, Page};
use wsw_api::object::NodeState;
use wsw_api::problem::Kind;
use wsw_api::{TaskState, Time};
use wsw_manager::Manager;
use wsw_planner::problems::Problems;
use wsw_worker::Worker;

/// States of nodes.
const NODE_STATES: [NodeState; 4] = [
    NodeState::Ready,
    NodeState::Down,
    NodeState::Unknown,
    NodeState::Disconnected,
];
/// Families of the leader.
const OF_LEADER: [&Family; 13] = [
    &PLANS,
    &COMMITS,
    &SESSIONS,
    &SWARM_NODES,
    &SWARM_TASKS,
    &SWARM_SERVICES,
    &MISSING_REPLICAS,
    &SWARM_NETWORKS,
    &CERTIFICATE_EXPIRY,
    &CERTIFICATE_FAILURES,
    &PROBLEMS,
    &OVERDUE_BACKUPS,
    &BACKUP_AGE,
];

/// Returns all metrics as text. `started` is the start of the daemon.
pub async fn page(node: &Node, started: Time, format: Format) -> String {
    let mut page = Page::new(format);
    page.info(&BUILD, env!("CARGO_PKG_VERSION"));
    page.value(&READY, u8::from(node.obstacle().is_none()));
    process(&mut page, started);
    let worker = node.worker();
    tasks(&mut page, node, worker.as_ref());
    images(&mut page, node);
    let requests = node.runtime.wasm_requests().await;
    ingress(&mut page, node, worker.as_ref());
    page.summary(&REQUESTS, requests);
    gateway::requests(&mut page, worker.as_ref()).await;
    relay(&mut page, worker.as_ref());
    networks(&mut page, node, worker.as_ref()).await;
    let manager = node.manager().ok();
    raft(&mut page, manager.as_ref());
    let leader = manager.filter(Manager::leads);
    swarm(&mut page, leader.as_ref());
    page.finish()
}

/// Writes a family whose value may be unknown.
fn optional(page: &mut Page, family: &Family, value: Option<impl Display>) {
    match value {
        Some(value) => page.value(family, value),
        None => page.header(family),
    }
}

fn number(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

/// Counts the values, with a row for each of the known ones.
fn counted<const N: usize>(
    known: [&'static str; N],
    values: impl Iterator<Item = &'static str>,
) -> [(&'static str, u64); N] {
    let mut counts = BTreeMap::new();
    for value in values {
        *counts.entry(value).or_insert(0) += 1;
    }
    known.map(|value| (value, counts.get(value).copied().unwrap_or_default()))
}

fn process(page: &mut Page, started: Time) {
    let started = Duration::from_nanos(started.0);
    page.value(&START_TIME, started.as_secs_f64());
    let spent = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    page.value(&CPU, spent.unwrap_or_default().as_secs_f64());
    optional(page, &MEMORY, resident_bytes());
    let open = std::fs::read_dir("/proc/self/fd").ok();
    // One of them is that of the directory.
    let open = open.map(|open| open.count().saturating_sub(1));
    optional(page, &OPEN_FILES, open);
    optional(page, &MAX_FILES, getrlimit(Resource::Nofile).current);
}

fn resident_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = text.split_whitespace().nth(1)?.parse().ok()?;
    Some(pages.saturating_mul(rustix::param::page_size() as u64))
}

fn tasks(page: &mut Page, node: &Node, worker: Option<&Worker>) {
    let states = worker.map(Worker::task_states).unwrap_or_default();
    let count = |state: TaskState| {
        let count = states.get(&state).copied();
        (state.as_str(), count.unwrap_or_default())
    };
    page.values(&NODE_TASKS, TaskState::ALL.map(count));
    match worker.map(Worker::task_stops) {
        Some((ending, stops)) => {
            page.value(&ENDING_TASKS, ending);
            page.histogram(&TASK_STOPS, stops);
        }
        None => {
            page.header(&ENDING_TASKS);
            page.header(&TASK_STOPS);
        }
    }
    let (running, paused, stopped) = node.standalones.counts();
    let containers = [
        ("running", running),
        ("paused", paused),
        ("stopped", stopped),
    ];
    page.values(&CONTAINERS, containers);
    let shims = node.runtime.shim_counts();
    let kinds = [("wasm", shims.wasm), ("container", shims.containers)];
    page.values(&SHIMS, kinds);
    page.value(&LOST_SHIMS, shims.lost);
}

fn images(page: &mut Page, node: &Node) {
    let images = node.runtime.images();
    page.value(&IMAGES, images.count());
    let pulls = images.pull_counts();
    let results = [
        ("registry", number(&pulls.registry)),
        ("node", number(&pulls.node)),
        ("failed", number(&pulls.failed)),
    ];
    page.values(&PULLS, results);
}

fn ingress(page: &mut Page, node: &Node, worker: Option<&Worker>) {
    let Some(counters) = worker.map(Worker::counters) else {
        page.header(&CONNECTIONS);
        page.header(&HANDOVERS);
        page.header(&DROPPED_DATAGRAMS);
        return;
    };
    let results = [
        ("taken", number(&counters.taken) + node.runtime.forwarded()),
        ("relayed", number(&counters.relayed)),
        ("no_task", number(&counters.none)),
        ("asleep", number(&counters.asleep)),
        ("full", number(&counters.full)),
        ("failed", number(&counters.failed)),
    ];
    page.values(&CONNECTIONS, results);
    page.histogram(&HANDOVERS, &counters.handovers);
    page.value(&DROPPED_DATAGRAMS, number(&counters.dropped));
}

fn relay(page: &mut Page, worker: Option<&Worker>) {
    let Some(relay) = worker.map(Worker::relay) else {
        page.header(&RELAYED);
        page.header(&RELAY_FAILURES);
        page.header(&OPEN_RELAYED);
        return;
    };
    let counters = &relay.counters;
    let directions = [
        ("sent", number(&counters.sent)),
        ("received", number(&counters.received)),
    ];
    page.values(&RELAYED, directions);
    let reasons = [
        ("full", number(&counters.full)),
        ("no_answer", number(&counters.silent)),
    ];
    page.values(&RELAY_FAILURES, reasons);
    page.value(&OPEN_RELAYED, relay.open_connections());
}

async fn networks(page: &mut Page, node: &Node, worker: Option<&Worker>) {
    let overlay = worker.map(|worker| worker.networks().table().networks().count());
    let drivers = [
        ("overlay", overlay.unwrap_or_default()),
        ("bridge", node.runtime.local_networks().len()),
    ];
    page.values(&NETWORKS, drivers);
    let peers = worker.map(|worker| worker.networks().peers().borrow().len());
    optional(page, &PEERS, peers);
    let Some(traffic) = node.runtime.traffic().await else {
        page.header(&FRAMES);
        page.header(&DROPPED_PACKETS);
        return;
    };
    let frames = [
        ("sent", traffic.frames_sent),
        ("received", traffic.frames_received),
        ("rejected", traffic.frames_rejected),
    ];
    page.values(&FRAMES, frames);
    let reasons = [
        ("no_route", traffic.packets_dropped),
        ("wrong_address", traffic.packets_rejected),
    ];
    page.values(&DROPPED_PACKETS, reasons);
}

fn raft(page: &mut Page, manager: Option<&Manager>) {
    let has_leader = manager.map(|manager| u8::from(manager.leader().is_some()));
    optional(page, &HAS_LEADER, has_leader);
    let is_leader = manager.map(|manager| u8::from(manager.leads()));
    optional(page, &IS_LEADER, is_leader);
    let raft = manager.and_then(Manager::raft_numbers);
    optional(page, &TERM, raft.map(|raft| raft.term));
    optional(page, &LAST_INDEX, raft.map(|raft| raft.last));
    optional(page, &APPLIED_INDEX, raft.map(|raft| raft.applied));
    optional(page, &VOTERS, raft.map(|raft| raft.voters));
    // A manager that follows a leader knows only its answer to the last read, however old.
    let observer = manager.filter(|manager| manager.leads() || manager.leader().is_none());
    let unreachable = observer.map(|manager| manager.unreachable().len());
    optional(page, &UNREACHABLE, unreachable);
}

fn swarm(page: &mut Page, leader: Option<&Manager>) {
    let Some(leader) = leader else {
        OF_LEADER.iter().for_each(|family| page.header(family));
        return;
    };
    page.histogram(&PLANS, &leader.work().plans);
    page.histogram(&COMMITS, &leader.work().commits);
    page.value(&SESSIONS, leader.sessions());
    let store = leader.store();
    let nodes = store.nodes().map(|node| node.status.state.as_str());
    let nodes = counted(NODE_STATES.map(NodeState::as_str), nodes);
    page.values(&SWARM_NODES, nodes);
    let tasks = store.tasks().map(|task| task.status.state.as_str());
    let tasks = counted(TaskState::ALL.map(TaskState::as_str), tasks);
    page.values(&SWARM_TASKS, tasks);
    page.value(&SWARM_SERVICES, store.services().count());
    let missing = store.services().map(|service| {
        let running = store.running_tasks(&service.id);
        store.replicas(service).saturating_sub(running)
    });
    page.value(&MISSING_REPLICAS, missing.sum::<u64>());
    page.value(&SWARM_NETWORKS, store.networks().count());
    gateway::certificates(page, &store);
    let problems = Problems::of(&store, &wsw_alerts::facts(leader));
    let count = |kind: &Kind| problems.iter().filter(|it| it.kind == *kind).count();
    page.values(
        &PROBLEMS,
        Kind::ALL.iter().map(|kind| (kind.as_str(), count(kind))),
    );
    let backups = || store.volume_claims().map(|claim| &claim.backups);
    page.value(
        &OVERDUE_BACKUPS,
        backups().filter(|own| own.is_overdue).count(),
    );
    let last = backups().filter_map(|own| {
        let since = own.since?;
        Some(own.last.as_ref().map_or(since, |(_, last)| last.at))
    });
    let age = last
        .min()
        .map_or(0, |at| crate::host::now().0.saturating_sub(at.0));
    page.value(&BACKUP_AGE, age / wsw_api::time::SECOND);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_words_have_rows_without_counts() {
        let words = ["ready", "down", "ready"].into_iter();
        let rows = counted(["ready", "unknown"], words);
        assert_eq!(rows, [("ready", 2), ("unknown", 0)]);
    }

    #[test]
    fn reads_the_numbers_of_this_process() {
        let mut page = Page::default();
        process(&mut page, Time(1_500_000_000));
        let text = page.finish();
        let value = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name));
            line.unwrap().trim().parse::<f64>().unwrap()
        };
        assert_eq!(value("process_start_time_seconds"), 1.5);
        assert!(value("process_resident_memory_bytes") > 1e5);
        assert!(value("process_open_fds") >= 3.0);
    }
}
