//! Endpoints of containers: the parts that networks of this node and those of the swarm share.

use super::Node;
use wsw_api::{LocalTask, TaskId};
use wsw_runtime::ConnectedContainer;

/// Returns true if both texts name the same network of this node.
pub fn is_same(node: &Node, one: &str, other: &str) -> bool {
    let id = |text: &str| node.runtime.local_network(text).map(|network| network.id);
    one == other || id(one).is_some_and(|found| id(other) == Some(found))
}

/// Describes a running container for the runtime.
pub fn connected(task: &LocalTask) -> ConnectedContainer {
    let template = task.template.as_ref();
    let service = template.map_or("", |template| template.annotations.name.as_str());
    let spec = template.map(|template| &template.spec.container);
    let id: TaskId = task.id;
    ConnectedContainer {
        task: id,
        name: match &task.standalone {
            Some(own) => own.name.clone(),
            None => format!("{service}.{}.{id}", task.slot),
        },
        dns: spec.map_or_else(Default::default, |spec| spec.confinement.dns.clone()),
    }
}
