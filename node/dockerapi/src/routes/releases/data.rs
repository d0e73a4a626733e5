//! The data of a release: the questions to the nodes, a node's answer, and the lines of the plan.
//!
//! Invariant: a node that is away or slow has given no answer, which is never taken for "nothing here".
//! Never: decides where data is (`wsw_planner::release::data`).

use crate::access::DATA;
use crate::call::{self, Call};
use crate::error::{Answer as Response, ApiError};
use crate::forward;
use axum::body::Body;
use axum::extract::Request;
use futures_util::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use wsw_api::NodeId;
use wsw_api::feature::{Feature, announced};
use wsw_api::mount::LOCAL_DRIVER;
use wsw_api::peer_api::Purpose;
use wsw_api::volume::data::{self, Data, Found};
use wsw_engine_types::release::PlannedData;
use wsw_planner::release::data::{Answer, Line};
use wsw_planner::{Store, volumes};

/// Nodes that are asked at a time.
const MAX_ASKED: usize = 128;
/// Time that a node has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time in which a node measures volumes. The plan shows the others without a size.
const SIZE_TIMEOUT: Duration = Duration::from_secs(2);
/// Label of a container with its project, as Compose sets it.
const PROJECT: &str = "com.docker.compose.project";

/// Asks nodes what they have of some data.
pub(super) async fn ask(
    call: &Call,
    view: &Store,
    (data, nodes): (BTreeSet<Data>, BTreeSet<NodeId>),
) -> BTreeMap<NodeId, Answer> {
    let data = &data;
    let answers = stream::iter(nodes).map(|id| async move {
        let level = announced(&view.node(&id)?.description);
        if level < Feature::KeptData.level() && call.backend.node_id() != Some(id) {
            return Some((id, Answer::TooOld));
        }
        let found = timeout(ANSWER_TIMEOUT, ask_one(call, id, data)).await.ok()?;
        let failed = |error: &ApiError| tracing::debug!(node = %id, error = error.message, "cannot ask a node for its data");
        Some((id, Answer::Has(found.inspect_err(failed).ok()?.into_iter().collect())))
    });
    let answers: Vec<_> = answers.buffer_unordered(MAX_ASKED).collect().await;
    answers.into_iter().flatten().collect()
}

async fn ask_one(
    call: &Call,
    node: NodeId,
    data: &BTreeSet<Data>,
) -> Result<Vec<(Data, Found)>, ApiError> {
    if call.backend.node_id() == Some(node) {
        return Ok(find(call, data).await);
    }
    let body = Body::from(serde_json::json!(data).to_string());
    let request = Request::post(DATA)
        .header(CONTENT_TYPE, "application/json")
        .body(body);
    let request = request.map_err(|error| ApiError::invalid(error.to_string()))?;
    forward::json(forward::send(&*call.backend, Some(node), Purpose::Data, request).await?).await
}

/// `POST /wsw/data`: what this node has of the data in the request.
pub async fn of_node(mut call: Call) -> Response {
    let body = call.bytes(super::MAX_RELEASE_BYTES).await?;
    let data = serde_json::from_slice(&body);
    let data = data.map_err(|error| ApiError::invalid(format!("invalid JSON: {error}")))?;
    call::ok(&find(&call, &data).await)
}

async fn find(call: &Call, asked: &BTreeSet<Data>) -> Vec<(Data, Found)> {
    call.backend.containers_adopted().await;
    call.backend.ask_volume_plugins().await;
    let tasks = call.backend.tasks();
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
    let (mut all, deadline) = (Vec::new(), Instant::now() + SIZE_TIMEOUT);
    for data in asked {
        let mut found = Found::default();
        let path = match data {
            Data::Path(path) => PathBuf::from(path),
            Data::Volume(name) | Data::Storage(name) => {
                let Some(volume) = call.backend.volume(name) else {
                    continue;
                };
                found.is_storage = volume.driver != LOCAL_DRIVER
                    || volume.options.values().any(|it| !it.is_empty());
                if !found.is_storage && Instant::now() < deadline {
                    let measured = timeout_at(deadline, call.backend.volume_size(name)).await;
                    found.bytes = measured.ok().and_then(Result::ok);
                }
                volume.mountpoint
            }
        };
        if !found.is_storage {
            let Some(has_files) = has_files(path).await else {
                continue;
            };
            found.has_files = has_files;
        }
        let writers = (running.iter())
            .filter(|(.., uses)| uses.iter().any(|it| it.writes && it.data.overlaps(data)));
        found.writers = writers
            .map(|(name, project, _)| ((*name).clone(), project.clone()))
            .collect();
        all.push((data.clone(), found));
    }
    all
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
        fate: line.fate.as_str().to_owned(),
        node: line
            .node
            .map(|node| volumes::node_name(view, &node))
            .unwrap_or_default(),
        size: line.bytes,
    }
}
