//! `/wsw/stacks/{name}/releases`: plans a release, begins it, and shows its progress.
//!
//! Invariants: a request is tried on a copy of the state first, so a refused one changes nothing. No
//! answer has the value of a variable or a secret.
//! Never: waits for a release. The planner carries it out.

pub mod data;
mod images;
mod logins;
mod mounts;
mod prepare;
mod rebuilt;
mod trial;

pub use prepare::prepare;

use super::payloads::without_value;
use crate::call::{self, Call};
use crate::error::{Answer, ApiError};
use crate::time::rfc3339;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use trial::Trial;
use wsw_api::access::Role;
use wsw_api::control::Write;
use wsw_api::feature::Feature;
use wsw_api::release::{DEFAULT_TIMEOUT, Release, State};
use wsw_api::{Error, host_labels};
use wsw_engine_types::release::{
    Reach, ReleaseRequest, ReleaseState, ReleaseSummary, ServiceProgress,
};
use wsw_planner::store::StoredRelease;
use wsw_planner::{Store, release};

/// Size of a stack with its secrets and configs.
const MAX_RELEASE_BYTES: usize = 64 << 20;

/// Releases in the list of all stacks.
const MAX_LATEST: usize = 20;

/// `GET /wsw/stacks/{name}/releases[?number=N]`, the oldest first. One that is being prepared is found by its number.
pub async fn list(call: Call) -> Answer {
    let view = call.view().await?;
    let number = call.query.get("number");
    let is_asked = |it: &&StoredRelease| match number {
        Some(asked) => asked == it.head.number.to_string(),
        None => it.head.state != State::Staged,
    };
    let all = view.releases_of(&call.name).filter(is_asked);
    call::ok(&all.map(|it| summary(&view, it)).collect::<Vec<_>>())
}

/// `GET /wsw/releases`: the newest releases of all stacks, without their services.
pub async fn latest(call: Call) -> Answer {
    let view = call.known().await?;
    let mut all: Vec<_> = view
        .releases()
        .filter(|it| it.head.state != State::Staged)
        .collect();
    all.sort_by_key(|it| std::cmp::Reverse(it.head.created_at));
    let heads = all.into_iter().take(MAX_LATEST).map(|it| StoredRelease {
        head: it.head.clone(),
        parts: Default::default(),
    });
    call::ok(&heads.map(|it| summary(&view, &it)).collect::<Vec<_>>())
}

fn summary(view: &Store, stored: &StoredRelease) -> ReleaseSummary {
    let (StoredRelease { head, parts }, mut handovers) = (stored, release::handovers(view, stored));
    let failure = head.failure.clone().unwrap_or_default();
    let services = parts.values().map(|part| {
        let (state, detail) = release::progress(view, head, part);
        ServiceProgress {
            name: part.name.clone(),
            state: state.into(),
            detail: handovers.remove(&part.name).unwrap_or(detail),
            job: release::has_run_job(view, head, part),
        }
    });
    let previous = (view.releases_of(&head.stack))
        .rfind(|it| it.head.number < head.number && it.head.state == State::Complete);
    let variables = changed_variables(previous.map(|it| &*it.head), head);
    let (reach, remark) = match release::reach(view, head) {
        Some(release::Reach::Pending(why)) => (Some(Reach::Pending), why),
        Some(release::Reach::TurnedBack(why)) => (Some(Reach::TurnedBack), why),
        Some(release::Reach::Superseded(why)) if variables.is_empty() => {
            (Some(Reach::Superseded), why)
        }
        Some(release::Reach::Superseded(why)) => {
            (Some(Reach::Superseded), format!("{variables}; {why}"))
        }
        None => (None, variables),
    };
    ReleaseSummary {
        reach,
        remark,
        previous: previous.map_or(0, |it| it.head.number),
        repeats_previous: head.state == State::Complete
            && previous.is_some_and(|it| release::is_repeated(it, stored)),
        stack: head.stack.clone(),
        since: rfc3339(head.since),
        number: head.number,
        state: match head.state {
            State::Staged if head.is_preparing => ReleaseState::Fetching,
            State::Staged => ReleaseState::Prepared,
            state => state.as_str().into(),
        },
        created_at: rfc3339(head.created_at),
        user: head.user.clone(),
        commit: head.commit.clone(),
        restores: head.restores.unwrap_or(0),
        error: failure.message,
        failed_service: failure.service,
        failed_task: failure.task.map(|id| id.to_string()).unwrap_or_default(),
        services: services.collect(),
    }
}

