//! Tests of releases whose services hand data over, and of the versions that a rollback returns to.

use crate::fixture::{World, spec};
use std::sync::Arc;
use wsw_api::automation::STACK;
use wsw_api::control::{Rollback, Write};
use wsw_api::labels::AFTER;
use wsw_api::object::NodeState;
use wsw_api::release::{DEFAULT_TIMEOUT, Part, Release, State, Step};
use wsw_api::spec::{Availability, Mount, MountKind, PortConfig, ServiceSpec};
use wsw_api::task::{Task, TaskState};
use wsw_api::time::SECOND;

const BROKEN: &str = "broken";

/// A service of the stack `app`; a source that begins with a slash is a bind mount.
pub(super) fn service(name: &str, sources: &[&str]) -> ServiceSpec {
    let mut spec = spec(&format!("app_{name}"), 1);
    spec.annotations.labels.insert(STACK.into(), "app".into());
    let mount = |(at, source): (usize, &&str)| Mount {
        kind: match source.starts_with('/') {
            true => MountKind::Bind,
            false => MountKind::Volume,
        },
        source: (*source).into(),
        target: format!("/data{at}"),
        ..Mount::default()
    };
    spec.task.container.mounts = sources.iter().enumerate().map(mount).collect();
    spec
}

pub(super) fn after(mut spec: ServiceSpec, other: &str) -> ServiceSpec {
    spec.annotations
        .labels
        .insert(AFTER.into(), format!("{other}:healthy"));
    spec
}

pub(super) fn broken(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.container.image = BROKEN.into();
    spec
}

/// Begins the release that gives the stack these services.
pub(super) fn begin(world: &mut World, specs: Vec<ServiceSpec>) -> wsw_api::Result<()> {
    let view = world.store.clone();
    let part = |name: &str, spec: Option<ServiceSpec>| {
        let is_same = view.service_by_name(name).map(|it| &*it.spec) == spec.as_ref();
        Arc::new(Part {
            name: name.to_owned(),
            spec: spec.map(Arc::new),
            auth: None,
            step: if is_same {
                Step::Unchanged
            } else {
                Step::Waiting
            },
            before: None,
            is_replaced: false,
        })
    };
    let gone =
        (view.services()).filter(|it| specs.iter().all(|own| own.annotations.name != it.name()));
    let mut parts: Vec<_> = gone.map(|it| part(it.name(), None)).collect();
    parts.extend(
        specs
            .iter()
            .map(|it| part(&it.annotations.name, Some(it.clone()))),
    );
    let now = world.now;
    let mut copy = view.clone();
    super::mark_replaced((&view, &mut copy), &mut parts, &[], now);
    super::review(copy, &parts, now, &mut world.mint())?;
    let head = Release {
        stack: "app".into(),
        number: super::next_number(&view, "app")?,
        timeout: DEFAULT_TIMEOUT,
        ..Release::default()
    };
    let mut writes = super::begin(&view, &head, &parts).into_iter();
    writes.try_for_each(|write| world.write(write).map(drop))
}

/// Plays the release to its end with slow exits, and checks that no two services ever have live tasks
/// with the same mount, unless `may_share`.
pub(super) fn finish(world: &mut World, may_share: bool) -> State {
    for round in 0..200 {
        let tasks: Vec<Arc<Task>> = world.store.tasks().cloned().collect();
        let mut writers = std::collections::BTreeMap::new();
        for task in tasks
            .iter()
            .filter(|it| it.is_placed() && it.status.state.is_live())
        {
            let template = world
                .store
                .template(&task.service, task.template)
                .unwrap()
                .clone();
            for mount in &template.spec.container.mounts {
                let first = *writers.entry(mount.source.clone()).or_insert(task.service);
                assert!(
                    may_share || first == task.service,
                    "two services have {}",
                    mount.source
                );
            }
            let next = match task.desired {
                desired if !desired.wants_run() => (round % 10 == 9).then_some(TaskState::Shutdown),
                wsw_api::DesiredState::Ready => None,
                _ if template.spec.container.image == BROKEN => Some(TaskState::Failed),
                _ => Some(TaskState::Running),
            };
            next.into_iter().for_each(|state| world.say(task, state));
        }
        world.now = world.now.after(SECOND);
        world.lead();
        let state = world.store.last_release("app").unwrap().head.state;
        if !state.is_in_progress() {
            return state;
        }
    }
    panic!("the release does not end");
}

