//! Effect of a user's update on the replicas of a service that follows its load.
//!
//! Owns: the distinction between `service scale` and other updates. Clients send the whole spec for
//! both.

use super::payload::STACK;
use super::service::Intent;
use crate::Store;
use crate::store::clamp;
use wsw_api::automation::{Automation, Scale};
use wsw_api::control::Rollback;
use wsw_api::entry::Change;
use wsw_api::object::Service;
use wsw_api::spec::{ServiceMode, ServiceSpec};
use wsw_api::time::Time;

/// Returns the change of the number in force that belongs to an update. A number by hand holds until
/// the next other update. Every other update has at least the replicas of its specification, for
/// which its client waits, and wakes a service that sleeps.
pub(super) fn after_update(
    view: &Store,
    old: &Service,
    new: &ServiceSpec,
    intent: Intent,
    now: Time,
) -> Option<Change> {
    let stored = view.scale(&old.id);
    let set = |scale| Change::SetScale {
        service: old.id,
        scale,
    };
    let rule = Automation::of_stored(&new.annotations.labels).scale;
    let rule = rule.filter(|_| view.can_scale(new));
    let (ServiceMode::Replicated { replicas }, Some(rule)) = (new.mode, rule) else {
        return stored.map(|_| set(None));
    };
    let is_same = intent.is_scaling && is_same_number(old, new);
    if intent.rollback == Rollback::No && (is_same || is_by_hand(view, old, new)) {
        return Some(set(Some(Scale {
            replicas,
            since: now,
            reason: "set by hand".into(),
            is_manual: true,
        })));
    }
    let is_over = |scale: &Scale| scale.is_manual || scale.replicas < clamp(&rule, replicas);
    stored
        .is_some_and(|scale| is_over(scale))
        .then(|| set(None))
}

/// True if the service keeps a number of replicas that its specification does not have. Clients of
/// Docker wait for the specification's, so an update without new tasks has to say that it is
/// completed.
pub(super) fn keeps_other_number(view: &Store, service: &Service) -> bool {
    let ServiceMode::Replicated { replicas } = service.spec.mode else {
        return false;
    };
    view.replicas(service) != replicas
}

/// True if `service scale` may have sent a number that the specification has already, while the load
/// has set another one. A stack that is deployed again without a change looks the same, so it has
/// precedence in a stack.
fn is_same_number(old: &Service, new: &ServiceSpec) -> bool {
    *new == *old.spec && !new.annotations.labels.contains_key(STACK)
}

/// True if the update changes the number of replicas alone. A stack that is deployed again after
/// `service scale` does so, too: it returns to the specification before it.
fn is_by_hand(view: &Store, old: &Service, new: &ServiceSpec) -> bool {
    let is_manual = view.scale(&old.id).is_some_and(|scale| scale.is_manual);
    let is_in_stack = new.annotations.labels.contains_key(STACK);
    if is_manual && is_in_stack && old.previous_spec.as_deref() == Some(new) {
        return false;
    }
    differs_in_number(&old.spec, new)
}

/// True if a service of a stack gets one number by hand after another. Its previous specification
/// has to stay the deployed one, by which [`is_by_hand`] recognizes the next `stack deploy`.
pub(super) fn is_by_hand_again(view: &Store, old: &Service, new: &ServiceSpec) -> bool {
    let is_manual = view.scale(&old.id).is_some_and(|scale| scale.is_manual);
    let is_in_stack = new.annotations.labels.contains_key(STACK);
    let is_deployed =
        |previous: &ServiceSpec| previous != new && differs_in_number(previous, &old.spec);
    is_manual
        && is_in_stack
        && differs_in_number(&old.spec, new)
        && old.previous_spec.as_deref().is_some_and(is_deployed)
}

