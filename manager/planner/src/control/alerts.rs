//! Checks of the settings of alerts, and writes to alerts and mutes.

use super::Decision;
use crate::Store;
use crate::access::check_reference;
use crate::refusal::invalid;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::access::{Kind, Name};
use wsw_api::alert::settings::{CONFIG, HEARTBEAT, Settings};
use wsw_api::alert::{self, Alert, MAX_MUTE, MAX_MUTE_DAYS, MAX_MUTES};
use wsw_api::entry::{Change, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::labels::ALERT;
use wsw_api::payload::{Payload, PayloadKind, PayloadSpec};
use wsw_api::problem::Subject;
use wsw_api::time::{Nanos, Time};

type Labels = BTreeMap<String, String>;

/// Checks the label of a service or node, if it is new.
pub(super) fn check_label(old: Option<&Labels>, new: &Labels) -> Result<()> {
    match old.and_then(|old| old.get(ALERT)) == new.get(ALERT) {
        true => Ok(()),
        false => alert::delay(new).map(drop),
    }
}

/// Checks the content of the config, or of a secret that it names.
pub(super) fn check_payload(view: &Store, kind: PayloadKind, spec: &PayloadSpec) -> Result<()> {
    let (name, content) = (&spec.annotations.name, spec.data.reveal());
    if kind == PayloadKind::Secret {
        let settings = view.alert_settings().unwrap_or_default();
        for (user, receiver) in settings.all().filter(|(_, it)| it.secret == *name) {
            view.address_in(spec, &receiver)
                .map_err(|why| invalid(format!("secret {name} is the address of {user}: {why}")))?;
        }
    } else if name == CONFIG && Settings::are_meant_by(content) {
        view.require(Feature::Alerts)?;
        let settings = Settings::parse(content).map_err(|error| invalid(error.message))?;
        for (user, receiver) in settings.all() {
            check_reference(view, None, &Name::new(Kind::Secret, &*receiver.secret))?;
            let section = if user == HEARTBEAT { "" } else { "receivers." };
            view.address_of(&receiver).map_err(|why| {
                invalid(format!("config {CONFIG}: {section}{user}.secret: {why}"))
            })?;
        }
    }
    Ok(())
}

/// Refuses the removal of a receiver's secret.
pub(super) fn check_unused(view: &Store, payload: &Payload) -> Result<()> {
    let (name, settings) = (payload.name(), view.alert_settings().unwrap_or_default());
    if payload.kind == PayloadKind::Secret && settings.all().any(|(_, it)| it.secret == name) {
        return Err(invalid(format!(
            "secret '{name}' is in use by the config {CONFIG}"
        )));
    }
    Ok(())
}

fn done(view: &Store, change: Change) -> Result<Decision> {
    view.require(Feature::Alerts)?;
    Ok(Decision {
        guards: Vec::new(),
        changes: vec![change],
        outcome: Outcome::Done,
    })
}

/// A late write of a former leader does no harm: the current one writes its own alerts again.
pub(super) fn set(view: &Store, rows: &[(Subject, Option<Arc<Alert>>)]) -> Result<Decision> {
    done(view, Change::SetAlerts(rows.to_vec()))
}

/// Sets a mute, and removes those that have ended.
pub(super) fn mute(view: &Store, name: &str, period: Nanos, now: Time) -> Result<Decision> {
    if period > MAX_MUTE {
        return Err(invalid(format!(
            "for: a mute lasts at most {MAX_MUTE_DAYS} days"
        )));
    }
    if !is_known(view, name) {
        return Err(Error::not_found(format!(
            "no service, stack, node, volume, host or alert has the name {name}"
        )));
    }
    let wall = view.by_wall_clock(now);
    let ended = view.mutes().iter().filter(|(_, until)| **until <= wall);
    let mut rows: Vec<_> = ended.map(|(name, _)| (name.clone(), None)).collect();
    if view.mutes().len() - rows.len() >= MAX_MUTES && !view.mutes().contains_key(name) {
        return Err(invalid(format!("a swarm has at most {MAX_MUTES} mutes")));
    }
    rows.push((name.to_owned(), (period > 0).then(|| wall.after(period))));
    done(view, Change::SetMutes(rows))
}

fn is_known(view: &Store, name: &str) -> bool {
    let is_of_stack = |labels: &Labels| {
        labels
            .get(wsw_api::automation::STACK)
            .is_some_and(|it| it == name)
    };
    name.is_empty()
        || view.mutes().contains_key(name)
        || view.service_by_name(name).is_some()
        || view.volume_claim(name).is_some()
        || view.certificate(name).is_some()
        || view.alerts().values().any(|it| it.name == name)
        || view
            .services()
            .any(|it| is_of_stack(&it.spec.annotations.labels))
        || (view.nodes()).any(|it| it.description.hostname == name || it.id.to_string() == name)
}