pub(super) fn deployed(specs: Vec<ServiceSpec>) -> World {
    let mut world = World::latest(1);
    begin(&mut world, specs).unwrap();
    assert_eq!(finish(&mut world, true), State::Complete);
    world
}

fn names(world: &World) -> Vec<&str> {
    let mut names: Vec<&str> = world.store.services().map(|it| it.name()).collect();
    names.sort_unstable();
    names
}

fn roll_back(world: &mut World, name: &str) -> wsw_api::Result<String> {
    let service = world.store.service_by_name(name).unwrap().clone();
    world.write(Write::UpdateService {
        id: service.id,
        version: service.meta.version,
        spec: Box::new((*service.spec).clone()),
        rollback: Rollback::Previous,
        is_scaling: false,
    })?;
    Ok(world
        .store
        .service(&service.id)
        .unwrap()
        .spec
        .task
        .container
        .image
        .clone())
}

#[test]
fn renamed_service_exits_before_its_successor_exists() {
    for source in ["rows", "/srv/rows"] {
        let with_port = |name| {
            let mut spec = service(name, &[source]);
            spec.endpoint.ports.push(PortConfig {
                target: 5432,
                published: 5432,
                ..PortConfig::default()
            });
            spec
        };
        let mut world = deployed(vec![with_port("db")]);
        begin(&mut world, vec![with_port("postgres")]).unwrap();
        assert_eq!(finish(&mut world, false), State::Complete);
        assert_eq!(names(&world), ["app_postgres"]);
    }
}

#[test]
fn failed_rename_brings_the_old_service_back() {
    let stack = |db: &str| vec![service(db, &["rows"]), after(service("web", &[]), db)];
    for fails in [0, 1] {
        let mut world = deployed(stack("db"));
        let mut next = stack("postgres");
        next[fails] = broken(next[fails].clone());
        begin(&mut world, next).unwrap();
        assert_eq!(finish(&mut world, false), State::RolledBack);
        assert_eq!(names(&world), ["app_db", "app_web"]);
    }
}

#[test]
fn service_that_stays_lets_go_of_a_volume_first() {
    let mut world = deployed(vec![service("app", &["rows"])]);
    begin(
        &mut world,
        vec![service("app", &[]), service("db", &["rows"])],
    )
    .unwrap();
    assert_eq!(finish(&mut world, false), State::Complete);
}

#[test]
fn replica_on_a_lost_node_holds_its_volume_until_it_is_told_to_stop() {
    for (replicas, is_handed_over) in [(1, true), (2, false)] {
        let giver = |sources| ServiceSpec {
            mode: spec("", replicas).mode,
            ..service("a", sources)
        };
        let mut world = deployed(vec![giver(&["rows", "files"])]);
        begin(&mut world, vec![giver(&["rows"]), service("b", &["files"])]).unwrap();
        world.lead();
        world.node_status(1, NodeState::Down);
        world.lead();
        assert_eq!(names(&world).contains(&"app_b"), is_handed_over);
        if !is_handed_over {
            world.node_status(1, NodeState::Ready);
            assert_eq!(finish(&mut world, false), State::Complete);
        }
    }
}

