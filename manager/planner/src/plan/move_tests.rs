//! Tests of moves of volumes.

use super::claim_tests::{
    PRESENT, claims, database, report, set_availability, wanted, with_volume,
};
use crate::fixture::{World, node_id};
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::id::ServiceId;
use wsw_api::labels::MOVE;
use wsw_api::object::NodeState;
use wsw_api::spec::{Availability, RestartCondition, ServiceMode};
use wsw_api::time::SECOND;
use wsw_api::volume::{CopyState, MovePhase, MoveProgress};

fn request(world: &mut World, node: u64, force: bool) -> Result<(), String> {
    let (name, node) = ("data".to_owned(), node_id(node));
    let answer = world.write(Write::MoveVolume { name, node, force });
    answer.map(drop).map_err(|error| error.message)
}

fn phase(world: &World) -> Option<MovePhase> {
    Some(world.store.volume_claim("data")?.moving.as_ref()?.phase)
}

fn failure(world: &World) -> String {
    let failed = world
        .store
        .volume_claim("data")
        .unwrap()
        .failed_move
        .clone();
    failed.map(|failed| failed.reason).unwrap_or_default()
}

fn progress(world: &mut World, name: &str, progress: MoveProgress) {
    let id = world
        .store
        .volume_claim(name)
        .unwrap()
        .moving
        .as_ref()
        .unwrap()
        .id;
    report(world, name, CopyState::Moving(id, progress));
}

pub(super) fn complete(world: &mut World, names: &[&str]) {
    for step in [MoveProgress::Copied, MoveProgress::Transferred] {
        for name in names {
            progress(world, name, step.clone());
        }
        world.settle();
    }
}

/// The database, with its move to the second node in this phase.
fn in_phase(wanted: MovePhase) -> (World, ServiceId) {
    let (mut world, id) = database();
    request(&mut world, 2, false).unwrap();
    if wanted != MovePhase::Copying {
        progress(&mut world, "data", MoveProgress::Copied);
        (0..3).for_each(|_| drop(world.plan()));
    }
    if wanted == MovePhase::Finishing {
        world.settle();
    }
    assert_eq!(phase(&world), Some(wanted));
    (world, id)
}

#[test]
fn task_runs_during_the_copy_and_then_follows() {
    let (mut world, id) = in_phase(MovePhase::Copying);
    world.settle();
    assert_eq!(world.show(id), "1 n1 running running\n");
    let (mut world, id) = in_phase(MovePhase::Finishing);
    assert_eq!(
        wanted(&world, id),
        "1 - running pending [volume data is moving to n2]"
    );
    progress(&mut world, "data", MoveProgress::Transferred);
    world.settle();
    assert_eq!(wanted(&world, id), "1 n2 running running");
    let claim = world.store.volume_claim("data").unwrap();
    assert_eq!((claim.copy.epoch, claim.moved_from), (2, Some(node_id(1))));
}

#[test]
fn last_copy_waits_for_the_exit() {
    let (mut world, _) = in_phase(MovePhase::Stopping);
    world.now = world.now.after(3_600 * SECOND);
    world.agenda.mark_all();
    world.plan();
    assert_eq!(phase(&world), Some(MovePhase::Stopping));
}

#[test]
fn any_failure_leaves_the_task_at_its_old_home() {
    type Fault = fn(&mut World);
    let faults: [(Fault, &str); 5] = [
        (
            |world| progress(world, "data", MoveProgress::failed("disk full")),
            "disk full",
        ),
        (|world| world.node_status(1, NodeState::Down), "n1 is down"),
        (|world| world.node_status(2, NodeState::Down), "n2 is down"),
        (
            |world| set_availability(world, 2, Availability::Drain),
            "n2 is not available for new tasks",
        ),
        (
            |world| {
                drop(
                    world
                        .write(Write::CancelVolume {
                            name: "data".into(),
                        })
                        .unwrap(),
                )
            },
            "it was cancelled",
        ),
    ];
    for phase in [
        MovePhase::Copying,
        MovePhase::Stopping,
        MovePhase::Finishing,
    ] {
        for (fault, reason) in faults {
            let (mut world, id) = in_phase(phase);
            fault(&mut world);
            world.settle();
            world.node_status(1, NodeState::Ready);
            world.settle();
            assert_eq!(failure(&world), reason);
            assert_eq!(
                wanted(&world, id),
                "1 n1 running running",
                "{phase:?}: {reason}"
            );
        }
    }
}

