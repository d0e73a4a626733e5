//! Looks up the networks that the spec of a service names.

use crate::backend::LocalNode;
use crate::call::Call;
use crate::convert::predefined;
use crate::error::ApiError;
use crate::resolve;
use wsw_api::spec::TaskSpec;
use wsw_engine_types::service::ServiceSpec;
use wsw_planner::Store;

/// Adds the specs of the networks that each node sets up on its own, after [`resolve_targets`].
pub async fn add_specs(call: &Call, task: &mut TaskSpec) -> Result<(), ApiError> {
    if !task.networks.is_empty() {
        add_known_specs(&call.known().await?, task);
    }
    Ok(())
}

/// Does the same with a given state.
pub fn add_known_specs(store: &Store, task: &mut TaskSpec) {
    for attachment in &mut task.networks {
        let spec = store.network(&attachment.network).map(|found| &found.spec);
        attachment.on_node = spec
            .filter(|spec| !spec.is_overlay())
            .cloned()
            .map(Box::new);
    }
}

/// Replaces the names of networks in a service's spec by ids (stack files contain names). Old
/// clients send the networks outside the task template. The node's own network is no object of the
/// state: it is taken out of the list, and the result is true.
pub fn resolve_targets(
    local: &LocalNode,
    store: &Store,
    spec: &mut ServiceSpec,
) -> Result<bool, ApiError> {
    let old = spec.networks.take().unwrap_or_default();
    let Some(task) = spec.task.as_mut() else {
        return Ok(false);
    };
    if task.networks.as_ref().is_none_or(Vec::is_empty) && !old.is_empty() {
        task.networks = Some(old);
    }
    let mut has_host = false;
    let mut resolved = Vec::new();
    for mut attachment in task.networks.take().unwrap_or_default() {
        let target = attachment.target.take().unwrap_or_default();
        match resolve::network(store, &target) {
            Ok(found) => {
                attachment.target = Some(found.id.to_string());
                resolved.push(attachment);
            }
            Err(error) => {
                check_predefined(local, store, &target, error)?;
                has_host = true;
            }
        }
    }
    task.networks = Some(resolved);
    Ok(has_host)
}

/// Accepts the network `host` by its name, its id in the swarm or its id on this node. Other
/// predefined networks are refused with the reason, everything else with the given error.
fn check_predefined(
    local: &LocalNode,
    store: &Store,
    target: &str,
    not_found: ApiError,
) -> Result<(), ApiError> {
    let Some(cluster) = store.cluster() else {
        return Err(not_found);
    };
    let is = |name: &str| {
        target == name
            || target == predefined::swarm_id(cluster, name)
            || target == predefined::local_id(local, name)
    };
    if is(predefined::HOST) {
        return Ok(());
    }
    if is(predefined::INGRESS) {
        return Err(ApiError::invalid(
            "Service cannot be explicitly attached to the ingress network \"ingress\"",
        ));
    }
    if is(predefined::NONE) {
        return Err(ApiError::not_found(format!(
            "could not find the corresponding predefined swarm network: network {} not found",
            predefined::NONE
        )));
    }
    if is(predefined::BRIDGE) {
        return Err(ApiError::missing(
            "a service on the network bridge",
            "every container is on it already; leave it out",
        ));
    }
    Err(not_found)
}
