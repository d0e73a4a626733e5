//! Tests of standbys and promotions.

use super::claim_tests::{PRESENT, report, set_availability, wanted, with_volume};
use super::demand_tests::{lack, regain};
use crate::fixture::{World, node_id};
use crate::strays;
use wsw_api::ability::Ability;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::id::ServiceId;
use wsw_api::labels::{FAILOVER, OFFLINE, PRIVILEGED, SQLITE, STANDBY, STANDBY_APART};
use wsw_api::object::NodeState;
use wsw_api::spec::{Availability, Mount, MountKind, ServiceSpec};
use wsw_api::time::{MINUTE, Time};
use wsw_api::volume::lease::{Phase, Request};
use wsw_api::volume::{CopyState, Replication, StandbyProgress, StrayCopy};

const BOTH: [&str; 2] = ["data", "log"];

fn label(spec: &mut ServiceSpec, name: &str, value: &str) {
    spec.annotations.labels.insert(name.into(), value.into());
}

fn spec() -> ServiceSpec {
    let mut spec = with_volume("db", 1, "data");
    let mounts = &mut spec.task.container.mounts;
    mounts.push(Mount {
        source: "log".into(),
        target: "/log".into(),
        ..mounts[0].clone()
    });
    label(&mut spec, STANDBY, "10s");
    label(&mut spec, FAILOVER, "60s");
    spec
}

fn state(world: &World, name: &str) -> Replication {
    (*world.store.volume_claim(name).unwrap().replication).clone()
}

fn ask(world: &mut World, node: u64, names: &[&str], request: Request) {
    for name in names {
        let claim = world.store.volume_claim(name).unwrap();
        let found = CopyState::Lease(claim.replication.protection.round, request);
        let (node, rows) = (node_id(node), claim.report(found).into_iter().collect());
        world.apply(vec![Change::VolumeReports { node, rows }]);
    }
    world.settle();
}

/// Three workers. The task runs on the first, and its volumes have a current standby on the second.
fn replicated() -> (World, ServiceId) {
    let mut world = World::latest(3);
    for node in 1..=3 {
        world.set_node(node, |node| node.manager = None);
    }
    let id = world.create(spec());
    BOTH.iter()
        .for_each(|name| report(&mut world, name, PRESENT));
    world.settle();
    let standby = state(&world, "data").standby.unwrap();
    assert_eq!(
        (standby.node, &standby.volumes),
        (node_id(2), &BOTH.map(String::from).into())
    );
    for name in BOTH {
        report(
            &mut world,
            name,
            CopyState::Standby(standby.id, StandbyProgress::Current),
        );
    }
    (world, id)
}

fn protected() -> (World, ServiceId) {
    let (mut world, id) = replicated();
    ask(&mut world, 1, &BOTH, Request::Protect);
    (world, id)
}

fn set_state(world: &mut World, node: u64, state: NodeState) {
    world.node_status(node, state);
    world.settle();
}

fn phase(world: &World) -> Phase {
    state(world, "data").protection.phase
}

#[test]
fn all_volumes_of_a_task_fail_over_together() {
    let (mut world, id) = protected();
    set_state(&mut world, 1, NodeState::Down);
    ask(&mut world, 1, &BOTH, Request::Release(0));
    ask(&mut world, 3, &BOTH, Request::Expire(Time(7)));
    assert_eq!(phase(&world), Phase::Promoting);
    ask(&mut world, 2, &["data"], Request::Expire(Time(7)));
    assert_eq!(wanted(&world, id), "1 n1 running running");
    ask(&mut world, 2, &["log"], Request::Expire(Time(7)));
    assert_eq!(wanted(&world, id), "1 n2 running running");

    report(&mut world, "log", PRESENT);
    let claim = world.store.volume_claim("log").unwrap().clone();
    let own = &claim.replication;
    assert_eq!(
        (own.node(), own.protection.phase),
        (Some(node_id(3)), Phase::Unprotected)
    );
    let old = |epoch| StrayCopy {
        name: "log".into(),
        stamp: wsw_api::volume::CopyId {
            epoch,
            ..claim.copy
        },
        aside: Some(".old-1".into()),
    };
    assert_eq!(
        [0, 1].map(|epoch| strays::is_superseded(&world.store, &old(epoch))),
        [true, false]
    );
}

