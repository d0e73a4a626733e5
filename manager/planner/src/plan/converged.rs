//! End of a wait for a service that follows its load.
//!
//! Owns: the answer for clients that wait until as many tasks run as the specification says. The load
//! may have set another number, which they would never see reached.

use super::is_current;
use crate::Store;
use wsw_api::object::Service;
use wsw_api::spec::ServiceMode;
use wsw_api::task::TaskState;

/// True if the load has set another number of replicas than the specification, and the smaller one of
/// both is reached with a number that the client does not expect. False while an update is in progress
/// or paused: clients read that from its status.
pub fn has_converged_by_load(view: &Store, service: &Service) -> bool {
    let ServiceMode::Replicated {
        replicas: specified,
    } = service.spec.mode
    else {
        return false;
    };
    let replicas = view.replicas(service);
    let status = service.update_status.as_ref();
    let is_open = status.is_some_and(|status| status.completed_at.is_none());
    if replicas == specified || is_open {
        return false;
    }
    let tasks = view.tasks_of_service(&service.id);
    let running = tasks.filter(|task| {
        let runs = task.is_runnable() && task.status.state == TaskState::Running;
        runs && is_current(view, service, task)
    });
    let running = u64::try_from(running.count()).unwrap_or(u64::MAX);
    running != specified && running >= specified.min(replicas)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::scale::{follow_load, scale};
    use crate::fixture::{World, spec};
    use wsw_api::control::{Rollback, Write};
    use wsw_api::entry::Change;
    use wsw_api::id::ServiceId;
    use wsw_api::object::{UpdateState, UpdateStatus};
    use wsw_api::spec::UpdateConfig;

    fn web(world: &mut World) -> ServiceId {
        let mut spec = spec("web", 2);
        follow_load(&mut spec, 0, 9, "rate=10");
        let at_once = UpdateConfig {
            parallelism: 0,
            ..UpdateConfig::default()
        };
        spec.update = Some(at_once);
        spec.rollback = Some(at_once);
        world.create(spec)
    }

    fn by_load(world: &mut World, service: ServiceId, replicas: u64) {
        let scale = Some(scale(replicas, world.now));
        world.apply(vec![Change::SetScale { service, scale }]);
    }

    fn has_converged(world: &World, id: ServiceId) -> bool {
        let service = world.store.service(&id).unwrap();
        has_converged_by_load(&world.store, service)
    }

    /// Advances the clock until nothing is due.
    fn finish(world: &mut World) {
        for _ in 0..100 {
            world.settle();
            let Some(at) = world.agenda.next_wake() else {
                return;
            };
            world.now = world.now.max(at);
        }
        panic!("does not end");
    }

    #[test]
    fn creation_ends_with_the_number_of_the_load() {
        let mut world = World::latest(2);
        let id = web(&mut world);
        assert!(!has_converged(&world, id), "no task runs");
        world.settle();
        assert!(!has_converged(&world, id), "clients see the number reached");
        by_load(&mut world, id, 5);
        world.plan();
        assert!(!has_converged(&world, id), "two run, as specified");
        world.settle();
        assert!(has_converged(&world, id), "five run");
        for replicas in [1, 0] {
            by_load(&mut world, id, replicas);
            world.settle();
            assert!(has_converged(&world, id), "{replicas} run");
        }
    }

    #[test]
    fn rollback_ends_with_the_number_of_the_load() {
        let mut world = World::latest(2);
        let id = web(&mut world);
        finish(&mut world);
        world.update(id, |spec| spec.task.container.image = "app:2".into());
        finish(&mut world);
        by_load(&mut world, id, 5);
        finish(&mut world);
        let service = world.store.service(&id).unwrap();
        let write = Write::UpdateService {
            id,
            version: service.meta.version,
            spec: Box::new((*service.spec).clone()),
            rollback: Rollback::Previous,
            is_scaling: false,
        };
        world.write(write).unwrap();
        assert!(!has_converged(&world, id), "it replaces tasks");
        finish(&mut world);
        let status = world.store.service(&id).unwrap().update_status.clone();
        let state = status.map(|status| status.state);
        assert_eq!(state, Some(UpdateState::RollbackCompleted));
        assert!(has_converged(&world, id));
    }

    #[test]
    fn paused_update_is_not_reported_as_converged() {
        let mut world = World::latest(2);
        let id = web(&mut world);
        finish(&mut world);
        by_load(&mut world, id, 5);
        finish(&mut world);
        assert!(has_converged(&world, id));
        let status = Some(UpdateStatus {
            state: UpdateState::Paused,
            started_at: world.now,
            completed_at: None,
            message: String::new(),
            progress: None,
        });
        world.apply(vec![Change::ServiceUpdateStatus { id, status }]);
        assert!(!has_converged(&world, id));
    }
}
