//! Gives new objects their stack: a label, or a record of the name. The planner's `access::owners` has the rules.
//!
//! Invariant: the state does not know all that stands behind a name, so nodes, repositories and registries are
//! asked before a stack gets one. If a node does not answer, only a name that begins with the stack's is taken.

use super::releases::data;
use crate::audit::{Origin, Trail};
use crate::backend::Backend;
use crate::call::Call;
use crate::error::ApiError;
use crate::resolve;
use crate::rule::Object;
use futures_util::{StreamExt, future, stream};
use http::StatusCode;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::Error;
use wsw_api::access::{Grant, ImageRules, Kind, Name, User, nearest_stack, stack_of};
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::entry::Outcome;
use wsw_api::id::UserId;
use wsw_api::image::ImageDescriptor;
use wsw_api::labels::ONE_OFF;
use wsw_api::payload::VERSION_OF;
use wsw_api::registry::RegistryAuth;
use wsw_api::spec::{Annotations, ServiceSpec};
use wsw_api::volume::data::Data;
use wsw_builder::Options;
use wsw_planner::release::data::Answer;
use wsw_planner::{Store, access, backups, release};

/// Requests to repositories at a time.
const LOOKUPS: usize = 4;
/// Longest wait for the list of a repository's snapshots.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(10);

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

/// The same for a service. A one-off task is bound by the grants of its original.
pub fn label_service(call: &Call, spec: &mut ServiceSpec) -> Result<(), ApiError> {
    let original = spec.task.container.labels.get(ONE_OFF);
    if let Some((original, state)) = original.zip(call.backend.local_state()) {
        let stack = state.guarded(state.owner(&Name::new(Kind::Service, original.as_str())));
        if let Some(stack) = stack.filter(|it| {
            call.restricted()
                .is_none_or(|user| user.has_stack(Some(it)))
        }) {
            let label = spec.annotations.labels.entry(STACK.to_owned());
            label.or_insert_with(|| stack.to_owned());
        }
    }
    label(call, Kind::Service, &mut spec.annotations)
}

/// True if the swarm's repository has snapshots by the name of a volume. It knows those that are older than the
/// state's records: of an earlier version, or from after the backup that the swarm was restored from.
/// A repository that does not answer keeps no name taken: a stack gets only snapshots with its tag in any case.
async fn has_snapshots(call: &Call, whole: &Store, stack: &str, name: &Name) -> bool {
    let is_heir = (whole.remains().get(name)).is_some_and(|it| it.heir.as_deref() == Some(stack));
    // A pattern stands for the volumes of slots, of which the first one tells.
    let volume = name.name.replace('*', "1");
    let listed = async {
        let repository = backups::repository(whole, &volume, None, None).ok()?;
        let secret = backups::secret(whole, &repository).ok()?.clone();
        let node = resolve::node(whole, &*call.backend, "self").ok()?.id;
        let listing = call.backend.volume_snapshots(node, repository.url, secret);
        tokio::time::timeout(REPOSITORY_TIMEOUT, listing)
            .await
            .ok()?
            .ok()
    };
    name.kind == Kind::Volume && !is_heir && listed.await.is_some_and(|all| !all.is_empty())
}

/// Returns those of the names that no node has a volume by, and the swarm's repository no snapshots.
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
    let answers = data::ask(&*call.backend, whole, "", (asked, nodes.collect()))
        .await
        .answers;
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
    let checks = names.into_iter().map(|name| async move {
        (!has_snapshots(call, whole, stack, &name).await).then_some(name)
    });
    let checked = stream::iter(Vec::from_iter(checks)).buffered(LOOKUPS);
    checked.filter_map(future::ready).collect().await
}

/// Refuses the image in the path of a user's request, unless one of the user's stacks may use it.
pub async fn check_image(call: &Call, login: Option<RegistryAuth>) -> Result<(), Error> {
    let Some(user) = call.restricted() else {
        return Ok(());
    };
    let (whole, image) = (call.backend.view().await?, &call.name);
    let mut answer = Err(Error::not_found(format!("No such image: {image}")));
    for stack in &user.stacks {
        let rules = access::image_rules(&whole, stack);
        if answer.is_err() && rules.missing(image).is_none() {
            answer = (call.backend.image_check_use(image, &rules, login.clone())).await;
        }
    }
    answer
}

/// True if the client is an administrator, or the rules of one of its stacks pass the test.
pub async fn is_allowed_by_image_rules(
    call: &Call,
    test: impl Fn(&ImageRules) -> bool + Send,
) -> Result<bool, Error> {
    let Some(user) = call.restricted() else {
        return Ok(true);
    };
    let whole = call.backend.view().await?;
    let mut stacks = user.stacks.iter();
    Ok(stacks.any(|stack| test(&access::image_rules(&whole, stack))))
}

/// Describes an image that a request names. Its registry is asked only if the client may have it asked.
pub async fn look_up_image(
    call: &Call,
    image: &str,
    login: Option<RegistryAuth>,
) -> Result<ImageDescriptor, Error> {
    match call.lookup(image, login).await {
        Ok(lookup) => call.backend.image_look(&lookup).await,
        // Another manager may have loaded it.
        Err(refusal) => call.backend.image_own(image).await.ok_or(refusal),
    }
}

/// The same for the volumes that an image declares.
pub async fn look_up_volumes(
    call: &Call,
    image: &str,
    login: Option<RegistryAuth>,
) -> Result<Vec<String>, Error> {
    let lookup = call.lookup(image, login).await?;
    call.backend.image_volumes(&lookup).await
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

/// Keeps what an administrator writes from a volume or store whose name the users of a stack have taken first. The
/// names of users are checked by their grants.
pub fn check_meant(call: &Call, name: &Name) -> Result<(), Error> {
    match call.restricted() {
        Some(_) => Ok(()),
        None => call.backend.check_meant(name),
    }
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
        let why = "such a volume or its backups exist, or a node does not answer";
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
    options.rules = Some(access::build_rules(&whole, stack, user.is_source()));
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
