//! `/_ping`, `/version`, `/info`.

use crate::backend::Counts;
use crate::call::{self, Call};
use crate::convert::system;
use crate::error::{Answer, ApiError};
use axum::response::IntoResponse;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, PRAGMA};
use http::{HeaderName, HeaderValue, StatusCode};
use wsw_api::problem::Warning;
use wsw_engine_types::system::Info;
use wsw_planner::Store;

/// `/_ping`: first request of the CLI. Describes the daemon in headers and must not be cached.
pub async fn ping(call: Call) -> Answer {
    let mut response = (StatusCode::OK, "OK").into_response();
    let headers = response.headers_mut();
    for (name, value) in [
        (CONTENT_TYPE, "text/plain; charset=utf-8"),
        (CACHE_CONTROL, "no-cache, no-store, must-revalidate"),
        (PRAGMA, "no-cache"),
        (HeaderName::from_static("docker-experimental"), "false"),
        (HeaderName::from_static("builder-version"), "2"),
        (
            HeaderName::from_static("swarm"),
            system::ping_header(&call.backend.local().swarm),
        ),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

/// `GET /version`.
pub async fn version(call: Call) -> Answer {
    call::ok(&system::version(&call.backend.local()))
}

/// `GET /info`: works on every node, inside or outside a swarm. `probe` is for `wsw doctor`.
pub async fn info(call: Call) -> Answer {
    call.takes_stale()?;
    let (store, trouble) = match call.view().await {
        Ok(store) => (Some(store), None),
        Err(error) => (call.known().await.ok(), Some(error.message)),
    };
    // A probe also renews the problems in the description.
    let warnings = match call.restricted() {
        Some(_) => None,
        None => Some(call.backend.warnings(call.query.flag("probe")).await),
    };
    let mut local = call.backend.local();
    let problems = &mut local.description.problems;
    match warnings {
        Some(warnings) => problems.extend(warnings.iter().map(Warning::for_info)),
        // They name the services of all stacks.
        None => problems.clear(),
    }
    let info = system::info(
        &local,
        counts(&call, store.as_ref()).await?,
        store.as_ref(),
        trouble.as_deref(),
    );
    // Clients before 1.50 print a warning when these fields are missing.
    let bridged = (call.version.minor < 50).then_some(true);
    call::ok(&Info {
        bridge_iptables: bridged,
        bridge_ip6tables: bridged,
        ..info
    })
}

/// Counts what the client's lists of containers and images have. `seen` is its part of the state.
async fn counts(call: &Call, seen: Option<&Store>) -> Result<Counts, ApiError> {
    if call.restricted().is_none() {
        return Ok(call.backend.counts());
    }
    let mut counts = Counts::default();
    let Some(seen) = seen else {
        return Ok(counts);
    };

    let mut images = call.backend.images().await?;
    super::images::keep_owned(&mut images, seen);
    counts.images = images.len() as u64;

    let tasks = call.backend.tasks();
    for task in tasks.iter().filter(|it| seen.task(&it.id).is_some()) {
        match (task.is_running(), task.paused) {
            (true, true) => counts.paused += 1,
            (true, false) => counts.running += 1,
            (false, _) => counts.stopped += 1,
        }
    }
    Ok(counts)
}
