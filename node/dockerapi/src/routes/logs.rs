//! `/services/{id}/logs`, `/tasks/{id}/logs`, `/containers/{id}/logs`: log lines in docker's
//! frames, sent one by one.

use crate::backend::Backend;
use crate::call::Call;
use crate::convert::log_details;
use crate::error::{Answer, ApiError};
use crate::resolve;
use crate::stdcopy::{self, Layout, MULTIPLEXED, RAW};
use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::StreamExt;
use http::header;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use wsw_api::log::{self, Line, Query};
use wsw_api::log_stream::LogSelector;
use wsw_api::spec::TaskSpec;
use wsw_api::{Error, ServiceId, TaskId, Time};
use wsw_planner::Store;

/// Maximum number of tasks whose details a stream caches: the tasks of a restarting service never
/// end.
const MAX_KNOWN: usize = 1_024;

/// `GET /services/{id}/logs`: logs of all tasks of a service.
pub async fn service(call: Call) -> Answer {
    let store = call.view().await?;
    let found = resolve::service(&store, &call.name)?;
    let query = query(&call, service_tail(&call)?)?;
    stream(
        &call,
        LogSelector::Service(found.id),
        query,
        true,
        has_tty(&store, found.id, found.template),
    )
    .await
}

/// `GET /tasks/{id}/logs`: logs of one task.
pub async fn task(call: Call) -> Answer {
    let store = call.view().await?;
    let task = resolve::task(&store, &call.name)?;
    let query = query(&call, service_tail(&call)?)?;
    stream(
        &call,
        LogSelector::Task(task.id),
        query,
        true,
        has_tty(&store, task.service, task.template),
    )
    .await
}

/// `GET /wsw/routes/{host}/logs`: requests for a host on all nodes.
pub async fn access(call: Call) -> Answer {
    let host = super::gateway::logged_host(&call).await?;
    let log = match call.restricted() {
        Some(user) => {
            let whole = call.backend.view().await?;
            let own = |stack: &String| wsw_planner::access::access_log(&whole, stack, &host);
            (user.stacks.iter().find_map(own))
                .ok_or_else(|| ApiError::not_found(format!("No such route: {}", call.name)))?
        }
        None => wsw_api::gateway::log_id(&host),
    };
    let query = query(&call, service_tail(&call)?)?;
    stream(&call, LogSelector::Access(log), query, true, false).await
}

/// `GET /wsw/stacks/{name}/source/logs`: without `since`, the output of the last attempt.
pub async fn source(call: Call) -> Answer {
    let (view, mut query) = (call.view().await?, query(&call, service_tail(&call)?)?);
    let log = match call.query.get("release") {
        Some(number) => {
            let release = number
                .parse()
                .ok()
                .and_then(|it| view.release(&call.name, it));
            release.and_then(|it| it.head.log).ok_or_else(|| {
                Error::not_found(format!(
                    "the history of {} has no release {number} of a source",
                    call.name
                ))
            })?
        }
        None => {
            let source = super::sources::find(&view, &call.name)?;
            query.since = query.since.or(source.attempt.as_ref().map(|it| it.at));
            source.log_id()
        }
    };
    stream(&call, LogSelector::Source(log), query, true, false).await
}

/// `GET /containers/{id}/logs`: logs of one container of this node.
pub async fn container(call: Call) -> Answer {
    let id = super::containers::find(&call).await?;
    if call.version.has(54) && call.query.get("format").is_some_and(|it| !it.is_empty()) {
        let why = "it is an experiment of Docker; leave it out";
        return Err(ApiError::missing("the parameter format", why));
    }
    let query = query(&call, container_tail(&call))?;
    let spec = spec_of(&call, id).unwrap_or_default();
    if is_without_log(&spec) {
        return Err(unreadable().into());
    }
    stream(
        &call,
        LogSelector::Task(id),
        query,
        false,
        spec.container.tty,
    )
    .await
}

/// Returns the spec of a container of this node, which knows it without a manager.
fn spec_of(call: &Call, id: TaskId) -> Option<Arc<TaskSpec>> {
    Some(call.backend.task(id)?.template?.spec.clone())
}

/// Returns moby's error for a log driver that keeps no lines.
fn unreadable() -> Error {
    Error::unimplemented("configured logging driver does not support reading")
}

/// Returns true when a container writes to a terminal; false for an unknown one.
pub fn is_terminal(call: &Call, task: TaskId) -> bool {
    spec_of(call, task).is_some_and(|spec| spec.container.tty)
}

