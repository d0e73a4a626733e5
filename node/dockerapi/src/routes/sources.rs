//! `/wsw/sources` and `/wsw/stacks/{name}/source`: the repositories that stacks follow.

use crate::call::{self, Call};
use crate::error::Answer;
use crate::time::rfc3339;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::Error;
use wsw_api::access::Role;
use wsw_api::control::Write;
use wsw_api::credential::{Bound, Destination};
use wsw_api::feature::Feature;
use wsw_api::outside::Outside;
use wsw_api::payload::PayloadData;
use wsw_api::release::State;
use wsw_api::source::{
    MAX_VARIABLE_BYTES, Outcome, Request, Settings, Source, SourceWrite, WEBHOOK,
};
use wsw_api::time::{MINUTE, Nanos};
use wsw_builder::git::{Login, Repository, private_key};
use wsw_engine_types::source::{SourceRequest, SourceState, SourceSummary};
use wsw_planner::control::secret_of_source;
use wsw_planner::release::{self, Reach};
use wsw_planner::{Store, sources};

const DEFAULT_INTERVAL: Nanos = MINUTE;
/// The checkout is on the disk of the leader's Raft log.
const DEFAULT_MAX_SIZE: u64 = 2 << 30;
/// Bytes that JSON can make of one.
const JSON_GROWTH: usize = 6;
const ON_A_COPY: &str =
    "this swarm is a copy, and deploys nothing before wsw swarm update --copy-allow sources";

pub(super) fn find(view: &Store, stack: &str) -> Result<Arc<Source>, Error> {
    let missing = || Error::not_found(format!("stack {stack} has no source"));
    view.source(stack).cloned().ok_or_else(missing)
}

/// Returns the state, and the error that belongs to it.
fn state(view: &Store, source: &Source) -> (SourceState, String) {
    let outcome = source.attempt.as_ref().map(|it| it.outcome.as_ref());
    let (state, error) = match (view.release_of(source).map(|it| &it.head), outcome) {
        (Some(head), _) if let Some(Reach::Pending(why)) = release::reach(view, head) => {
            (SourceState::Pending, why)
        }
        (Some(head), _) if let Some(Reach::TurnedBack(why)) = release::reach(view, head) => {
            (SourceState::Failed, why)
        }
        (Some(head), _) => {
            let why = head.failure.clone().unwrap_or_default();
            let state = match head.state {
                State::Complete => SourceState::Current,
                State::Paused => SourceState::Failed,
                state => state.as_str().into(),
            };
            let service = Some(&why.service).filter(|it| !it.is_empty());
            (
                state,
                service.map(|it| format!("{it}: ")).unwrap_or_default() + &why.message,
            )
        }
        (_, None) => (SourceState::Waiting, String::new()),
        (_, Some(None)) => (SourceState::Building, String::new()),
        (_, Some(Some(Outcome::Failed(why)))) => (SourceState::Failed, why.clone()),
        (_, Some(Some(Outcome::Postponed(why)))) => (SourceState::Retrying, why.clone()),
        (_, Some(Some(Outcome::Released(number)))) if *number != source.baseline => (
            SourceState::Failed,
            format!("release {number} was not completed"),
        ),
        (_, Some(Some(Outcome::Released(_) | Outcome::Unchanged))) => {
            (SourceState::Current, String::new())
        }
    };
    let is_busy = matches!(
        state,
        SourceState::Building | SourceState::Deploying | SourceState::RollingBack
    );
    match &source.error {
        _ if !view.allows(Outside::Sources) => (SourceState::Paused, ON_A_COPY.into()),
        _ if source.is_paused => (SourceState::Paused, error),
        Some(why) if !is_busy => (SourceState::Retrying, why.clone()),
        None if source.request.is_some() => (SourceState::Waiting, hold(view, source)),
        _ if error.is_empty() => (state, hold(view, source)),
        _ => (state, error),
    }
}

