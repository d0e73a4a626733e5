//! The first step of keeping data: anonymous volumes get names, and a service with data gets the scope
//! `cluster` and the order `stop-first`.

use super::{Fate, Line, Placed};
use crate::release::difference;
use crate::{Store, anonymous, kept, volumes};
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::error::{Error, Result};
use wsw_api::id::{NodeId, TaskId};
use wsw_api::labels::{IMAGE_MOUNT, SCOPE};
use wsw_api::object::Service;
use wsw_api::spec::{Mount, MountKind, ServiceMode, ServiceSpec};
use wsw_api::volume::data::Data;
use wsw_api::volume::settings;

/// Replicas whose anonymous volumes a service adopts: each adds a branch to the name of the mount.
const MAX_ADOPTED: usize = 16;

/// What is known of a service besides its spec.
#[derive(Debug, Clone, Default)]
pub struct Hints {
    /// Paths that its image declares as volumes; none if the image could not be read.
    pub image_volumes: Option<Vec<String>>,
    /// The same for the image that the service has now.
    pub running_volumes: Option<Vec<String>>,
    /// The project itself asks for `start-first`, in updates and in rollbacks.
    pub overlaps: (bool, bool),
}

/// What a user is told of a completed spec.
#[derive(Debug, Default)]
pub struct Remarks {
    pub warnings: Vec<String>,
    /// Files that the release would lose.
    pub doubts: Vec<String>,
}

/// Completes the spec of a service. `own_volume` returns the name of a task's anonymous volume at a
/// target.
pub fn complete(
    view: &Store,
    spec: &mut ServiceSpec,
    hints: &Hints,
    own_volume: &dyn Fn(TaskId, &str) -> String,
) -> Remarks {
    if !view.claims_volumes() {
        return Remarks::default();
    }
    let service = view.service_by_name(&spec.annotations.name).map(|it| &**it);
    let current = service.map(|it| &*it.spec);
    let mut targets = anonymous_targets(spec, current, hints);
    // The claims keep the volumes that no spec could name: those of a global service, or of many replicas.
    if service.is_some_and(|it| adopted(view, it).is_none() && are_all_claimed(view, it)) {
        let mount = |target: &str| current.and_then(|it| kept::mount_at(it, target));
        targets.retain(|target| mount(target).is_some_and(kept::is_named_by_release));
    }
    // An unchanged service is restarted only to give its anonymous volumes lasting names.
    let can_adopt = |service: &Service| {
        !targets.is_empty() && !spec.mode.is_job() && adopted(view, service).is_some()
    };
    if service.is_some_and(|it| difference(&it.spec, spec).is_empty() && !can_adopt(it)) {
        return Remarks::default();
    }
    // Clients choose `start-first` by themselves only for a service without such a mount.
    let mut mounts = spec.task.container.mounts.iter();
    let has_asked =
        mounts.any(|it| it.kind != MountKind::Tmpfs && !it.read_only && !it.source.is_empty());
    let doubts = name_volumes(view, spec, targets, hints, own_volume);
    let uses = kept::uses(spec);
    if uses.iter().any(|it| !it.is_per_node) {
        kept::give_one_home(spec);
    }
    if !has_asked && uses.iter().any(|it| it.writes && !it.is_per_node) {
        for (config, overlaps) in [
            (&mut spec.update, hints.overlaps.0),
            (&mut spec.rollback, hints.overlaps.1),
        ] {
            if !overlaps {
                kept::stop_first(config);
            }
        }
    }
    Remarks {
        warnings: Vec::new(),
        doubts,
    }
}

/// Keeps the volumes that a release or a stop has named, in a spec from elsewhere that lacks them. A release shows
/// such volumes in its plan instead. Returns their targets.
pub fn keep_named(current: &ServiceSpec, spec: &mut ServiceSpec) -> Vec<String> {
    let mut mounts = current.task.container.mounts.clone();
    mounts.retain(|mount| {
        let new = kept::mount_at(spec, &mount.target);
        let places = new.and_then(Mount::labels).into_iter();
        kept::is_named_by_release(mount)
            && new.is_none_or(kept::is_anonymous)
            && !settings::is_per_node(places.chain([&spec.annotations.labels]))
    });
    for mount in &mounts {
        kept::name_volume(spec, &mount.target, mount.source.clone());
    }
    mounts.into_iter().map(|it| it.target).collect()
}

