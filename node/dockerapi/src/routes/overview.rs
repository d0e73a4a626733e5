//! `GET /wsw/services/{id}/overview`: tasks and mounts of one service, for the dashboard. The format may
//! change with each version.
//!
//! Invariant: it has no environment and no options of drivers, which may be credentials.

use crate::call::{self, Call};
use crate::error::Answer;
use crate::{resolve, time};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use wsw_api::spec::{Mount, MountKind};
use wsw_api::{Service, Task, TaskState};
use wsw_planner::Store;
use wsw_planner::plan::diagnosis::has_failed;
use wsw_planner::release::difference;
use wsw_planner::volumes::node_name;

/// Tasks that should run, and others, in one answer.
const MAX_WANTED: usize = 200;
const MAX_ENDED: usize = 10;

#[derive(Serialize)]
struct Overview<'a> {
    tasks: Vec<TaskRow<'a>>,
    /// Tasks that should run and are not in the list.
    more: usize,
    mounts: Vec<MountRow<'a>>,
    wasm: bool,
    /// Image of the version that a rollback restores; none without one.
    previous: Option<&'a str>,
    /// What a rollback changes.
    rollback: Vec<String>,
}

#[derive(Serialize)]
struct TaskRow<'a> {
    id: String,
    name: String,
    node: Option<String>,
    state: &'static str,
    wanted: bool,
    failed: bool,
    since: String,
    error: &'a str,
}

#[derive(Serialize)]
struct MountRow<'a> {
    kind: &'static str,
    source: &'a str,
    target: &'a str,
    /// Node of a claimed volume.
    node: Option<String>,
}

pub async fn of_service(call: Call) -> Answer {
    let store = call.known().await?;
    let service = resolve::service(&store, &call.name)?;
    let tasks = store.tasks_of_service(&service.id).map(|task| &**task);
    let (mut wanted, mut ended): (Vec<&Task>, Vec<&Task>) =
        tasks.partition(|task| task.is_runnable());
    // Of a long list, those that do not run are kept.
    wanted.sort_by_key(|task| (task.status.state == TaskState::Running, task.slot));
    let more = wanted.len().saturating_sub(MAX_WANTED);
    wanted.truncate(MAX_WANTED);
    wanted.sort_by_key(|task| task.slot);
    ended.sort_by_key(|task| Reverse(task.meta.created_at));
    ended.truncate(MAX_ENDED);
    let spec = &service.spec.task;
    let systems: BTreeSet<bool> = spec
        .placement
        .platforms
        .iter()
        .map(|it| it.is_wasm())
        .collect();
    call::ok(&Overview {
        tasks: wanted
            .into_iter()
            .chain(ended)
            .map(|task| task_row(&store, &service, task))
            .collect(),
        more,
        mounts: spec
            .container
            .mounts
            .iter()
            .map(|mount| mount_row(&store, mount))
            .collect(),
        wasm: systems.first() == Some(&true),
        rollback: (service.previous_spec.iter())
            .flat_map(|previous| difference(&service.spec, previous))
            .collect(),
        previous: service
            .previous_spec
            .as_ref()
            .map(|it| it.task.container.image.as_str()),
    })
}

fn task_row<'a>(store: &Store, service: &Service, task: &'a Task) -> TaskRow<'a> {
    TaskRow {
        id: task.id.to_string(),
        name: resolve::short_name(store, service, task),
        node: task.node.map(|node| node.to_string()),
        state: task.status.state.as_str(),
        wanted: task.is_runnable(),
        failed: has_failed(service, task),
        since: time::rfc3339(task.status.at),
        error: &task.status.err,
    }
}

fn mount_row<'a>(store: &Store, mount: &'a Mount) -> MountRow<'a> {
    let (kind, claim) = match mount.kind {
        MountKind::Volume => ("volume", store.volume_claim(&mount.source)),
        MountKind::Bind => ("bind", None),
        MountKind::Tmpfs => ("tmpfs", None),
    };
    MountRow {
        kind,
        source: &mount.source,
        target: &mount.target,
        node: claim.map(|claim| node_name(store, &claim.node)),
    }
}
