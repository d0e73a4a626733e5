//! Histories that were once planned wrongly, shrunk to a few steps. They run with the checks of all
//! histories.

use super::history::{Kind, Sketch, Step};
use super::plays;
use wsw_api::object::NodeState;
use wsw_api::spec::{Availability, RestartCondition, UpdateConfig, UpdateOrder};
use wsw_api::task::TaskState;

/// Service without replicas, limits or reservations.
fn sketch_of(mode: Kind) -> Sketch {
    Sketch {
        replicas: 0,
        mode,
        condition: RestartCondition::Any,
        attempts: 0,
        window: 0,
        delay: 0,
        reserve: 0,
        max_per_node: 0,
        constrained: false,
        host_port: None,
        spread: 0,
        gpus: 0,
        networks: 0,
        update: UpdateConfig::default(),
    }
}

fn create(
    mode: Kind,
    condition: RestartCondition,
    attempts: u64,
    window: u64,
    constrained: bool,
) -> Step {
    Step::Create(Sketch {
        condition,
        attempts,
        window,
        constrained,
        ..sketch_of(mode)
    })
}

/// A plan deleted the attempt that its own successor pushed out of the record, one plan late.
#[test]
fn successor_counts_as_an_attempt_at_once() {
    let failed = |at| Step::End(at, TaskState::Failed);
    plays(&[
        create(Kind::Global, RestartCondition::Any, 2, 30, true),
        Step::Zone(0, true),
        failed(0),
        Step::Update(0, 1),
        create(Kind::Replicated, RestartCondition::Any, 0, 0, false),
        Step::Update(20, 0),
        failed(32),
        failed(233),
    ]);
}

/// The newest task of a slot without a successor was deleted while earlier ones were still
/// stopping: the slot looked free and was filled again.
#[test]
fn newest_task_stays_while_others_stop() {
    plays(&[
        Step::AddNode,
        create(Kind::Global, RestartCondition::None, 1, 0, false),
        Step::Update(0, 1),
        Step::Rollback(0),
        Step::End(128, TaskState::Failed),
    ]);
}

/// The record of a job's completion was deleted while a later attempt was still stopping, and the
/// job ran again.
#[test]
fn complete_job_task_stays_in_a_short_history() {
    plays(&[
        Step::Create(Sketch {
            replicas: 1,
            ..sketch_of(Kind::Job(1))
        }),
        Step::Node(1, NodeState::Down),
        Step::History(0),
        Step::Node(0, NodeState::Down),
        Step::Work,
        Step::Availability(2, Availability::Drain),
        Step::End(0, TaskState::Complete),
    ]);
}

/// A write that changed nothing restarted the update, and its slot in progress no longer counted.
#[test]
fn task_in_progress_counts_after_another_write() {
    plays(&[
        Step::Create(Sketch {
            replicas: 3,
            ..sketch_of(Kind::Replicated)
        }),
        Step::Work,
        Step::Update(0, 1),
        Step::Constrain(0, None),
    ]);
}

/// A rollback was complete after a plan whose steps caused no event, so its status stayed open.
#[test]
fn rollback_completes_without_an_event() {
    plays(&[
        create(Kind::Global, RestartCondition::Any, 0, 0, false),
        Step::Update(0, 1),
        Step::Rollback(0),
        Step::End(24, TaskState::Shutdown),
    ]);
}

/// A write that changed nothing ended a `start-first` update, and its old tasks ran on beside the
/// new ones.
#[test]
fn old_task_stops_after_another_write() {
    plays(&[
        Step::Create(Sketch {
            update: UpdateConfig {
                parallelism: 3,
                order: UpdateOrder::StartFirst,
                ..UpdateConfig::default()
            },
            ..sketch_of(Kind::Global)
        }),
        Step::Work,
        Step::Update(0, 1),
        Step::Constrain(0, None),
        Step::Work,
    ]);
}

/// In a full network, a `start-first` update has to stop the old tasks first.
#[test]
fn full_network_does_not_hold_up_an_update() {
    let in_small = |replicas, order| {
        Step::Create(Sketch {
            replicas,
            networks: 1,
            update: UpdateConfig {
                parallelism: 0,
                order,
                ..UpdateConfig::default()
            },
            ..sketch_of(Kind::Replicated)
        })
    };
    plays(&[
        in_small(2, UpdateOrder::StartFirst),
        in_small(0, UpdateOrder::StopFirst),
        in_small(0, UpdateOrder::StopFirst),
        Step::Work,
        Step::Update(0, 1),
        Step::Work,
    ]);
}

/// The VIP's address is free after the first plan. The second one gives it to a new task, so that the
/// old task of another slot has to stop first.
#[test]
fn another_plan_follows_one_that_fills_a_network() {
    plays(&[
        Step::Create(Sketch {
            networks: 3,
            update: UpdateConfig {
                parallelism: 3,
                order: UpdateOrder::StartFirst,
                ..UpdateConfig::default()
            },
            ..sketch_of(Kind::Global)
        }),
        Step::Work,
        Step::Attach(0, 3, false),
    ]);
}

/// The old task of a `start-first` update fits the new constraints after all.
#[test]
fn new_label_ends_an_overlap() {
    plays(&[
        Step::RemoveNode(0),
        Step::Create(Sketch {
            replicas: 2,
            update: UpdateConfig {
                parallelism: 2,
                order: UpdateOrder::StartFirst,
                ..UpdateConfig::default()
            },
            ..sketch_of(Kind::Replicated)
        }),
        Step::Work,
        Step::Constrain(0, Some(true)),
        Step::Zone(0, true),
    ]);
}

/// A step of an update stopped an old task, and overlooked the new task that waited for its room.
#[test]
fn stopped_task_makes_room_for_another_slot() {
    plays(&[
        Step::Create(Sketch {
            replicas: 2,
            max_per_node: 2,
            update: UpdateConfig {
                parallelism: 2,
                monitor: 0,
                order: UpdateOrder::StartFirst,
                ..UpdateConfig::default()
            },
            ..sketch_of(Kind::Replicated)
        }),
        Step::Work,
        Step::End(126, TaskState::Failed),
        Step::RemoveNode(113),
        Step::Update(0, 1),
        Step::RemoveNode(110),
        Step::Work,
    ]);
}
