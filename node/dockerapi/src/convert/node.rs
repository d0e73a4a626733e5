//! Nodes of the cluster.

use super::{some_text, task_spec::write_platform};
use crate::time;
use std::collections::BTreeSet;
use wsw_api::spec::{Annotations, Availability, NodeRole, NodeSpec};
use wsw_api::{Error, Node, NodeId, Result};
use wsw_engine_types::{self as model, node as api};

/// Converts a spec from the API. The CLI sends back everything that it has read.
pub fn read(spec: api::NodeSpec) -> Result<NodeSpec> {
    let role = match spec.role.as_deref() {
        Some("worker") => NodeRole::Worker,
        Some("manager") => NodeRole::Manager,
        other => {
            return Err(Error::invalid(format!(
                "invalid Role: {:?}; use worker or manager",
                other.unwrap_or_default()
            )));
        }
    };
    let availability = read_availability(spec.availability.as_deref().unwrap_or_default())?;
    let annotations = Annotations {
        name: spec.name.unwrap_or_default(),
        labels: spec.labels.unwrap_or_default(),
    };
    Ok(NodeSpec {
        annotations,
        role,
        availability,
    })
}

/// Parses `active`, `pause` or `drain`.
pub fn read_availability(text: &str) -> Result<Availability> {
    match text {
        "active" => Ok(Availability::Active),
        "pause" => Ok(Availability::Pause),
        "drain" => Ok(Availability::Drain),
        other => Err(Error::invalid(format!(
            "invalid Availability: {other:?}; use active, pause or drain"
        ))),
    }
}

/// Returns Docker's name of a role.
pub const fn role(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Worker => "worker",
        NodeRole::Manager => "manager",
    }
}

fn write(spec: &NodeSpec) -> api::NodeSpec {
    let availability = match spec.availability {
        Availability::Active => "active",
        Availability::Pause => "pause",
        Availability::Drain => "drain",
    };
    api::NodeSpec {
        name: some_text(&spec.annotations.name),
        labels: Some(spec.annotations.labels.clone()),
        role: Some(role(spec.role).into()),
        availability: Some(availability.into()),
    }
}

/// Converts a node to the API. `leader` is the current leader if known, and `silent` contains the
/// managers that do not respond.
pub fn object(node: &Node, leader: Option<NodeId>, silent: &BTreeSet<NodeId>) -> api::Node {
    api::Node {
        id: Some(node.id.to_string()),
        version: model::Version::of(node.meta.version),
        created_at: Some(time::rfc3339(node.meta.created_at)),
        updated_at: Some(time::rfc3339(node.meta.updated_at)),
        spec: Some(write(&node.spec)),
        description: Some(description(node)),
        status: Some(status(node)),
        manager: node.manager.as_ref().map(|manager| api::ManagerStatus {
            leader: (leader == Some(node.id)).then_some(true),
            reachability: Some(if silent.contains(&node.id) {
                "unreachable".into()
            } else {
                "reachable".into()
            }),
            addr: Some(manager.addr.clone()),
        }),
    }
}

fn description(node: &Node) -> api::Description {
    let description = &node.description;
    let plugins = description.plugins.iter().map(|(kind, name)| api::Plugin {
        kind: Some(kind.clone()),
        name: Some(name.clone()),
    });
    api::Description {
        hostname: some_text(&description.hostname),
        platform: Some(write_platform(&description.platform)),
        resources: Some(model::task::NodeResources {
            nano_cpus: Some(description.resources.nano_cpus),
            memory_bytes: Some(description.resources.memory_bytes),
            generic: super::generic::write_all(&description.generic),
        }),
        engine: Some(api::Engine {
            version: some_text(&description.engine_version),
            labels: (!description.engine_labels.is_empty())
                .then(|| description.engine_labels.clone()),
            plugins: Some(plugins.collect()),
        }),
        tls: Some(super::tls::node(description)),
        ..Default::default()
    }
}

/// Converts the status. Problems of the node are appended to its message, which `docker node
/// inspect --pretty` prints.
fn status(node: &Node) -> api::NodeStatus {
    let mut words = vec![node.status.message.as_str()];
    words.extend(node.description.problems.iter().map(String::as_str));
    words.retain(|text| !text.is_empty());
    api::NodeStatus {
        state: Some(node.status.state.as_str().into()),
        message: some_text(&words.join("; ")),
        addr: some_text(&node.status.addr),
    }
}
