//! Stages and followed tags: the checks of their labels, `service promote`, and the leader's records.

use super::{Decision, handle};
use crate::constraint::Constraint;
use crate::plan::STALLED;
use crate::refusal::out_of_sequence;
use crate::{Mint, Store, kept};
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::{Change, Guard, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::follow::{Follow, Followed};
use wsw_api::id::ServiceId;
use wsw_api::labels::{self, CRON, FOLLOW, Group, UPDATE_MAX_ERRORS, UPDATE_STAGES};
use wsw_api::object::{Service, UpdateState};
use wsw_api::reference::{Parts, name_and_digest};
use wsw_api::spec::ServiceSpec;
use wsw_api::stages::{Extent, Stages, max_errors};
use wsw_api::time::Time;
use wsw_api::volume::data::Data;

/// Checks the labels, unless they and the image are as before: earlier versions accepted any value. Returns
/// a warning.
pub(super) fn check(
    view: &Store,
    old: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<Option<String>> {
    let own = &spec.annotations.labels;
    let name = |spec: &ServiceSpec| name_and_digest(&spec.task.container.image).0.to_owned();
    let is_same =
        old.is_some_and(|it| it.spec.annotations.labels == *own && name(&it.spec) == name(spec));
    let Some(feature) = labels::feature(own, &[Group::Delivery]).filter(|_| !is_same) else {
        return Ok(None);
    };
    view.require(feature)?;
    if let Some(stages) = Stages::parse(own)? {
        check_stages(&stages, spec).map_err(|why| labels::refused(UPDATE_STAGES, why))?;
    }
    if Follow::parse(own)?.is_some_and(|follow| !follow.only_notifies) {
        check_follow(spec).map_err(|why| labels::refused(FOLLOW, why))?;
    }
    let is_idle =
        max_errors(own)?.is_some() && own.contains_key(UPDATE_MAX_ERRORS) && !view.is_routed(spec);
    Ok(is_idle.then(|| {
        format!("label {UPDATE_MAX_ERRORS} has no effect: only the requests of routes are counted")
    }))
}

fn check_stages(stages: &Stages, spec: &ServiceSpec) -> Result<(), String> {
    if spec.mode.is_job() {
        return Err("an update of a job replaces no tasks; remove the label".into());
    }
    for extent in &stages.extents {
        if let Extent::Nodes(text) = extent {
            Constraint::parse(text)?;
            if !spec.mode.is_global() {
                return Err(
                    "replicas have no fixed nodes; use numbers or shares, or the mode global"
                        .into(),
                );
            }
        }
    }
    Ok(())
}

fn check_follow(spec: &ServiceSpec) -> Result<(), String> {
    if spec.mode.is_job() && !spec.annotations.labels.contains_key(CRON) {
        return Err("a new image would run this job again; remove the label".into());
    }
    let mut uses = kept::uses(spec).into_iter();
    let has_data =
        uses.any(|it| it.writes && !it.is_per_node && matches!(it.data, Data::Volume(_)));
    check_tag(&spec.task.container.image).or_else(|why| if has_data { Err(why) } else { Ok(()) })
}

/// Refuses the image of a service with data, if its tag promises nothing about the format of that data.
pub(crate) fn check_tag(image: &str) -> Result<(), String> {
    match Parts::split(image).tag {
        None | Some("latest") => Err(
            "the tag latest can become a major version that does not read the service's volume; name a version, such as postgres:17".into(),
        ),
        Some(_) => Ok(()),
    }
}

fn decide(id: &ServiceId, change: Change) -> Decision {
    Decision {
        guards: vec![Guard::ServiceExists(*id)],
        changes: vec![change],
        outcome: Outcome::Done,
    }
}

/// Only a stage that waits can be ended, so that a repeated command skips no stage.
pub(super) fn promote(view: &Store, id: &ServiceId, now: Time) -> Result<Decision> {
    let service = super::service::find(view, id)?;
    let (name, mut status) = (service.name(), service.update_status.clone());
    let is_stalled = status
        .as_ref()
        .is_some_and(|it| it.message.contains(STALLED));
    let held = service
        .stage()
        .filter(|it| it.held_since.is_some() || is_stalled);
    match (&mut status, held) {
        (Some(status), Some(stage)) if status.state == UpdateState::Updating => {
            status.progress.get_or_insert_default().stage = Some(stage.next(now));
            status.message = "update in progress".into();
        }
        (Some(status), _) => {
            return Err(Error::conflict(format!(
                "service {name} is in no hold: {}",
                status.message
            )));
        }
        (None, _) => {
            return Err(Error::conflict(format!(
                "service {name} is not being updated"
            )));
        }
    }
    Ok(decide(id, Change::ServiceUpdateStatus { id: *id, status }))
}

pub(super) fn refresh(view: &Store, id: &ServiceId) -> Result<Decision> {
    let service = super::service::find(view, id)?;
    if Follow::of_stored(&service.spec.annotations.labels).is_none() {
        let name = service.name();
        return Err(Error::invalid(format!(
            "service {name} has no label {FOLLOW}"
        )));
    }
    let mut own = view
        .followed(id)
        .map(|it| (**it).clone())
        .unwrap_or_default();
    (own.is_requested, own.version) = (true, own.version + 1);
    Ok(decide(
        id,
        Change::SetFollowed(vec![(*id, Some(Arc::new(own)))]),
    ))
}

pub(super) fn set_followed(
    view: &Store,
    rows: &[(ServiceId, u64, Option<Followed>)],
    write: Option<&Write>,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    view.require(Feature::Delivery)?;
    let checked = rows.iter().map(|(id, seen, new)| {
        let version = view.followed(id).map_or(0, |it| it.version);
        let new = new.clone().map(|new| Followed {
            version: version + 1,
            ..new
        });
        (version == *seen).then(|| (*id, new.map(Arc::new)))
    });
    let change = Change::SetFollowed(checked.collect::<Option<_>>().ok_or_else(out_of_sequence)?);
    let mut decision = match write {
        Some(write) => handle(view, write, now, mint)?,
        None => Decision {
            guards: Vec::new(),
            changes: Vec::new(),
            outcome: Outcome::Done,
        },
    };
    decision.changes.push(change);
    Ok(decision)
}