/// Names the single variables of a source in which two releases differ.
fn changed_variables(previous: Option<&Release>, head: &Release) -> String {
    let (old, new) = (&previous.unwrap_or(head).variables, &head.variables);
    let names = old
        .keys()
        .chain(new.keys().filter(|it| !old.contains_key(*it)));
    let changed = Vec::from_iter(names.filter(|it| old.get(*it) != new.get(*it)).cloned());
    match changed.is_empty() {
        true => String::new(),
        false => format!("variables {}", changed.join(", ")),
    }
}

async fn read_request(call: &mut Call) -> Result<ReleaseRequest, ApiError> {
    let request = call.json_within::<ReleaseRequest>(MAX_RELEASE_BYTES).await;
    request.map_err(|error| ApiError {
        message: without_value(error.message),
        ..error
    })
}

/// `POST /wsw/stacks/{name}/releases[?dryRun=1]`.
pub async fn create(mut call: Call) -> Answer {
    let mut request = read_request(&mut call).await?;
    let has_objects = !(request.services().is_empty()
        && request.networks().is_empty()
        && request.secrets().is_empty()
        && request.configs().is_empty()
        && request.kept().is_empty());
    if let Some(user) = call
        .user
        .as_ref()
        .filter(|_| has_objects || request.restores.is_none())
    {
        user.require(Role::Deploy, "a release")?;
    }
    // The whole state: ports, subnets and names are those of the swarm.
    let view = call.backend.view().await?;
    let number = release::next_number(&view, &call.name)?;
    let mut doubts = Vec::new();
    let mut warnings = images::add_project_files(&view, &mut request);
    warnings.extend(Box::pin(logins::drop_refused(&call, &view, &mut request)).await);
    Box::pin(rebuilt::keep_running(&call, &view, &mut request)).await;
    warnings.extend(images::pin(&call, &view, &mut request, &mut doubts).await?);
    warnings.extend(mounts::pin(&call, &view, &mut request).await);
    let hints = images::hints(&call, &view, &request, &mut doubts).await;
    if let Some(doubt) =
        (doubts.first()).filter(|_| call.user.as_ref().is_some_and(|it| it.is_source()))
    {
        // A source tries again later.
        return Err(Error::unavailable(doubt.clone()).into());
    }
    let trial = Trial::run(&call, &view, (&request, &hints)).await?;
    if call.restricted().is_some() {
        // Before anything is stored.
        let head = head(&call, &view, &request, (number, &trial));
        let (mut copy, now) = (view.clone(), call.backend.now());
        for write in release::begin(&view, &head, &trial.parts) {
            release::try_out(&mut copy, &call.as_user(write), now, &mut rand::random)?;
        }
    }
    images::check_use(&call, &view, &request, &trial.parts).await?;
    let mut plan = trial.plan(&view, number);
    // After a failure, a release without changes records that the stack is as it is meant to be.
    let has_failed = (view.last_release(&call.name)).is_some_and(|it| it.head.has_failed());
    if has_failed || changes_variables(&call, &view, request.restores) {
        plan.number = number;
    }
    warnings.extend(images::review(&call, &view, &request, &trial.parts).await?);
    warnings.extend(images::check_restrictions(&call, &view, &request, &trial.parts).await?);
    plan.warnings.extend(warnings);
    plan.doubts.extend(doubts);
    if request
        .token
        .as_ref()
        .is_some_and(|token| *token != plan.token)
    {
        return Err(changed(&call.name));
    }
    if plan.number == 0 || call.query.flag("dryRun") {
        return call::ok(&plan);
    }
    if request.services().iter().any(|service| service.unbuilt()) {
        return Err(ApiError::invalid("Services.Unbuilt: it is for a dry run"));
    }
    let (view, trial) = store_objects(&call, view, trial, (&request, &hints)).await?;
    plan.warnings.extend(spread(&call, &view, &trial).await);
    let head = head(&call, &view, &request, (number, &trial));
    for write in release::begin(&view, &head, &trial.parts) {
        call.write(write).await?;
    }
    call::ok(&plan)
}

