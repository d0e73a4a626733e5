//! `/containers`: lists and details of this node's containers, and the search for one by its name.
//! Services create and remove their tasks, [`super::create`] standalone containers;
//! [`super::control`] has the operations on a single one.

use crate::backend::{Image, LocalNode};
use crate::call::{self, Call};
use crate::convert::container::{Container, ConversionContext};
use crate::convert::task::container_id;
use crate::error::{Answer, ApiError};
use crate::filters::Filters;
use crate::resolve::ids_from;
use crate::volume_store::Volume;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::overlay::NetworkRow;
use wsw_api::reference::name_and_digest;
use wsw_api::standalone;
use wsw_api::{LocalTask, NetworkId, TaskId, Time};
use wsw_engine_types::{container::ContainerSummary, network::Endpoint};
use wsw_planner::Store;

const FILTERS: &[&str] = &[
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
];
/// Valid values of the `status` filter.
const STATES: &[&str] = &[
    "created",
    "running",
    "paused",
    "restarting",
    "removing",
    "exited",
    "dead",
];

/// State of the node needed for conversions.
struct NodeView {
    local: LocalNode,
    store: Option<Store>,
    tasks: Vec<LocalTask>,
    volumes: Vec<Volume>,
    /// Bytes that standalone containers have written; empty unless a client asks for sizes.
    written: BTreeMap<TaskId, u64>,
}

impl NodeView {
    async fn load(call: &Call) -> Self {
        call.backend.containers_adopted().await;
        let (mut tasks, store) = (call.backend.tasks(), call.known().await.ok());
        if call.restricted().is_some() {
            tasks.retain(|task| store.as_ref().is_some_and(|it| it.task(&task.id).is_some()));
        }
        tasks.sort_by_key(|task| (std::cmp::Reverse(task.created), task.id));
        Self {
            local: call.backend.local(),
            store,
            tasks,
            volumes: call.backend.volumes(),
            written: BTreeMap::new(),
        }
    }

    /// Loads a single container, sufficient for its name and the settings of its spec.
    fn of_task(call: &Call, id: TaskId) -> Result<Self, ApiError> {
        let task = call.backend.task(id).ok_or_else(|| no_such(&call.name))?;
        Ok(Self {
            local: call.backend.local(),
            store: None,
            tasks: vec![task],
            volumes: Vec::new(),
            written: BTreeMap::new(),
        })
    }

    /// Measures what standalone containers have written.
    async fn measure(&mut self, call: &Call) {
        let own = self.tasks.iter().filter(|task| task.standalone.is_some());
        for task in own {
            // A container that is removed meanwhile has no size.
            let size = call.backend.container_size(task.id).await;
            self.written.insert(task.id, size.unwrap_or_default());
        }
    }

    /// Returns the images of these tasks, looked up one by one.
    async fn images(&self, call: &Call) -> Vec<Image> {
        let mut images = Vec::new();
        let own = self
            .tasks
            .iter()
            .filter_map(|task| task.standalone.as_ref());
        for container in own {
            images.extend(call.backend.image(&container.image).await.ok());
        }
        let tasks = self.tasks.iter().filter(|task| task.standalone.is_none());
        for template in tasks.filter_map(|task| task.template.as_ref()) {
            let (name, digest) = name_and_digest(&template.spec.container.image);
            for reference in [digest, name]
                .into_iter()
                .filter(|reference| !reference.is_empty())
            {
                if let Ok(image) = call.backend.image(reference).await {
                    images.push(image);
                    break;
                }
            }
        }
        images
    }

    fn containers<'a>(&'a self, call: &'a Call, images: &'a [Image]) -> Vec<Container<'a>> {
        let context = ConversionContext {
            store: self.store.as_ref(),
            images,
            local: &self.local,
            volumes: &self.volumes,
            written: &self.written,
            backend: &*call.backend,
        };
        self.tasks
            .iter()
            .map(|task| context.container(task))
            .collect()
    }
}

