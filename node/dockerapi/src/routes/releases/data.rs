//! The data of a release: the questions to the nodes, a node's answer, and the lines of the plan.
//!
//! Invariant: a node that is away or slow has given no answer, which is never taken for "nothing here".
//! Never: decides where data is (`wsw_planner::release::data`).

use crate::access::DATA;
use crate::backend::Backend;
use crate::call::{self, Call};
use crate::error::{Answer as Response, ApiError};
use crate::forward;
use axum::body::Body;
use axum::extract::Request;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use wsw_api::feature::{Feature, announced};
use wsw_api::mount::LOCAL_DRIVER;
use wsw_api::peer_api::Purpose;
use wsw_api::spec::ServiceSpec;
use wsw_api::standalone::PROJECT;
use wsw_api::volume::ANONYMOUS;
use wsw_api::volume::data::{self, Data, Found};
use wsw_api::{Error, NodeId};
use wsw_engine_types::release::PlannedData;
use wsw_planner::release::data::{Answer, Line, is_named_by_release};
use wsw_planner::unrecorded_data::{Answers, Question};
use wsw_planner::{Store, volumes};

/// Nodes that are asked at a time.
const MAX_ASKED: usize = 128;
/// Time that a node has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time in which a node looks at a path. One that takes longer may be a mount that hangs, and counts as having files.
const PATH_TIMEOUT: Duration = Duration::from_secs(20);
/// Time in which a node measures volumes. The plan shows the others without a size.
const SIZE_TIMEOUT: Duration = Duration::from_secs(2);
/// Label of a container with its service, as Compose sets it.
const SERVICE: &str = "com.docker.compose.service";

/// Answer of one node.
#[derive(Serialize, Deserialize)]
struct Report {
    found: Vec<(Data, Found)>,
    leftovers: Vec<Leftover>,
    /// Other paths in which the stack has had data.
    #[serde(default)]
    earlier_paths: Vec<String>,
}

/// What the nodes have answered.
#[derive(Default)]
pub struct Reports {
    pub answers: BTreeMap<NodeId, Answer>,
    pub leftovers: Vec<(NodeId, Leftover)>,
    pub earlier_paths: BTreeSet<String>,
}

/// An anonymous volume with files that a container of Compose has. Compose would hand it to the next one.
#[derive(Serialize, Deserialize)]
pub struct Leftover {
    /// Name of its service in a stack.
    service: String,
    container: String,
    volume: String,
}

impl Leftover {
    /// Refuses a new service that would start without this volume.
    pub(super) fn check(
        &self,
        view: &Store,
        node: &NodeId,
        spec: &ServiceSpec,
    ) -> Result<(), Error> {
        let Self {
            service,
            container,
            volume,
        } = self;
        let mounts = &spec.task.container.mounts;
        let is_new = spec.annotations.name == *service && view.service_by_name(service).is_none();
        if !is_new
            || !mounts.iter().any(is_named_by_release)
            || mounts.iter().any(|it| it.source == *volume)
        {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "service {service}: container {container} on {} has files in the anonymous volume {volume}; to keep them, mount that as an external volume, or else remove the container there with `docker compose rm`",
            volumes::node_name(view, node)
        )))
    }
}

/// Asks nodes what they have of some data, and for the leftovers of Compose.
pub async fn ask(
    backend: &dyn Backend,
    view: &Store,
    stack: &str,
    (data, nodes): (BTreeSet<Data>, BTreeSet<NodeId>),
) -> Reports {
    let (data, mut all) = (&data, Reports::default());
    let (able, old): (Vec<NodeId>, Vec<NodeId>) = nodes.into_iter().partition(|id| {
        let level = view.node(id).map(|node| announced(&node.description));
        level.is_none_or(|level| level >= Feature::KeptData.level())
            || backend.node_id() == Some(*id)
    });
    all.answers
        .extend(old.into_iter().map(|id| (id, Answer::TooOld)));
    let reports = stream::iter(able).map(|id| async move {
        (
            id,
            timeout(ANSWER_TIMEOUT, ask_one(backend, id, stack, data)).await,
        )
    });
    let reports: Vec<_> = reports.buffer_unordered(MAX_ASKED).collect().await;
    for (id, report) in reports {
        match report {
            Ok(Ok(report)) => {
                all.earlier_paths.extend(report.earlier_paths);
                all.answers
                    .insert(id, Answer::Has(report.found.into_iter().collect()));
                all.leftovers
                    .extend(report.leftovers.into_iter().map(|it| (id, it)));
            }
            Ok(Err(error)) => {
                tracing::debug!(node = %id, error = error.message, "cannot ask a node for its data")
            }
            Err(_) => tracing::debug!(node = %id, "a node has not reported its data in time"),
        }
    }
    all
}

