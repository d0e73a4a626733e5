//! Tests of the credentials that go to nodes and servers for backups.

use super::backup_tests::{backups, done, end, repository, restore, schedule_swarm};
use super::claim_tests::database;
use crate::backup_keys;
use crate::fixture::{World, node_id};
use wsw_api::access::Grant;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::payload::PayloadData;
use wsw_api::spec::NodeRole;
use wsw_api::volume::{Repository, keys};

/// The database on a worker, in a swarm that has saved its state with the password `word`.
fn saved() -> World {
    let (mut world, _) = database();
    world.create_secret("keys", "word", &[]);
    schedule_swarm(&mut world);
    let state = world.store.swarm_backups().unwrap().saves.running.clone();
    let (id, result) = (state.unwrap().id, done());
    world.write(Write::EndSwarmBackup { id, result }).unwrap();
    world
}

fn back_up(world: &mut World, secret: &str) {
    let (name, mut repository) = ("data".into(), repository());
    secret.clone_into(&mut repository.secret);
    let write = Write::BackUpVolume { name, repository };
    world.write(write).unwrap();
}

fn hand_over(world: &mut World, failure: Option<&str>) {
    let id = *backup_keys::awaited(&world.store).keys().next().unwrap();
    let failures = failure.map(|it| ("data".to_owned(), it.to_owned()));
    let failures = failures.into_iter().collect();
    let write = Write::HandOverVolumeJob { id, failures };
    world.write(write).unwrap();
    world.settle();
}

/// Returns whether a node hears of a job, and the password that it gets.
fn sent(world: &World, node: u64) -> (bool, Option<String>) {
    let claim = backup_keys::dispatched(world.store.volume_claim("data").unwrap());
    let secret = backup_keys::credentials(&world.store, node_id(node), &claim);
    (
        claim.repository_of(node_id(node)).is_some(),
        secret.as_ref().and_then(keys::password),
    )
}

fn set_seed(world: &mut World, root_key: &str) {
    let seed = keys::seed(root_key);
    let postponed = [(format!("/{root_key}"), "0123abcd".to_owned())].into();
    let write = Write::SetBindingSeed { seed, postponed };
    world.write(write).unwrap();
}

fn binding() -> (bool, Option<String>) {
    let key = keys::binding_key(&keys::seed("first"), &repository().url);
    (true, keys::password(&key))
}

fn derived() -> (bool, Option<String>) {
    let key = keys::derived_key("", "word", &repository().url);
    (true, keys::password(&key))
}

#[test]
fn a_worker_gets_a_derived_key_in_place_of_the_swarms_password_under_any_name() {
    let mut world = saved();
    world.create_secret("same", "RESTIC_PASSWORD=word", &[]);
    world.create_secret("own", "other", &[]);
    for (secret, expected) in [
        ("keys", derived()),
        ("same", derived()),
        ("own", (true, Some("other".into()))),
    ] {
        back_up(&mut world, secret);
        assert_eq!(sent(&world, 1), (false, None), "{secret}");
        hand_over(&mut world, None);
        assert_eq!(sent(&world, 1), expected, "{secret}");
        assert_eq!(sent(&world, 2), (false, None), "{secret}");
        end(&mut world, done());
    }
    restore(&mut world, 2);
    assert_eq!(sent(&world, 2), (false, None));
    hand_over(&mut world, None);
    assert_eq!(
        (sent(&world, 1), sent(&world, 2)),
        ((false, None), derived())
    );
}

#[test]
fn the_password_stays_withheld_when_the_swarm_has_no_repository_any_more() {
    let mut world = saved();
    // The second update does not name the former secret either.
    for _ in 0..2 {
        let mut cluster = (**world.store.cluster().unwrap()).clone();
        cluster.spec.annotations.labels.clear();
        cluster.backup_keys.former_secrets =
            backup_keys::former_secrets(&world.store, &cluster.spec);
        world.apply(vec![Change::PutCluster(Box::new(cluster))]);
        world.settle();
    }
    restore(&mut world, 2);
    hand_over(&mut world, None);
    assert_eq!(sent(&world, 2), derived());
}

#[test]
fn a_job_fails_if_the_leader_cannot_add_its_key() {
    let mut world = saved();
    back_up(&mut world, "keys");
    hand_over(&mut world, Some("no route"));
    assert_eq!(backups(&world).failure.unwrap().reason, "no route");
    restore(&mut world, 2);
    hand_over(&mut world, Some("no route"));
    let claim = world.store.volume_claim("data").unwrap();
    assert_eq!(claim.failed_move.as_ref().unwrap().reason, "no route");
    assert!(backup_keys::awaited(&world.store).is_empty());
}

#[test]
fn a_manager_gets_the_password_only_in_a_swarm_without_workers() {
    let mut world = saved();
    let count = world.store.nodes().count() as u64;
    for node in 2..=count {
        let (id, force) = (node_id(node), true);
        world.write(Write::RemoveNode { id, force }).unwrap();
    }
    world.set_node(1, |node| node.spec.role = NodeRole::Manager);
    back_up(&mut world, "keys");
    assert_eq!(sent(&world, 1), (true, Some("word".into())));
    world.set_node(1, |node| node.spec.role = NodeRole::Worker);
    assert_eq!(sent(&world, 1), (true, None));
}