#[test]
fn report_of_an_earlier_attempt_is_ignored() {
    let (mut world, _) = in_phase(MovePhase::Finishing);
    let earlier = world
        .store
        .volume_claim("data")
        .unwrap()
        .moving
        .clone()
        .unwrap();
    let name = "data".to_owned();
    world.write(Write::CancelVolume { name }).unwrap();
    request(&mut world, 2, false).unwrap();
    report(
        &mut world,
        "data",
        CopyState::Moving(earlier.id, MoveProgress::Transferred),
    );
    world.settle();
    assert_eq!(phase(&world), Some(MovePhase::Copying));
}

#[test]
fn volumes_of_one_task_move_together() {
    let (mut world, db) = database();
    let mut both = with_volume("both", 1, "data");
    both.task.restart.condition = RestartCondition::None;
    let mut logs = both.task.container.mounts[0].clone();
    (logs.source, logs.target) = ("logs".into(), "/logs".into());
    both.task.container.mounts.push(logs);
    let both = world.create(both);
    report(&mut world, "logs", PRESENT);
    world.settle();
    request(&mut world, 2, false).unwrap();
    progress(&mut world, "data", MoveProgress::Copied);
    world.settle();
    assert_eq!(phase(&world), Some(MovePhase::Copying));
    complete(&mut world, &["data", "logs"]);
    assert_eq!(claims(&world), "data n2 Confirmed, logs n2 Confirmed");
    assert_eq!(
        [db, both].map(|id| wanted(&world, id)),
        ["1 n2 running running"; 2]
    );
}

#[test]
fn refuses_a_move_that_tasks_cannot_follow() {
    let (mut world, id) = database();
    let constrain = |world: &mut World, to: &[&str]| {
        let constraints = to.iter().map(|text| (*text).to_owned()).collect();
        world.update(id, |spec| spec.task.placement.constraints = constraints);
    };
    constrain(&mut world, &["node.hostname==n1"]);
    let error = request(&mut world, 2, true).unwrap_err();
    assert!(
        error.contains("service db cannot run on n2: scheduling constraints"),
        "{error}"
    );
    constrain(&mut world, &[]);

    world.set_node(2, |node| {
        Arc::make_mut(&mut node.description).platform.architecture = "s390x".into()
    });
    assert!(
        request(&mut world, 2, false)
            .unwrap_err()
            .contains("another CPU architecture")
    );

    let mut global = with_volume("agent", 1, "data");
    global.mode = ServiceMode::Global;
    let id = world.create(global);
    assert!(
        request(&mut world, 2, true)
            .unwrap_err()
            .contains("service agent uses volume data")
    );
    world.write(Write::RemoveService { id }).unwrap();
    world.settle();
    request(&mut world, 2, true).unwrap();
    assert!(
        request(&mut world, 2, true)
            .unwrap_err()
            .contains("is moving already")
    );
}

#[test]
fn drain_moves_a_volume_with_the_label_and_tries_again() {
    let (mut world, id) = database();
    world.update(id, |spec| {
        spec.annotations.labels = [(MOVE.into(), "drain".into())].into()
    });
    set_availability(&mut world, 2, Availability::Pause);
    set_availability(&mut world, 1, Availability::Drain);
    assert_eq!(failure(&world), "no suitable node");
    assert_eq!(world.show(id), "1 n1 running running\n");

    set_availability(&mut world, 2, Availability::Active);
    world.now = world.agenda.next_wake().unwrap();
    world.settle();
    assert_eq!(world.show(id), "1 n1 running running\n");
    complete(&mut world, &["data"]);
    assert_eq!(wanted(&world, id), "1 n2 running running");
}