/// Asks nodes for their data from the time without records. A node that is too old to be asked has found nothing.
pub async fn ask_for_inventories(
    backend: &dyn Backend,
    view: &Store,
    question: &Question,
) -> Answers {
    let answers = ask(backend, view, "", question.parts()).await.answers;
    let found = answers.into_iter().map(|(node, answer)| match answer {
        Answer::Has(found) => (node, found),
        Answer::TooOld => (node, BTreeMap::new()),
    });
    found.collect()
}

async fn ask_one(
    backend: &dyn Backend,
    node: NodeId,
    stack: &str,
    data: &BTreeSet<Data>,
) -> Result<Report, ApiError> {
    if backend.node_id() == Some(node) {
        return Ok(report(backend, stack, data).await);
    }
    let body = Body::from(serde_json::json!(data).to_string());
    let request = Request::post(format!(
        "{DATA}?stack={}",
        utf8_percent_encode(stack, NON_ALPHANUMERIC)
    ))
    .header(CONTENT_TYPE, "application/json")
    .body(body);
    let request = request.map_err(|error| ApiError::invalid(error.to_string()))?;
    forward::json(forward::send(backend, Some(node), Purpose::Data, request).await?).await
}

/// `POST /wsw/data`: what this node has of the data in the request.
pub async fn of_node(mut call: Call) -> Response {
    let body = call.bytes(super::MAX_RELEASE_BYTES).await?;
    let data = serde_json::from_slice(&body);
    let data = data.map_err(|error| ApiError::invalid(format!("invalid JSON: {error}")))?;
    let stack = call.query.get("stack").unwrap_or_default();
    call::ok(&report(&*call.backend, stack, &data).await)
}

async fn report(backend: &dyn Backend, stack: &str, asked: &BTreeSet<Data>) -> Report {
    backend.containers_adopted().await;
    backend.ask_volume_plugins().await;
    let paths = asked.iter().filter(|it| matches!(it, Data::Path(_)));
    let paths = paths.map(|it| it.name().into()).collect();
    Report {
        earlier_paths: backend.paths_left_by(stack, paths).await,
        found: find(backend, asked).await,
        leftovers: leftovers(backend).await,
    }
}

async fn leftovers(backend: &dyn Backend) -> Vec<Leftover> {
    let mut all = Vec::new();
    for volume in backend.volumes() {
        let mut users = volume
            .users
            .iter()
            .filter(|_| volume.labels.contains_key(ANONYMOUS));
        let leftover = users.find_map(|id| {
            let task = backend.task(*id)?;
            let labels = &task.template.as_ref()?.spec.container.labels;
            Some(Leftover {
                service: format!("{}_{}", labels.get(PROJECT)?, labels.get(SERVICE)?),
                container: task.standalone.as_ref()?.name.clone(),
                volume: volume.name.clone(),
            })
        });
        if leftover.is_some() && has_files(volume.mountpoint).await == Some(true) {
            all.extend(leftover);
        }
    }
    all
}

