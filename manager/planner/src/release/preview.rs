//! A release before it begins: its trial on a copy of the state, and the writes that store it.

use super::{dependencies, writes};
use crate::control::{self, release};
use crate::gateway::{Routing, why_disabled};
use crate::handover::Handover;
use crate::{Mint, Store};
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::{Entry, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::object::UpdateState;
use wsw_api::registry::AuthFrom;
use wsw_api::release::{MAX_RELEASE_SERVICES, Part, Release, Step};
use wsw_api::time::Time;
use wsw_api::volume::data::Data;

/// Returns the number of a stack's next release, unless one is in progress.
pub fn next_number(view: &Store, stack: &str) -> Result<u64> {
    release::next_number(view, stack)
}

/// Carries out a write on a copy of the state.
pub fn try_out(copy: &mut Store, write: &Write, now: Time, mint: &mut Mint<'_>) -> Result<Outcome> {
    let decision = control::handle(copy, write, now, mint)?;
    let entry = Entry {
        time: now,
        changes: decision.changes,
        ..Entry::default()
    };
    copy.apply(copy.index() + 1, &entry);
    Ok(decision.outcome)
}

/// Writes the services of a release to a copy of the state, each after those that it depends on.
/// Returns their warnings, or the first refusal.
pub fn review(
    mut copy: Store,
    parts: &[Arc<Part>],
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Vec<String>> {
    if parts.len() > MAX_RELEASE_SERVICES {
        return Err(Error::invalid(format!(
            "Services: a release has at most {MAX_RELEASE_SERVICES}"
        )));
    }
    let order = order(&copy, parts).map_err(|(taker, giver, data)| {
        Error::conflict(format!(
            "service {taker} takes over {data} from {giver}, which cannot be updated before it; run `wsw service stop {giver}` first"
        ))
    })?;
    let (mut all, mut disabled) = (Vec::new(), Vec::new());
    for part in order {
        let (name, spec) = (&part.name, part.spec.as_deref());
        let Some(write) = writes::write(&copy, name, spec, part.auth.clone(), AuthFrom::Spec)
        else {
            continue;
        };
        let named = |text: &str| format!("service {name}: {text}");
        let outcome = try_out(&mut copy, &write, now, mint).map_err(|error| Error {
            message: named(crate::refusal::description(&error.message)),
            ..error
        })?;
        if let Outcome::ServiceCreated { warnings, .. } | Outcome::Warnings(warnings) = outcome {
            let passing = disabled_routes(&copy, name);
            disabled.extend((!passing.is_empty()).then_some(name));
            let lasting = warnings.iter().filter(|text| !passing.contains(text));
            all.extend(lasting.map(|text| named(text)));
        }
    }
    // What a route has lacked may have been written after its service.
    for name in disabled {
        let now = disabled_routes(&copy, name);
        all.extend(now.iter().map(|text| format!("service {name}: {text}")));
    }
    Ok(all)
}

/// Returns the warnings about the disabled routes of a service.
fn disabled_routes(view: &Store, name: &str) -> Vec<String> {
    let routing = Routing::of(view);
    let own = (view.service_by_name(name)).and_then(|service| routing.services().get(&service.id));
    let routes = own.into_iter().flat_map(|it| &it.routes);
    routes.filter_map(why_disabled).collect()
}

/// Returns the services in an order in which a release can write them. An error has a service that would
/// wait for ever, the one that it waits for, and their data.
pub(super) fn order<'a>(
    view: &Store,
    parts: &'a [Arc<Part>],
) -> Result<Vec<&'a Part>, (String, String, Data)> {
    let changed = parts
        .iter()
        .filter(|part| part.step == Step::Waiting && part.spec.is_some());
    let mut left: BTreeMap<&str, &Part> =
        changed.map(|part| (part.name.as_str(), &**part)).collect();
    let handover = Handover::new(view, parts, false);
    // Nothing in the release would end the old tasks of an update that is paused.
    let is_paused = |giver: &Part| {
        let status = view
            .service_by_name(&giver.name)
            .and_then(|it| it.update_status.as_ref());
        let states = [UpdateState::Paused, UpdateState::RollbackPaused];
        giver.step == Step::Unchanged && status.is_some_and(|it| states.contains(&it.state))
    };
    if let Some((taker, giver, data)) = handover.waits().find(|it| is_paused(it.1)) {
        return Err((taker.to_owned(), giver.name.clone(), data.clone()));
    }

    let mut all = Vec::new();
    while !left.is_empty() {
        let giver = |part: &Part| {
            let mut givers = handover.givers(&part.name);
            let found = givers.find(|(giver, _)| left.contains_key(giver.name.as_str()));
            found.map(|(giver, data)| (part.name.clone(), giver.name.clone(), data.clone()))
        };
        let is_free = |part: &&Part| {
            dependencies(part, |name| left.get(name).copied()).is_empty() && giver(part).is_none()
        };
        let mut next: Vec<&Part> = left.values().copied().filter(is_free).collect();
        if next.is_empty() {
            left.values().find_map(|it| giver(it)).map_or(Ok(()), Err)?;
            // A cycle, which the write of one of them refuses.
            next = left.values().copied().collect();
        }
        let givers = next.iter().flat_map(|part| handover.givers(&part.name));
        all.extend(
            givers
                .map(|(giver, _)| giver)
                .filter(|it| it.spec.is_none()),
        );
        for part in next {
            left.remove(part.name.as_str());
            all.push(part);
        }
    }
    Ok(all)
}

/// Returns each service of a release that takes over data, with the service that has to stop before.
pub fn successions(view: &Store, parts: &[Arc<Part>]) -> Vec<(String, String)> {
    let handover = Handover::new(view, parts, false);
    let pairs = handover
        .waits()
        .map(|(taker, giver, _)| (taker.to_owned(), giver.name.clone()));
    pairs.collect()
}

/// Returns the writes that store a release and begin it, if its services stay as they are in `view`.
pub fn begin(view: &Store, release: &Release, parts: &[Arc<Part>]) -> Vec<Write> {
    let mut groups: Vec<Vec<Arc<Part>>> = vec![Vec::new()];
    let mut bytes = 0;
    for part in parts {
        let size = crate::encoding::size(part);
        if bytes + size > release::STAGED_BYTES / 2 {
            groups.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        groups
            .last_mut()
            .into_iter()
            .for_each(|group| group.push(part.clone()));
    }
    let staged = groups
        .into_iter()
        .enumerate()
        .map(|(at, parts)| Write::StageRelease {
            release: Box::new(release.clone()),
            parts,
            is_first: at == 0,
        });
    let changed = parts.iter().filter(|part| part.step == Step::Waiting);
    let version = |name: &str| view.service_by_name(name).map(|it| it.meta.version);
    let begin = Write::BeginRelease {
        stack: release.stack.clone(),
        id: release.id,
        versions: changed
            .map(|it| (it.name.clone(), version(&it.name)))
            .collect(),
    };
    staged.chain([begin]).collect()
}
