//! Scenarios of jobs with a schedule. The clock of these tests starts at 00:16:40 UTC.

use crate::Agenda;
use crate::fixture::{World, node_id, spec};
use crate::plan::next_run_by_wall_clock;
use wsw_api::id::ServiceId;
use wsw_api::labels::{CRON, CRON_OVERLAP};
use wsw_api::object::{JobStatus, NodeState};
use wsw_api::spec::{ServiceMode, ServiceSpec};
use wsw_api::task::{Task, TaskState};
use wsw_api::time::{SECOND, Time};

const MINUTE: u64 = 60 * SECOND;
/// The next time that a job with `*/10 * * * *` runs.
const FIRST: Time = Time(20 * MINUTE);

fn scheduled(cron: &str) -> ServiceSpec {
    let mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let mut wanted = ServiceSpec {
        mode,
        ..spec("backup", 0)
    };
    let labels = &mut wanted.annotations.labels;
    labels.insert(CRON.into(), cron.into());
    wanted.task.restart.delay = 0;
    wanted
}

fn runnable(world: &World, service: ServiceId) -> Vec<Task> {
    let tasks = world.store.tasks_of_service(&service);
    let runnable = tasks.filter(|task| task.is_runnable());
    runnable.map(|task| (**task).clone()).collect()
}

fn run(world: &World, service: ServiceId) -> JobStatus {
    world.store.service(&service).unwrap().job.unwrap()
}

fn note(world: &World, service: ServiceId) -> Option<String> {
    let service = world.store.service(&service).unwrap();
    service.update_status.clone().map(|status| status.message)
}

fn advance(world: &mut World, to: Time) {
    world.now = to;
    world.settle();
}

/// Sets the leader's wall clock.
fn set_clock(world: &mut World, shown: Time) {
    let signed = |time: Time| i64::try_from(time.0).unwrap();
    let ahead = signed(shown) - signed(world.now);
    world.store.set_wall_ahead(ahead);
    world.agenda.mark_all();
    world.settle();
}

fn complete(world: &mut World, service: ServiceId) {
    for task in runnable(world, service) {
        world.say(&task, TaskState::Complete);
    }
    world.settle();
}

#[test]
fn job_runs_at_its_times_only() {
    let mut world = World::new(1);
    let id = world.create(scheduled("*/10 * * * *"));
    world.settle();
    assert_eq!(world.store.task_count(), 0, "not before its time");
    assert_eq!(note(&world, id).as_deref(), Some("runs by its schedule"));
    for at in [FIRST, FIRST.after(10 * MINUTE)] {
        assert_eq!(world.agenda.next_wake(), Some(at));
        advance(&mut world, at);
        assert_eq!(run(&world, id).last_execution, at);
        assert_eq!(runnable(&world, id).len(), 1);
        complete(&mut world, id);
        assert!(runnable(&world, id).is_empty());
    }
    assert_eq!(note(&world, id), None);
}

#[test]
fn missed_runs_are_made_up_once() {
    let mut world = World::new(1);
    let id = world.create(scheduled("*/10 * * * *"));
    world.settle();
    // No manager runs for an hour; then another one leads.
    world.agenda = Agenda::new();
    let back = FIRST.after(61 * MINUTE);
    advance(&mut world, back);
    let first = run(&world, id);
    assert_eq!(first.last_execution, back);
    complete(&mut world, id);
    assert_eq!(run(&world, id), first, "one run for all that were missed");
    assert_eq!(world.agenda.next_wake(), Some(FIRST.after(70 * MINUTE)));
}