/// True if a release has other single variables than the running one, even ones that no service uses yet.
fn changes_variables(call: &Call, view: &Store, restores: Option<u64>) -> bool {
    let wanted = match restores {
        Some(number) => (view.release(&call.name, number)).map(|it| &it.head.variables),
        None if call.user.as_ref().is_some_and(|it| it.is_source()) => {
            view.source(&call.name).map(|it| &it.variables)
        }
        None => None,
    };
    let running = view.running_release(&call.name);
    (wanted.zip(running)).is_some_and(|(wanted, it)| *wanted != it.head.variables)
}

fn head(
    call: &Call,
    view: &Store,
    request: &ReleaseRequest,
    (number, trial): (u64, &Trial),
) -> Release {
    let restored = request.restores.and_then(|it| view.release(&call.name, it));
    let user = call.user.as_ref().map_or(request.user(), |user| &user.name);
    Release {
        stack: call.name.clone(),
        number,
        id: rand::random(),
        user: user.to_owned(),
        commit: restored
            .map_or(request.commit(), |it| &it.head.commit)
            .to_owned(),
        timeout: request
            .timeout
            .filter(|it| *it > 0)
            .unwrap_or(DEFAULT_TIMEOUT),
        restores: request.restores,
        networks: trial.swaps.clone(),
        ..Release::default()
    }
}

fn changed(stack: &str) -> ApiError {
    Error::conflict(format!(
        "stack {stack} was changed after the plan was made; deploy again"
    ))
    .into()
}

/// Stores the new networks, secrets, configs and claims, which no service uses yet. Returns the state with them,
/// and the services with their real ids.
async fn store_objects(
    call: &Call,
    view: Store,
    trial: Trial,
    request: trial::Request<'_>,
) -> Result<(Store, Trial), ApiError> {
    if trial.objects.is_empty() {
        return Ok((view, trial));
    }
    for write in &trial.objects {
        call.write(write.clone()).await?;
    }
    let after = call.backend.view().await?;
    let again = Trial::run(call, &after, request).await?;
    if !again.objects.is_empty() || again.seen(&after) != trial.seen(&view) {
        return Err(changed(&call.name));
    }
    Ok((after, again))
}

/// Gives a second node the new images that only this one has. Returns warnings. The nodes that run them
/// fetch them in the release's first step.
async fn spread(call: &Call, view: &Store, trial: &Trial) -> Vec<String> {
    let mut new = BTreeMap::new();
    for spec in trial.parts.iter().filter_map(|part| part.spec.as_ref()) {
        let current = view.service_by_name(&spec.annotations.name);
        let known = current.map(|it| host_labels::images(&it.spec.task.container));
        let mut images = host_labels::images(&spec.task.container);
        images.retain(|image| !known.iter().flatten().any(|known| known == image));
        new.extend(
            images
                .into_iter()
                .map(|image| (image, &spec.task.placement.platforms)),
        );
    }
    let copies = new
        .iter()
        .map(|(image, platforms)| call.backend.image_spread(image, platforms));
    join_all(copies).await.into_iter().flatten().collect()
}

/// `POST /wsw/stacks/{name}/cancel`.
pub async fn cancel(call: Call) -> Answer {
    let stack = call.name.clone();
    write(&call, Write::CancelRelease { stack }).await
}

/// `DELETE /wsw/stacks/{name}/releases`.
pub async fn prune(call: Call) -> Answer {
    let stack = call.name.clone();
    write(&call, Write::PruneReleases { stack }).await
}

async fn write(call: &Call, write: Write) -> Answer {
    // A leader of an earlier version could not read it.
    call.view().await?.require(Feature::Releases)?;
    call.write(write).await?;
    call::empty()
}
