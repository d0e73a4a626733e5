//! Scenarios of nodes and the tasks that fit on them: capacity, platforms, host ports, runtimes.

use crate::fixture::{World, node_id, spec};
use expect_test::{Expect, expect};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::id::ServiceId;
use wsw_api::object::{Node, NodeState};
use wsw_api::spec::{Availability, Platform, PortConfig, PublishMode, ServiceMode, ServiceSpec};

fn global(name: &str) -> ServiceSpec {
    ServiceSpec {
        mode: ServiceMode::Global,
        ..spec(name, 0)
    }
}

fn memory(node: &mut Node, gib: u64) {
    Arc::make_mut(&mut node.description).resources.memory_bytes = gib << 30;
}

fn shows(world: &World, service: ServiceId, want: Expect) {
    want.assert_eq(&world.show(service));
}

#[test]
fn containers_use_more_capacity_than_wasm_tasks() {
    let mut world = World::new(1);
    world.set_node(1, |node| {
        Arc::make_mut(&mut node.description).resources.pids = 100
    });
    world.plan();
    let of = |name: &str, os: &str, architecture: &str, replicas| {
        let mut wanted = spec(name, replicas);
        wanted.task.placement.platforms = vec![Platform {
            os: os.into(),
            architecture: architecture.into(),
        }];
        wanted
    };
    let containers = world.create(of("db", "linux", "amd64", 5));
    let placed = |world: &World, service| {
        world
            .store
            .placed(&service)
            .map(|(_, placed)| placed.active)
            .sum::<u32>()
    };
    let waiting = |world: &World, service| {
        let shown = world.show(service);
        shown
            .lines()
            .filter(|line| {
                line.contains("pending [no suitable node (insufficient resources on 1 node)]")
            })
            .count()
    };
    assert_eq!(
        (placed(&world, containers), waiting(&world, containers)),
        (3, 2),
        "{}",
        world.show(containers)
    );
    let modules = world.create(of("web", "wasi", "wasm", 10));
    assert_eq!(
        (placed(&world, modules), waiting(&world, modules)),
        (4, 6),
        "{}",
        world.show(modules)
    );
    // However large the machine is, its bridge has 1,024 ports.
    world.set_node(1, |node| {
        Arc::make_mut(&mut node.description).resources.pids = 1 << 30
    });
    world.plan();
    let many = world.create(of("many", "linux", "amd64", 1_100));
    assert_eq!(placed(&world, containers) + placed(&world, many), 1_000);
}

