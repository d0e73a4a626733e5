//! `/wsw/problems` and `/wsw/alerts`: the swarm's problems, and the messages about them.
//!
//! Invariant: the list needs no leader.

use crate::call::{self, Call};
use crate::error::{Answer, ApiError};
use crate::time::rfc3339_seconds;
use wsw_api::Time;
use wsw_api::alert::Alert;
use wsw_api::alert::settings::{CONFIG, Settings};
use wsw_api::control::Write;
use wsw_api::feature::Feature;
use wsw_engine_types::diagnosis::{ListedProblem, Mute, ProblemList};
use wsw_planner::alerts::{is_muted, wants};
use wsw_planner::problems::{Facts, Problem, Problems};
use wsw_planner::{Store, backups};

/// Problems in one answer, and services of each.
const MAX_LISTED: usize = 1_000;
/// Volumes that an advice names.
const MAX_NAMED: usize = 5;

/// Finds the problems of a state, as this manager sees them.
pub(super) async fn of(call: &Call, store: &Store) -> Problems {
    let facts = Facts {
        now: call.backend.now(),
        has_leader: call.backend.leader().await.is_some(),
        unreachable: call.backend.unreachable().await,
        failing: None,
        read_certificate: wsw_x509::Served::describe,
    };
    Problems::of(store, &facts)
}

/// Converts a problem, without what belongs to its alert.
pub(super) fn listed(store: &Store, problem: &Problem) -> ListedProblem {
    let services = problem.services.iter().filter_map(|id| store.service(id));
    ListedProblem {
        object: problem.subject.object.as_str().into(),
        key: problem.subject.key.clone(),
        name: problem.name.clone(),
        kind: problem.kind.as_str().into(),
        is_mild: problem.kind.is_mild(),
        summary: problem.kind.sentence(&problem.name),
        reason: problem.reason.clone(),
        advice: problem.advice.clone(),
        fix: problem.fix.clone(),
        services: services
            .take(MAX_LISTED)
            .map(|it| it.name().into())
            .collect(),
        ..ListedProblem::default()
    }
}

/// Says who knows of an alert.
fn messages(store: &Store, settings: &Settings, alert: &Alert, now: Time) -> String {
    let receivers = settings.receivers.iter();
    let names = receivers
        .filter(|(name, it)| wants(name, it, alert))
        .map(|(name, _)| name.as_str());
    let (told, untold): (Vec<_>, Vec<_>) = names.partition(|name| alert.told.contains_key(*name));
    match (told.join(", "), untold.join(", ")) {
        _ if is_muted(store, alert, now) => "muted".into(),
        _ if told.is_empty() && untold.is_empty() => "no receiver".into(),
        (told, _) if untold.is_empty() => format!("sent to {told}"),
        (_, untold) if told.is_empty() => format!("not yet sent to {untold}"),
        (told, untold) => format!("sent to {told}; not yet to {untold}"),
    }
}

/// Names the safeguards that the swarm lacks.
fn advice(store: &Store, settings: &Settings) -> Vec<String> {
    let mut all = Vec::new();
    if settings.receivers.is_empty() {
        all.push(format!(
            "nobody is told of problems: name a receiver in the config {CONFIG}"
        ));
    }
    if settings.heartbeat.is_none() {
        all.push(format!(
            "nobody is told if the whole swarm fails: name an outside monitor as heartbeat in the config {CONFIG}"
        ));
    }
    let (swarm, configured) = (store.backup_settings(), backups::configured(store));
    if swarm.is_off {
        all.push(
            "all schedules of backups are off: wsw swarm update --backup-schedule CRON".into(),
        );
    } else if swarm.schedule.is_none() {
        all.push("the swarm has no scheduled backup: wsw swarm update --backup-to URL --backup-secret NAME".into());
    }
    let is_meant = |name: &str| configured.get(name).is_some_and(|it| it.settings.is_off);
    let claims = store
        .volume_claims()
        .filter(|it| it.has_data() && it.backups.last.is_none());
    let names: Vec<&str> = claims
        .map(|it| it.name.as_str())
        .filter(|it| !is_meant(it))
        .collect();
    if !names.is_empty() {
        let more = if names.len() > MAX_NAMED { ", …" } else { "" };
        let names = names
            .into_iter()
            .take(MAX_NAMED)
            .collect::<Vec<_>>()
            .join(", ");
        all.push(format!(
            "these volumes have never been backed up: {names}{more}"
        ));
    }
    all
}

/// `GET /wsw/problems`.
pub async fn list(call: Call) -> Answer {
    let (store, now) = (call.known().await?, call.backend.now());
    let (problems, settings) = (
        of(&call, &store).await,
        store.alert_settings().unwrap_or_default(),
    );
    let with_alert = |row, alert: &Alert| ListedProblem {
        since: rfc3339_seconds(alert.since),
        messages: messages(&store, &settings, alert, now),
        ..row
    };
    let row = |problem: &Problem| {
        let alert = store.alerts().get(&problem.subject);
        let messages = match (
            alert.filter(|it| it.ended.is_none()),
            problems.causes(problem).last(),
        ) {
            (Some(alert), _) => return with_alert(listed(&store, problem), alert),
            _ if problem.delay.is_none() => "off".into(),
            (_, Some(cause)) => format!("part of {} {}", cause.subject.object.as_str(), cause.name),
            _ => "if it lasts".into(),
        };
        ListedProblem {
            messages,
            ..listed(&store, problem)
        }
    };
    let open = store.alerts().values().filter(|it| it.ended.is_none());
    let ending = open
        .filter(|it| problems.get(&it.subject).is_none())
        .map(|alert| {
            let row = ListedProblem {
                object: alert.subject.object.as_str().into(),
                key: alert.subject.key.clone(),
                name: alert.name.clone(),
                summary: alert.summary.clone(),
                ..ListedProblem::default()
            };
            with_alert(row, alert)
        });
    let mutes = store.mutes().iter().filter(|(_, until)| **until > now);
    let mute = |(name, until): (&String, &Time)| Mute {
        name: name.clone(),
        until: rfc3339_seconds(*until),
    };
    call::ok(&ProblemList {
        problems: problems.iter().take(MAX_LISTED).map(row).collect(),
        more: problems.iter().skip(MAX_LISTED).count() as u64,
        ending: ending.collect(),
        receivers: settings.all().map(|(name, _)| name.to_owned()).collect(),
        mutes: mutes.map(mute).collect(),
        // The settings are not in a user's part of the state.
        advice: call
            .restricted()
            .map_or_else(|| advice(&store, &settings), |_| Vec::new()),
    })
}

/// `POST /wsw/alerts/test?receiver=NAME`: returns the receiver's status as a JSON string.
pub async fn test(call: Call) -> Answer {
    let receiver = call.query.get("receiver").unwrap_or_default();
    call::ok(&call.backend.alert_test(receiver).await?)
}

/// `POST /wsw/alerts/mute?name=NAME&for=NANOSECONDS`.
pub async fn mute(call: Call) -> Answer {
    // A leader of an earlier version could not read it.
    call.view().await?.require(Feature::Alerts)?;
    let period = call.query.get("for").and_then(|it| it.parse().ok());
    let write = Write::MuteAlerts {
        name: call.query.get("name").unwrap_or_default().to_owned(),
        period: period
            .ok_or_else(|| ApiError::invalid("for: use a duration that is not negative"))?,
    };
    call.write(write).await?;
    call::empty()
}
