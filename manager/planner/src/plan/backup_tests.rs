//! Tests of backups by schedule, and of restores.

use super::claim_tests::{PRESENT, claims, database, report, wanted, with_volume};
use super::move_tests::complete;
use crate::fixture::{World, node_id};
use wsw_api::access::Grant;
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::id::ServiceId;
use wsw_api::labels::{BACKUP, BACKUP_BEFORE, BACKUP_PAUSE, BACKUP_SECRET, BACKUP_TO};
use wsw_api::object::NodeState;
use wsw_api::spec::ServiceSpec;
use wsw_api::time::{Nanos, SECOND, Time};
use wsw_api::volume::{BackupProgress, Backups, CopyState, Hook, HookTasks, Repository};

const HOUR: Nanos = 3_600 * SECOND;

pub(super) fn label(spec: &mut ServiceSpec) {
    let labels = [
        (BACKUP, "0 3 * * *"),
        (BACKUP_TO, "/backups/"),
        (BACKUP_SECRET, "keys"),
    ];
    (spec.annotations.labels)
        .extend(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
}

/// The database at midnight, with a backup at three.
fn scheduled() -> (World, ServiceId) {
    let (mut world, id) = database();
    world.now = Time((world.now.0 / (24 * HOUR) + 1) * 24 * HOUR);
    world.create_secret("keys", "word", &[]);
    world.update(id, label);
    world.settle();
    (world, id)
}

fn pass(world: &mut World, time: Nanos) {
    world.now = world.now.after(time);
    world.settle();
}

pub(super) fn backups(world: &World) -> Backups {
    (*world.store.volume_claim("data").unwrap().backups).clone()
}

pub(super) fn end(world: &mut World, progress: BackupProgress) {
    let id = backups(world).running.unwrap().id;
    report(world, "data", CopyState::Backup(id, progress));
    world.settle();
}

pub(super) fn done() -> BackupProgress {
    BackupProgress::Done {
        snapshot: "0123abcd".into(),
        warning: None,
    }
}

pub(super) fn repository() -> Repository {
    Repository {
        url: "/backups/data".into(),
        secret: "keys".into(),
    }
}

pub(super) fn restore(world: &mut World, node: u64) {
    let write = Write::RestoreVolume {
        name: "data".into(),
        node: node_id(node),
        repository: repository(),
        snapshot: "0123abcd".into(),
    };
    world.write(write).unwrap();
    world.settle();
}

#[test]
fn backup_begins_at_its_time_and_makes_up_for_missed_ones_once() {
    let (mut world, id) = scheduled();
    pass(&mut world, 3 * HOUR - SECOND);
    assert_eq!(backups(&world).running, None);
    pass(&mut world, SECOND);
    assert_eq!(backups(&world).running.unwrap().repository, repository());
    end(&mut world, done());
    assert_eq!(backups(&world).running, None);
    pass(&mut world, 100 * HOUR);
    end(&mut world, done());
    assert_eq!(
        (backups(&world).running, backups(&world).is_overdue),
        (None, false)
    );
    assert_eq!(world.show(id).trim(), "1 n1 running running");
}

#[test]
fn backup_by_hand_obeys_labels_that_name_no_repository() {
    let (mut world, id) = database();
    world.create_secret("keys", "word", &[]);
    world.update(id, |spec| {
        let labels = &mut spec.annotations.labels;
        labels.insert(BACKUP_BEFORE.into(), "dump".into());
        labels.insert(BACKUP_PAUSE.into(), "1h".into());
    });
    let (name, repository) = ("data".into(), repository());
    world
        .write(Write::BackUpVolume { name, repository })
        .unwrap();
    let running = backups(&world).running.unwrap();
    assert_eq!(
        (running.before.as_deref(), running.pause),
        (Some("dump"), HOUR)
    );
    assert_eq!(running.commands(), [("dump", Some(&[any_task_of(id)][..]))]);
}

#[test]
fn the_command_before_a_backup_is_for_the_service_with_the_label() {
    let (mut world, id) = scheduled();
    world.create(with_volume("reader", 1, "data"));
    world.update(id, |spec| {
        let labels = &mut spec.annotations.labels;
        labels.insert(BACKUP_BEFORE.into(), "dump".into());
    });
    pass(&mut world, 3 * HOUR);
    let running = backups(&world).running.unwrap();
    assert_eq!(running.commands(), [("dump", Some(&[any_task_of(id)][..]))]);
}

fn any_task_of(service: ServiceId) -> HookTasks {
    let template = None;
    HookTasks { service, template }
}

/// Returns a service of a stack with the volume `data`, and with a command before its backups.
fn with_hook(name: &str, stack: &str, command: &str) -> ServiceSpec {
    let mut spec = with_volume(name, 1, "data");
    label(&mut spec);
    let labels = &mut spec.annotations.labels;
    labels.insert(STACK.into(), stack.into());
    labels.insert(BACKUP_BEFORE.into(), command.into());
    spec
}

/// Confirms the volume `data`, and begins its backup.
fn hooks(world: &mut World) -> Result<Vec<Hook>, String> {
    report(world, "data", PRESENT);
    world.settle();
    let (name, repository) = ("data".into(), repository());
    let write = Write::BackUpVolume { name, repository };
    world.write(write).map_err(|error| error.message)?;
    Ok(backups(world).running.unwrap().hooks)
}

/// Returns the tasks that may run the first command.
fn hook_tasks(world: &mut World) -> Vec<HookTasks> {
    hooks(world).unwrap().remove(0).tasks
}

#[test]
fn a_stopped_reader_has_no_command_before_a_backup() {
    let mut world = World::latest(1);
    world.create_secret("keys", "word", &[]);
    let mut reader = with_hook("a-reader", "shop", "export");
    reader.task.container.mounts[0].read_only = true;
    let reader = world.create(reader);
    let db = world.create(with_hook("db", "shop", "dump"));
    world.update(reader, |spec| {
        spec.mode = wsw_api::spec::ServiceMode::Replicated { replicas: 0 }
    });

    let hooks = hooks(&mut world).unwrap();
    assert_eq!(hooks.len(), 1);
    assert_eq!(hooks[0].tasks, [any_task_of(db)]);
}

#[test]
fn a_command_of_services_with_different_images_runs_in_none() {
    let mut world = World::latest(1);
    world.create_secret("keys", "word", &[]);
    let mut create = |name: &str, image: &str| {
        let mut spec = with_hook(name, "shop", "dump | gzip");
        spec.task.container.image = image.into();
        world.create(spec)
    };
    let (db, web) = (create("db", "postgres:17"), create("web", "nginx"));
    let refusal = hooks(&mut world).unwrap_err();
    assert!(
        refusal.contains("the services db, web have it"),
        "{refusal}"
    );

    world.update(web, |spec| {
        drop(spec.annotations.labels.remove(BACKUP_BEFORE))
    });
    assert_eq!(hook_tasks(&mut world), [any_task_of(db)]);
}

#[test]
fn each_service_runs_its_own_command() {
    let mut world = World::latest(1);
    world.create_secret("keys", "word", &[]);
    let expected = [("db", "dump"), ("cache", "save")].map(|(name, command)| {
        world.now = world.now.after(SECOND);
        let tasks = vec![any_task_of(world.create(with_hook(name, "shop", command)))];
        let command = command.to_owned();
        Hook { command, tasks }
    });
    // These have their commands for other volumes.
    let (mut reader, mut stopped) = (
        with_hook("reader", "shop", "a"),
        with_hook("stopped", "shop", "b"),
    );
    reader.task.container.mounts[0].read_only = true;
    stopped.mode = with_volume("none", 0, "data").mode;
    world.now = world.now.after(SECOND);
    world.create(reader);
    world.create(stopped);
    assert_eq!(hooks(&mut world).unwrap(), expected);
}

#[test]
fn each_service_of_the_stack_with_the_same_command_may_run_it() {
    let mut world = World::latest(1);
    world.create_secret("keys", "word", &[]);
    let mut create = |name: &str, stack: &str, command: &str| {
        world.now = world.now.after(SECOND);
        world.create(with_hook(name, stack, command))
    };
    let mut same = ["init", "db"].map(|name| any_task_of(create(name, "shop", "dump")));
    same.sort();
    create("cache", "shop", "save");
    create("reader", "blog", "dump");
    let mut archiver = with_hook("archiver", "shop", "dump");
    archiver.task.container.mounts[0].read_only = true;
    world.create(archiver);
    assert_eq!(hook_tasks(&mut world), same);
}

#[test]
fn the_command_of_a_later_service_runs_too() {
    let mut world = World::latest(1);
    world.create_secret("keys", "word", &[]);
    let mut web = with_hook("web", "shop", "");
    web.annotations.labels.remove(BACKUP_BEFORE);
    world.create(web);
    world.now = world.now.after(SECOND);
    let db = world.create(with_hook("db", "shop", "dump"));
    assert_eq!(hook_tasks(&mut world), [any_task_of(db)]);
    let running = backups(&world).running.unwrap();
    assert_eq!(running.before.as_deref(), Some("dump"));
}

#[test]
fn in_a_stack_with_grants_only_checked_templates_run_the_command() {
    let mut world = World::latest(1);
    world.create_secret("keys", "word", &[(STACK, "shop")]);
    let id = world.create(with_hook("db", "shop", "dump"));
    let add = vec![Grant::parse("backup-to", "/backups").unwrap()];
    let (stack, remove) = ("shop".into(), Vec::new());
    let write = Write::ChangeGrants { stack, add, remove };
    world.write(write).unwrap();
    let allowed = hook_tasks(&mut world);
    let may_run = |template| allowed.iter().any(|it| it.include(id, template));
    let current = world.store.service(&id).unwrap().template;
    assert!(may_run(Some(current)));
    assert!(!may_run(Some(current + 1)) && !may_run(None));
}

#[test]
fn failed_backup_is_tried_again_and_becomes_overdue() {
    let (mut world, _) = scheduled();
    pass(&mut world, 3 * HOUR);
    end(&mut world, BackupProgress::Failed("full".into()));
    pass(&mut world, 599 * SECOND);
    assert_eq!(backups(&world).running, None);
    pass(&mut world, SECOND);
    assert!(backups(&world).running.is_some() && !backups(&world).is_overdue);
    pass(&mut world, 6 * HOUR);
    assert!(backups(&world).is_overdue);
    end(&mut world, done());
    assert_eq!(
        (backups(&world).failure, backups(&world).is_overdue),
        (None, false)
    );
}

#[test]
fn backup_of_a_silent_home_is_overdue_until_the_schedule_is_removed() {
    let (mut world, id) = scheduled();
    world.node_status(1, NodeState::Down);
    pass(&mut world, 9 * HOUR);
    assert!(backups(&world).running.is_none() && backups(&world).is_overdue);
    world.update(id, |spec| spec.annotations.labels.clear());
    world.settle();
    assert_eq!(backups(&world), Backups::default());
}

#[test]
fn volumes_of_a_task_are_backed_up_together() {
    let (mut world, id) = scheduled();
    world.update(id, |spec| {
        let mut second = with_volume("", 1, "journal")
            .task
            .container
            .mounts
            .remove(0);
        second.target = "/journal".into();
        spec.task.container.mounts.push(second);
    });
    world.settle();
    report(&mut world, "journal", PRESENT);
    world.settle();
    pass(&mut world, 3 * HOUR);
    let journal = &world.store.volume_claim("journal").unwrap().backups;
    assert_eq!(
        journal.running.as_ref().unwrap().id,
        backups(&world).running.unwrap().id
    );
}

#[test]
fn schedule_without_a_repository_or_a_home_is_refused() {
    let (mut world, _) = scheduled();
    let mut spec = with_volume("other", 1, "other");
    label(&mut spec);
    spec.annotations.labels.remove(BACKUP_TO);
    let error =
        crate::control::service_volumes::check_service(&world.store, None, &spec).unwrap_err();
    assert!(error.message.contains(BACKUP_TO), "{error}");
    label(&mut spec);
    world.create(spec.clone());
    spec.mode = wsw_api::spec::ServiceMode::Global;
    let labels = std::mem::take(&mut spec.annotations.labels);
    spec.task.container.mounts[0]
        .volume
        .get_or_insert_default()
        .labels = labels;
    let error =
        crate::control::service_volumes::check_service(&world.store, None, &spec).unwrap_err();
    assert!(error.message.contains("in a global service"), "{error}");
}

#[test]
fn schedule_that_cannot_run_is_refused_once() {
    type Edit = fn(&mut ServiceSpec);
    let cases: [(u64, Edit, &str); 4] = [
        (2, |_| {}, "wsw.volume.scope=cluster"),
        (
            1,
            |spec| spec.task.container.mounts.clear(),
            "has no volume",
        ),
        (
            1,
            |spec| spec.task.container.mounts[0].source = "{{.Task.ID}}".into(),
            "has no home",
        ),
        (
            1,
            |spec| {
                drop(
                    spec.annotations
                        .labels
                        .insert(BACKUP_SECRET.into(), "key".into()),
                )
            },
            "secret key not found",
        ),
    ];
    let (world, _) = scheduled();
    let check = crate::control::service_volumes::check_service;
    for (replicas, edit, expected) in cases {
        let mut spec = with_volume("other", replicas, "other");
        label(&mut spec);
        edit(&mut spec);
        let error = check(&world.store, None, &spec).unwrap_err().message;
        assert!(error.contains(expected), "{error}");
        // A service that an earlier version has accepted can still be updated.
        assert_eq!(check(&world.store, Some(&spec), &spec), Ok(vec![error]));
    }
}

#[test]
fn no_other_write_ends_scheduled_backups() {
    let (mut world, _) = scheduled();
    let id = world.store.payloads().next().unwrap().id;
    let error = world.write(Write::RemovePayload { id }).unwrap_err();
    assert!(error.message.contains("backups of service db"), "{error}");
    let mut spec = world.store.cluster().unwrap().spec.clone();
    spec.annotations
        .labels
        .insert(wsw_api::labels::SCOPE.into(), "node".into());
    assert!(crate::control::service_volumes::check_cluster(&world.store, &spec).is_err());
}

#[test]
fn restore_replaces_the_copy_of_the_home() {
    let (mut world, id) = scheduled();
    let old = world.store.volume_claim("data").unwrap().copy;
    restore(&mut world, 1);
    assert_eq!(world.show(id).trim(), "1 n1 running running");
    complete(&mut world, &["data"]);
    let claim = world.store.volume_claim("data").unwrap();
    assert_eq!((claim.copy, claim.moved_from), (old.next(), None));
    assert_eq!(wanted(&world, id), "1 n1 running running");
    assert!(world.show(id).contains("shutdown"));
}

#[test]
fn restore_needs_no_word_from_a_lost_home() {
    let (mut world, id) = scheduled();
    world.node_status(1, NodeState::Down);
    restore(&mut world, 2);
    complete(&mut world, &["data"]);
    assert_eq!(claims(&world), "data n2 Confirmed");
    assert_eq!(wanted(&world, id), "1 n2 running running");
}

/// Gives the swarm itself the settings of [`label`].
pub(super) fn schedule_swarm(world: &mut World) {
    let mut own = crate::fixture::spec("any", 1);
    label(&mut own);
    let mut cluster = (**world.store.cluster().unwrap()).clone();
    cluster.spec.annotations.labels = own.annotations.labels;
    world.apply(vec![wsw_api::entry::Change::PutCluster(Box::new(cluster))]);
    world.settle();
}

#[test]
fn swarm_backs_up_its_state_at_once_and_each_volume_that_does_not_opt_out() {
    for opts_out in [false, true] {
        let (mut world, id) = database();
        world.create_secret("keys", "word", &[]);
        if opts_out {
            world.update(id, |it| {
                it.annotations.labels.insert(BACKUP.into(), "off".into());
            });
        }
        schedule_swarm(&mut world);
        pass(&mut world, HOUR / 60);
        let state = world.store.swarm_backups().unwrap().saves.running.clone();
        let (state, result) = (state.unwrap(), done());
        assert_eq!(state.repository.url, "/backups/_swarm");
        pass(&mut world, 24 * HOUR);
        assert_eq!(backups(&world).running, None, "whose place is it?");
        let id = state.id;
        world.write(Write::EndSwarmBackup { id, result }).unwrap();
        pass(&mut world, HOUR);
        let running = backups(&world).running.map(|it| it.repository);
        assert_eq!(running, (!opts_out).then(repository));
    }
}

#[test]
fn a_home_without_tags_gives_a_stack_no_snapshots_of_others() {
    use wsw_api::feature::{Feature, announce};
    let (mut world, id) = scheduled();
    world.update(id, |spec| {
        (spec.annotations.labels).insert(wsw_api::labels::BACKUP_KEEP.into(), "5".into());
    });
    let add = vec![wsw_api::access::Grant::parse("own", "volume:data").unwrap()];
    let (stack, remove) = ("shop".into(), Vec::new());
    (world.write(Write::ChangeGrants { stack, add, remove })).unwrap();
    world.set_node(1, |node| {
        let description = std::sync::Arc::make_mut(&mut node.description);
        announce(description, Feature::Owners.level() - 1);
    });

    let (name, repository) = ("data".into(), repository());
    (world.write(Write::BackUpVolume { name, repository })).unwrap();
    assert!(backups(&world).running.unwrap().keep.is_empty());
    end(&mut world, done());

    let has = |id: &str| {
        let (id, at, owner) = (id.into(), Time(1), None);
        let snapshot = wsw_api::volume::Snapshot { id, at, owner };
        crate::access::has_snapshot(&world.store, "data", &snapshot)
    };
    assert!(has("0123abcd99"));
    assert!(!has("fedc987699"));
}