#[test]
fn kept_task_holds_its_volume_until_its_node_is_drained_or_its_service_removed() {
    let giver = |sources| {
        let mut spec = service("a", sources);
        (spec.annotations.labels).insert("wsw.offline".into(), "keep".into());
        spec
    };
    for stays in [true, false] {
        let mut world = deployed(vec![giver(&["files"])]);
        world.node_status(1, NodeState::Down);
        let mut specs = vec![service("b", &["files"])];
        specs.extend(stays.then(|| giver(&[])));
        begin(&mut world, specs).unwrap();
        world.lead();
        world.lead();
        assert_eq!(names(&world), [if stays { "app_a" } else { "app_b" }]);
        world.set_node(1, |node| node.spec.availability = Availability::Drain);
        // One round stops the task, and the next continues the release.
        world.lead();
        world.lead();
        assert!(names(&world).contains(&"app_b"));
    }
}

#[test]
fn service_that_has_not_come_back_is_not_shown_as_restored() {
    let mut world = deployed(vec![service("db", &["rows"])]);
    world.node_status(1, NodeState::Down);
    begin(&mut world, vec![service("db", &["rows", "logs"])]).unwrap();
    for _ in 0..10 {
        world.lead();
        world.now = world.now.after(DEFAULT_TIMEOUT);
    }
    let release = world.store.last_release("app").unwrap();
    let (state, _) = super::progress(&world.store, &release.head, &release.parts["app_db"]);
    assert_eq!((release.head.state, state), (State::Paused, "restoring"));
}

#[test]
fn handover_against_a_dependency_removes_the_giver_first() {
    let mut world = deployed(vec![service("app", &["rows"])]);
    let next = vec![after(service("app", &[]), "db"), service("db", &["rows"])];
    begin(&mut world, next).unwrap();
    assert_eq!(finish(&mut world, false), State::Complete);
}

#[test]
fn stopped_service_does_not_start_beside_its_successor() {
    let mut world = deployed(vec![service("db", &["rows"])]);
    let id = world.store.service_by_name("app_db").unwrap().id;
    let running = world.store.service(&id).unwrap().spec.clone();
    world.update(id, |spec| {
        let labels = &mut spec.annotations.labels;
        labels.insert(wsw_api::labels::STOPPED.into(), "true".into());
    });
    world.settle();
    begin(&mut world, vec![service("postgres", &["rows"])]).unwrap();
    let start = Write::UpdateService {
        id,
        version: world.store.service(&id).unwrap().meta.version,
        spec: Box::new((*running).clone()),
        rollback: Rollback::No,
        is_scaling: false,
    };
    let error = world.write(start).unwrap_err().message;
    assert!(error.contains("this service and app_postgres"), "{error}");
    assert_eq!(finish(&mut world, false), State::Complete);
}

#[test]
fn service_without_shared_data_is_removed_last() {
    let mut world = deployed(vec![service("old", &["old"])]);
    let id = world.store.service_by_name("app_old").unwrap().id;
    begin(&mut world, vec![broken(service("new", &["new"]))]).unwrap();
    assert_eq!(finish(&mut world, false), State::RolledBack);
    assert_eq!(world.show(id), "1 n1 running running\n");
}

#[test]
fn failed_release_is_no_target_of_a_rollback() {
    let mut world = deployed(vec![service("web", &[])]);
    begin(&mut world, vec![broken(service("web", &[]))]).unwrap();
    assert_eq!(finish(&mut world, false), State::RolledBack);
    let error = roll_back(&mut world, "app_web").unwrap_err().message;
    assert!(error.contains("does not have a previous spec"), "{error}");
}

#[test]
fn rollback_skips_a_version_whose_update_failed() {
    let mut world = deployed(vec![service("web", &[])]);
    let id = world.store.service_by_name("app_web").unwrap().id;
    let fail = |world: &mut World| {
        world.update(id, |spec| spec.task.container.image = BROKEN.into());
        let new = world
            .store
            .tasks()
            .find(|it| it.desired.wants_run())
            .unwrap()
            .clone();
        world.say(&new, TaskState::Rejected);
        world.plan();
    };
    fail(&mut world);
    world.update(id, |spec| spec.task.container.image = "app:2".into());
    world.settle();
    assert_eq!(roll_back(&mut world, "app_web").unwrap(), "app:latest");
    world.settle();
    fail(&mut world);
    assert_eq!(roll_back(&mut world, "app_web").unwrap(), "app:latest");
    assert!(roll_back(&mut world, "app_web").is_err());
}

