//! Anonymous volumes that go from one task of a slot to the next.
//!
//! ```text
//!   a task starts ─> its node reports them ─> claims that name the slot ─> the next task gets their origin
//! ```
//! Owns: which services keep their anonymous volumes, and the slots that these claims name.
//! Invariant: the claims of a slot are those of the volumes on which its newest task has started.

use crate::Store;
use std::sync::Arc;
use wsw_api::access::{Kind, Name};
use wsw_api::entry::Change;
use wsw_api::feature::Feature;
use wsw_api::id::{NodeId, ServiceId, TaskId, VolumeId};
use wsw_api::object::Service;
use wsw_api::spec::ServiceSpec;
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::volume::{
    AnonymousVolume, ClaimState, MAX_CLAIMS, SlotOfVolume, VolumeClaim, settings,
};

/// True if the anonymous volumes of a service get claims. Each run of a job or of `service run` gets new ones.
pub(crate) fn are_kept(view: &Store, spec: &ServiceSpec) -> bool {
    !spec.mode.is_job()
        && !spec.task.container.is_one_off()
        && !settings::is_per_node([&spec.annotations.labels])
        && view.knows(Feature::UnnamedData)
        && view.claims_volumes()
}

/// Returns the claims of one slot, or of all; none while the service has the scope `node`.
pub(crate) fn claims<'a>(
    view: &'a Store,
    service: &'a Service,
    slot: Option<u32>,
) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
    let all = view.anonymous_claims(service.id, slot);
    all.filter(|_| !settings::is_per_node([&service.spec.annotations.labels]))
}

/// Returns the claims of a task's slot. A global service has a slot on each node.
pub(crate) fn of_task<'a>(
    view: &'a Store,
    task: &'a Task,
) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
    let service = view.service(&task.service).into_iter();
    service.flat_map(move |service| {
        let is_global = service.spec.mode.is_global();
        let of_slot = (!is_global).then(|| claims(view, service, Some(task.slot)));
        // The claims of the service itself are as many as the nodes.
        let node = (task.node.as_ref())
            .filter(|_| is_global && claims(view, service, None).next().is_some());
        let on_node = node.into_iter().flat_map(|id| view.volume_claims_on(id));
        let of_node = on_node.filter(|claim| {
            let own = claim.anonymous.as_ref();
            Some(claim.node) == task.node && own.is_some_and(|it| it.service == task.service)
        });
        of_slot.into_iter().flatten().chain(of_node)
    })
}

/// Returns the task whose anonymous volumes a task gets; none if they end with it.
pub(crate) fn origin(view: &Store, task: &Task) -> Option<TaskId> {
    let inherited = of_task(view, task).find_map(|claim| claim.anonymous.as_ref());
    let is_first = || (view.service(&task.service)).is_some_and(|it| are_kept(view, &it.spec));
    (inherited.map(|it| it.origin)).or_else(|| is_first().then_some(task.id))
}

/// True for a task that has not started, and was placed before its slot's volumes were reported.
pub(crate) fn lacks_volumes(view: &Store, task: &Task) -> bool {
    let names_it = |claim: &Arc<VolumeClaim>| {
        (claim.anonymous.as_ref()).is_some_and(|it| it.outdated_task == Some(task.id))
    };
    task.status.state < TaskState::Starting && of_task(view, task).any(names_it)
}

/// Returns the reason why a slot that was scaled away in a restored swarm gets no task yet: the node of its last
/// task may still report volumes that the backup lacks. Any other task waits for the exit of its predecessor.
pub(crate) fn awaited(view: &Store, service: &Service, slot: u32) -> Option<String> {
    if view.awaited_nodes().is_empty() || !are_kept(view, &service.spec) {
        return None;
    }

    let tasks = view.tasks_of_slot(&service.id, slot);
    let removed =
        tasks.filter(|it| it.desired == DesiredState::Remove && it.status.state.is_live());
    let mut nodes = removed.filter_map(|task| task.node);
    let node = nodes.find(|id| view.awaited_nodes().contains(id) && !view.is_down(id))?;
    Some(format!(
        "the swarm was restored, and {} has not said yet which volumes the previous task has",
        view.node(&node)?.description.hostname
    ))
}

fn has_origin(claim: &VolumeClaim, origin: TaskId) -> bool {
    (claim.anonymous.as_ref()).is_some_and(|it| it.origin == origin)
}

fn with_slot(claim: &VolumeClaim, slot: Option<SlotOfVolume>) -> Change {
    Change::PutVolumeClaim(Arc::new(VolumeClaim {
        anonymous: slot.map(Box::new),
        ..claim.clone()
    }))
}