/// True if the number of replicas is the only difference.
fn differs_in_number(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let same_number = ServiceSpec {
        mode: old.mode,
        sent: old.sent,
        ..new.clone()
    };
    new.mode != old.mode && same_number == *old
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::scale::{follow_load, scale};
    use crate::fixture::{World, spec};
    use wsw_api::control::Write;
    use wsw_api::id::ServiceId;
    use wsw_api::object::UpdateState;

    fn web(world: &mut World) -> ServiceId {
        let mut spec = spec("web", 1);
        follow_load(&mut spec, 0, 9, "rate=10");
        world.create(spec)
    }

    fn resize(world: &mut World, id: ServiceId, replicas: u64) {
        world.update(id, |spec| spec.mode = ServiceMode::Replicated { replicas });
    }

    fn by_load(world: &mut World, service: ServiceId, replicas: u64) {
        let scale = Some(scale(replicas, world.now));
        world.apply(vec![Change::SetScale { service, scale }]);
    }

    /// Number in force, and whether it was set by hand.
    fn state(world: &World, id: ServiceId) -> (u64, bool) {
        let service = world.store.service(&id).unwrap();
        let scale = world.store.scale(&id);
        let is_manual = scale.is_some_and(|scale| scale.is_manual);
        (world.store.replicas(service), is_manual)
    }

    #[test]
    fn number_by_hand_holds_until_another_update() {
        let mut world = World::latest(1);
        let id = web(&mut world);
        by_load(&mut world, id, 6);
        assert_eq!(state(&world, id), (6, false));
        resize(&mut world, id, 3);
        assert_eq!(state(&world, id), (3, true));
        by_load(&mut world, id, 8);
        assert_eq!(state(&world, id), (3, true));
        resize(&mut world, id, 12);
        assert_eq!(state(&world, id), (12, true), "beyond the rule");
        world.update(id, |spec| spec.task.force_update += 1);
        assert_eq!(state(&world, id), (9, false));
    }

    #[test]
    fn number_of_the_specification_holds_by_hand() {
        let mut world = World::latest(1);
        let id = web(&mut world);
        let scale_to_one = |world: &mut World| {
            let service = world.store.service(&id).unwrap();
            let write = Write::UpdateService {
                id,
                version: service.meta.version,
                spec: Box::new((*service.spec).clone()),
                rollback: Rollback::No,
                is_scaling: true,
            };
            world.write(write).unwrap();
            state(world, id)
        };
        by_load(&mut world, id, 4);
        assert_eq!(scale_to_one(&mut world), (1, true));
        world.update(id, |spec| {
            let labels = &mut spec.annotations.labels;
            labels.insert(STACK.to_owned(), "shop".to_owned());
        });
        by_load(&mut world, id, 4);
        assert_eq!(scale_to_one(&mut world), (4, false), "a stack is deployed");
    }

    #[test]
    fn updates_keep_what_the_load_needs() {
        let mut world = World::latest(1);
        let id = web(&mut world);
        by_load(&mut world, id, 6);
        world.update(id, |spec| spec.task.force_update += 1);
        world.update(id, |_| {});
        assert_eq!(state(&world, id), (6, false));
        by_load(&mut world, id, 0);
        world.update(id, |spec| spec.task.force_update += 1);
        assert_eq!(state(&world, id), (1, false), "it wakes");
        world.update(id, |spec| spec.annotations.labels.clear());
        resize(&mut world, id, 4);
        assert_eq!(state(&world, id), (4, false));
        assert!(world.store.scale(&id).is_none(), "without a rule");
    }

    /// Clients of Docker would wait for the number of the specification.
    #[test]
    fn update_without_new_tasks_is_completed_at_once() {
        let mut world = World::latest(1);
        let id = web(&mut world);
        let relabel = |world: &mut World, value: &str| {
            let label = ("team".to_owned(), value.to_owned());
            world.update(id, |spec| spec.annotations.labels.extend([label]));
            let service = world.store.service(&id).unwrap();
            service.update_status.as_ref().map(|status| status.state)
        };
        assert_eq!(relabel(&mut world, "a"), None, "one replica, as specified");
        by_load(&mut world, id, 6);
        assert_eq!(relabel(&mut world, "b"), Some(UpdateState::Completed));
        by_load(&mut world, id, 0);
        assert_eq!(relabel(&mut world, "c"), None, "its replica has to start");
    }

    #[test]
    fn stack_deployed_again_follows_its_load() {
        let mut world = World::latest(1);
        let id = web(&mut world);
        world.update(id, |spec| {
            let labels = &mut spec.annotations.labels;
            labels.insert(STACK.to_owned(), "shop".to_owned());
        });
        for by_hand in [&[5][..], &[5, 7], &[5, 7, 3]] {
            for replicas in by_hand {
                resize(&mut world, id, *replicas);
                assert_eq!(state(&world, id), (*replicas, true));
            }
            resize(&mut world, id, 1);
            assert_eq!(state(&world, id), (1, false), "after {by_hand:?}");
        }
    }

    #[test]
    fn rollback_ends_a_number_by_hand() {
        let mut world = World::latest(1);
        let id = web(&mut world);
        resize(&mut world, id, 5);
        let service = world.store.service(&id).unwrap();
        let write = Write::UpdateService {
            id,
            version: service.meta.version,
            spec: Box::new((*service.spec).clone()),
            rollback: Rollback::Previous,
            is_scaling: false,
        };
        world.write(write).unwrap();
        assert_eq!(state(&world, id), (1, false));
    }
}
