//! Tests of the first and the last step of a release.

use super::tests::{after, begin, broken, deployed, finish, service};
use crate::Agenda;
use crate::fixture::World;
use wsw_api::fetch::FetchProgress;
use wsw_api::release::{State, Step};
use wsw_api::time::SECOND;

/// Begins a release with a new image for `db`, and another setting for `web`.
fn fetching() -> World {
    let (mut db, mut web) = (service("db", &[]), service("web", &[]));
    let mut world = deployed(vec![db.clone(), web.clone()]);
    world.agenda = Agenda::with_fetches();
    db.task.container.image = "next".into();
    web.task.container.env.push("A=1".into());
    begin(&mut world, vec![db, web]).unwrap();
    world
}

fn answer(world: &mut World, progress: &FetchProgress) {
    for (node, rows) in world.agenda.take_fetches() {
        let answers = rows.iter().map(|it| (it.key.clone(), progress.clone()));
        world.agenda.report_fetches(node, answers.collect());
    }
    world.lead();
}

fn is_untouched(world: &World) -> bool {
    let parts = &world.store.last_release("app").unwrap().parts;
    parts.values().all(|it| it.step == Step::Waiting)
}

#[test]
fn no_service_is_written_before_all_images_are_there_however_long_that_takes() {
    let mut world = fetching();
    world.now = world.now.after(7_200 * SECOND);
    world.lead();
    let release = world.store.last_release("app").unwrap();
    let shown = super::progress(&world.store, &release.head, &release.parts["app_db"]);
    assert_eq!(shown, ("fetching", "0 of 1 nodes".into()));
    assert!(is_untouched(&world));

    answer(&mut world, &FetchProgress::Ready);
    assert_eq!(finish(&mut world, true), State::Complete);
}

#[test]
fn missing_image_changes_nothing() {
    let mut world = fetching();
    answer(&mut world, &FetchProgress::Failed("no such layer".into()));
    let head = &world.store.last_release("app").unwrap().head;
    assert_eq!(head.state, State::RolledBack);
    assert_eq!(
        head.failure.as_ref().unwrap().message,
        "n1 cannot fetch its image: no such layer"
    );
    assert!(is_untouched(&world));
}

#[test]
fn release_is_not_complete_if_a_route_was_changed_meanwhile() {
    let (db, mut web) = (service("db", &[]), service("web", &[]));
    let mut world = deployed(vec![db.clone(), web.clone()]);
    web.task.container.env.push("A=1".into());
    begin(&mut world, vec![db, web]).unwrap();
    let id = world.store.service_by_name("app_db").unwrap().id;
    world.update(id, |spec| {
        (spec.annotations.labels).insert(wsw_api::labels::HTTP_ROUTE.into(), "db.test".into());
    });
    assert_eq!(finish(&mut world, true), State::Paused);
}

#[test]
fn rollback_starts_a_service_again_whose_files_another_one_has_changed() {
    let project = |files: &str| {
        let mut all = vec![service("db", &[]), after(service("web", &[]), "db")];
        for spec in &mut all {
            let label = format!("{}app_conf", wsw_api::labels::PROJECT_FILES);
            spec.task.container.labels.insert(label, files.into());
        }
        all
    };
    let mut world = deployed(project("one"));
    let mut next = project("two");
    next[0] = broken(next[0].clone());
    begin(&mut world, next).unwrap();
    assert_eq!(finish(&mut world, false), State::RolledBack);

    let web = &world.store.service_by_name("app_web").unwrap().spec.task;
    assert_eq!(web.force_update, 1);
    assert_eq!(web.container, project("one")[1].task.container);
}