/// Gives the anonymous volumes at these targets lasting names. Returns a warning for each whose files are not kept.
fn name_volumes(
    view: &Store,
    spec: &mut ServiceSpec,
    targets: Vec<String>,
    hints: &Hints,
    own_volume: &dyn Fn(TaskId, &str) -> String,
) -> Vec<String> {
    let service = view.service_by_name(&spec.annotations.name).map(|it| &**it);
    let current = service.map(|it| &*it.spec);
    let mut warnings = Vec::new();
    for target in targets {
        let mount = current.and_then(|current| kept::mount_at(current, &target));
        let is_declared = (hints.running_volumes.as_ref()).is_none_or(|all| all.contains(&target));
        let name = match (mount, service) {
            (Some(mount), _) if kept::is_named_by_release(mount) => mount.source.clone(),
            (_, Some(service))
                if mount.map_or(is_declared, kept::is_anonymous) && !service.spec.mode.is_job() =>
            {
                let tasks = adopted(view, service).unwrap_or_else(|| {
                    warnings.push(format!("the files of its tasks in {target} are not kept by this release; copy them out first with wsw cp"));
                    BTreeMap::new()
                });
                let target = mount.map_or(&target, |mount| &mount.target);
                let names = tasks
                    .into_iter()
                    .map(|(slot, task)| (slot, own_volume(task, target)));
                kept::volume_name(spec, target, &names.collect())
            }
            _ => kept::volume_name(spec, &target, &BTreeMap::new()),
        };
        kept::name_volume(spec, &target, name);
    }
    warnings
}

/// Keeps the anonymous volumes of a service that is stopped for its next tasks. `declared` are the volumes of its
/// image. Returns the volumes to claim first.
pub fn keep_stopped(
    view: &Store,
    (service, spec): (&Service, &mut ServiceSpec),
    declared: Vec<String>,
    own_volume: &dyn Fn(TaskId, &str) -> String,
) -> Result<BTreeMap<String, NodeId>> {
    let mut placed = Placed::default();
    if are_all_claimed(view, service) {
        return Ok(placed.claims);
    }

    leave_behind(view, service, &declared, own_volume, &mut placed);
    if placed.lines.is_empty() {
        return Ok(placed.claims);
    }
    let hints = Hints {
        image_volumes: Some(declared),
        ..Hints::default()
    };
    let targets = anonymous_targets(spec, None, &hints);
    let listed = targets.join(", ");
    match name_volumes(view, spec, targets, &hints, own_volume).is_empty() {
        true => Ok(placed.claims),
        false => Err(Error::conflict(format!(
            "a global service, or one with more than {MAX_ADOPTED} replicas, would start again without its files in {listed}; mount a named volume there, or mark them as a cache with the label {SCOPE}=node"
        ))),
    }
}

/// Completes a spec of an earlier release, to which a stack returns.
pub fn restore(
    view: &Store,
    spec: &mut ServiceSpec,
    own_volume: &dyn Fn(TaskId, &str) -> String,
) -> Remarks {
    let is_complete = spec.annotations.labels.contains_key(SCOPE);
    if let Some(service) = view.service_by_name(&spec.annotations.name) {
        *spec = Arc::unwrap_or_clone(kept::for_rollback(&Arc::new(spec.clone()), &service.spec));
    }
    let hints = Hints {
        image_volumes: Some(Vec::new()),
        running_volumes: Some(Vec::new()),
        overlaps: (is_complete, is_complete),
    };
    complete(view, spec, &hints, own_volume)
}

/// True if tasks of a service may have left files in the volumes of its image that are to be kept.
pub fn may_have_files(view: &Store, service: &Service) -> bool {
    let spec = &service.spec;
    !spec.mode.is_job()
        && !settings::is_per_node([&spec.annotations.labels])
        && view
            .tasks_of_service(&service.id)
            .any(|it| volumes::has_run(it))
}

