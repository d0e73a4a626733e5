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
use wsw_planner::{Store, volumes};

/// Nodes that are asked at a time.
const MAX_ASKED: usize = 128;
/// Time that a node has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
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
    call: &Call,
    view: &Store,
    stack: &str,
    (data, nodes): (BTreeSet<Data>, BTreeSet<NodeId>),
) -> Reports {
    let (data, mut all) = (&data, Reports::default());
    let (able, old): (Vec<NodeId>, Vec<NodeId>) = nodes.into_iter().partition(|id| {
        let level = view.node(id).map(|node| announced(&node.description));
        level.is_none_or(|level| level >= Feature::KeptData.level())
            || call.backend.node_id() == Some(*id)
    });
    all.answers
        .extend(old.into_iter().map(|id| (id, Answer::TooOld)));
    let reports = stream::iter(able).map(|id| async move {
        (
            id,
            timeout(ANSWER_TIMEOUT, ask_one(call, id, stack, data)).await,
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

async fn ask_one(
    call: &Call,
    node: NodeId,
    stack: &str,
    data: &BTreeSet<Data>,
) -> Result<Report, ApiError> {
    if call.backend.node_id() == Some(node) {
        return Ok(report(call, stack, data).await);
    }
    let body = Body::from(serde_json::json!(data).to_string());
    let request = Request::post(format!(
        "{DATA}?stack={}",
        utf8_percent_encode(stack, NON_ALPHANUMERIC)
    ))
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
    let stack = call.query.get("stack").unwrap_or_default();
    call::ok(&report(&call, stack, &data).await)
}

async fn report(call: &Call, stack: &str, asked: &BTreeSet<Data>) -> Report {
    call.backend.containers_adopted().await;
    call.backend.ask_volume_plugins().await;
    let paths = asked.iter().filter(|it| matches!(it, Data::Path(_)));
    let paths = paths.map(|it| it.name().into()).collect();
    Report {
        earlier_paths: call.backend.paths_left_by(stack, paths).await,
        found: find(call, asked).await,
        leftovers: leftovers(call).await,
    }
}

async fn leftovers(call: &Call) -> Vec<Leftover> {
    let mut all = Vec::new();
    for volume in call.backend.volumes() {
        let mut users = volume
            .users
            .iter()
            .filter(|_| volume.labels.contains_key(ANONYMOUS));
        let leftover = users.find_map(|id| {
            let task = call.backend.task(*id)?;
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
async fn find(call: &Call, asked: &BTreeSet<Data>) -> Vec<(Data, Found)> {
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
    let expand = |data: &Data| match data.name().strip_suffix('*') {
        Some(stem) if matches!(data, Data::Volume(_)) => {
            let names = call.backend.volumes().into_iter().map(|volume| volume.name);
            names
                .filter(|name| name.starts_with(stem))
                .map(Data::Volume)
                .collect()
        }
        _ => vec![data.clone()],
    };
    let asked: Vec<Data> = asked.iter().flat_map(expand).collect();
    for data in &asked {
        let mut found = Found::default();
        let path = match data {
            Data::Path(path) => {
                found = call.backend.past_of(path).await;
                PathBuf::from(path)
            }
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
            match has_files(path).await {
                Some(has_files) => found.has_files = has_files,
                None if found.loss.is_some() => {}
                None => continue,
            }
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
        fate: line.fate.as_str().into(),
        node: line
            .node
            .map(|node| volumes::node_name(view, &node))
            .unwrap_or_default(),
        node_id: line.node.map(|it| it.to_string()).unwrap_or_default(),
        size: line.bytes,
    }
}
