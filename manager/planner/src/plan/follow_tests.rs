//! Tests of services that follow a tag.

use super::backup_tests::{backups, done, end, label};
use super::claim_tests::database;
use super::stage_tests::{labelled, pass};
use super::update_tests::new_tasks;
use crate::fixture::{World, counter, spec};
use crate::follow::{answered, due};
use wsw_api::control::{Rollback, Write};
use wsw_api::id::ServiceId;
use wsw_api::labels::{FOLLOW, FOLLOW_AGE, FOLLOW_MODE};
use wsw_api::spec::ServiceSpec;
use wsw_api::task::TaskState;
use wsw_api::time::{MINUTE, Nanos, Time};
use wsw_api::volume::BackupProgress;

const HOUR: Nanos = 60 * MINUTE;

fn digest(letter: char) -> String {
    format!("sha256:{}", letter.to_string().repeat(64))
}

fn follow(spec: &mut ServiceSpec, labels: &[(&str, &str)]) {
    spec.task.container.image = format!("app:1@{}", digest('a'));
    *spec = labelled(labelled(spec.clone(), &[(FOLLOW, "0 * * * *")]), labels);
}

fn following(labels: &[(&str, &str)]) -> (World, ServiceId) {
    let (mut world, mut spec) = (World::latest(1), spec("web", 1));
    follow(&mut spec, labels);
    let id = world.create(spec);
    pass(&mut world, 10);
    assert_eq!(lead(&mut world, 0, Ok('a')), 0);
    (world, id)
}

/// Does what the leader does after this time. Returns the number of requests to the registry.
fn lead(world: &mut World, time: Nanos, answer: Result<char, &str>) -> usize {
    world.now = world.now.after(time);
    let (answer, mut asked) = (answer.map(digest), 0);
    for _ in 0..5 {
        let due = due(&world.store, world.now, &mut counter(7));
        let answer = answer.as_deref().map_err(|it| *it);
        let questions = due.questions.iter();
        let answers = questions.filter_map(|it| answered(&world.store, it, answer, world.now));
        asked += due.questions.len();
        for write in Vec::from_iter(answers.chain(due.writes.into_iter().flatten())) {
            world.write(write).unwrap();
        }
    }
    asked
}

/// Returns the letter of the digest in the service's spec.
fn letter(world: &World, id: ServiceId) -> char {
    let image = &world.store.service(&id).unwrap().spec.task.container.image;
    assert!(image.starts_with("app:1@"), "{image}");
    image.chars().next_back().unwrap()
}

fn error(world: &World, id: ServiceId) -> String {
    let own = world.store.followed(&id).unwrap();
    own.error.clone().unwrap_or_default()
}

#[test]
fn age_counts_from_the_first_sight_of_each_digest() {
    let (mut world, id) = following(&[(FOLLOW_AGE, "2h")]);
    for (answer, runs) in "bcccc".chars().zip("aaacc".chars()) {
        assert_eq!(lead(&mut world, HOUR, Ok(answer)), 1);
        assert_eq!(letter(&world, id), runs);
        pass(&mut world, 10);
    }
}

#[test]
fn a_suspended_stack_follows_no_tag() {
    let (mut world, _) = following(&[(wsw_api::automation::STACK, "shop")]);
    let mut cluster = (**world.store.cluster().unwrap()).clone();
    cluster.suspended.stacks.insert("shop".into());
    world.apply(vec![wsw_api::entry::Change::PutCluster(Box::new(cluster))]);
    assert_eq!(lead(&mut world, HOUR, Ok('a')), 0);

    let names = vec!["*".into()];
    world.write(Write::Confirm { names }).unwrap();
    assert_eq!(lead(&mut world, 0, Ok('a')), 1);
}

#[test]
fn notify_releases_nothing() {
    let (mut world, id) = following(&[(FOLLOW_MODE, "notify")]);
    assert_eq!(lead(&mut world, HOUR, Ok('b')), 1);
    assert_eq!(letter(&world, id), 'a');
}

#[test]
fn digest_that_was_rolled_back_is_not_tried_again() {
    let (mut world, id) = following(&[]);
    lead(&mut world, HOUR, Ok('b'));
    pass(&mut world, 1);
    world.say(&new_tasks(&world, id)[0], TaskState::Failed);
    pass(&mut world, 1);
    lead(&mut world, 0, Ok('b'));
    assert!(error(&world, id).contains("rolled back"));
    for (answer, runs) in [('b', 'a'), ('c', 'c')] {
        pass(&mut world, 20);
        lead(&mut world, HOUR, Ok(answer));
        assert_eq!(letter(&world, id), runs);
    }
}

#[test]
fn registry_that_refuses_is_asked_less_and_less() {
    let (mut world, id) = following(&[]);
    world.now = Time(HOUR - MINUTE);
    let minutes = (0..60).filter(|_| lead(&mut world, MINUTE, Err("429")) > 0);
    assert_eq!(Vec::from_iter(minutes), [0, 1, 3, 7, 15, 31]);
    assert_eq!(error(&world, id), "429");
    lead(&mut world, MINUTE, Ok('b'));
    assert_eq!(
        (letter(&world, id), error(&world, id)),
        ('b', String::new())
    );
}

#[test]
fn claimed_volume_has_a_backup_first() {
    let (mut world, id) = database();
    world.update(id, |spec| follow(spec, &[]));
    pass(&mut world, 20);
    lead(&mut world, 0, Ok('a'));
    lead(&mut world, HOUR, Ok('b'));
    assert!(error(&world, id).contains("cannot be backed up first"));

    world.create_secret("keys", "word", &[]);
    world.update(id, label);
    for (result, runs) in [(BackupProgress::Failed("full".into()), 'a'), (done(), 'b')] {
        world.now = world.now.after(MINUTE);
        world.write(Write::RefreshImage { id }).unwrap();
        lead(&mut world, 0, Ok('b'));
        assert!(backups(&world).running.is_some() && letter(&world, id) == 'a');
        end(&mut world, result);
        lead(&mut world, 0, Ok('b'));
        assert_eq!(letter(&world, id), runs, "{}", error(&world, id));
    }
}

#[test]
fn latest_is_refused_with_a_volume() {
    let (mut world, id) = database();
    let service = world.store.service(&id).unwrap().clone();
    let mut spec = labelled((*service.spec).clone(), &[(FOLLOW, "@daily")]);
    spec.task.container.image = "postgres".into();
    let write = Write::UpdateService {
        id,
        version: service.meta.version,
        spec: Box::new(spec),
        rollback: Rollback::No,
        is_scaling: false,
    };
    let error = world.write(write).unwrap_err();
    assert!(error.message.contains("name a version"), "{error}");
}

#[test]
fn login_in_a_secret_is_read_each_time_and_reaches_the_nodes() {
    let (mut world, id) = following(&[(wsw_api::labels::FOLLOW_SECRET, "login")]);
    let stored = |world: &World| world.store.registry_auth(&id).and_then(|it| it.current);
    for (word, answer) in [("ada:first", 'b'), ("ada:renewed", 'c')] {
        let secret = world.create_secret("login", word, &[]);
        lead(&mut world, HOUR, Ok(answer));
        let login = wsw_api::registry::RegistryAuth::of_secret(word.as_bytes(), "app:1");
        assert_eq!((letter(&world, id), stored(&world)), (answer, login));
        pass(&mut world, 10);
        world.write(Write::RemovePayload { id: secret.id }).unwrap();
    }
}
