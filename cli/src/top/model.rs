//! Nodes, services and tasks of the cluster's view, read from the Engine API's lists.
//!
//! Owns: which tasks are shown, in the order of their services and slots. Never: sends a request,
//! draws, or changes the text of users: drawing makes it harmless.

use std::collections::{BTreeMap, BTreeSet};

use ::time::OffsetDateTime;
use wsw_engine_types::{self as api, system::Event};

use crate::format::{natural, time};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    pub id: String,
    pub name: String,
    pub is_ready: bool,
    /// State or availability if it is not the usual one, otherwise the role of a manager.
    pub note: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Service {
    pub id: String,
    pub name: String,
    pub running: u64,
    pub desired: u64,
    /// Number that scaling changes; `None` for a global service.
    pub replicas: Option<u64>,
    /// Logs come without frames.
    pub has_tty: bool,
    /// State and message of an update that is not complete.
    pub update: String,
    /// What keeps it from running, with the reason.
    pub problem: String,
    /// Start of this update: tasks that are created later have the new version.
    pub updating_since: Option<OffsetDateTime>,
    /// All wanted tasks run, and no update is under way.
    pub is_settled: bool,
    /// It has no replicas until somebody calls it.
    pub is_asleep: bool,
}

/// Phase of its lifecycle that a task is in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Starting,
    Running,
    Stopping,
    Failed,
    Finished,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Task {
    pub id: String,
    pub service: String,
    pub slot: u64,
    pub node: String,
    pub phase: Phase,
    pub state: String,
    pub error: String,
    pub created: Option<OffsetDateTime>,
}

/// State of the cluster. Only tasks of nodes on the screen are known.
#[derive(Debug, Default)]
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub services: Vec<Service>,
    tasks: BTreeMap<String, Vec<Task>>,
}

/// Reads the answer of `/nodes`, sorted by name.
pub fn nodes(list: &[api::node::Node]) -> Vec<Node> {
    let mut nodes: Vec<Node> = list.iter().map(node).collect();
    nodes.sort_by(|a, b| natural::compare(&a.name, &b.name).then_with(|| a.id.cmp(&b.id)));
    nodes
}

/// Reads the answer of `/services`, sorted by name.
pub fn services(list: &[api::service::Service]) -> Vec<Service> {
    let mut services: Vec<Service> = list.iter().map(service).collect();
    services.sort_by(|a, b| natural::compare(&a.name, &b.name));
    services
}

/// Reads the answer of `/tasks`.
pub fn tasks(list: &[api::task::Task]) -> Vec<Task> {
    list.iter().map(task).collect()
}

fn node(node: &api::node::Node) -> Node {
    let state = node.status().state();
    let availability = node.spec().availability();
    let manager = node.manager();
    let note = if state != "ready" {
        state
    } else if availability != "active" {
        availability
    } else if manager.leader() {
        "leader"
    } else if node.manager.is_some() {
        "manager"
    } else {
        ""
    };
    Node {
        id: node.id().to_owned(),
        name: node.description().hostname().to_owned(),
        is_ready: state == "ready",
        note: note.to_owned(),
    }
}

fn service(service: &api::service::Service) -> Service {
    let mode = service.spec().mode();

    let (running, desired) = (
        service.service_status().running(),
        service.service_status().desired(),
    );
    let update = service.update_status();
    let state = update.state();
    let is_updating = matches!(
        state,
        "updating" | "paused" | "rollback_started" | "rollback_paused"
    );
    let is_job = mode.replicated_job.is_some() || mode.global_job.is_some();
    // The number of tasks that a job wants at a time stays the same after its last one.
    let is_complete = if is_job {
        running == 0
    } else {
        running == desired
    };
    // A service that follows its load may have another number than its specification.
    let replicas = service
        .scale_status()
        .replicas
        .or(mode.replicated().replicas)
        .or(mode.replicated_job().total_completions);
    Service {
        id: service.id().to_owned(),
        name: service.spec().name().to_owned(),
        running,
        desired,
        replicas,
        has_tty: service.spec().task().container().tty(),
        update: if is_updating {
            progress(state, update.message())
        } else {
            String::new()
        },
        problem: (service.problem.as_ref())
            .map_or_else(String::new, |it| progress(it.kind(), it.reason())),
        updating_since: time::parse(update.started_at()).filter(|_| is_updating),
        is_settled: is_complete && !is_updating && service.problem.is_none(),
        is_asleep: service.scale_status().is_asleep(),
    }
}