/// The name of a volume may end with `*`.
async fn find(backend: &dyn Backend, asked: &BTreeSet<Data>) -> Vec<(Data, Found)> {
    let tasks = backend.tasks();
    let running = tasks
        .iter()
        .filter(|task| task.is_running())
        .filter_map(|task| {
            let container = &task.template.as_ref()?.spec.container;
            let project = container.labels.get(PROJECT).cloned().unwrap_or_default();
            Some((
                &task.standalone.as_ref()?.name,
                project,
                data::uses(container, &BTreeMap::new()),
            ))
        });
    let running: Vec<_> = running.collect();
    let mut all = Vec::new();
    let expand = |data: &Data| match data.name().strip_suffix('*') {
        Some(stem) if matches!(data, Data::Volume(_)) => {
            let names = backend.volumes().into_iter().map(|volume| volume.name);
            names
                .filter(|name| name.starts_with(stem))
                .map(Data::Volume)
                .collect()
        }
        _ => vec![data.clone()],
    };
    let asked: Vec<Data> = asked.iter().flat_map(expand).collect();
    // All at once, so that a path that hangs takes no time from the others.
    let paths = asked.iter().filter(|data| matches!(data, Data::Path(_)));
    let paths = paths.map(|data| async move { (data, find_path(backend, data.name()).await) });
    let mut paths = BTreeMap::from_iter(join_all(paths).await);

    let deadline = Instant::now() + SIZE_TIMEOUT;
    for data in &asked {
        let found = match data {
            Data::Path(_) => paths.remove(data).flatten(),
            Data::Volume(name) | Data::Storage(name) => find_volume(backend, name, deadline).await,
        };
        let Some(mut found) = found else { continue };
        let writers = (running.iter())
            .filter(|(.., uses)| uses.iter().any(|it| it.writes && it.data.overlaps(data)));
        found.writers = writers
            .map(|(name, project, _)| ((*name).clone(), project.clone()))
            .collect();
        all.push((data.clone(), found));
    }
    all
}

/// Returns nothing for a path that does not exist and has never had data.
async fn find_path(backend: &dyn Backend, path: &str) -> Option<Found> {
    let look = async {
        let mut found = backend.past_of(path).await;
        match has_files(path.into()).await {
            Some(has_files) => found.has_files = has_files,
            None if found.loss.is_some() => {}
            None => return None,
        }
        Some(found)
    };
    let unknown = Found {
        has_files: true,
        ..Found::default()
    };
    timeout(PATH_TIMEOUT, look).await.unwrap_or(Some(unknown))
}

/// Measures the volume too, unless the deadline has passed.
async fn find_volume(backend: &dyn Backend, name: &str, deadline: Instant) -> Option<Found> {
    let volume = backend.volume(name)?;
    let mut found = Found {
        is_storage: volume.driver != LOCAL_DRIVER
            || volume.options.values().any(|it| !it.is_empty()),
        ..Found::default()
    };
    if found.is_storage {
        return Some(found);
    }

    if Instant::now() < deadline {
        let measured = timeout_at(deadline, backend.volume_size(name)).await;
        found.bytes = measured.ok().and_then(Result::ok);
    }
    found.has_files = has_files(volume.mountpoint).await?;
    Some(found)
}

/// Returns false for an empty directory, and none if the path does not exist. A file counts as data, and
/// so does a directory that cannot be read.
async fn has_files(path: PathBuf) -> Option<bool> {
    let read = tokio::task::spawn_blocking(move || match std::fs::read_dir(path) {
        Ok(mut entries) => Some(entries.next().is_some()),
        Err(error) => (error.kind() != ErrorKind::NotFound).then_some(true),
    });
    read.await.unwrap_or(Some(true))
}

pub(super) fn write(view: &Store, line: &Line) -> PlannedData {
    let kind = match line.data {
        Data::Path(_) => "path",
        Data::Volume(_) | Data::Storage(_) => "volume",
    };
    PlannedData {
        kind: kind.to_owned(),
        name: line.data.name().to_owned(),
        fate: line.fate.as_str().into(),
        node: line
            .node
            .map(|node| volumes::node_name(view, &node))
            .unwrap_or_default(),
        node_id: line.node.map(|it| it.to_string()).unwrap_or_default(),
        size: line.bytes,
    }
}