#[test]
fn schedules_follow_a_corrected_wall_clock() {
    let mut world = World::new(1);
    let id = world.create(scheduled("*/10 * * * *"));
    advance(&mut world, FIRST);
    complete(&mut world, id);
    let minute = i64::try_from(MINUTE).unwrap();
    // At 00:20 of cluster time the wall clock shows 00:24, then 00:15. The run of 00:20 is not repeated.
    for (ahead, next) in [(4, 6), (-5, 15), (0, 10)] {
        world.store.set_wall_ahead(ahead * minute);
        world.agenda.mark_all();
        world.settle();
        assert_eq!(world.agenda.next_wake(), Some(FIRST.after(next * MINUTE)));
        let service = world.store.service(&id).unwrap();
        let shown = next_run_by_wall_clock(&world.store, service);
        let minutes = i64::try_from(next).unwrap() + ahead;
        let by_wall_clock = FIRST.after(u64::try_from(minutes).unwrap() * MINUTE);
        assert_eq!(shown, Some(by_wall_clock));
    }
    world.store.set_wall_ahead(4 * minute);
    world.agenda.mark_all();
    let first = run(&world, id);
    advance(&mut world, FIRST.after(6 * MINUTE));
    assert_eq!(run(&world, id).iteration, first.iteration + 1);
}

#[test]
fn clock_step_over_runs_is_made_up_once() {
    let mut world = World::new(1);
    let id = world.create(scheduled("*/10 * * * *"));
    advance(&mut world, FIRST);
    complete(&mut world, id);
    let first = run(&world, id);
    let set_to = FIRST.after(25 * MINUTE);
    set_clock(&mut world, set_to);
    let second = run(&world, id);
    assert_eq!(second.iteration, first.iteration + 1);
    assert_eq!(second.last_execution, set_to);
    complete(&mut world, id);
    assert_eq!(run(&world, id), second, "one run for all that were missed");
    assert_eq!(world.agenda.next_wake(), Some(FIRST.after(5 * MINUTE)));
    // Cluster time of another leader begins with its wall clock.
    world.agenda = Agenda::new();
    world.now = set_to.after(MINUTE);
    set_clock(&mut world, set_to.after(MINUTE));
    assert_eq!(run(&world, id), second, "a new leader repeats no run");
    assert_eq!(world.agenda.next_wake(), Some(FIRST.after(30 * MINUTE)));
}

#[test]
fn run_of_a_wrong_clock_is_not_repeated() {
    let mut world = World::new(1);
    let id = world.create(scheduled("0 3 * * *"));
    let (right, three) = (world.now, Time(180 * MINUTE));
    set_clock(&mut world, three);
    let first = run(&world, id);
    assert_eq!(first.last_execution, three);
    complete(&mut world, id);
    set_clock(&mut world, right);
    assert_eq!(run(&world, id), first);
    let tomorrow = three.after(24 * 60 * MINUTE);
    assert_eq!(world.agenda.next_wake(), Some(tomorrow));
    advance(&mut world, tomorrow);
    assert_eq!(run(&world, id).iteration, first.iteration + 1);
}

#[test]
fn run_is_skipped_while_the_previous_one_runs() {
    let mut world = World::new(1);
    let id = world.create(scheduled("*/10 * * * *"));
    advance(&mut world, FIRST);
    let (first, task) = (run(&world, id), runnable(&world, id));
    advance(&mut world, FIRST.after(10 * MINUTE));
    assert_eq!(run(&world, id), first);
    assert_eq!(runnable(&world, id)[0].id, task[0].id, "it continues");
    assert_eq!(
        note(&world, id).as_deref(),
        Some("run skipped: the previous one has not ended")
    );
    complete(&mut world, id);
    assert_eq!(run(&world, id), first, "what was skipped is not made up");
    advance(&mut world, FIRST.after(20 * MINUTE));
    assert_eq!(run(&world, id).iteration, first.iteration + 1);
}

#[test]
fn run_between_two_tasks_is_in_progress() {
    let mut world = World::new(1);
    let mut wanted = scheduled("*/10 * * * *");
    wanted.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 2,
    };
    let id = world.create(wanted);
    advance(&mut world, FIRST);
    let first = run(&world, id);
    world.now = FIRST.after(10 * MINUTE);
    complete(&mut world, id);
    assert_eq!(run(&world, id), first);
    assert_eq!(runnable(&world, id)[0].slot, 1);
}