/// Says so if the stack's release is in a hold, which keeps newer commits waiting.
fn hold(view: &Store, source: &Source) -> String {
    let stack = source.stack.as_str();
    let release = view
        .last_release(stack)
        .filter(|it| it.head.state.is_in_progress());
    let names = release.into_iter().flat_map(|it| it.parts.keys());
    let mut services = names.filter_map(|name| view.service_by_name(name));
    let held = services.find(|it| it.stage().is_some_and(|stage| stage.held_since.is_some()));
    let text = |name| {
        format!(
            "newer commits wait for the hold of {name}; to end it, run wsw service promote {name} or wsw stack rollback {stack}"
        )
    };
    held.map(|it| text(it.name())).unwrap_or_default()
}

fn summary(call: &Call, view: &Store, source: &Source) -> SourceSummary {
    let ((state, error), settings) = (state(view, source), source.settings.clone());
    let attempt = source.attempt.as_ref();
    let release = match attempt.and_then(|it| it.outcome.as_ref()) {
        Some(Outcome::Released(number)) => *number,
        Some(Outcome::Unchanged) => source.baseline,
        _ => view.release_of(source).map_or(0, |it| it.head.number),
    };
    // The error of a build may quote the value of a variable.
    let is_trusted = call
        .user
        .as_ref()
        .is_none_or(|user| user.role >= Role::Operate);
    let is_hidden = !is_trusted && !error.is_empty() && source.error.is_none() && release == 0;
    SourceSummary {
        stack: source.stack.clone(),
        address: settings.address,
        state,
        commit: attempt.map(|it| it.commit.clone()).unwrap_or_default(),
        since: attempt.map(|it| rfc3339(it.at)).unwrap_or_default(),
        release,
        error: if is_hidden {
            "the details need the role operate".into()
        } else {
            error
        },
        drift: sources::drift(view, source),
        webhook: if is_trusted {
            format!("{WEBHOOK}{}", source.id)
        } else {
            String::new()
        },
        login_secret: settings.login_secret.unwrap_or_default(),
        env_secret: settings.env_secret.unwrap_or_default(),
        registry_secret: settings.registry_secret.unwrap_or_default(),
        files: settings.files,
        profiles: settings.profiles,
        interval: settings.interval,
        max_size: settings.max_size,
        known_hosts: settings.known_hosts,
        login_for: settings.login_for,
        variables: source.variables.keys().cloned().collect(),
    }
}

/// `GET /wsw/sources`.
pub async fn list(call: Call) -> Answer {
    let view = call.view().await?;
    call::ok(&Vec::from_iter(
        view.sources().map(|it| summary(&call, &view, it)),
    ))
}

/// `GET /wsw/stacks/{name}/source`.
pub async fn inspect(call: Call) -> Answer {
    let view = call.view().await?;
    call::ok(&summary(&call, &view, &*find(&view, &call.name)?))
}

/// Returns the secret of an update that names none. It does not follow the address to another server.
fn kept_login(secret: Option<String>, old: &str, new: &str) -> Result<Option<String>, Error> {
    let Some(secret) = secret else {
        return Ok(None);
    };
    let login = Bound::new(secret, [Destination::repository(old).server()]);
    let kept = login.reveal_to(&Destination::repository(new)).cloned();
    let why = "--login-secret: the present one is for another server; name one, or none with --login-secret=";
    kept.map(Some).ok_or_else(|| Error::invalid(why))
}

