//! Description of this node for the leader and for `info`.
//!
//! Owns: the parts that come from the runtime: platforms, plugins, engine labels.
//! Never: reads facts about the machine (the node does).

use wsw_api::object::{CONTAINERS_LABEL, NodeDescription, ROUTES_LABEL};
use wsw_runtime::Executor;

/// Engine label that names the isolation of Wasm tasks.
const ISOLATION_LABEL: &str = "wsw.wasm.isolation";

/// Returns the node's description with the executor's capabilities and current problems.
pub fn describe_node(
    base: &NodeDescription,
    executor: &dyn Executor,
    problems: Vec<String>,
) -> NodeDescription {
    let capabilities = executor.describe();
    let mut description = base.clone();
    for platform in capabilities.platforms {
        if !description.platforms.contains(&platform) {
            description.platforms.push(platform);
        }
    }
    for plugin in capabilities.plugins {
        if !description.plugins.contains(&plugin) {
            description.plugins.push(plugin);
        }
    }
    if !capabilities.isolation.is_empty() {
        // `docker info` and `docker node inspect --pretty` show engine labels.
        description
            .engine_labels
            .insert(ISOLATION_LABEL.into(), capabilities.isolation.clone());
        description.wasm_isolation = capabilities.isolation;
    }
    if !capabilities.containers.is_empty() {
        description
            .engine_labels
            .insert(CONTAINERS_LABEL.into(), capabilities.containers);
    }
    if !capabilities.routes.is_empty() {
        description
            .engine_labels
            .insert(ROUTES_LABEL.into(), capabilities.routes);
    }
    for lack in &capabilities.lacks {
        description.announce(lack);
    }
    if let Some(volumes) = executor.volume_store() {
        description.local_data = volumes.local_data().borrow().clone();
    }
    description.problems.extend(problems);
    description
}