#[test]
fn unfit_global_task_waits_with_a_reason() {
    let mut world = World::new(2);
    world.set_node(2, |node| memory(node, 1));
    world.plan();
    let mut wanted = global("agent");
    wanted.task.resources.reservations.memory_bytes = 2 << 30;
    let agent = world.create(wanted);
    shows(
        &world,
        agent,
        expect![[r#"
            0 n1 running assigned
            0 n2 running pending [insufficient resources on 1 node]
        "#]],
    );
    world.settle();
    assert_eq!(
        world.store.load(&node_id(2)),
        crate::store::Load::default(),
        "what waits takes nothing"
    );
    // More resources of the node are sufficient.
    world.set_node(2, |node| memory(node, 4));
    world.settle();
    shows(
        &world,
        agent,
        expect![[r#"
            0 n1 running running
            0 n2 running running
        "#]],
    );
}

#[test]
fn explains_why_a_node_runs_no_containers() {
    let mut world = World::new(2);
    for number in [1, 2] {
        world.set_node(number, |node| {
            let description = Arc::make_mut(&mut node.description);
            description.platform = Platform {
                os: "linux".into(),
                architecture: "amd64".into(),
            };
            description.platforms = vec![Platform {
                os: "wasi".into(),
                architecture: "wasm".into(),
            }];
            description.engine_labels.insert(
                "wsw.containers".into(),
                "none: the daemon does not run as root".into(),
            );
        });
    }
    let reason_for = |world: &mut World, name: &str, architecture: &str| {
        let mut wanted = spec(name, 1);
        wanted.task.placement.platforms = vec![Platform {
            os: "linux".into(),
            architecture: architecture.into(),
        }];
        let service = world.create(wanted);
        world.show(service)
    };
    let shown = reason_for(&mut world, "web", "x86_64");
    assert!(
        shown.contains(
            "[no suitable node (unsupported platform on 2 nodes: the daemon does not run as root)]"
        ),
        "{shown}"
    );
    // An image for another architecture would not run as root either.
    let shown = reason_for(&mut world, "arm", "arm64");
    assert!(
        shown.contains("[no suitable node (unsupported platform on 2 nodes)]"),
        "{shown}"
    );
}

#[test]
fn waiting_global_task_is_removed_with_its_node() {
    let mut world = World::new(1);
    let mut wanted = global("agent");
    wanted.task.placement.platforms = vec![Platform {
        os: "linux".into(),
        architecture: "s390x".into(),
    }];
    let agent = world.create(wanted);
    shows(
        &world,
        agent,
        expect![[r#"
            0 n1 running pending [unsupported platform on 1 node]
        "#]],
    );
    world.set_node(1, |node| node.spec.availability = Availability::Pause);
    world.plan();
    shows(
        &world,
        agent,
        expect![[r#"
            0 n1 running pending [1 node not available for new tasks]
        "#]],
    );
    world.set_node(1, |node| node.spec.availability = Availability::Drain);
    world.plan();
    shows(&world, agent, expect![[""]]);
    world.set_node(1, |node| node.spec.availability = Availability::Active);
    world.plan();
    world.update(agent, |spec| spec.task.placement.platforms.clear());
    shows(
        &world,
        agent,
        expect![[r#"
            0 n1 running assigned
        "#]],
    );
    world.update(agent, |spec| {
        spec.task.placement.platforms = vec![Platform {
            os: "plan9".into(),
            architecture: String::new(),
        }]
    });
    world.node_status(1, NodeState::Down);
    world.plan();
    assert!(
        world
            .store
            .tasks_of_service(&agent)
            .all(|task| !task.desired.wants_run()),
        "{}",
        world.show(agent)
    );
}

#[test]
fn services_with_one_host_port_use_different_nodes() {
    let mut world = World::new(2);
    let on_port = |mut spec: ServiceSpec| {
        spec.endpoint.ports = vec![PortConfig {
            target: 80,
            published: 8080,
            mode: PublishMode::Host,
            ..PortConfig::default()
        }];
        spec
    };
    let first = world.create(on_port(spec("first", 1)));
    let second = world.create(on_port(spec("second", 2)));
    world.settle();
    shows(
        &world,
        second,
        expect![[r#"
            1 n2 running running
            2 - running pending [no suitable node (host-mode port already in use on 2 nodes)]
        "#]],
    );
    world.write(Write::RemoveService { id: first }).unwrap();
    assert!(
        world
            .store
            .tasks_of_service(&second)
            .any(|task| task.node.is_none()),
        "it is held until it has ended"
    );
    world.settle();
    shows(
        &world,
        second,
        expect![[r#"
            1 n2 running running
            2 n1 running running
        "#]],
    );
    let every = world.create(on_port(global("every")));
    shows(
        &world,
        every,
        expect![[r#"
            0 n1 running pending [host-mode port already in use on 1 node]
            0 n2 running pending [host-mode port already in use on 1 node]
        "#]],
    );
}

#[test]
fn requires_the_runtime_on_the_node() {
    let mut world = World::new(2);
    let mut wanted = spec("web", 1);
    wanted
        .task
        .container
        .labels
        .insert("wsw.runtime".into(), "io.example.v1".into());
    let web = world.create(wanted);
    shows(
        &world,
        web,
        expect![[r#"
            1 - running pending [no suitable node (missing plugin on 2 nodes)]
        "#]],
    );
    world.set_node(2, |node| {
        Arc::make_mut(&mut node.description)
            .plugins
            .push(("Runtime".into(), "io.example.v1".into()))
    });
    world.plan();
    shows(
        &world,
        web,
        expect![[r#"
            1 n2 running assigned
        "#]],
    );
}

/// Three workers with different architectures, as nodes describe themselves.
fn mixed() -> World {
    let mut world = World::new(3);
    let machines = [("x86_64", "amd64"), ("armv7l", "arm"), ("s390x", "s390x")];
    for (number, (machine, architecture)) in (1..).zip(machines) {
        world.set_node(number, |node| {
            let description = Arc::make_mut(&mut node.description);
            description.platform.architecture = machine.into();
            description.platforms = vec![
                Platform {
                    os: "wasi".into(),
                    architecture: "wasm".into(),
                },
                Platform {
                    os: "linux".into(),
                    architecture: architecture.into(),
                },
            ];
        });
    }
    world.plan();
    world
}

#[test]
fn wasm_services_spread_over_all_architectures() {
    let mut world = mixed();
    let mut wanted = spec("web", 3);
    wanted.task.placement.platforms = vec![Platform {
        os: "wasi".into(),
        architecture: "wasm".into(),
    }];
    let web = world.create(wanted);
    let nodes: BTreeSet<_> = world
        .store
        .tasks_of_service(&web)
        .map(|task| task.node)
        .collect();
    assert_eq!(nodes, (1..=3).map(|number| Some(node_id(number))).collect());
}

#[test]
fn images_run_on_nodes_with_their_architecture() {
    let mut world = mixed();
    for (architectures, want) in [
        (&["arm"][..], &[2][..]),
        (&["arm/v7"], &[2]),
        (&["armv7l"], &[2]),
        (&["x86_64", "s390x"], &[1, 3]),
        (&["amd64", "arm"], &[1, 2]),
        // Docker's clients leave out `arm`.
        (&[""], &[1, 2, 3]),
        (&["arm64"], &[]),
    ] {
        let mut wanted = global("db");
        let platforms = architectures.iter().map(|architecture| Platform {
            os: "linux".into(),
            architecture: (*architecture).into(),
        });
        wanted.task.placement.platforms = platforms.collect();
        wanted.annotations.name = format!("db{}", architectures.concat().replace('/', ""));
        let db = world.create(wanted);
        let running: BTreeSet<_> = world
            .store
            .tasks_of_service(&db)
            .filter(|task| task.is_placed())
            .filter_map(|task| task.node)
            .collect();
        let want = want.iter().map(|number| node_id(*number)).collect();
        assert_eq!(running, want, "{architectures:?}");
    }
}
