//! The first changes of a swarm that is restored from a backup.
//!
//! Invariant: its claims may be older than the disks, so no task starts on a claimed volume before each
//! node has reported its copies or is down.

use crate::{Store, volumes};
use wsw_api::entry::{Change, MAX_ROWS};
use wsw_api::feature::Feature;
use wsw_api::id::{NodeId, TaskId};
use wsw_api::object::{NodeState, NodeStatus};
use wsw_api::task::{DesiredState, Task, TaskState, TaskStatus};

/// Returns the changes that follow the state of a backup. `manager` is the node that has made it.
pub fn first_changes(store: &Store, manager: NodeId) -> Vec<Change> {
    let has_reports = store.knows(Feature::StrayCopies) && store.claims_volumes();
    let awaited = store.nodes().filter(|_| has_reports);
    let mut changes: Vec<Change> = awaited
        .map(|node| Change::NodeStatus {
            id: node.id,
            status: NodeStatus {
                state: NodeState::Unknown,
                message: Store::RESTORED.into(),
                addr: node.status.addr.clone(),
            },
        })
        .collect();
    // A worker would start these as soon as it has a session.
    let is_about_to_write = |task: &Task| {
        task.node.is_some()
            && task.status.state < TaskState::Running
            && volumes::has_claims(store, task)
    };
    let live = store.tasks().filter(|task| task.status.state.is_live());
    // The exits of those that were stopping have been reported to the earlier swarm.
    let ended = live.filter(|task| {
        task.node == Some(manager) || !task.desired.wants_run() || is_about_to_write(task)
    });
    let ended: Vec<TaskId> = ended.map(|task| task.id).collect();
    let message = "the swarm was restored from a backup";
    for tasks in ended.chunks(MAX_ROWS) {
        changes.push(Change::Judge {
            status: TaskStatus::new(TaskState::Orphaned, store.time(), message),
            tasks: tasks.to_vec(),
        });
        changes.push(Change::SetDesired {
            desired: DesiredState::Shutdown,
            tasks: tasks.to_vec(),
        });
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{World, node_id, spec};

    #[test]
    fn no_successor_waits_for_a_task_that_was_stopping() {
        let mut world = World::latest(2);
        let id = world.create(spec("web", 1));
        world.settle();
        let tasks = world.store.tasks().map(|task| task.id).collect();
        let desired = DesiredState::Shutdown;
        world.apply(vec![Change::SetDesired { desired, tasks }]);
        world.apply(first_changes(&world.store, node_id(9)));
        let states: Vec<_> = (world.store.tasks_of_service(&id))
            .map(|task| task.status.state)
            .collect();
        assert!(states.contains(&TaskState::Orphaned) && !states.contains(&TaskState::Running));
        assert_eq!(world.store.awaited_nodes().len(), 2);
    }
}
