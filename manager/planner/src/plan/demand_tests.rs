//! Scenarios of nodes that lack something that tasks need or wish for.

use super::diagnosis::{lack_behind, problem, refusals};
use crate::fixture::{World, node_id, spec};
use std::sync::Arc;
use wsw_api::ability::Ability;
use wsw_api::id::ServiceId;
use wsw_api::spec::{Platform, PortConfig, ServiceMode, ServiceSpec};
use wsw_api::time::MINUTE;

pub(super) fn lack(world: &mut World, node: u64, ability: Ability) {
    world.set_node(node, |node| {
        Arc::make_mut(&mut node.description).announce(&ability.lacking("no such thing"));
    });
    world.settle();
}

pub(super) fn regain(world: &mut World, node: u64, ability: Ability) {
    world.set_node(node, |node| {
        let description = Arc::make_mut(&mut node.description);
        description.engine_labels.remove(ability.label());
    });
    world.settle();
}

fn platform(os: &str) -> Platform {
    Platform {
        os: os.into(),
        architecture: if os == "linux" { "amd64" } else { "wasm" }.into(),
    }
}

/// Two nodes that run both kinds of tasks. The first lacks something.
fn world_without(ability: Ability) -> World {
    let mut world = World::latest(2);
    for node in [1, 2] {
        world.set_node(node, |node| {
            Arc::make_mut(&mut node.description).platforms = ["linux", "wasi"].map(platform).into();
        });
    }
    lack(&mut world, 1, ability);
    world
}

/// Two replicas with a memory limit.
fn limited(name: &str, os: &str) -> ServiceSpec {
    let mut spec = spec(name, 2);
    spec.task.placement.platforms = vec![platform(os)];
    spec.task.resources.limits.memory_bytes = 64 << 20;
    spec
}

/// Running tasks on each node.
fn running(world: &mut World, service: ServiceId) -> [u32; 2] {
    world.settle();
    [1, 2].map(|node| {
        let mut placed = world.store.placed(&service);
        let own = placed.find(|(id, _)| *id == node_id(node));
        own.map_or(0, |(_, placed)| placed.running)
    })
}

#[test]
fn only_tasks_that_need_it_skip_a_node_that_lacks_something() {
    let mut world = world_without(Ability::MemoryLimit);
    let mut unlimited = limited("free", "linux");
    unlimited.task.resources.limits.memory_bytes = 0;
    let mut unknown = limited("unknown", "linux");
    unknown.task.placement.platforms.clear();

    for (spec, expected) in [
        (limited("box", "linux"), [0, 2]),
        (limited("guest", "wasi"), [1, 1]),
        (unlimited, [1, 1]),
        (unknown, [0, 2]),
    ] {
        let name = spec.annotations.name.clone();
        let service = world.create(spec);
        assert_eq!(running(&mut world, service), expected, "{name}");
    }
}

#[test]
fn a_task_waits_with_the_reason_until_its_node_has_what_it_needs() {
    let mut world = world_without(Ability::Firewall);
    let agent = world.create(ServiceSpec {
        mode: ServiceMode::Global,
        ..limited("agent", "linux")
    });
    assert_eq!(running(&mut world, agent), [0, 1]);
    let shown = world.show(agent);
    let reason = "1 node lacks a firewall for containers: no such thing";
    assert!(shown.contains(reason), "{shown}");
    let refused = refusals(&world.store, world.store.service(&agent).unwrap());
    assert_eq!(
        refused[0].1,
        "lacks a firewall for containers: no such thing"
    );

    regain(&mut world, 1, Ability::Firewall);
    assert_eq!(running(&mut world, agent), [1, 1]);

    let before = world.show(agent);
    lack(&mut world, 2, Ability::Firewall);
    assert_eq!(world.show(agent), before, "what runs stays");
}

#[test]
fn a_broken_runtime_is_blamed_for_the_problems_of_containers_only() {
    let mut world = world_without(Ability::Runtime);
    let guest = world.create(limited("guest", "wasi"));
    let old = world.create(limited("old", "linux"));
    assert_eq!(running(&mut world, old), [0, 2]);
    lack(&mut world, 2, Ability::Runtime);
    let new = world.create(limited("new", "linux"));
    assert_eq!(running(&mut world, new), [0, 0]);

    let blamed = |id| {
        let service = world.store.service(&id).unwrap();
        let found = problem(&world.store, service, world.now)?;
        Some(lack_behind(&world.store, service, &found))
    };
    assert_eq!(blamed(guest), None);
    assert_eq!(blamed(old), Some(Some(Ability::Runtime)));
    assert_eq!(blamed(new), Some(Some(Ability::Runtime)));
}

#[test]
fn a_node_that_lacks_a_wish_is_the_last_choice() {
    let mut world = world_without(Ability::PortForwarding);
    let published = |name| {
        let mut spec = limited(name, "linux");
        spec.endpoint.ports = vec![PortConfig {
            target: 80,
            ..PortConfig::default()
        }];
        spec
    };
    let first = world.create(published("first"));
    assert_eq!(running(&mut world, first), [0, 2]);

    lack(&mut world, 2, Ability::PortForwarding);
    let second = world.create(published("second"));
    assert_eq!(running(&mut world, second), [1, 1]);
}

#[test]
fn an_update_stops_no_task_whose_successor_would_find_no_node() {
    let mut world = world_without(Ability::MemoryLimit);
    let web = world.create(limited("web", "linux"));
    assert_eq!(running(&mut world, web), [0, 2]);
    lack(&mut world, 2, Ability::MemoryLimit);
    let found = problem(&world.store, world.store.service(&web).unwrap(), world.now).unwrap();
    assert!(
        found
            .reason
            .contains("had to start again on n2, it could not"),
        "{found:?}"
    );

    world.update(web, |spec| spec.task.container.image = "app:2".into());
    assert_eq!(running(&mut world, web), [0, 2]);
    let status = world
        .store
        .service(&web)
        .unwrap()
        .update_status
        .clone()
        .unwrap();
    assert!(
        status.message.contains("lack of memory limits"),
        "{status:?}"
    );

    regain(&mut world, 1, Ability::MemoryLimit);
    world.now = world.now.after(MINUTE);
    assert_eq!(running(&mut world, web), [2, 0]);
}