#[test]
fn runs_overlap_on_request_up_to_a_limit() {
    let mut world = World::new(1);
    let mut wanted = scheduled("*/10 * * * *");
    let labels = &mut wanted.annotations.labels;
    labels.insert(CRON_OVERLAP.into(), "true".into());
    let id = world.create(wanted);
    for count in 0..12 {
        advance(&mut world, FIRST.after(count * 10 * MINUTE));
    }
    assert_eq!(runnable(&world, id).len(), 10, "{}", world.show(id));
    assert_eq!(
        note(&world, id).as_deref(),
        Some("run skipped: 10 earlier ones have not ended")
    );
    complete(&mut world, id);
    assert!(runnable(&world, id).is_empty(), "{}", world.show(id));
    // Tasks of earlier runs leave a drained node like any other.
    advance(&mut world, FIRST.after(120 * MINUTE));
    advance(&mut world, FIRST.after(130 * MINUTE));
    assert_eq!(runnable(&world, id).len(), 2);
    world.node_status(1, NodeState::Down);
    world.settle();
    let on_node = world.store.tasks_on_node(&node_id(1));
    assert_eq!(on_node.filter(|task| task.is_runnable()).count(), 0);
}

#[test]
fn ordinary_update_does_not_run_the_job() {
    let mut world = World::new(1);
    let id = world.create(scheduled("*/10 * * * *"));
    advance(&mut world, FIRST);
    let (first, task) = (run(&world, id), runnable(&world, id));
    world.update(id, |spec| {
        let labels = &mut spec.annotations.labels;
        labels.insert(CRON.into(), "45 * * * *".into());
        spec.task.container.image = "app:2".into();
    });
    world.settle();
    assert_eq!(runnable(&world, id)[0].id, task[0].id, "it continues");
    complete(&mut world, id);
    assert_eq!(run(&world, id), first);
    assert_eq!(world.agenda.next_wake(), Some(Time(45 * MINUTE)));
    // `--force` runs it at once.
    world.update(id, |spec| spec.task.force_update += 1);
    world.settle();
    assert_eq!(run(&world, id).iteration, first.iteration + 1);
    let now = runnable(&world, id);
    let service = world.store.service(&id).unwrap();
    assert_eq!((now.len(), now[0].template), (1, service.template));
}

#[test]
fn update_at_a_scheduled_time_begins_the_run() {
    let mut world = World::new(1);
    let id = world.create(scheduled("*/10 * * * *"));
    world.settle();
    world.now = FIRST;
    world.update(id, |spec| spec.task.container.image = "app:2".into());
    world.settle();
    assert_eq!(run(&world, id).last_execution, FIRST);
    assert_eq!(runnable(&world, id).len(), 1);
}

#[test]
fn job_without_its_schedule_runs_like_any_other() {
    let mut world = World::new(1);
    let id = world.create(scheduled("*/10 * * * *"));
    world.settle();
    world.update(id, |spec| spec.annotations.labels.clear());
    world.settle();
    assert_eq!(runnable(&world, id).len(), 1);
    assert_eq!(world.agenda.next_wake(), None);
}

#[test]
fn ended_runs_stay_up_to_the_history_limit() {
    for mode in [scheduled("").mode, ServiceMode::GlobalJob] {
        let mut world = World::new(1);
        let id = world.create(ServiceSpec {
            mode,
            ..scheduled("*/10 * * * *")
        });
        for count in 0..8 {
            advance(&mut world, FIRST.after(count * 10 * MINUTE));
            assert_eq!(runnable(&world, id).len(), 1);
            complete(&mut world, id);
        }
        assert_eq!(world.store.task_count(), 5, "{}", world.show(id));
    }
}

#[test]
fn update_does_not_repeat_a_global_job() {
    let mut world = World::latest(2);
    let id = world.create(ServiceSpec {
        mode: ServiceMode::GlobalJob,
        ..scheduled("*/10 * * * *")
    });
    advance(&mut world, FIRST);
    complete(&mut world, id);
    world.update(id, |spec| spec.task.container.image = "app:2".into());
    world.settle();
    assert!(runnable(&world, id).is_empty(), "{}", world.show(id));
    advance(&mut world, FIRST.after(10 * MINUTE));
    assert_eq!(runnable(&world, id).len(), 2);
}