/// Claims the anonymous volumes of a service that a release removes, and that no release has named: they
/// would be deleted with its tasks. `declared` are the volumes of its image.
pub fn leave_behind(
    view: &Store,
    service: &Service,
    declared: &[String],
    own_volume: &dyn Fn(TaskId, &str) -> String,
    placed: &mut Placed,
) {
    if !view.claims_volumes() || service.spec.mode.is_job() {
        return;
    }
    let hints = Hints {
        image_volumes: Some(declared.to_vec()),
        ..Hints::default()
    };
    let mut leave = |name: String, node| {
        if view.volume_claim(&name).is_none() {
            placed.claims.insert(name.clone(), node);
        }
        placed.lines.insert(Line {
            fate: Fate::Left,
            data: Data::Volume(name),
            node: Some(node),
            bytes: None,
        });
    };

    let claimed = anonymous::claims(view, service, None);
    for claim in claimed.filter(|claim| view.node(&claim.node).is_some()) {
        leave(claim.name.clone(), claim.node);
    }
    for target in anonymous_targets(&service.spec, None, &hints) {
        for task in volumes::last_users(view, service) {
            let Some(node) = task.node.filter(|node| view.node(node).is_some()) else {
                continue;
            };
            if anonymous::of_task(view, task).next().is_none() {
                leave(own_volume(task.id, &target), node);
            }
        }
    }
}

/// Returns the targets of the anonymous volumes that are to be kept: those of the spec, then those of its
/// image. The running spec stands in for an image that cannot be read.
fn anonymous_targets(
    spec: &ServiceSpec,
    current: Option<&ServiceSpec>,
    hints: &Hints,
) -> Vec<String> {
    let (container, labels) = (&spec.task.container, &spec.annotations.labels);
    let listed = container.mounts.iter().filter(|mount| {
        kept::is_anonymous(mount)
            && !settings::is_per_node(mount.labels().into_iter().chain([labels]))
    });
    let mut declared = hints.image_volumes.clone().unwrap_or_else(|| {
        let mounts = current.iter().flat_map(|it| &it.task.container.mounts);
        let named = mounts.filter(|mount| kept::is_named_by_release(mount));
        named.map(|mount| mount.target.clone()).collect()
    });
    declared.retain(|target| {
        let path = target.trim_end_matches('/');
        // The node decides about a path that no mount of a spec can have.
        let is_valid =
            path.starts_with('/') && !path.contains("{{") && !path.split('/').any(|it| it == "..");
        is_valid
            && kept::mount_at(spec, path).is_none()
            && !container
                .labels
                .contains_key(&format!("{IMAGE_MOUNT}{path}"))
            && !settings::is_per_node([labels])
    });
    listed
        .map(|mount| mount.target.clone())
        .chain(declared)
        .collect()
}

/// True if tasks of a service have run, and the anonymous volumes of each one's slot have claims.
fn are_all_claimed(view: &Store, service: &Service) -> bool {
    let all = view.tasks_of_service(&service.id);
    let mut started = all.filter(|task| volumes::has_run(task)).peekable();
    started.peek().is_some() && started.all(|task| anonymous::of_task(view, task).next().is_some())
}

/// Returns the task of each slot whose anonymous volumes the service takes over; none if it cannot.
fn adopted(view: &Store, service: &Service) -> Option<BTreeMap<u32, TaskId>> {
    let last = volumes::last_users(view, service).into_iter();
    let mut tasks = BTreeMap::from_iter(last.map(|task| (task.slot, task.id)));
    let claimed = anonymous::claims(view, service, None).filter_map(|it| it.anonymous.as_ref());
    tasks.extend(claimed.map(|it| (it.slot, it.origin)));
    let is_replicated = matches!(service.spec.mode, ServiceMode::Replicated { .. });
    (tasks.is_empty() || (is_replicated && tasks.len() <= MAX_ADOPTED)).then_some(tasks)
}
