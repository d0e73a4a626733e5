//! `/tasks`: tasks of the cluster.

use crate::call::{self, Call};
use crate::convert::task::Writer;
use crate::error::{Answer, ApiError};
use crate::filters::Filters;
use crate::resolve::{self, service_name};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::{NodeId, ServiceId, Task};
use wsw_planner::Store;

const FILTERS: &[&str] = &[
    "_up-to-date",
    "desired-state",
    "id",
    "label",
    "name",
    "node",
    "runtime",
    "service",
];
/// Valid values of the `desired-state` filter: all of SwarmKit's states, although only some are
/// ever desired.
const STATES: &[&str] = &[
    "new",
    "allocated",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "starting",
    "running",
    "complete",
    "shutdown",
    "failed",
    "rejected",
    "remove",
    "orphaned",
];

/// Filters with their services and nodes resolved.
struct TaskFilter {
    filters: Filters,
    services: Option<BTreeSet<ServiceId>>,
    nodes: Option<BTreeSet<NodeId>>,
}

/// `GET /tasks`.
pub async fn list(call: Call) -> Answer {
    let filters = call.query.filters(FILTERS)?;
    if let Some(value) = filters
        .get("desired-state")
        .find(|value| !STATES.contains(&value.to_ascii_lowercase().as_str()))
    {
        return Err(ApiError::invalid(format!(
            "invalid desired-state filter: '{value}'"
        )));
    }
    let store = call.view().await?;
    let filter = find(&call, &store, filters)?;
    let mut writer = Writer::new(&store);
    let found: Vec<&Arc<Task>> = match (&filter.services, &filter.nodes) {
        (Some(services), _) => services
            .iter()
            .flat_map(|id| store.tasks_of_service(id))
            .collect(),
        (None, Some(nodes)) => nodes
            .iter()
            .flat_map(|id| store.tasks_on_node(id))
            .collect(),
        (None, None) => store.tasks().collect(),
    };
    let wanted = found
        .into_iter()
        .filter(|task| matches(&store, task, &filter));
    call::list(wanted.map(|task| writer.task(task)))
}

/// Resolves the filters. Like in moby, an unknown service or node is an error, which the CLI
/// prints.
fn find(call: &Call, store: &Store, filters: Filters) -> Result<TaskFilter, ApiError> {
    let services: BTreeSet<_> = filters
        .get("service")
        .map(|text| Ok(resolve::service(store, text)?.id))
        .collect::<Result<_, ApiError>>()?;
    let nodes: BTreeSet<_> = filters
        .get("node")
        .map(|text| Ok(resolve::node(store, &*call.backend, text)?.id))
        .collect::<Result<_, ApiError>>()?;
    Ok(TaskFilter {
        services: filters.has("service").then_some(services),
        nodes: filters.has("node").then_some(nodes),
        filters,
    })
}

fn matches(store: &Store, task: &Task, filter: &TaskFilter) -> bool {
    let filters = &filter.filters;
    filter
        .nodes
        .as_ref()
        .is_none_or(|nodes| task.node.is_some_and(|node| nodes.contains(&node)))
        && filters.id(&task.id)
        && filters.any("name", |value| {
            task.name(service_name(store, task)).starts_with(value)
        })
        && filters.any("desired-state", |value| {
            value.eq_ignore_ascii_case(task.desired.as_str())
        })
        && filters.exact("runtime", "container")
        && (!filters.has("label") || has_labels(store, task, filters))
        && (!filters.has("_up-to-date") || is_current(store, task))
}

/// Matches the labels of the task's service, which `stack ps` filters by.
fn has_labels(store: &Store, task: &Task, filters: &Filters) -> bool {
    store
        .service(&task.service)
        .is_some_and(|service| filters.labels("label", &service.spec.annotations.labels))
}

/// Returns true when the task runs its service's current template or, for a job, belongs to the
/// current run.
fn is_current(store: &Store, task: &Task) -> bool {
    store
        .service(&task.service)
        .is_some_and(|service| match service.job {
            Some(job) => task.job_iteration == job.iteration,
            None => wsw_planner::plan::is_current(store, service, task),
        })
}

/// `GET /tasks/{id}`.
pub async fn inspect(call: Call) -> Answer {
    let store = call.view().await?;
    let task = resolve::task(&store, &call.name)?;
    call::ok(&Writer::new(&store).task(&task))
}