fn progress(state: &str, message: &str) -> String {
    let state = state.replace('_', " ");
    if message.is_empty() {
        state
    } else {
        format!("{state}: {message}")
    }
}

fn task(task: &api::task::Task) -> Task {
    let status = task.status();
    let state = status.state();
    Task {
        id: task.id().to_owned(),
        service: task.service().to_owned(),
        slot: task.slot().into(),
        node: task.node().to_owned(),
        phase: phase(state, task.desired()),
        state: state.to_owned(),
        error: status.err().to_owned(),
        created: time::parse(task.created_at()),
    }
}

fn phase(state: &str, desired: &str) -> Phase {
    match state {
        "failed" | "rejected" | "orphaned" => Phase::Failed,
        "complete" | "shutdown" | "remove" => Phase::Finished,
        _ if matches!(desired, "shutdown" | "remove") => Phase::Stopping,
        "running" => Phase::Running,
        _ => Phase::Starting,
    }
}

impl Cluster {
    /// Replaces the tasks. Left out are those that have exited, and failed ones that are replaced:
    /// a failure is shown while its service lacks tasks.
    pub fn set_tasks(&mut self, mut tasks: Vec<Task>) {
        let indexes: BTreeMap<&str, usize> = self
            .services
            .iter()
            .enumerate()
            .map(|(index, service)| (service.id.as_str(), index))
            .collect();
        let index_of = |task: &Task| indexes.get(task.service.as_str()).copied();
        // Of one slot, the newest task comes first.
        tasks.sort_by(|a, b| {
            let (left, right) = ((index_of(a), a.slot), (index_of(b), b.slot));
            left.cmp(&right).then_with(|| b.created.cmp(&a.created))
        });
        let mut slots = BTreeSet::new();
        let mut shown: BTreeMap<String, Vec<Task>> = BTreeMap::new();
        for task in tasks {
            let service = index_of(&task).and_then(|index| self.services.get(index));
            let is_newest = slots.insert((task.node.clone(), task.service.clone(), task.slot));
            let is_shown = match task.phase {
                Phase::Starting | Phase::Running | Phase::Stopping => true,
                Phase::Failed => is_newest && service.is_some_and(|service| !service.is_settled),
                Phase::Finished => false,
            };
            if is_shown {
                shown.entry(task.node.clone()).or_default().push(task);
            }
        }
        self.tasks = shown;
    }

    /// Returns the shown tasks of a node.
    pub fn tasks_on(&self, node: &str) -> &[Task] {
        self.tasks.get(node).map_or(&[], Vec::as_slice)
    }

    pub fn service(&self, id: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.id == id)
    }
}