/// Applies a request to settings, and checks what the planner cannot read: the address and the login.
fn changed(
    view: &Store,
    stack: &str,
    old: Settings,
    request: SourceRequest,
) -> Result<Settings, Error> {
    let name =
        |given: Option<String>, old| given.map_or(old, |it| Some(it).filter(|it| !it.is_empty()));
    let server = |address: &str| address.split('#').next().map(str::to_owned);
    let address = request.address.unwrap_or_else(|| old.address.clone());
    let kept_keys = Some(old.known_hosts).filter(|_| server(&address) == server(&old.address));
    let login_secret = match request.login_secret {
        None => kept_login(old.login_secret, &old.address, &address)?,
        given => name(given, None),
    };
    let new = Settings {
        address,
        login_secret,
        env_secret: name(request.env_secret, old.env_secret),
        registry_secret: name(request.registry_secret, old.registry_secret),
        files: request.files.unwrap_or(old.files),
        profiles: request.profiles.unwrap_or(old.profiles),
        interval: request.interval.unwrap_or(old.interval),
        max_size: request.max_size.unwrap_or(old.max_size),
        known_hosts: request.known_hosts.or(kept_keys).unwrap_or_default(),
        login_for: request.login_for.unwrap_or(old.login_for),
    };
    let repository =
        Repository::of_source(&new.address).map_err(|it| Error::invalid(it.to_string()))?;
    if !new.login_for.is_empty() {
        view.require(Feature::BoundCredentials)?;
    }
    let places = repository.login_places(&new.login_for);
    places.map_err(|why| Error::invalid(format!("--login-for: {why}")))?;
    let secret = new
        .login_secret
        .as_ref()
        .map(|name| secret_of_source(view, stack, name));
    let refused = |why: &str| Error::invalid(format!("--login-secret: {why}"));
    match (
        secret.transpose().map_err(|why| refused(&why))?,
        repository.is_ssh(),
    ) {
        (None, true) => Err(refused(
            "an address with SSH needs a secret with a deploy key",
        )),
        (Some(key), true) => private_key(key).map(drop).map_err(refused),
        (Some(token), false) => Login::of_secret(token).map(drop).map_err(refused),
        (None, false) => Ok(()),
    }
    .map(|()| new)
}

async fn write(call: &Call, write: SourceWrite) -> Answer {
    // A leader of an earlier version could not read it.
    call.view().await?.require(Feature::Delivery)?;
    let (stack, write) = (call.name.clone(), Box::new(write));
    call.write(Write::Source { stack, write }).await?;
    call::empty()
}

/// `POST /wsw/stacks/{name}/source`.
pub async fn add(mut call: Call) -> Answer {
    let defaults = Settings {
        interval: DEFAULT_INTERVAL,
        max_size: DEFAULT_MAX_SIZE,
        ..Settings::default()
    };
    let request = call.json().await?;
    let settings = changed(&call.view().await?, &call.name, defaults, request)?;
    write(&call, SourceWrite::Add(settings)).await
}

/// `POST /wsw/stacks/{name}/source/update`.
pub async fn update(mut call: Call) -> Answer {
    let (request, view) = (call.json().await?, call.view().await?);
    let old = find(&view, &call.name)?.settings.clone();
    write(
        &call,
        SourceWrite::Update(changed(&view, &call.name, old, request)?),
    )
    .await
}

/// `POST /wsw/stacks/{name}/source/sync[?force=1]`.
pub async fn sync(call: Call) -> Answer {
    let request = if call.query.flag("force") {
        Request::Forced
    } else {
        Request::Again
    };
    write(&call, SourceWrite::Sync(request)).await
}

/// `POST /wsw/stacks/{name}/source/env`, with the new values by their names. Null removes a variable.
pub async fn set_variables(mut call: Call) -> Answer {
    let body = call.bytes(MAX_VARIABLE_BYTES * JSON_GROWTH).await?;
    let given = serde_json::from_slice::<BTreeMap<String, Option<String>>>(&body);
    let given = given.map_err(|_| Error::invalid("use a JSON object of texts and nulls"))?;
    call.view().await?.require(Feature::SourceVariables)?;
    let hide =
        |(name, value): (_, Option<String>)| (name, value.map(|it| PayloadData::new(it.into())));
    write(
        &call,
        SourceWrite::SetVariables(given.into_iter().map(hide).collect()),
    )
    .await
}

/// `POST /wsw/stacks/{name}/source/pause`.
pub async fn pause(call: Call) -> Answer {
    write(&call, SourceWrite::SetPaused(true)).await
}

/// `POST /wsw/stacks/{name}/source/resume`.
pub async fn resume(call: Call) -> Answer {
    write(&call, SourceWrite::SetPaused(false)).await
}

/// `DELETE /wsw/stacks/{name}/source`.
pub async fn remove(call: Call) -> Answer {
    write(&call, SourceWrite::Remove).await
}
