//! Gives new objects their stack: a label, or a record of the name.
//!
//! Invariant: the state does not know the volumes that nodes have made by themselves, so they are asked before a
//! stack takes a name. If one does not answer, only a name that begins with the stack's is taken.

use super::releases::data;
use crate::audit::{Origin, Trail};
use crate::backend::Backend;
use crate::call::Call;
use crate::error::ApiError;
use crate::rule::Object;
use http::StatusCode;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::Error;
use wsw_api::access::{BuildRules, Grant, Kind, Name, User, nearest_stack, stack_of};
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::entry::Outcome;
use wsw_api::id::UserId;
use wsw_api::payload::VERSION_OF;
use wsw_api::spec::{Annotations, ServiceSpec};
use wsw_api::volume::data::Data;
use wsw_builder::Options;
use wsw_planner::release::data::Answer;
use wsw_planner::{Store, access, release};

/// Gives a new object without a stack that of its earlier version, or of its user. Names it in the audit log.
pub fn label(call: &Call, kind: Kind, annotations: &mut Annotations) -> Result<(), ApiError> {
    let state = call.backend.local_state();
    if let Some(state) = state.filter(|_| stack_of(&annotations.labels).is_none()) {
        let earlier = annotations.labels.get(VERSION_OF);
        let earlier = earlier.and_then(|name| state.owner(&Name::new(kind, name.as_str())));
        let name = Name::new(kind, annotations.name.as_str());
        let stack = match (state.guarded(earlier), call.restricted()) {
            (Some(stack), user) if user.is_none_or(|it| it.stacks.contains(stack)) => Some(stack),
            (_, Some(user)) => Some(access::stack_for(&state, user, &name)?),
            (_, None) => None,
        };
        annotations
            .labels
            .extend(stack.map(|stack| (STACK.to_owned(), stack.to_owned())));
    }
    call.trail.set_object((&*annotations).into());
    Ok(())
}

/// Returns those of the names that no node has a volume by.
async fn unused(call: &Call, whole: &Store, stack: &str, mut names: Vec<Name>) -> Vec<Name> {
    let volumes = names.iter().filter(|name| name.kind == Kind::Volume);
    let asked: BTreeSet<Data> = volumes.map(|it| Data::Volume(it.name.clone())).collect();
    if asked.is_empty() {
        return names;
    }
    let nodes = whole
        .nodes()
        .map(|node| node.id)
        .filter(|id| !whole.is_down(id));
    let (answers, _) = data::ask(call, whole, (asked, nodes.collect())).await;
    let reports = answers.values().filter_map(|answer| match answer {
        Answer::Has(found) => Some(found),
        Answer::TooOld => None,
    });
    let is_complete = reports.clone().count() == whole.node_count();
    let found = reports
        .flat_map(|it| it.keys())
        .map(|it| Name::new(Kind::Volume, it.name()));
    let found: Vec<Name> = found.filter(|it| whole.owner(it) != Some(stack)).collect();
    names.retain(|name| {
        name.kind != Kind::Volume
            || ((is_complete || name.has_prefix(stack)) && !found.iter().any(|it| name.covers(it)))
    });
    names
}

/// Returns the write with which a stack takes the new volumes and stores of its services, if there are any.
pub async fn for_services(
    call: &Call,
    whole: &Store,
    stack: &str,
    specs: &[&ServiceSpec],
) -> Option<Write> {
    let names = access::untaken(whole, stack, specs.iter().copied());
    let (names, stack) = (unused(call, whole, stack, names).await, stack.to_owned());
    (!names.is_empty()).then_some(Write::TakeNames { stack, names })
}