/// Describes an event in one line; `None` for the steps of commands in containers, which health
/// checks repeat every few seconds.
pub fn event_line(event: &Event) -> Option<String> {
    let action = event.action();
    if action.starts_with("exec_") {
        return None;
    }
    let nanos = event.time_nanos();
    let moment = time::nanos_fixed(nanos.into());
    let clock = moment.get(11..19).unwrap_or_default();
    let attributes = event.actor().attributes();
    let attribute = |key: &str| attributes.get(key).map_or("", String::as_str);
    let name = match attribute("name") {
        "" => event.actor().id(),
        name => name,
    };
    let mut line = format!("{clock} {} {action} {name}", event.kind());
    for (key, value) in attributes {
        if let Some(changed) = key.strip_suffix(".new") {
            line += &format!(" {changed}={value}");
        } else if key == "exitCode" {
            line += &format!(" {key}={value}");
        }
    }
    let reason = attribute("reason");
    if !reason.is_empty() {
        line += &format!(" ({reason})");
    }
    Some(line)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use wsw_engine_types::Decode;

    use super::*;

    fn task_of(id: &str, slot: u64, state: &str, desired: &str, created: u8) -> Value {
        json!({"ID": id, "ServiceID": "s", "Slot": slot, "NodeID": "n", "DesiredState": desired,
            "CreatedAt": format!("2026-01-02T03:04:{created:02}Z"), "Status": {"State": state}})
    }

    fn shown(cluster: &Cluster) -> Vec<&str> {
        let tasks = cluster.tasks_on("n").iter();
        tasks.map(|task| task.id.as_str()).collect()
    }

    #[test]
    fn failures_show_while_tasks_are_missing() {
        let list = Vec::decode(json!([
            task_of("old", 1, "failed", "shutdown", 1),
            task_of("new", 1, "failed", "shutdown", 2),
            task_of("two", 2, "running", "running", 1),
            task_of("gone", 3, "shutdown", "shutdown", 1),
        ]));
        let mut cluster = Cluster {
            services: vec![Service {
                id: "s".into(),
                ..Service::default()
            }],
            ..Cluster::default()
        };
        cluster.set_tasks(tasks(&list));
        assert_eq!(shown(&cluster), ["new", "two"]);
        cluster.services[0].is_settled = true;
        cluster.set_tasks(tasks(&list));
        assert_eq!(shown(&cluster), ["two"]);
    }

    #[test]
    fn reads_updates_that_are_not_complete() {
        let mut list = Vec::decode(
            json!([{"ID": "s", "Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 3}}},
            "ServiceStatus": {"RunningTasks": 3, "DesiredTasks": 3},
            "UpdateStatus": {"State": "rollback_started", "StartedAt": "2026-01-02T03:04:05Z", "Message": "why"}}]),
        );
        let found = services(&list).remove(0);
        assert_eq!(found.update, "rollback started: why");
        assert!(found.updating_since.is_some() && !found.is_settled);
        assert_eq!(found.replicas, Some(3));
        list[0].update_status.as_mut().unwrap().state = Some("rollback_completed".into());
        let found = services(&list).remove(0);
        assert!(found.update.is_empty() && found.updating_since.is_none() && found.is_settled);
    }

    #[test]
    fn replicas_in_force_precede_the_specification() {
        let list = Vec::decode(
            json!([{"ID": "s", "Spec": {"Mode": {"Replicated": {"Replicas": 1}}},
            "ScaleStatus": {"Replicas": 6}}]),
        );
        let found = services(&list).remove(0);
        assert_eq!((found.replicas, found.is_asleep), (Some(6), false));
    }

    #[test]
    fn notes_what_is_unusual_about_a_node() {
        let note = |state: &str, availability: &str, manager: Value| {
            let list = Vec::decode(
                json!([{"Status": {"State": state}, "Spec": {"Availability": availability}, "ManagerStatus": manager}]),
            );
            nodes(&list).remove(0).note
        };
        assert_eq!(note("down", "drain", json!({"Leader": true})), "down");
        assert_eq!(note("ready", "drain", json!({"Leader": true})), "drain");
        assert_eq!(note("ready", "active", json!({"Leader": true})), "leader");
        assert_eq!(note("ready", "active", json!({})), "manager");
        assert_eq!(note("ready", "active", Value::Null), "");
    }

    #[test]
    fn events_name_changes() {
        let event = Event::decode(json!({"Type": "service", "Action": "update", "timeNano": 1,
            "Actor": {"ID": "s", "Attributes": {"name": "web", "replicas.old": "1", "replicas.new": "2",
                "reason": "load"}}}));
        let line = event_line(&event).unwrap();
        assert!(
            line.ends_with(" service update web replicas=2 (load)"),
            "{line}"
        );
        let check = Event::decode(json!({"Type": "container", "Action": "exec_create: true"}));
        assert_eq!(event_line(&check), None);
    }
}
