//! Scenarios of terminated tasks: how many the history keeps.

use crate::fixture::{World, spec};
use wsw_api::entry::Change;
use wsw_api::spec::RestartCondition;
use wsw_api::task::TaskState;
use wsw_api::time::SECOND;

#[test]
fn negative_history_limit_keeps_all_tasks() {
    let mut world = World::new(1);
    let limit = |world: &mut World, limit: i64| {
        let mut cluster = world
            .store
            .cluster()
            .map_or_else(crate::fixture::cluster_object, |cluster| {
                (**cluster).clone()
            });
        cluster.spec.task_history_limit = limit;
        world.apply(vec![Change::PutCluster(Box::new(cluster))]);
        world.settle();
    };
    limit(&mut world, -1);
    let mut wanted = spec("web", 1);
    wanted.task.restart.delay = 0;
    let web = world.create(wanted);
    for _ in 0..9 {
        world.settle();
        world.now = world.now.after(SECOND);
        let task = world
            .store
            .tasks_of_service(&web)
            .find(|task| task.is_runnable())
            .map(|task| (**task).clone())
            .unwrap();
        world.say(&task, TaskState::Failed);
        world.plan();
    }
    world.settle();
    assert_eq!(world.store.task_count(), 10);
    limit(&mut world, 3);
    assert_eq!(
        world.store.task_count(),
        3,
        "a smaller limit counts at once"
    );
    limit(&mut world, 0);
    assert_eq!(world.store.task_count(), 1, "no history at all");
    // A complete slot is not started again when its history is deleted.
    let mut wanted = spec("once", 1);
    wanted.task.restart.condition = RestartCondition::None;
    let once = world.create(wanted);
    world.settle();
    let task = world
        .store
        .tasks_of_service(&once)
        .next()
        .map(|task| (**task).clone())
        .unwrap();
    world.say(&task, TaskState::Complete);
    world.settle();
    assert_eq!(
        world
            .store
            .tasks_of_service(&once)
            .map(|task| task.id)
            .collect::<Vec<_>>(),
        [task.id]
    );
}