/// Makes a write of a service, after its stack has taken the names that it needs.
pub async fn write_service(
    call: &Call,
    spec: &ServiceSpec,
    write: Write,
) -> Result<Outcome, ApiError> {
    let stack = stack_of(&spec.annotations.labels);
    let stack = stack.filter(|it| {
        call.user
            .as_ref()
            .is_none_or(|user| user.has_stack(Some(it)))
    });
    // The state of a follower may be a moment behind, and the leader then refuses the write.
    let guarded = call
        .backend
        .local_state()
        .and_then(|state| state.guarded(stack));
    if let Some(stack) = guarded {
        let mut copy = call.backend.view().await?;
        let take = for_services(call, &copy, stack, &[spec]).await;
        // A refused service leaves no record.
        for write in take.iter().chain([&write]) {
            let write = call.as_user(write.clone());
            release::try_out(&mut copy, &write, call.backend.now(), &mut rand::random)?;
        }
        if let Some(take) = take {
            call.write(take).await?;
        }
    }
    Ok(call.write(write).await?)
}

/// Records a volume, store or image for the stack that a request means. An administrator means the stack that
/// the name begins with, and may use any name.
pub async fn take(call: &Call, whole: &Store, name: Name) -> Result<(), ApiError> {
    let stack = match call.restricted() {
        Some(user) => Some(access::stack_for(whole, user, &name)?),
        None if whole.grants().is_empty() => None,
        None => whole.guarded(nearest_stack(&name, whole.stacks())),
    };
    let Some(stack) = stack.filter(|it| whole.owner(&name) != Some(it)) else {
        return Ok(());
    };
    let names = match access::check_free(whole, stack, std::slice::from_ref(&name)) {
        Ok(()) => unused(call, whole, stack, vec![name.clone()]).await,
        Err(_) if call.restricted().is_none() => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    if !names.is_empty() {
        let stack = stack.to_owned();
        call.write(Write::TakeNames { stack, names }).await?;
    } else if call.restricted().is_some() {
        let why = "a node has such a volume, or does not answer";
        access::require(whole, stack, why, Grant::Own(name))?;
    }
    Ok(())
}

/// Limits a build of BuildKit's protocol and writes its lines in the audit log: one request carries many builds.
pub async fn admit_build(
    backend: Arc<dyn Backend>,
    user: UserId,
    options: &mut Options,
) -> Result<(), Error> {
    let whole = backend.view().await?;
    let current = whole.current_user(&user, backend.now())?;
    let origin = Origin {
        user: current.name.clone(),
        ..Origin::default()
    };
    let trail = Trail::new(backend.clone(), origin, "build".into(), true);
    let names: Vec<Name> = options.names.iter().map(|it| Name::of_image(it)).collect();
    trail.set_object(Object {
        name: options.names.join(" "),
        stack: stack_of_build(&whole, &current, &names)
            .ok()
            .map(str::to_owned),
    });
    trail.begin().await?;
    let confined = confine_build(&*backend, user, options).await;
    match confined.clone().map_err(ApiError::from) {
        Ok(()) => trail.end(StatusCode::OK, "", false).await,
        Err(error) => trail.end(error.status, &error.message, true).await,
    }
    confined
}

/// Limits a user's build to one stack, which takes the names of the new image.
pub async fn confine_build(
    backend: &dyn Backend,
    user: UserId,
    options: &mut Options,
) -> Result<(), Error> {
    let whole = backend.view().await?;
    let user = whole.current_user(&user, backend.now())?;
    if user.is_admin() {
        return Ok(());
    }
    let mut names: Vec<Name> = options.names.iter().map(|it| Name::of_image(it)).collect();
    let stack = stack_of_build(&whole, &user, &names)?;
    options.rules = Some(BuildRules {
        images: access::image_rules(&whole, stack),
        is_privileged: whole.is_granted(stack, &Grant::Privileged),
        is_unattended: user.is_source(),
    });
    names.retain(|name| whole.owner(name) != Some(stack));
    if !names.is_empty() {
        let stack = stack.to_owned();
        let write = Box::new(Write::TakeNames { stack, names });
        backend
            .write(Write::AsUser {
                user: user.id,
                write,
            })
            .await?;
    }
    Ok(())
}

fn stack_of_build<'a>(whole: &'a Store, user: &'a User, names: &[Name]) -> Result<&'a str, Error> {
    match names.first() {
        Some(name) => access::stack_for(whole, user, name),
        None => Ok(user.stacks.first().map_or("", String::as_str)),
    }
}