#[test]
fn only_a_person_promotes_unless_all_is_well() {
    type Fault = fn(&mut World, ServiceId);
    let faults: [Fault; 4] = [
        |world, _| ask(world, 1, &["log"], Request::Release(0)),
        |world, id| world.update(id, |spec| label(spec, FAILOVER, "off")),
        |world, id| world.update(id, |spec| label(spec, FAILOVER, "30s")),
        |world, _| {
            set_availability(world, 3, Availability::Drain);
            set_availability(world, 2, Availability::Pause);
        },
    ];
    for fault in faults {
        let (mut world, id) = protected();
        let promote = || Write::PromoteVolume {
            name: "data".into(),
        };
        assert!(
            world
                .write(promote())
                .unwrap_err()
                .message
                .contains("not down")
        );
        fault(&mut world, id);
        world.settle();
        set_state(&mut world, 1, NodeState::Down);
        assert!(!state(&world, "data").protection.is_promoting());
        world.write(promote()).unwrap();
        ask(&mut world, 2, &BOTH, Request::Expire(Time(7)));
        assert_eq!(world.store.volume_claim("log").unwrap().node, node_id(2));
    }
}

#[test]
fn promotion_ends_with_its_reason() {
    type End = fn(&mut World);
    let ends: [(End, &str); 3] = [
        (|world| set_state(world, 1, NodeState::Ready), ""),
        (
            |world| ask(world, 2, &["log"], Request::Decline),
            "no whole copy",
        ),
        (
            |world| drop(world.write(Write::CancelVolume { name: "log".into() })),
            "cancelled",
        ),
    ];
    for (end, reason) in ends {
        let (mut world, id) = protected();
        set_state(&mut world, 1, NodeState::Down);
        ask(&mut world, 2, &["data"], Request::Expire(Time(7)));
        end(&mut world);
        let claim = world.store.volume_claim("data").unwrap();
        let shown = claim.failed_move.as_ref().map_or("", |it| &it.reason);
        assert!(
            shown.contains(reason) && shown.is_empty() == reason.is_empty(),
            "{shown}"
        );
        assert_eq!(
            (phase(&world), wanted(&world, id)),
            (Phase::Unprotected, "1 n1 running running".into())
        );
    }
}

#[test]
fn standby_is_replaced_after_a_while_or_when_it_is_unfit() {
    let (mut world, id) = protected();
    let first = state(&world, "data").id().unwrap();
    set_state(&mut world, 2, NodeState::Down);
    assert_eq!(state(&world, "data").id(), Some(first));
    world.now = world.now.after(6 * MINUTE);
    world.settle();
    let own = state(&world, "log");
    assert_eq!((own.node(), own.dismissed), (Some(node_id(3)), None));
    assert_eq!(
        (own.protection.phase, own.progress),
        (Phase::Unprotected, StandbyProgress::Copying)
    );

    set_state(&mut world, 2, NodeState::Ready);
    world.update(id, |spec| label(spec, STANDBY_APART, "node.labels.rack"));
    world.settle();
    let why =
        super::protection::unprotected(&world.store, world.store.volume_claim("data").unwrap())
            .unwrap();
    assert_eq!(why, "n3 has no other value of the label rack than the home");
    ask(&mut world, 1, &BOTH, Request::Protect);
    assert_eq!(phase(&world), Phase::Unprotected);
    world.set_node(2, |node| {
        node.spec
            .annotations
            .labels
            .extend([("rack".into(), "b".into())])
    });
    world.settle();
    assert_eq!(state(&world, "data").node(), Some(node_id(2)));
}

#[test]
fn standby_outlives_its_service_while_the_home_is_down() {
    let (mut world, id) = replicated();
    set_state(&mut world, 1, NodeState::Down);
    world.write(Write::RemoveService { id }).unwrap();
    world.settle();
    assert_eq!(state(&world, "data").node(), Some(node_id(2)));
    set_state(&mut world, 1, NodeState::Ready);
    let own = state(&world, "data");
    assert_eq!(
        (own.standby, own.dismissed.map(|it| it.1)),
        (None, Some(node_id(2)))
    );
}

#[test]
fn only_copy_is_recommended_and_not_given_up() {
    let (mut world, _) = replicated();
    set_state(&mut world, 1, NodeState::Down);
    let (view, claim) = (&world.store, world.store.volume_claim("data").unwrap());
    let mut texts = vec![
        super::protection::unprotected(view, claim).unwrap(),
        crate::volumes::obstacle(view, claim).unwrap(),
    ];
    for node in (1..=3).map(node_id) {
        let name = "data".into();
        let refusal = world.write(Write::ClaimVolume { name, node }).unwrap_err();
        texts.push(refusal.message);
    }
    for text in texts {
        assert!(text.contains("`wsw volume promote"), "{text}");
    }
}