/// `GET /containers/json`: newest first.
pub async fn list(call: Call) -> Answer {
    let filters = call.query.filters(FILTERS)?;
    if let Some(value) = filters.get("status").find(|value| !STATES.contains(value)) {
        return Err(filters.bad("status", value));
    }
    filters.bool("is-task")?;
    if let Some(value) = filters
        .get("exited")
        .find(|value| value.parse::<i64>().is_err())
    {
        return Err(filters.bad("exited", value));
    }
    let limit = match call.query.get("limit").unwrap_or_default() {
        "" | "-1" | "0" => None,
        text => Some(
            text.parse::<u64>()
                .map(|limit| usize::try_from(limit).unwrap_or(usize::MAX))
                .map_err(|_| ApiError::invalid(format!("invalid limit {text:?}: use a number")))?,
        ),
    };
    let all =
        call.query.flag("all") || limit.is_some() || filters.has("status") || filters.has("exited");
    let images = call.backend.images().await.unwrap_or_default();
    let mut view = NodeView::load(&call).await;
    if call.query.flag("size") {
        view.measure(&call).await;
    }
    let containers = view.containers(&call, &images);
    let (before, since) = (
        creation_bound(&containers, &filters, "before")?,
        creation_bound(&containers, &filters, "since")?,
    );
    let shown = containers
        .iter()
        .filter(|found| {
            before.is_none_or(|bound| found.created() < bound)
                && since.is_none_or(|bound| found.created() > bound)
        })
        .filter(|found| (all || found.is_running()) && found.matches(&filters));
    let lines: Vec<_> = shown
        .take(limit.unwrap_or(usize::MAX))
        .map(|found| ContainerSummary {
            health: call.version.has(52).then(|| found.health_summary()),
            ..found.summary(call.query.flag("size"))
        })
        .collect();
    call::ok(&lines)
}

/// Returns the creation time of the container named by the `before` or `since` filter.
fn creation_bound(
    containers: &[Container<'_>],
    filters: &Filters,
    key: &str,
) -> Result<Option<Time>, ApiError> {
    let Some(name) = filters.get(key).next() else {
        return Ok(None);
    };
    let found = containers
        .iter()
        .find(|found| found.name() == name.trim_start_matches('/') || found.id().starts_with(name));
    found
        .map(|found| Some(found.created()))
        .ok_or_else(|| no_such(name))
}

/// Returns the list entries of all containers, for `/system/df`.
pub async fn summaries(call: &Call, images: &[Image], all: bool) -> Vec<ContainerSummary> {
    let mut view = NodeView::load(call).await;
    view.measure(call).await;
    view.containers(call, images)
        .into_iter()
        .filter(|found| all || found.is_running())
        .map(|found| ContainerSummary {
            manifest: None,
            ..found.summary(true)
        })
        .collect()
}

/// Returns the ids of this node's containers by the digest of their image.
pub async fn by_image(call: &Call, images: &[Image]) -> BTreeMap<String, Vec<String>> {
    let view = NodeView::load(call).await;
    let mut ids: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for found in view.containers(call, images) {
        ids.entry(found.image_id()).or_default().push(found.id());
    }
    ids
}

/// Returns this node's containers in a network by their ids, by default those in the node's own one.
pub async fn in_network(call: &Call, network: Option<NetworkId>) -> BTreeMap<String, Endpoint> {
    let view = NodeView::load(call).await;
    view.containers(call, &[])
        .iter()
        .filter_map(|found| Some((found.id(), found.endpoint(network)?)))
        .collect()
}

/// Returns the overlay networks of this node's containers: those that a worker knows.
pub fn known_networks(call: &Call) -> Vec<Arc<NetworkRow>> {
    let tasks = call
        .backend
        .tasks()
        .into_iter()
        .filter(|_| call.restricted().is_none());
    let links = tasks.flat_map(|task| match call.backend.task_sandbox(task.id) {
        Some(sandbox) => sandbox.networks,
        None => call.backend.task_networks(task.id),
    });
    let mut rows: BTreeMap<NetworkId, Arc<NetworkRow>> =
        links.map(|link| (link.network.id, link.network)).collect();
    for local in call.backend.local_networks() {
        rows.remove(&local.id);
    }
    rows.into_values().collect()
}

/// Returns the containers that a prune with these filters removes.
pub async fn unused(call: &Call, filters: &Filters, until: Option<Time>) -> Vec<LocalTask> {
    let view = NodeView::load(call).await;
    let containers = view.containers(call, &[]);
    let wanted = |found: &Container<'_>| {
        until.is_none_or(|until| found.created() < until) && found.is_pruned_by(filters)
    };
    view.tasks
        .iter()
        .zip(&containers)
        .filter(|(_, found)| wanted(found))
        .map(|(task, _)| task.clone())
        .collect()
}

