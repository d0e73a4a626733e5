//! Problems of managers and nodes.

use super::{Facts, Problem};
use crate::Store;
use std::cell::LazyCell;
use std::collections::BTreeMap;
use wsw_api::object::{Node, NodeState};
use wsw_api::presence::{Goodbye, Presence};
use wsw_api::problem::{Kind, Object, Report, Warning};
use wsw_api::spec::{Availability, NodeRole};
use wsw_api::task::Task;
use wsw_api::time::{HOUR, Nanos};

/// From this number on, nodes that are down are one problem.
const MANY_NODES: usize = 5;
/// Delay for a node that keeps its tasks offline: it is expected to be away now and then.
pub(super) const OFFLINE_DELAY: Nanos = HOUR;

pub(super) fn no_leader() -> Problem {
    let reason = "no majority of the managers answers, or their disks are full; what is known may be outdated";
    let found = Problem {
        name: "swarm".into(),
        ..Problem::new(Object::Managers.with(""), Kind::NoLeader, reason)
    };
    found.fixed_by(
        "Start the other managers, or free space on their disks. Only if they are lost for good",
        "wsw swarm init --force-new-cluster",
    )
}

pub(super) fn problems(view: &Store, facts: &Facts) -> Vec<Problem> {
    let namesakes = LazyCell::new(|| {
        let mut counts = BTreeMap::<&str, usize>::new();
        for node in view.nodes() {
            *counts.entry(&node.description.hostname).or_default() += 1;
        }
        counts
    });
    // A node chooses its host name, which becomes part of commands and messages.
    let name = |node: &Node| {
        let own = node.description.hostname.as_str();
        let is_plain = own.starts_with(|it: char| it.is_ascii_alphanumeric())
            && (own.bytes()).all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
        match is_plain && namesakes.get(own) == Some(&1) {
            true => own.to_owned(),
            false => node.id.to_string(),
        }
    };
    let mut all = Vec::new();
    for node in view.nodes() {
        let found = [absence(view, facts, node, &name), reported(node, &name)];
        let labelled = |it: Problem| it.labelled(&node.spec.annotations.labels);
        all.extend(found.into_iter().flatten().map(labelled));
    }
    let is_down = |it: &&mut Problem| it.kind == Kind::NodeDown && it.delay.is_some();
    let down: Vec<&mut Problem> = all.iter_mut().filter(is_down).collect();
    if down.len() >= MANY_NODES {
        let figures = format!("{} of {}", down.len(), view.node_count());
        let reason = format!("{figures} nodes do not answer");
        let many = Problem {
            name: "nodes".into(),
            delay: down.iter().filter_map(|it| it.delay).min(),
            figures,
            ..Problem::new(Object::Nodes.with(""), Kind::NodesDown, reason)
        };
        for one in down {
            one.cause = Some(many.subject.clone());
        }
        all.push(many.fixed_by(
            "Check their network and power; wsw node ls lists them. Remove those that are gone for good",
            "wsw node rm NODES",
        ));
    }
    all.extend((!facts.has_leader).then(no_leader));
    all
}

/// A worker that is drained or has left is meant to be away. A manager is needed for the majority.
fn absence(
    view: &Store,
    facts: &Facts,
    node: &Node,
    name: &dyn Fn(&Node) -> String,
) -> Option<Problem> {
    let presence = node.status.presence();
    let is_meant = node.spec.availability == Availability::Drain
        || presence == Presence::SignedOff(Goodbye::Leaving);
    let cause = match presence {
        Presence::SignedOff(Goodbye::Restarting) => {
            "its daemon was stopped; its tasks run on unwatched, unless you drain it"
        }
        Presence::SignedOff(_) => "it was shut down",
        Presence::Running | Presence::Failed => "the leader has lost contact with it",
    };
    let (kind, reason) = match node.status.state {
        NodeState::Down if !is_meant => (Kind::NodeDown, cause),
        NodeState::Unknown | NodeState::Disconnected if !is_meant => {
            (Kind::NodeDown, "it is not connected to the leader")
        }
        _ if facts.unreachable.contains(&node.id) => (
            Kind::ManagerUnreachable,
            "the other managers cannot reach it",
        ),
        _ => return None,
    };
    let mut found = Problem::new(Object::Node.with(node.id), kind, reason);
    found.name = name(node);
    let is_manager = node.spec.role == NodeRole::Manager;
    let mut tasks = view.tasks_on_node(&node.id);
    let is_site =
        |task: &Task| view.is_kept_offline(task) && !view.offline(&task.service).is_replace();
    if !is_manager && tasks.any(|task| task.is_runnable() && is_site(task)) {
        found.delay = Some(OFFLINE_DELAY);
    }
    let verb = if is_manager { "demote" } else { "rm" };
    let fix = format!("wsw node {verb} {}", found.name);
    Some(found.fixed_by(
        "Start it, and run wsw doctor there. If it is gone for good",
        fix,
    ))
}

/// What a node reports counts while it answers.
fn reported(node: &Node, name: &dyn Fn(&Node) -> String) -> Option<Problem> {
    let texts = node.description.problems.iter();
    let all = texts.filter_map(|text| match Report::of(text) {
        Report::Checked(kind) => Some((kind, Warning::parse(text).problem)),
        Report::OfWorker(_) => Some((Kind::NodeWarning, text.clone())),
        Report::Remark | Report::FailingRoutes(_) => None,
    });
    let (kinds, reasons): (Vec<Kind>, Vec<String>) = all.unzip();
    let kind = kinds.into_iter().min();
    let kind = kind.filter(|_| node.status.state == NodeState::Ready)?;
    let name = name(node);
    let (advice, fix) = match kind {
        Kind::DiskFull => ("Enlarge the disk, or free space on", "wsw system prune"),
        _ => ("For the cause and its fix, run this on", "wsw doctor"),
    };
    let found = Problem::new(Object::Machine.with(node.id), kind, reasons.join("; "));
    let found = found.fixed_by(format!("{advice} {name}"), fix);
    Some(Problem { name, ..found })
}
