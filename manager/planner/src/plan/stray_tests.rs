//! Tests of a swarm whose state differs from the disks of its nodes.

use super::backup_tests;
use super::claim_tests::{PRESENT, claims, database, report, wanted, with_volume};
use super::move_tests::complete;
use crate::fixture::{World, node_id};
use crate::strays;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::id::{ServiceId, VolumeId};
use wsw_api::object::NodeState;
use wsw_api::volume::{CopyId, CopyState, StrayCopy};

fn stray(stamp: CopyId, is_aside: bool) -> StrayCopy {
    StrayCopy {
        name: "data".into(),
        stamp,
        aside: is_aside.then(|| ".old-1-0-data".into()),
    }
}

fn has(world: &mut World, node: u64, stray: StrayCopy) {
    let (node, rows) = (node_id(node), vec![stray]);
    world.apply(vec![Change::SetStrays { node, rows }]);
    world.store.assert_consistent();
}

fn current(world: &World) -> CopyId {
    world.store.volume_claim("data").unwrap().copy
}

fn foreign(epoch: u64) -> CopyId {
    let volume = VolumeId::from_bytes([9; 16]);
    CopyId { volume, epoch }
}

fn restart(world: &mut World, id: ServiceId) -> String {
    world.update(id, |spec| spec.task.force_update += 1);
    world.settle();
    wanted(world, id)
}

fn claim_on(world: &mut World, node: u64) {
    let (name, node) = ("data".to_owned(), node_id(node));
    world.write(Write::ClaimVolume { name, node }).unwrap();
    world.settle();
}

fn command(node: u64) -> String {
    format!("use it with `wsw volume claim data {}`", node_id(node))
}

#[test]
fn no_task_starts_while_a_newer_copy_is_known() {
    for chosen in [1, 2] {
        let (mut world, id) = database();
        let newer = current(&world).next().next();
        has(&mut world, 2, stray(newer, false));
        world.settle();
        assert_eq!(wanted(&world, id), "1 n1 running running");
        let reason = restart(&mut world, id);
        let expected = format!("n2 has a newer copy: {}", command(2));
        assert!(reason.contains(&expected), "{reason}");
        let (name, node, force) = ("data".to_owned(), node_id(2), false);
        assert!(
            world
                .write(Write::MoveVolume { name, node, force })
                .is_err()
        );

        claim_on(&mut world, chosen);
        assert!(current(&world).follows(newer));
        assert_eq!(wanted(&world, id), format!("1 n{chosen} running running"));
    }
}

#[test]
fn unrelated_copy_keeps_no_task_from_starting() {
    let (mut world, id) = database();
    has(&mut world, 2, stray(foreign(7), false));
    assert_eq!(restart(&mut world, id), "1 n1 running running");
}

#[test]
fn volume_is_not_called_lost_while_a_node_has_it() {
    let (mut world, id) = database();
    let own = stray(current(&world), false);
    report(&mut world, "data", CopyState::Missing);
    has(&mut world, 2, own);
    let reason = restart(&mut world, id);
    assert!(reason.contains(&command(2)), "{reason}");
    assert!(!reason.contains("lost"), "{reason}");
}

#[test]
fn first_task_continues_with_the_only_copy() {
    let mut world = World::latest(3);
    has(&mut world, 1, stray(foreign(1), true));
    has(&mut world, 3, stray(foreign(2), false));
    world.create(with_volume("db", 1, "data"));
    assert_eq!(claims(&world), "data n3 Reserved");
    assert_eq!(current(&world), foreign(2));
}

#[test]
fn person_chooses_among_several_copies_or_an_old_one() {
    for copies in [
        &[(2, false), (3, false)][..],
        &[(3, true)],
        &[(2, false), (3, true)],
    ] {
        let mut world = World::latest(3);
        for (node, is_aside) in copies {
            has(&mut world, *node, stray(foreign(*node), *is_aside));
        }
        let id = world.create(with_volume("db", 1, "data"));
        let reason = wanted(&world, id);
        assert!(reason.contains(&command(3)), "{reason}");
        claim_on(&mut world, 3);
        assert_eq!(current(&world), foreign(4));
        assert_eq!(wanted(&world, id), "1 n3 running running");
    }
}

#[test]
fn old_copy_stays_while_it_may_be_the_only_one() {
    let (mut world, _) = database();
    let old = stray(current(&world), true);
    let may_go = |world: &World| strays::is_superseded(&world.store, &old);
    assert!(!may_go(&world));
    claim_on(&mut world, 2);
    assert!(!may_go(&world));
    report(&mut world, "data", PRESENT);
    assert!(may_go(&world));
    world.node_status(2, NodeState::Down);
    assert!(!may_go(&world));
    world.node_status(2, NodeState::Ready);
    report(&mut world, "data", CopyState::Missing);
    assert!(!may_go(&world));
}

#[test]
fn old_copy_stays_until_the_new_home_has_reported() {
    let (mut world, _) = database();
    let old = stray(current(&world), true);
    let (name, node, force) = ("data".to_owned(), node_id(2), false);
    world
        .write(Write::MoveVolume { name, node, force })
        .unwrap();
    complete(&mut world, &["data"]);
    let set_aside = |world: &mut World| {
        let claim = world.store.volume_claim("data").unwrap();
        let rows = claim.report(CopyState::SetAside).into_iter().collect();
        let node = node_id(1);
        world.apply(vec![Change::VolumeReports { node, rows }]);
        let is_told = world.store.volume_claims_on(&node).next().is_some();
        (strays::is_superseded(&world.store, &old), is_told)
    };
    assert_eq!(claims(&world), "data n2 Confirmed");
    assert_eq!(set_aside(&mut world), (false, true));
    report(&mut world, "data", PRESENT);
    assert_eq!(set_aside(&mut world), (true, false));
}

#[test]
fn advice_names_the_old_copy_while_the_new_home_is_down() {
    for has_backups in [false, true] {
        let (mut world, id) = database();
        if has_backups {
            world.create_secret("keys", "word", &[]);
            world.update(id, backup_tests::label);
        }
        let old = stray(current(&world), true);
        claim_on(&mut world, 2);
        report(&mut world, "data", PRESENT);
        has(&mut world, 1, old);
        world.node_status(2, NodeState::Down);
        world.settle();
        let advice = world.advice();
        let claim = format!("wsw volume claim data {}", node_id(1));
        assert!(advice.contains(&claim), "{advice}");
        assert_eq!(advice.contains("volume restore"), has_backups, "{advice}");
    }
}

#[test]
fn copies_are_forgotten_with_their_node() {
    let mut world = World::latest(2);
    has(&mut world, 2, stray(foreign(1), false));
    world.apply(vec![Change::RemoveNode(node_id(2))]);
    has(&mut world, 2, stray(foreign(1), false));
    assert_eq!(world.store.strays().count(), 0);
}

#[test]
fn node_with_an_only_copy_is_removed_by_force_only() {
    let mut world = World::latest(2);
    has(&mut world, 2, stray(foreign(1), false));
    let (id, mut status) = (
        node_id(2),
        world.store.node(&node_id(2)).unwrap().status.clone(),
    );
    status.state = NodeState::Down;
    world.apply(vec![Change::NodeStatus { id, status }]);
    let refused = world.write(Write::RemoveNode { id, force: false });
    assert!(refused.unwrap_err().message.contains("data of volume data"));
    world.write(Write::RemoveNode { id, force: true }).unwrap();
}
