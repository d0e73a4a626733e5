//! Tests of updates in stages.

use super::update_tests::{new_tasks, running, set_image, status};
use crate::fixture::{World, node_id, spec};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::access::Grant;
use wsw_api::automation::STACK;
use wsw_api::control::{Rollback, Write};
use wsw_api::id::ServiceId;
use wsw_api::labels::{OFFLINE, UPDATE_HOLD, UPDATE_STAGES};
use wsw_api::object::{NodeState, UpdateState};
use wsw_api::spec::{FailureAction, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use wsw_api::task::{Task, TaskState};
use wsw_api::time::SECOND;

const RINGS: &str = "node.labels.ring==0, node.labels.ring==1";

pub(super) fn labelled(mut spec: ServiceSpec, labels: &[(&str, &str)]) -> ServiceSpec {
    let owned = labels.iter().map(|it| (it.0.to_owned(), it.1.to_owned()));
    spec.annotations.labels.extend(owned);
    spec
}

fn staged(replicas: u64, stages: &str, hold: &str) -> ServiceSpec {
    let labels = [(UPDATE_STAGES, stages), (UPDATE_HOLD, hold)];
    labelled(spec("web", replicas), &labels)
}

fn fleet() -> ServiceSpec {
    ServiceSpec {
        mode: ServiceMode::Global,
        ..labelled(staged(0, RINGS, "1m"), &[(OFFLINE, "keep")])
    }
}

/// Runs the service, and begins its update. The nodes are in the rings 0, 1, 2, 0 and so on.
fn updating(nodes: u64, spec: ServiceSpec, before: impl FnOnce(&mut World)) -> (World, ServiceId) {
    let mut world = World::latest(nodes);
    for number in 1..=nodes {
        let ring = ((number - 1) % 3).to_string();
        world.set_node(number, |node| {
            node.spec.annotations.labels.insert("ring".into(), ring);
        });
    }
    let id = world.create(spec);
    pass(&mut world, 1);
    before(&mut world);
    pass(&mut world, 1);
    set_image(&mut world, id, "new");
    pass(&mut world, 1);
    (world, id)
}

pub(super) fn pass(world: &mut World, seconds: u64) {
    for _ in 0..seconds {
        world.now = world.now.after(SECOND);
        for _ in 0..3 {
            world.work();
            world.plan();
        }
    }
}

fn scale(world: &mut World, id: ServiceId, replicas: u64) {
    world.update(id, |spec| spec.mode = ServiceMode::Replicated { replicas });
}

fn old_tasks(world: &World, id: ServiceId) -> Vec<Arc<Task>> {
    let template = world.store.service(&id).unwrap().template;
    let mut tasks = Vec::from_iter(world.store.tasks_of_service(&id).cloned());
    tasks.retain(|it| it.template != template && it.status.state == TaskState::Running);
    tasks
}

fn updated_nodes(world: &World, id: ServiceId) -> Vec<u64> {
    let nodes = BTreeSet::from_iter(new_tasks(world, id).iter().filter_map(|it| it.node));
    Vec::from_iter((1..20).filter(|it| nodes.contains(&node_id(*it))))
}

#[test]
fn each_stage_is_held() {
    let (mut world, id) = updating(3, staged(8, "1, 50%", "2m"), |_| {});
    pass(&mut world, 110);
    assert_eq!(running(&world, id), (1, 7));
    let message = status(&world, id).message;
    assert_eq!(
        message,
        "update in progress; stage 1 of 3 (1) is held for 2m"
    );
    pass(&mut world, 110);
    assert_eq!(running(&world, id), (4, 4));
    pass(&mut world, 60);
    assert_eq!(running(&world, id), (8, 0));
    assert_eq!(status(&world, id).state, UpdateState::Completed);
}

#[test]
fn crash_and_scale_up_keep_the_old_version() {
    let (mut world, id) = updating(2, staged(3, "1", "manual"), |_| {});
    for task in old_tasks(&world, id) {
        world.say(&task, TaskState::Failed);
    }
    scale(&mut world, id, 6);
    // A new leader knows only the store.
    world.agenda = crate::Agenda::new();
    pass(&mut world, 600);
    assert_eq!(running(&world, id), (1, 5));
    world.write(Write::PromoteService { id }).unwrap();
    let again = world.write(Write::PromoteService { id }).unwrap_err();
    assert!(again.message.contains("is in no hold"), "{again}");
    pass(&mut world, 20);
    assert_eq!(running(&world, id), (6, 0));
}

#[test]
fn no_slot_keeps_a_version_whose_withdrawn_grant_the_update_gives_up() {
    let change = |world: &mut World, add: Vec<Grant>, remove: Vec<Grant>| {
        let stack = "shop".to_owned();
        let write = Write::ChangeGrants { stack, add, remove };
        world.write(write).unwrap();
    };
    let mut spec = labelled(staged(3, "1", "manual"), &[(STACK, "shop")]);
    spec.task.container.confinement.oom_score_adj = -1;
    let (mut world, id) = updating(2, spec, |world| {
        change(world, vec![Grant::Privileged], Vec::new());
    });
    // Both versions need the grant, so the stage goes on.
    change(&mut world, Vec::new(), vec![Grant::Privileged]);
    pass(&mut world, 20);
    assert_eq!(running(&world, id), (1, 2));

    world.update(id, |spec| {
        spec.task.container.confinement.oom_score_adj = 0;
        spec.mode = ServiceMode::Replicated { replicas: 5 };
    });
    pass(&mut world, 60);
    assert_eq!(running(&world, id), (5, 0));
}

#[test]
fn late_crash_of_the_canary_pauses_and_spreads_nothing() {
    let (mut world, id) = updating(2, staged(3, "1", "5m"), |_| {});
    pass(&mut world, 200);
    world.say(&new_tasks(&world, id)[0], TaskState::Failed);
    world.say(&old_tasks(&world, id)[0], TaskState::Failed);
    pass(&mut world, 600);
    assert_eq!(status(&world, id).state, UpdateState::Paused);
    assert_eq!(running(&world, id), (1, 2));

    let service = world.store.service(&id).unwrap().clone();
    let back = Write::UpdateService {
        id,
        version: service.meta.version,
        spec: Box::new((*service.spec).clone()),
        rollback: Rollback::Previous,
        is_scaling: false,
    };
    world.write(back).unwrap();
    pass(&mut world, 20);
    assert_eq!(status(&world, id).state, UpdateState::RollbackCompleted);
    assert_eq!(running(&world, id), (3, 0));
}

#[test]
fn correction_during_a_hold_reaches_the_same_canary() {
    let (mut world, id) = updating(2, staged(4, "1", "manual"), |_| {});
    let slot = new_tasks(&world, id)[0].slot;
    set_image(&mut world, id, "newer");
    pass(&mut world, 10);
    world.say(&old_tasks(&world, id)[0], TaskState::Failed);
    pass(&mut world, 20);
    let wanted = world
        .store
        .tasks_of_service(&id)
        .filter(|it| it.is_runnable());
    let changed = wanted.filter_map(|task| {
        let template = world.store.template(&id, task.template).unwrap();
        let image = template.spec.container.image.as_str();
        image.starts_with("new").then_some((task.slot, image))
    });
    assert_eq!(Vec::from_iter(changed), [(slot, "newer")]);
}

#[test]
fn ring_without_a_node_that_answers_proves_nothing() {
    let offline = |world: &mut World| {
        world.node_status(1, NodeState::Down);
        world.node_status(4, NodeState::Down);
    };
    let (mut world, id) = updating(6, fleet(), offline);
    pass(&mut world, 300);
    assert_eq!(updated_nodes(&world, id), [0; 0]);
    assert!(status(&world, id).message.contains("has no new task"));
    world.node_status(4, NodeState::Ready);
    pass(&mut world, 50);
    assert_eq!(updated_nodes(&world, id), [4]);
    pass(&mut world, 50);
    assert_eq!(updated_nodes(&world, id), [2, 4, 5]);
    pass(&mut world, 60);
    assert_eq!(status(&world, id).state, UpdateState::Completed);
}

#[test]
fn silence_after_the_update_is_a_failure_and_a_goodbye_is_none() {
    for (message, state) in [
        ("", UpdateState::Paused),
        (
            wsw_api::presence::Goodbye::ShuttingDown.message(),
            UpdateState::Completed,
        ),
    ] {
        let (mut world, id) = updating(6, fleet(), |_| {});
        pass(&mut world, 20);
        world.set_node(1, |node| {
            (node.status.state, node.status.message) = (NodeState::Down, message.into());
        });
        pass(&mut world, 200);
        let status = status(&world, id);
        assert_eq!(status.state, state, "{}", status.message);
        assert_eq!(status.message.contains("silence of"), message.is_empty());
    }
}

#[test]
fn stages_that_cannot_work_are_refused() {
    let job = ServiceSpec {
        mode: ServiceMode::GlobalJob,
        ..staged(1, "1", "1m")
    };
    for spec in [
        job,
        staged(2, RINGS, "1m"),
        staged(2, "node.colour==red", "1m"),
    ] {
        let spec = Box::new(spec);
        let error = World::latest(1).write(Write::CreateService { spec });
        assert!(error.unwrap_err().message.contains(UPDATE_STAGES));
    }
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Crash(usize),
    Scale(u64),
    Node(u64, NodeState),
    Leader,
    Wait(u64),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        (0..100_usize).prop_map(Event::Crash),
        (1..12_u64).prop_map(Event::Scale),
        (0..100_u64).prop_map(|it| Event::Node(it, NodeState::Down)),
        (0..100_u64).prop_map(|it| Event::Node(it, NodeState::Ready)),
        Just(Event::Leader),
        (1..15_u64).prop_map(Event::Wait),
    ]
}