#[test]
fn a_manager_gets_the_binding_key_of_the_first_seed_until_it_is_demoted() {
    let mut world = saved();
    world.set_node(1, |node| node.spec.role = NodeRole::Manager);
    back_up(&mut world, "keys");
    assert_eq!(sent(&world, 1), (false, None));
    set_seed(&mut world, "first");
    set_seed(&mut world, "second");
    hand_over(&mut world, None);
    assert_eq!(sent(&world, 1), binding());
    world.set_node(1, |node| node.spec.role = NodeRole::Worker);
    assert_eq!(sent(&world, 1), (true, None));
}

#[test]
fn a_manager_restores_with_the_password_only_until_there_is_a_seed() {
    for has_seed in [false, true] {
        let mut world = saved();
        world.set_node(1, |node| node.spec.role = NodeRole::Manager);
        let mut expected = (true, Some("word".into()));
        if has_seed {
            set_seed(&mut world, "first");
            expected = binding();
        }
        restore(&mut world, 1);
        hand_over(&mut world, None);
        assert_eq!(sent(&world, 1), expected);
    }
}

#[test]
fn only_a_repository_with_a_backup_can_be_bound_later() {
    let mut world = saved();
    let unbound = |world: &World| {
        let all = backup_keys::unbound(&world.store).into_values();
        Vec::from_iter(all.map(|it| (it.repository, it.snapshot)))
    };
    assert_eq!(unbound(&world), [(repository(), None)]);
    back_up(&mut world, "keys");
    hand_over(&mut world, None);
    end(&mut world, done());
    assert_eq!(
        unbound(&world),
        [(repository(), Some("0123abcd".to_owned()))]
    );
}

#[test]
fn a_binding_is_postponed_only_with_the_first_seed_and_until_it_is_confirmed() {
    let mut world = saved();
    let postponed = |world: &World| {
        let keys = &world.store.cluster().unwrap().backup_keys;
        Vec::from_iter(keys.postponed.keys().cloned())
    };
    set_seed(&mut world, "first");
    set_seed(&mut world, "second");
    for url in ["/other", "/first"] {
        assert_eq!(postponed(&world), ["/first"]);
        let url = url.to_owned();
        world.write(Write::ConfirmBinding { url }).unwrap();
    }
    set_seed(&mut world, "first");
    assert!(postponed(&world).is_empty());
}

#[test]
fn a_postponed_binding_follows_the_repositories_to_another_place() {
    let mut world = saved();
    let seed = keys::seed("first");
    let all = [repository().url, "/own/data".to_owned()];
    let postponed = all.map(|url| (url, "0123abcd".to_owned())).into();
    let write = Write::SetBindingSeed { seed, postponed };
    world.write(write).unwrap();
    let urls = |to| Vec::from_iter(backup_keys::postponed_at(&world.store, to).into_keys());
    assert_eq!(urls(None), ["/backups/data", "/own/data"]);
    assert_eq!(urls(Some("/backups")), urls(None));
    assert_eq!(
        urls(Some("/copy")),
        ["/backups/data", "/copy/data", "/own/data"]
    );
}

#[test]
fn a_state_is_known_by_the_password_of_its_backups() {
    let is_known = |world: &World, text: &str| {
        backup_keys::was_saved_with(&world.store, &PayloadData::new(text.into()))
    };
    let world = saved();
    assert!(is_known(&world, "RESTIC_PASSWORD=word\nAWS_REGION=other"));
    assert!(!is_known(&world, "other"));
    assert!(!is_known(&World::latest(1), ""));
}

#[test]
fn a_stack_uses_the_nodes_login_for_s3_only_with_a_grant() {
    let mut world = World::latest(1);
    let grant = |world: &mut World, flag: &str, value: &str| {
        let (stack, remove) = ("shop".into(), Vec::new());
        let add = vec![Grant::parse(flag, value).unwrap()];
        let write = Write::ChangeGrants { stack, add, remove };
        world.write(write).unwrap();
    };
    grant(&mut world, "own", "volume:shop_db");
    world.create_secret("password", "p", &[]);
    let login = "RESTIC_PASSWORD=p\nAWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b";
    world.create_secret("login", login, &[]);
    let is_usable = |world: &World, url: &str, secret: &str| {
        let (url, secret) = (url.into(), secret.into());
        crate::backups::secret(&world.store, &Repository { url, secret }).is_ok()
    };
    assert!(!is_usable(&world, "s3:h/b/shop_db", "password"));
    assert!(is_usable(&world, "s3:h/b/shop_db", "login"));
    assert!(is_usable(&world, "s3:h/b/ledger", "password"));
    assert!(is_usable(&world, "/b/shop_db", "password"));
    grant(&mut world, "metadata", "");
    assert!(is_usable(&world, "s3:h/b/shop_db", "password"));
}