#[test]
fn neither_an_older_copy_nor_an_absent_standby_lets_a_claim_pass() {
    let (mut world, _) = replicated();
    let old = StrayCopy {
        name: "data".into(),
        stamp: world.store.volume_claim("data").unwrap().copy,
        aside: Some(".old-1".into()),
    };
    let (node, rows) = (node_id(3), vec![old]);
    world.apply(vec![Change::SetStrays { node, rows }]);
    for (down, advice) in [(1, "; use its copy"), (2, "; start it and use its copy")] {
        set_state(&mut world, down, NodeState::Down);
        let name = "data".into();
        let refusal = world.write(Write::ClaimVolume { name, node }).unwrap_err();
        assert!(refusal.message.contains(advice), "{refusal:?}");
    }
    world.apply(vec![Change::RemoveNode(node_id(2))]);
    let name = "data".into();
    world.write(Write::ClaimVolume { name, node }).unwrap();
}

#[test]
fn loss_after_a_failover_points_to_the_old_home() {
    let (mut world, _) = protected();
    set_state(&mut world, 1, NodeState::Down);
    ask(&mut world, 2, &BOTH, Request::Expire(Time(7)));
    report(&mut world, "data", CopyState::Missing);
    let advice = world.advice();
    assert!(advice.contains("before its failover"), "{advice}");
    for harmful in ["empty volume", "volume rm"] {
        assert!(!advice.contains(harmful), "{advice}");
    }
}

#[test]
fn refusals_name_the_label() {
    type Edit = fn(&mut ServiceSpec);
    fn container(spec: &mut ServiceSpec, name: &str, value: &str) {
        spec.task.container.labels.insert(name.into(), value.into());
    }
    let cases: [(Edit, &str, &str); 10] = [
        (
            |it| drop(it.annotations.labels.remove(STANDBY)),
            FAILOVER,
            "also set",
        ),
        (|it| label(it, FAILOVER, "15s"), FAILOVER, "at least 20s"),
        (|it| label(it, FAILOVER, "0s"), FAILOVER, SQLITE),
        (|it| label(it, OFFLINE, "keep"), FAILOVER, "kept offline"),
        (
            |it| it.task.host_network = true,
            FAILOVER,
            "network of its node",
        ),
        (
            |it| container(it, PRIVILEGED, "true"),
            FAILOVER,
            "all privileges",
        ),
        (
            |it| {
                it.task
                    .container
                    .confinement
                    .capability_add
                    .push("net_admin".into())
            },
            FAILOVER,
            "NET_ADMIN",
        ),
        (
            |it| {
                let mount = &mut it.task.container.mounts[1];
                (mount.kind, mount.source) = (MountKind::Bind, "/srv".into());
            },
            FAILOVER,
            "writes to /log",
        ),
        (|it| it.task.container.mounts.clear(), STANDBY, "no volume"),
        (
            |it| it.mode = wsw_api::spec::ServiceMode::Global,
            STANDBY,
            "no volume",
        ),
    ];
    for (edit, name, words) in cases {
        let mut spec = Box::new(spec());
        edit(&mut spec);
        let error = World::latest(2)
            .write(Write::CreateService { spec })
            .unwrap_err()
            .message;
        assert!(
            error.starts_with(&format!("label {name}: ")) && error.contains(words),
            "{error}"
        );
    }
}

#[test]
fn changes_of_a_group_do_not_wait_for_the_sweep() {
    let edits: [fn(&mut World, ServiceId); 3] = [
        |world, id| {
            world.update(id, |spec| spec.task.container.mounts.truncate(1));
        },
        |world, id| {
            world.update(id, |spec| *spec = with_volume("db", 1, "new"));
        },
        |world, id| {
            world.update(id, |spec| spec.annotations.labels.clear());
        },
    ];
    for edit in edits {
        let (mut world, id) = protected();
        let before = state(&world, "log");
        edit(&mut world, id);
        world.settle();
        assert_ne!(state(&world, "log").standby, before.standby);
        world.agenda.mark_all();
        assert!(world.plan().is_empty());
    }
}