/// Checks the new tasks against the stages `1, 50%` of at most `size` slots, or against the rings.
fn check_stage(world: &World, id: ServiceId, has_rings: bool, size: u64) {
    let Some(stage) = world.store.service(&id).unwrap().stage() else {
        return;
    };
    let (number, shown) = (u64::from(stage.number), world.show(id));
    let slots = new_tasks(world, id).into_iter();
    let slots = BTreeSet::from_iter(slots.map(|it| (it.slot, it.node.filter(|_| it.slot == 0))));
    let is_within = match number {
        _ if has_rings => (updated_nodes(world, id).iter()).all(|it| (it - 1) % 3 <= number),
        0 => slots.len() <= 1,
        1 => slots.len() as u64 <= size.div_ceil(2),
        _ => true,
    };
    assert!(is_within, "stage {number}:\n{shown}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(wsw_test_support::size::sized(100, 1_000)))]
    #[test]
    fn no_new_task_is_beyond_its_stage(
        nodes in 3..8_u64,
        replicas in prop::option::of(2..10_u64),
        (has_rings, keeps, starts_first) in any::<(bool, bool, bool)>(),
        parallelism in 0..3_u64,
        events in prop::collection::vec(event(), 5..20),
    ) {
        let has_rings = has_rings && replicas.is_none();
        let mut spec = staged(0, if has_rings { RINGS } else { "1, 50%" }, "15s");
        spec.mode = replicas.map_or(ServiceMode::Global, |replicas| ServiceMode::Replicated { replicas });
        spec.annotations.labels.extend(keeps.then(|| (OFFLINE.into(), "keep".into())));
        spec.update = Some(UpdateConfig {
            parallelism,
            order: if starts_first { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst },
            failure_action: FailureAction::Continue,
            ..UpdateConfig::default()
        });
        let (mut world, id) = updating(nodes, spec, |_| {});
        let mut size = replicas.unwrap_or(nodes);
        for event in events {
            let mut seconds = 1;
            match event {
                Event::Crash(at) => {
                    let mut tasks = Vec::from_iter(world.store.tasks().cloned());
                    tasks.retain(|it| it.status.state == TaskState::Running);
                    if let Some(task) = tasks.get(at % tasks.len().max(1)) {
                        world.say(task, TaskState::Failed);
                    }
                }
                Event::Scale(count) if replicas.is_some() => {
                    size = size.max(count);
                    scale(&mut world, id, count);
                }
                Event::Scale(_) => {}
                Event::Node(at, state) => world.node_status(at % nodes + 1, state),
                Event::Leader => world.agenda = crate::Agenda::new(),
                Event::Wait(time) => seconds = time,
            }
            for _ in 0..seconds {
                pass(&mut world, 1);
                check_stage(&world, id, has_rings, size);
            }
        }
        (1..=nodes).for_each(|number| world.node_status(number, NodeState::Ready));
        for _ in 0..20 {
            world.now = world.now.after(20 * SECOND);
            pass(&mut world, 1);
            check_stage(&world, id, has_rings, size);
        }
        let status = &world.store.service(&id).unwrap().update_status;
        let has_ended = status.as_ref().is_none_or(|it| it.state == UpdateState::Completed);
        prop_assert!(has_ended, "{status:?}\n{}", world.show(id));
        prop_assert!(running(&world, id).1 == 0, "{}", world.show(id));
    }
}