#[test]
fn only_a_busy_release_is_looked_at_in_every_round() {
    let is_looked_at = |world: &World| {
        let mut stacks = super::Stacks::default();
        stacks.note("app", &super::due(&world.store, "app", None, world.now));
        !stacks
            .take(&world.store, &Default::default(), world.now)
            .is_empty()
    };
    let mut world = World::latest(1);
    begin(&mut world, vec![service("web", &[])]).unwrap();
    assert!(is_looked_at(&world));
    assert_eq!(finish(&mut world, true), State::Complete);
    assert!(!is_looked_at(&world));
}

#[test]
fn a_release_leaves_a_name_alone_that_has_passed_to_others() {
    let mut world = deployed(vec![service("eu_db", &[])]);
    // The removal of the old service waits for the new one.
    begin(&mut world, vec![service("web", &[])]).unwrap();
    let id = world.store.service_by_name("app_eu_db").unwrap().id;
    world.write(Write::RemoveService { id }).unwrap();
    let mut other = service("eu_db", &[]);
    (other.annotations.labels).insert(STACK.into(), "app_eu".into());
    world.create(other);
    assert_eq!(finish(&mut world, true), State::RolledBack);
    assert_eq!(names(&world), ["app_eu_db"]);
}

#[test]
fn the_users_of_a_stack_get_no_history_of_an_earlier_one() {
    for is_removed in [false, true] {
        let mut world = deployed(vec![service("web", &[])]);
        begin(&mut world, vec![broken(service("web", &[]))]).unwrap();
        assert_eq!(finish(&mut world, true), State::RolledBack);
        if is_removed {
            let id = world.store.service_by_name("app_web").unwrap().id;
            world.write(Write::RemoveService { id }).unwrap();
        }
        assert!(world.store.release("app", 1).is_some());
        let (stack, add, remove) = ("app".into(), Vec::new(), Vec::new());
        (world.write(Write::ChangeGrants { stack, add, remove })).unwrap();
        assert_eq!(world.store.release("app", 1).is_none(), is_removed);
    }
}

#[test]
fn a_release_waits_for_the_further_nodes_of_a_global_service() {
    let global = |constraints: Vec<String>| {
        let mut spec = service("web", &[]);
        spec.mode = wsw_api::spec::ServiceMode::Global;
        spec.task.placement.constraints = constraints;
        spec
    };
    let mut world = World::latest(2);
    let first = format!("node.id=={}", crate::fixture::node_id(1));
    begin(&mut world, vec![global(vec![first])]).unwrap();
    assert_eq!(finish(&mut world, true), State::Complete);

    begin(&mut world, vec![global(Vec::new())]).unwrap();
    world.lead();
    let state = |world: &World| world.store.last_release("app").unwrap().head.state;
    assert_eq!(state(&world), State::Deploying);
    assert_eq!(finish(&mut world, true), State::Complete);
    let running = (world.store.tasks()).filter(|it| it.status.state == TaskState::Running);
    assert_eq!(running.count(), 2);
}

#[test]
fn only_servers_that_have_exited_are_started_again() {
    let once = |name: &str| {
        let mut spec = service(name, &[]);
        spec.task.restart.condition = wsw_api::spec::RestartCondition::OnFailure;
        spec
    };
    let specs = vec![once("db"), once("import"), after(service("web", &[]), "db")];
    let mut world = deployed(specs.clone());
    let stopped = |world: &World| super::stopped_servers(&world.store, &Vec::from_iter(&specs));
    assert!(stopped(&world).is_empty());

    for task in Vec::from_iter(world.store.tasks().cloned()) {
        world.say(&task, TaskState::Complete);
    }
    world.lead();
    assert_eq!(Vec::from_iter(stopped(&world)), ["app_db"]);
}
