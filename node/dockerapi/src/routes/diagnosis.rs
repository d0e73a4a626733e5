//! `GET /wsw/services/{id}/why`: the planner's diagnosis, with what only the task's node knows.
//!
//! Invariant: it needs no leader, and a node that does not answer causes a warning only.

use super::problems;
use crate::call::{self, Call};
use crate::convert::service::counts;
use crate::convert::task::container_id;
use crate::error::{Answer, ApiError};
use crate::{forward, resolve, time};
use futures_util::StreamExt;
use std::collections::BTreeMap;
use std::time::Duration;
use wsw_api::log::Query;
use wsw_api::log_stream::LogSelector;
use wsw_api::object::UpdateState;
use wsw_api::peer_api::Purpose;
use wsw_api::problem::Kind;
use wsw_api::service_labels::is_stopped;
use wsw_api::{Error, Service, Task, TaskState};
use wsw_engine_types::diagnosis::{DiagnosedTask, Diagnosis, RefusingNodes};
use wsw_planner::Store;
use wsw_planner::plan::diagnosis::{self, has_failed};
use wsw_planner::plan::next_run_by_wall_clock;
use wsw_planner::volumes::node_name;

const LOG_LINES: u64 = 10;
/// Characters of a log line or of a health check's output that are shown.
const LINE_LENGTH: usize = 500;
/// Reasons of nodes that are shown, and the names for each.
const SHOWN_REASONS: usize = 50;
const SHOWN_NAMES: usize = 10;
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn why(call: Call) -> Answer {
    let store = call.known().await?;
    let service = resolve::service(&store, &call.name)?;
    let problems = problems::of(&call, &store).await;
    let mut own = problems.of_service(&service.id).into_iter();
    let problem = own.next();
    let mut answer = Diagnosis {
        service: service.name().to_owned(),
        summary: summary(&store, &service),
        further: own.map(|it| problems::listed(&store, it)).collect(),
        ..Diagnosis::default()
    };
    let mut task = problem
        .and_then(|it| store.task(&it.task?))
        .map(|task| &**task);
    if let Some(problem) = problem {
        answer.problem = problem.kind.as_str().to_owned();
        answer.advice = problem.remedy();
        answer.reason = problem.explanation();
        if problem.kind == Kind::NoNode {
            answer.nodes = refusing_nodes(&store, &service);
        }
    }
    task = task.or_else(|| telling_task(&store, &service));
    if let Some(task) = task.filter(|task| task.is_placed()) {
        let mut shown = DiagnosedTask {
            id: task.id.to_string(),
            name: resolve::short_name(&store, &service, task),
            node: task
                .node
                .map(|node| node_name(&store, &node))
                .unwrap_or_default(),
            state: task.status.state.as_str().to_owned(),
            since: time::rfc3339(task.status.at),
            error: task.status.err.to_string(),
            exit_code: task.status.exit_code.map(u64::from),
            ..DiagnosedTask::default()
        };
        if task.status.state >= TaskState::Starting && task.status.state != TaskState::Rejected {
            let asked = async {
                shown.log = log(&call, task).await?;
                if !crate::redact::hides_credentials(&call) {
                    shown.health = health(&call, task).await?;
                }
                Ok::<_, ApiError>(())
            };
            let late = |_| ApiError::from(Error::unavailable("it does not answer"));
            if let Err(error) = tokio::time::timeout(NODE_TIMEOUT, asked)
                .await
                .map_err(late)
                .flatten()
            {
                answer.warnings.push(format!(
                    "no log and health checks from node {}: {error}",
                    shown.node
                ));
            }
        }
        answer.task = Some(shown);
    }
    call::ok(&answer)
}

