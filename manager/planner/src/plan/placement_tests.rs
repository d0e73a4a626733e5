//! Scenarios of placement: filters, preferences, tasks that cannot be placed, and the split of a
//! large plan.

use crate::fixture::{World, attachments, network_spec, node_id, spec};
use expect_test::expect;
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::{ApplyResult, MAX_ENTRY_BYTES};
use wsw_api::feature::{LATEST_LEVEL, announce};
use wsw_api::object::NodeState;
use wsw_api::spec::{Availability, Platform, ServiceMode, UpdateConfig};
use wsw_api::task::{Task, TaskState};

#[test]
fn unplaced_task_has_a_reason_until_placed() {
    let mut world = World::new(2);
    let mut wanted = spec("big", 3);
    wanted.task.resources.reservations.memory_bytes = 6 << 30;
    let big = world.create(wanted);
    expect![[r#"
        1 n1 running assigned
        2 n2 running assigned
        3 - running pending [no suitable node (insufficient resources on 2 nodes)]
    "#]]
    .assert_eq(&world.show(big));
    world.settle();
    world.set_node(1, |node| node.spec.availability = Availability::Pause);
    world.plan();
    expect![[r#"
        1 n1 running running
        2 n2 running running
        3 - running pending [no suitable node (1 node not available for new tasks; insufficient resources on 1 node)]
    "#]]
    .assert_eq(&world.show(big));
    let mut node = crate::fixture::node(3);
    node.description = std::sync::Arc::new(wsw_api::object::NodeDescription {
        hostname: "n3".into(),
        ..(*node.description).clone()
    });
    world.apply(vec![wsw_api::entry::Change::PutNode(Box::new(node))]);
    world.plan();
    expect![[r#"
        1 n1 running running
        2 n2 running running
        3 n3 running assigned
    "#]]
    .assert_eq(&world.show(big));
}

#[test]
fn node_capacity_limits_its_tasks() {
    let mut world = World::new(2);
    for number in [1, 2] {
        world.set_node(number, |node| {
            let mut description = (*node.description).clone();
            description.resources.pids = 2;
            node.description = std::sync::Arc::new(description);
        });
    }
    let many = world.create(spec("many", 5));
    expect![[r#"
        1 n1 running assigned
        2 n2 running assigned
        3 n1 running assigned
        4 n2 running assigned
        5 - running pending [no suitable node (insufficient resources on 2 nodes)]
    "#]]
    .assert_eq(&world.show(many));
}

#[test]
fn constraints_platforms_and_max_replicas_filter() {
    let mut world = World::new(3);
    world.set_node(1, |node| {
        _ = node
            .spec
            .annotations
            .labels
            .insert("zone".into(), "east".into())
    });
    world.plan();
    let mut wanted = spec("east", 2);
    wanted.task.placement.constraints = vec!["node.labels.zone==east".into()];
    wanted.task.placement.max_replicas = 1;
    let east = world.create(wanted);
    expect![[r#"
        1 n1 running assigned
        2 - running pending [no suitable node (scheduling constraints not satisfied on 2 nodes; max replicas per node limit exceed)]
    "#]]
    .assert_eq(&world.show(east));
    let mut arm = spec("arm", 1);
    arm.task.placement.platforms = vec![Platform {
        os: "linux".into(),
        architecture: "arm64".into(),
    }];
    let arm = world.create(arm);
    expect![[r#"
        1 - running pending [no suitable node (unsupported platform on 3 nodes)]
    "#]]
    .assert_eq(&world.show(arm));
    let mut wasm = spec("wasm", 1);
    wasm.task.placement.platforms = vec![Platform {
        os: "wasi".into(),
        architecture: "wasm".into(),
    }];
    let wasm = world.create(wasm);
    assert!(
        world
            .store
            .tasks_of_service(&wasm)
            .all(|task| task.node.is_some())
    );
    // The label is removed: its task is rejected, and the successor finds no node.
    world.settle();
    world.set_node(1, |node| node.spec.annotations.labels.clear());
    world.plan();
    expect![[r#"
        1 - running pending [no suitable node (scheduling constraints not satisfied on 3 nodes)]
        1 n1 shutdown rejected [assigned node no longer meets constraints]
        2 - running pending [no suitable node (scheduling constraints not satisfied on 3 nodes)]
    "#]]
    .assert_eq(&world.show(east));
}

#[test]
fn spread_preferences_give_equal_shares() {
    let mut world = World::new(4);
    for number in 1..=4 {
        let zone = if number == 4 { "b" } else { "a" };
        world.set_node(number, |node| {
            _ = node
                .spec
                .annotations
                .labels
                .insert("zone".into(), zone.into())
        });
    }
    world.plan();
    let mut wanted = spec("web", 6);
    wanted.task.placement.spread = vec!["node.labels.zone".into()];
    let web = world.create(wanted);
    let placed: Vec<u32> = world
        .store
        .placed(&web)
        .map(|(_, placed)| placed.active)
        .collect();
    assert_eq!(placed, [1, 1, 1, 3], "three in each zone");
}

#[test]
fn any_attribute_of_nodes_spreads_tasks() {
    for (descriptor, shares) in [
        ("Node.Hostname", [2, 2, 2, 6]),
        ("node.ip", [2, 2, 2, 6]),
        ("node.id", [3; 4]),
        ("zone", [3; 4]),
    ] {
        let mut world = World::new(4);
        for number in 1..=4 {
            world.set_node(number, |node| {
                node.status.addr = format!("10.0.0.{}", number / 4);
                std::sync::Arc::make_mut(&mut node.description).hostname =
                    format!("h{}", number / 4);
            });
        }
        world.plan();
        let mut wanted = spec("web", 12);
        wanted.task.placement.spread = vec![descriptor.into()];
        let web = world.create(wanted);
        let placed = world.store.placed(&web).map(|(_, placed)| placed.active);
        assert_eq!(placed.collect::<Vec<_>>(), shares, "{descriptor}");
    }
}

#[test]
fn many_tasks_spread_evenly_over_many_nodes() {
    let mut world = World::new(200);
    let first = world.create(spec("first", 100));
    let web = world.create(spec("web", 1_100));
    assert!(
        world
            .store
            .placed(&web)
            .all(|(_, placed)| (5..=6).contains(&placed.active))
    );
    // The nodes with a sixth task are those without a task of the other service.
    let with_first: Vec<_> = world.store.placed(&first).map(|(node, _)| node).collect();
    assert!(
        world
            .store
            .placed(&web)
            .all(|(node, placed)| (placed.active == 5) == with_first.contains(&node))
    );
}

#[test]
fn nodes_on_which_the_service_fails_come_last() {
    let mut world = World::new(2);
    let mut wanted = spec("web", 6);
    wanted.task.restart.delay = 0;
    let web = world.create(wanted);
    world.settle();
    let failing: Vec<Task> = world
        .store
        .tasks_on_node(&node_id(1))
        .map(|task| (**task).clone())
        .collect();
    for task in failing {
        world.say(&task, TaskState::Failed);
    }
    world.plan();
    assert_eq!(
        world
            .store
            .placed(&web)
            .map(|(_, placed)| placed.active)
            .collect::<Vec<_>>(),
        [3, 3],
        "three failures are few"
    );
    for _ in 0..2 {
        world.settle();
        let task = world
            .store
            .tasks_on_node(&node_id(1))
            .find(|task| task.is_runnable())
            .map(|task| (**task).clone())
            .unwrap();
        world.say(&task, TaskState::Failed);
        world.plan();
    }
    assert_eq!(
        world
            .store
            .placed(&web)
            .map(|(_, placed)| placed.active)
            .collect::<Vec<_>>(),
        [2, 4],
        "five are not"
    );
}

#[test]
fn splits_a_large_plan_at_slots() {
    let mut world = World::new(50);
    let mut wanted = spec("web", 11_000);
    wanted.update = Some(UpdateConfig {
        parallelism: 0,
        ..UpdateConfig::default()
    });
    let web = world.create(wanted);
    assert_eq!(world.store.task_count_of_service(&web), 11_000);
    let (store, id) = (world.store.clone(), web);
    world.update(web, |spec| spec.task.force_update = 1);
    let mut draft = crate::Draft::new(&store, world.now);
    let old = store.service(&id).unwrap();
    let (version, mut spec) = (old.meta.version, (*old.spec).clone());
    spec.task.force_update = 1;
    let write = Write::UpdateService {
        id,
        version,
        spec: Box::new(spec),
        rollback: Default::default(),
        is_scaling: false,
    };
    let request = wsw_api::control::Request {
        id: wsw_api::id::RequestId::default(),
        write,
    };
    let mut mint = crate::fixture::counter(6);
    draft.write(&request, &mut mint).unwrap();
    let plan = draft.plan(&mut crate::Agenda::default(), &mut mint);
    assert!(plan.pieces.len() >= 2);
    let mut copy = store.clone();
    for entry in draft.finish() {
        assert!(crate::encoding::size(&entry) <= MAX_ENTRY_BYTES);
        assert_eq!(copy.apply(copy.index() + 1, &entry), ApplyResult::Done);
        let mut runnable = std::collections::BTreeMap::new();
        copy.tasks_of_service(&id)
            .filter(|task| task.is_runnable())
            .for_each(|task| *runnable.entry(task.slot).or_insert(0) += 1);
        assert!(
            runnable.len() == 11_000 && runnable.values().all(|count| *count == 1),
            "each entry keeps the property by itself"
        );
    }
    let tasks: Vec<&std::sync::Arc<Task>> = world.store.tasks_of_service(&web).collect();
    assert_eq!(tasks.len(), 22_000);
    for slot in tasks.chunk_by(|a, b| a.slot == b.slot) {
        assert_eq!(
            slot.iter().filter(|task| task.is_runnable()).count(),
            1,
            "slot {}",
            slot[0].slot
        );
    }
}

#[test]
fn old_nodes_get_no_tasks_in_macvlan_networks() {
    let mut world = World::latest(1);
    let mut service = spec("web", 1);
    service.task.networks = attachments(&[world.create_network("lan", &[])]);
    service.task.networks[0].on_node = Some(Box::new(network_spec("lan", &[])));
    world.set_node(1, |node| announce(Arc::make_mut(&mut node.description), 4));
    let web = world.create(service);
    expect![[r#"
        1 - running pending [no suitable node (version of wsw too old for macvlan networks on 1 node)]
    "#]]
    .assert_eq(&world.show(web));
}

#[test]
fn old_nodes_get_no_tasks_with_secrets() {
    let mut world = World::latest(2);
    let secret = world.create_secret("pw", "one", &[]);
    for number in [1, 2] {
        world.set_node(number, |node| {
            Arc::make_mut(&mut node.description).engine_labels.clear();
        });
    }
    let web = world.create_with("web", &[&secret]);
    expect![[r#"
        1 - running pending [no suitable node (version of wsw too old for secrets and configs on 2 nodes)]
    "#]]
    .assert_eq(&world.show(web));
    world.set_node(2, |node| {
        announce(Arc::make_mut(&mut node.description), LATEST_LEVEL);
    });
    world.plan();
    expect![[r#"
        1 n2 running assigned
    "#]]
    .assert_eq(&world.show(web));
}

#[test]
fn old_nodes_get_no_tasks_on_host_network() {
    let mut world = World::latest(2);
    world.set_node(1, |node| {
        Arc::make_mut(&mut node.description).engine_labels.clear();
    });
    let mut wanted = spec("web", 1);
    wanted.task.host_network = true;
    let web = world.create(wanted);
    expect![[r#"
        1 n2 running assigned
    "#]]
    .assert_eq(&world.show(web));
}

#[test]
fn preferences_balance_each_level_with_existing_tasks() {
    let mut world = World::new(6);
    let locations = [
        ("a", "1"),
        ("a", "1"),
        ("a", "2"),
        ("b", "1"),
        ("b", "2"),
        ("", ""),
    ];
    for (number, (zone, rack)) in (1..).zip(locations) {
        world.set_node(number, |node| {
            if !zone.is_empty() {
                node.spec
                    .annotations
                    .labels
                    .insert("zone".into(), zone.into());
                Arc::make_mut(&mut node.description)
                    .engine_labels
                    .insert("rack".into(), rack.into());
            }
        });
    }
    world.plan();
    let mut wanted = spec("web", 12);
    wanted.task.placement.spread = vec!["node.labels.zone".into(), "engine.labels.rack".into()];
    let web = world.create(wanted);
    let placed = |world: &World| {
        (1..=6)
            .map(|n| {
                world
                    .store
                    .placed(&web)
                    .find(|(id, _)| *id == node_id(n))
                    .map_or(0, |(_, p)| p.active)
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(
        placed(&world),
        [1, 1, 2, 2, 2, 4],
        "four in each zone, of which the missing label is one, two in each rack"
    );
    // Zone b is removed: new tasks balance the remaining zones.
    for number in [4, 5] {
        world.node_status(number, NodeState::Down);
    }
    world.plan();
    assert_eq!(placed(&world), [2, 1, 3, 0, 0, 6]);
    for number in [4, 5] {
        world.node_status(number, NodeState::Ready);
    }
    world.settle();
    world.update(web, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 18 }
    });
    assert_eq!(
        placed(&world),
        [2, 1, 3, 3, 3, 6],
        "nothing is moved; the empty zone catches up"
    );
}

#[test]
fn scaling_down_removes_idle_then_crowded_slots() {
    let mut world = World::new(2);
    let web = world.create(spec("web", 4));
    world.settle();
    world.set_node(2, |node| node.spec.availability = Availability::Pause);
    world.plan();
    // n1 has slots 1, 3, 5, 6; n2 has 2, 4; slot 7 fits nowhere.
    world.update(web, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 6 }
    });
    world.settle();
    world.set_node(1, |node| node.spec.availability = Availability::Pause);
    world.plan();
    world.update(web, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 7 }
    });
    let gone = |world: &mut World, replicas| {
        world.update(web, |spec| spec.mode = ServiceMode::Replicated { replicas });
        world.settle();
        let mut slots: Vec<u32> = world
            .store
            .tasks_of_service(&web)
            .map(|task| task.slot)
            .collect();
        slots.sort_unstable();
        slots
    };
    assert_eq!(
        gone(&mut world, 6),
        [1, 2, 3, 4, 5, 6],
        "what waits goes first"
    );
    assert_eq!(
        gone(&mut world, 5),
        [1, 2, 3, 4, 5],
        "then the fullest node"
    );
    assert_eq!(gone(&mut world, 4), [1, 2, 3, 4]);
    assert_eq!(gone(&mut world, 3), [1, 2, 3], "of equals the highest slot");
    assert_eq!(gone(&mut world, 2), [1, 2]);
}