/// `GET /containers/{id}/json`.
pub async fn inspect(call: Call) -> Answer {
    let id = find(&call).await?;
    let mut view = NodeView::of_task(&call, id)?;
    view.store = call.known().await.ok();
    view.volumes = call.backend.volumes();
    if call.query.flag("size") {
        view.measure(&call).await;
    }
    let images = view.images(&call).await;
    let containers = view.containers(&call, &images);
    let found = containers.first().ok_or_else(|| no_such(&call.name))?;
    call::ok(&found.inspect(call.query.flag("size"), call.backend.execs_of(id)))
}

fn no_such(name: &str) -> ApiError {
    ApiError::not_found(format!("No such container: {name}"))
}

/// Returns a container's name: `hello.1.<task id>` for a task.
pub fn name_of(call: &Call, task: TaskId) -> String {
    let Ok(view) = NodeView::of_task(call, task) else {
        return task.to_string();
    };
    view.containers(call, &[])
        .first()
        .map_or_else(|| task.to_string(), Container::name)
}

/// Reads a setting from a container's spec and image; the default when the container is gone.
async fn read_setting<T: Default>(
    call: &Call,
    task: TaskId,
    read: impl Fn(&Container<'_>) -> T + Send,
) -> T {
    let Ok(view) = NodeView::of_task(call, task) else {
        return T::default();
    };
    let images = view.images(call).await;
    view.containers(call, &images)
        .first()
        .map(read)
        .unwrap_or_default()
}

/// Returns the command line of a container.
pub async fn command_of(call: &Call, task: TaskId) -> String {
    read_setting(call, task, |found| found.command_line()).await
}

/// Returns the stop signal from the service or the image; empty for Docker's default.
pub async fn stop_signal_of(call: &Call, task: TaskId) -> String {
    read_setting(call, task, |found| found.stop_signal()).await
}

/// Finds the container of a request.
pub async fn find(call: &Call) -> Result<TaskId, ApiError> {
    call.backend.containers_adopted().await;
    match call.task {
        Some(id) if call.backend.task(id).is_some() => Ok(id),
        Some(_) => Err(no_such(&call.name)),
        None => find_named(call, &call.name),
    }
}

/// Finds a container by full id, name or unique id prefix. Only loads matching containers.
pub fn find_named(call: &Call, given: &str) -> Result<TaskId, ApiError> {
    let name = given.trim_start_matches('/');
    let by_id = standalone::container(name).filter(|id| container_id(*id) == name);
    if let Some(id) = by_id.filter(|id| call.backend.task(*id).is_some()) {
        return Ok(id);
    }
    if let Some(id) = call.backend.container_named(name) {
        return Ok(id);
    }
    // The name of a service's container ends with its task's id.
    let named = name
        .rsplit_once('.')
        .map_or(name, |(_, id)| id)
        .parse::<TaskId>()
        .ok();
    if let Some(task) = named.filter(|task| call.backend.task(*task).is_some())
        && name_of(call, task) == name
    {
        return Ok(task);
    }
    let mut found = ids_from(name)
        .map(|range| call.backend.task_ids(range))
        .unwrap_or_default();
    found.retain(|task| container_id(*task).starts_with(name));
    match found.as_slice() {
        [] => Err(no_such(given)),
        [only] => Ok(*only),
        _ => Err(ApiError::invalid(format!(
            "Multiple IDs found with provided prefix: {name}"
        ))),
    }
}