/// Derives the ID of an anonymous volume from its name, so that a repeated report makes the same claim.
fn id_of(name: &str) -> Option<VolumeId> {
    let is_anonymous = name.len() == 64 && wsw_api::reference::is_hex(name);
    let digits = name.get(..32).filter(|_| is_anonymous)?;
    let id = u128::from_str_radix(digits, 16).ok()?;
    Some(VolumeId::from_bytes(id.to_be_bytes()))
}

/// False for an origin that would give the tasks of a slot the volumes of another one.
fn may_have(view: &Store, task: &Task, named: TaskId) -> bool {
    let is_foreign = |service, slot| (service, slot) != (task.service, task.slot);
    let is_claimed_elsewhere = || {
        let mut all = view.volume_claims().filter_map(|it| it.anonymous.as_ref());
        all.any(|it| it.origin == named && is_foreign(it.service, it.slot))
    };
    named == task.id
        || origin(view, task) == Some(named)
        || !((view.task(&named)).is_some_and(|it| is_foreign(it.service, it.slot))
            || is_claimed_elsewhere())
}

/// Returns the changes that claim a reported volume; none if the task is on another node.
///
/// A node that was away, or had version 0.4.0, reports late. A successor that has not been told to start then gives
/// way to one that gets the volume. If one has started, the volume is kept like that of a removed service.
pub(crate) fn claim(view: &Store, node: NodeId, row: AnonymousVolume) -> Option<Vec<Change>> {
    let task = view.task(&row.task).filter(|it| it.node == Some(node))?;
    let is_wanted = origin(view, task).is_some() && may_have(view, task, row.origin);
    let id = id_of(&row.name).filter(|_| is_wanted)?;

    let is_global = view.service(&task.service)?.spec.mode.is_global();
    let is_successor = |other: &&Arc<Task>| {
        other.meta.created_at > task.meta.created_at
            && other.is_placed()
            && (!is_global || other.node == task.node)
    };
    let slot = view.tasks_of_slot(&task.service, task.slot);
    let successors = Vec::from_iter(slot.filter(is_successor));
    let has_started = |it: &&Arc<Task>| {
        it.desired == DesiredState::Running
            || it.running_at.is_some()
            || it.status.exit_code.is_some()
    };
    // A successor has the volumes of the origin that the slot had when it was placed.
    let is_inherited = of_task(view, task).any(|it| has_origin(it, row.origin));
    let is_superseded = !is_inherited && successors.iter().any(has_started);

    let state = match is_global {
        true => ClaimState::PerNode,
        false => ClaimState::Unconfirmed,
    };
    let claim = match view.volume_claim(&row.name) {
        Some(known) if known.node == node && known.anonymous.is_none() && !is_superseded => {
            VolumeClaim::clone(known)
        }
        None if view.volume_claims().len() < MAX_CLAIMS => {
            VolumeClaim::new(row.name, id, node, state)
        }
        _ => return None,
    };
    let waiting = successors
        .iter()
        .find(|it| it.is_runnable() && !is_inherited);
    let own = SlotOfVolume {
        service: task.service,
        slot: task.slot,
        origin: row.origin,
        is_orphan: false,
        outdated_task: waiting.map(|it| it.id),
    };
    if is_superseded {
        let orphan = SlotOfVolume {
            service: ServiceId::default(),
            is_orphan: true,
            ..own
        };
        return Some(vec![with_slot(&claim, Some(orphan))]);
    }
    let new = with_slot(&claim, Some(own));

    // Volumes of an earlier origin have older data. They keep their claims, and leave the slot.
    let earlier = of_task(view, task).filter(|it| !has_origin(it, own.origin));
    let earlier = earlier.map(|it| with_slot(it, None));
    Some(earlier.chain([new]).collect())
}

/// Returns what has to change in the claims of a service, which may be removed.
pub(crate) fn changes(view: &Store, id: ServiceId) -> Vec<Change> {
    let next = |claim: &Arc<VolumeClaim>| {
        let own = **claim.anonymous.as_ref()?;
        let Some(service) = view.service(&id) else {
            let orphan = SlotOfVolume {
                is_orphan: true,
                ..own
            };
            return (!own.is_orphan).then(|| with_slot(claim, Some(orphan)));
        };
        // Its tasks use other volumes meanwhile, so the slot must not return to this one later.
        if settings::is_per_node([&service.spec.annotations.labels]) {
            return Some(with_slot(claim, None));
        }

        let name = Name::new(Kind::Volume, claim.name.as_str());
        let stack = view
            .guarded_stack(&id)
            .filter(|_| view.owner(&name).is_none())?;
        Some(Change::SetOwners(vec![(name, Some(stack.to_owned()))]))
    };
    view.anonymous_claims(id, None).filter_map(next).collect()
}