#[test]
fn a_standby_keeps_its_copy_while_it_lacks_something() {
    let (mut world, id) = replicated();
    let linux = wsw_api::spec::Platform {
        os: "linux".into(),
        architecture: String::new(),
    };
    for node in 1..=3 {
        world.set_node(node, |node| {
            std::sync::Arc::make_mut(&mut node.description).platforms = vec![linux.clone()];
        });
    }
    world.update(id, |spec| {
        spec.task.placement.platforms = vec![linux.clone()]
    });
    world.settle();
    let standby = state(&world, "data").id();

    lack(&mut world, 2, Ability::Firewall);
    let held = state(&world, "data");
    assert_eq!(held.id(), standby);
    assert!(held.obstacle.unwrap().contains("lacks a firewall"));

    regain(&mut world, 2, Ability::Firewall);
    let again = state(&world, "data");
    assert_eq!((again.id(), again.obstacle), (standby, None));
}

/// Changes the service `db`, unless that is refused.
fn try_update(world: &mut World, change: impl FnOnce(&mut ServiceSpec)) {
    let old = world.store.service_by_name("db").unwrap();
    let mut spec = Box::new(ServiceSpec::clone(&old.spec));
    change(&mut spec);
    let _ = world.write(Write::UpdateService {
        id: old.id,
        version: old.meta.version,
        spec,
        rollback: wsw_api::control::Rollback::No,
        is_scaling: false,
    });
}

fn exclude_standby(spec: &mut ServiceSpec) {
    spec.task.placement.constraints = vec![format!("node.id!={}", node_id(2))];
}

fn create_tool(world: &mut World, change: impl FnOnce(&mut ServiceSpec)) {
    let mut spec = Box::new(with_volume("tool", 1, "data"));
    change(&mut spec);
    let _ = world.write(Write::CreateService { spec });
}

/// What may happen between the protection of a volume and the failure of its home.
const EDITS: [fn(&mut World); 12] = [
    |_| {},
    |world| set_availability(world, 2, Availability::Drain),
    |world| set_availability(world, 2, Availability::Pause),
    |world| set_availability(world, 2, Availability::Active),
    |world| set_state(world, 2, NodeState::Down),
    |world| lack(world, 2, Ability::Firewall),
    |world| try_update(world, exclude_standby),
    |world| try_update(world, |spec| label(spec, FAILOVER, "off")),
    |world| try_update(world, |spec| spec.task.host_network = true),
    |world| {
        try_update(world, |spec| {
            let later = with_volume("db", 1, "later")
                .task
                .container
                .mounts
                .remove(0);
            let target = "/later".into();
            (spec.task.container.mounts).push(Mount { target, ..later });
        })
    },
    |world| create_tool(world, |_| {}),
    |world| create_tool(world, exclude_standby),
];

#[test]
fn protected_means_that_the_standby_would_take_over() {
    let (mut listed, mut states) = (0, 0);
    let pairs = (0..EDITS.len()).flat_map(|one| (0..EDITS.len()).map(move |two| [one, two]));
    // The home has failed before or after the edits, and the leader does not know that yet.
    for (edits, is_silent) in pairs.flat_map(|it| [(it, false), (it, true)]) {
        let (mut world, id) = protected();
        if is_silent {
            world.node_status(1, NodeState::Unknown);
        }
        for edit in edits {
            EDITS[edit](&mut world);
            world.settle();
        }
        let claim = world.store.volume_claim("data").unwrap();
        let is_listed = super::protection::is_protected(&world.store, claim);

        set_state(&mut world, 1, NodeState::Down);
        ask(&mut world, 2, &BOTH, Request::Expire(Time(7)));
        let has_moved = wanted(&world, id).contains("n2 running");
        assert_eq!(
            is_listed,
            has_moved,
            "{edits:?}, {is_silent}: {}",
            world.show(id)
        );
        (listed, states) = (listed + u32::from(is_listed), states + 1);
    }
    println!("{listed} of {states} states are protected");
    assert!(0 < listed && listed < states);
}

#[test]
fn a_service_that_would_end_the_failover_of_another_one_is_refused() {
    let (mut world, _) = replicated();
    let mut spec = with_volume("tool", 1, "data");
    spec.task.host_network = true;
    let refusal = world
        .write(Write::CreateService {
            spec: Box::new(spec),
        })
        .unwrap_err();
    assert!(
        refusal
            .message
            .contains("would end the failover of volume data"),
        "{refusal}"
    );
}