fn summary(store: &Store, service: &Service) -> String {
    let counts = counts(store, service);
    let mut text = format!("{} of {} tasks run", counts.running(), counts.desired());
    if is_stopped(&service.spec.annotations.labels) {
        text += &format!("; it is stopped until wsw service start {}", service.name());
    } else if store.is_asleep(service) {
        text += "; it sleeps until a request arrives";
    } else if let Some(next) = next_run_by_wall_clock(store, service) {
        text += &format!("; its next run is at {}", time::rfc3339_seconds(next));
    } else if service.job.is_some() {
        text += &format!("; {} have completed", counts.completed());
    }
    let status = service.update_status.as_ref();
    // Its stage, or what it waits for.
    let detail = status.and_then(|it| it.message.get(it.message.find("; ")?..));
    match status.map(|status| status.state) {
        Some(UpdateState::Updating) => text + "; it is being updated" + detail.unwrap_or_default(),
        Some(UpdateState::RollbackStarted) => text + "; it is being rolled back",
        Some(UpdateState::RollbackCompleted) => text + "; its last update was rolled back",
        _ => text,
    }
}

/// Returns a task that is worth a look although it has no problem now: one that has not finished its
/// start, or the one that has made the last update fail.
fn telling_task<'a>(store: &'a Store, service: &Service) -> Option<&'a Task> {
    let tasks = || store.tasks_of_service(&service.id).map(|task| &**task);
    let is_starting = |task: &&Task| task.is_runnable() && task.status.state < TaskState::Running;
    let has_failed_update = (service.update_status.as_ref())
        .is_some_and(|it| !matches!(it.state, UpdateState::Updating | UpdateState::Completed));
    let failed = tasks().filter(|task| has_failed_update && has_failed(service, task));
    let failed = failed.max_by_key(|task| task.meta.created_at);
    failed.or_else(|| {
        tasks()
            .filter(is_starting)
            .min_by_key(|task| task.meta.created_at)
    })
}

/// Groups the nodes by their reasons, the most frequent first.
fn refusing_nodes(store: &Store, service: &Service) -> Vec<RefusingNodes> {
    let mut by_reason = BTreeMap::<String, Vec<String>>::new();
    for (node, reason) in diagnosis::refusals(store, service) {
        by_reason
            .entry(reason)
            .or_default()
            .push(node.description.hostname.clone());
    }
    let group = |(reason, mut names): (String, Vec<String>)| {
        let count = names.len() as u64;
        names.sort();
        names.truncate(SHOWN_NAMES);
        RefusingNodes {
            reason,
            names,
            count,
        }
    };
    let mut groups: Vec<_> = by_reason.into_iter().map(group).collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.count));
    groups.truncate(SHOWN_REASONS);
    groups
}

fn shortened(text: &str) -> String {
    text.trim_end().chars().take(LINE_LENGTH).collect()
}

async fn log(call: &Call, task: &Task) -> Result<Vec<String>, Error> {
    let query = Query {
        follow: false,
        stdout: true,
        stderr: true,
        tail: Some(LOG_LINES),
        since: None,
        until: None,
    };
    let mut lines = call
        .backend
        .logs(LogSelector::Task(task.id), query)
        .await?
        .take(LOG_LINES as usize);
    let mut texts = Vec::new();
    while let Some(line) = lines.next().await {
        texts.push(shortened(&String::from_utf8_lossy(&line?.text)));
    }
    Ok(texts)
}

/// Describes the last health check of a task; empty if it has had none.
async fn health(call: &Call, task: &Task) -> Result<String, ApiError> {
    let last = if task.node == call.backend.node_id() {
        let probe = call
            .backend
            .task(task.id)
            .and_then(|it| it.health?.log.pop_back());
        probe.map(|probe| (i64::from(probe.code), probe.output))
    } else {
        let path = format!("/containers/{}/json", container_id(task.id));
        let answer = forward::get(&*call.backend, task.node, Purpose::Task(task.id), &path);
        let found: serde_json::Value = forward::json(answer.await?).await?;
        let probe = found["State"]["Health"]["Log"]
            .as_array()
            .and_then(|log| log.last());
        probe.and_then(|it| Some((it["ExitCode"].as_i64()?, it["Output"].as_str()?.to_owned())))
    };
    let text = last.map(|(code, output)| format!("exit code {code}: {output}"));
    Ok(shortened(
        text.unwrap_or_default().trim_end_matches([':', ' ']),
    ))
}