/// Returns the content type. The format is the same, but clients before 1.42 only know one name.
pub fn content_type(call: &Call, tty: bool) -> &'static str {
    if !tty && call.version.has(42) {
        MULTIPLEXED
    } else {
        RAW
    }
}

/// Returns true for a task with a terminal, whose output has no frames.
fn has_tty(store: &Store, service: ServiceId, template: u64) -> bool {
    store
        .template(&service, template)
        .is_some_and(|template| template.spec.container.tty)
}

fn is_without_log(spec: &TaskSpec) -> bool {
    log::driver(spec.log_driver.as_ref()).is_ok_and(|driver| driver.limits.keeps_nothing())
}

/// Parses `tail` like moby does for containers: everything that is not a number means all lines.
fn container_tail(call: &Call) -> Option<u64> {
    call.query.get("tail").unwrap_or_default().parse().ok()
}

/// Parses `tail` like moby does for services: other values are refused, with moby's errors.
fn service_tail(call: &Call) -> Result<Option<u64>, ApiError> {
    match call.query.get("tail").unwrap_or_default() {
        "" | "all" => Ok(None),
        text => match text.parse::<i64>() {
            Ok(lines) => u64::try_from(lines)
                .map(Some)
                .map_err(|_| ApiError::invalid("negative tail values not supported")),
            Err(_) => Err(ApiError::invalid(
                "tail value must be a positive integer or \"all\"",
            )),
        },
    }
}

fn query(call: &Call, tail: Option<u64>) -> Result<Query, ApiError> {
    let (stdout, stderr) = (call.query.flag("stdout"), call.query.flag("stderr"));
    if !stdout && !stderr {
        return Err(ApiError::invalid(
            "Bad parameters: you must choose at least one stream",
        ));
    }
    // Unlike for events, moby treats zero as absent here.
    let time = |name: &str| Ok::<_, ApiError>(call.query.time(name)?.filter(|at| *at != Time(0)));
    Ok(Query {
        follow: call.query.flag("follow"),
        stdout,
        stderr,
        tail,
        since: time("since")?,
        until: time("until")?,
    })
}

/// Streams the requested lines. With `context` the details name the task of each line.
async fn stream(call: &Call, of: LogSelector, query: Query, context: bool, tty: bool) -> Answer {
    let layout = Layout {
        framed: !tty,
        timestamps: call.query.flag("timestamps"),
    };
    let details = call.query.flag("details").then(|| Details {
        backend: call.backend.clone(),
        context,
        is_hidden: crate::redact::hides_credentials(call),
        known: BTreeMap::new(),
    });
    let lines = call.backend.logs(of, query).await?;
    let frames = futures_util::stream::unfold(
        (lines, details),
        move |(mut lines, mut details)| async move {
            let frame = match lines.next().await? {
                Ok(line) => {
                    let text = match &mut details {
                        Some(details) => Some(details.of(&line).await),
                        None => None,
                    };
                    stdcopy::line(&line, text, layout)
                }
                Err(warning) => stdcopy::warning(&warning.message, layout),
            };
            Some((Ok::<Bytes, Infallible>(frame), (lines, details)))
        },
    );
    Ok((
        [(header::CONTENT_TYPE, content_type(call, tty))],
        Body::from_stream(frames),
    )
        .into_response())
}

/// Details of each task, looked up once.
struct Details {
    backend: Arc<dyn Backend>,
    context: bool,
    /// Log options may select variables.
    is_hidden: bool,
    known: BTreeMap<TaskId, String>,
}

impl Details {
    async fn of(&mut self, line: &Line) -> &str {
        if !self.known.contains_key(&line.task) {
            if self.known.len() >= MAX_KNOWN {
                self.known.clear();
            }
            let standalone = self
                .backend
                .task(line.task)
                .and_then(|task| task.standalone);
            // The store is not kept: a follower would hold an old state for as long as it reads.
            let found = match (standalone, self.backend.known().await) {
                (Some(own), _) => Some(log_details::of_standalone(&own)),
                (None, Ok(store)) => store
                    .task(&line.task)
                    .map(|task| log_details::of_task(&store, task)),
                (None, Err(_)) => None,
            };
            let own = found.filter(|_| !self.is_hidden).unwrap_or_default();
            let all = if self.context {
                log_details::with_context(own, line)
            } else {
                own
            };
            self.known.insert(line.task, log_details::text(&all));
        }
        self.known.get(&line.task).map_or("", String::as_str)
    }
}
