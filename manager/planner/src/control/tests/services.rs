//! Tests of services: unique names and ports, port numbers, updates and rollbacks.

use super::{port, refused};
use crate::fixture::{World, service_id, spec};
use wsw_api::control::{Rollback, Write};
use wsw_api::error::Class;
use wsw_api::id::{NetworkId, ServiceId};
use wsw_api::network::NetworkAttachment;
use wsw_api::spec::{PortConfig, Protocol, PublishMode, ServiceMode, ServiceSpec};
use wsw_api::time::SECOND;

#[test]
fn names_and_ports_are_unique() {
    let mut world = World::new(1);
    let mut wanted = spec("web", 1);
    wanted.endpoint.ports = vec![
        port(80, 8080, PublishMode::Ingress),
        port(81, 8080, PublishMode::Host),
    ];
    let web = world.create(wanted.clone());
    let (class, message) = refused(
        &mut world,
        Write::CreateService {
            spec: Box::new(spec("web", 1)),
        },
    );
    assert_eq!(class, Class::Conflict);
    assert_eq!(
        message,
        "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service web already exists"
    );
    let mut with_port = |published, mode, protocol| {
        let mut wanted = spec("other", 0);
        wanted.endpoint.ports = vec![PortConfig {
            protocol,
            ..port(published, 80, mode)
        }];
        world.write(Write::CreateService {
            spec: Box::new(wanted),
        })
    };
    let message = with_port(80, PublishMode::Ingress, Protocol::Tcp)
        .unwrap_err()
        .message;
    assert_eq!(
        message,
        format!(
            "rpc error: code = InvalidArgument desc = port '80' is already in use by service 'web' ({web}) as an ingress port"
        )
    );
    assert!(with_port(80, PublishMode::Host, Protocol::Tcp).is_err());
    let message = with_port(81, PublishMode::Ingress, Protocol::Tcp)
        .unwrap_err()
        .message;
    assert_eq!(
        message,
        format!(
            "rpc error: code = InvalidArgument desc = port '81' is already in use by service 'web' ({web}) as a host-published port"
        )
    );
    assert!(
        with_port(80, PublishMode::Ingress, Protocol::Udp).is_ok(),
        "another protocol is another port"
    );
    // Name and port are free as soon as the service is removed, although its task still runs.
    world.settle();
    world.write(Write::RemoveService { id: web }).unwrap();
    assert!(world.store.task_count() > 0);
    world.create(wanted);
}

#[test]
fn open_ports_get_numbers_and_keep_them() {
    let mut world = World::new(1);
    let mut wanted = spec("web", 1);
    wanted.endpoint.ports = vec![
        port(0, 80, PublishMode::Ingress),
        port(30_001, 81, PublishMode::Ingress),
        port(0, 82, PublishMode::Host),
    ];
    let web = world.create(wanted.clone());
    let numbers = |world: &World, id: &ServiceId| {
        world
            .store
            .service(id)
            .unwrap()
            .ports
            .iter()
            .map(|port| port.published)
            .collect::<Vec<_>>()
    };
    assert_eq!(numbers(&world, &web), [30_000, 30_001, 0]);
    wanted.annotations.name = "second".into();
    wanted.endpoint.ports.remove(1);
    let second = world.create(wanted);
    assert_eq!(numbers(&world, &second), [30_002, 0]);
    let tasks = world.store.task_count();
    world.update(web, |spec| {
        spec.endpoint
            .ports
            .insert(0, port(0, 90, PublishMode::Ingress))
    });
    assert_eq!(
        numbers(&world, &web),
        [30_003, 30_000, 30_001, 0],
        "the number stays with its target"
    );
    assert!(
        world.store.task_count() > tasks,
        "another endpoint is another template"
    );
    assert_eq!(world.store.port_owner(Protocol::Tcp, 30_003), Some(web));
}

#[test]
fn updates_are_checked_against_the_state() {
    let mut world = World::new(1);
    let web = world.create(spec("web", 1));
    let version = world.store.service(&web).unwrap().meta.version;
    let update = |spec: ServiceSpec, version, rollback| Write::UpdateService {
        id: web,
        version,
        spec: Box::new(spec),
        rollback,
        is_scaling: false,
    };
    for (write, class, want) in [
        (
            update(spec("web", 2), version + 1, Rollback::No),
            Class::Conflict,
            "rpc error: code = Unknown desc = update out of sequence".to_owned(),
        ),
        (
            update(
                ServiceSpec {
                    mode: ServiceMode::Global,
                    ..spec("web", 1)
                },
                version,
                Rollback::No,
            ),
            Class::Unimplemented,
            "rpc error: code = Unimplemented desc = service mode change is not allowed".to_owned(),
        ),
        (
            update(spec("other", 1), version, Rollback::No),
            Class::Unimplemented,
            "rpc error: code = Unimplemented desc = renaming services is not supported".to_owned(),
        ),
        (
            update(spec("web", 1), version, Rollback::Previous),
            Class::InvalidArgument,
            format!(
                "rpc error: code = FailedPrecondition desc = service {web} does not have a previous spec"
            ),
        ),
        (
            Write::RemoveService { id: service_id(9) },
            Class::NotFound,
            format!("service {} not found", service_id(9)),
        ),
    ] {
        assert_eq!(refused(&mut world, write), (class, want));
    }
    world.write(Write::RemoveService { id: web }).unwrap();
    assert_eq!(
        refused(&mut world, Write::RemoveService { id: web }).0,
        Class::NotFound,
        "a removed service is not there any more"
    );
}

#[test]
fn rollback_swaps_spec_and_template() {
    let mut world = World::new(1);
    let web = world.create(spec("web", 1));
    let first = world.store.service(&web).unwrap().template;
    world.settle();
    world.update(web, |spec| spec.task.container.image = "app:2".into());
    world.settle();
    let service = world.store.service(&web).unwrap().clone();
    let second = service.template;
    assert!(second > first);
    let spec = service.spec.clone();
    let write = Write::UpdateService {
        id: web,
        version: service.meta.version,
        spec: Box::new((*spec).clone()),
        rollback: Rollback::Previous,
        is_scaling: false,
    };
    world.write(write).unwrap();
    let service = world.store.service(&web).unwrap().clone();
    assert_eq!(
        (service.template, service.previous_template),
        (first, Some(second))
    );
    assert_eq!(service.spec.task.container.image, "app:latest");
    assert_eq!(
        service.update_status.clone().unwrap().message,
        "manually requested rollback"
    );
    world.settle();
    world.now = world.now.after(5 * SECOND);
    world.settle();
    assert_eq!(
        world
            .store
            .service(&web)
            .unwrap()
            .update_status
            .clone()
            .unwrap()
            .message,
        "rollback completed"
    );
    // A manual rollback to the previous spec reuses the previous template.
    world.update(web, |spec| spec.task.container.image = "app:2".into());
    assert_eq!(world.store.service(&web).unwrap().template, second);
}

#[test]
fn host_network_excludes_other_networks_and_own_port() {
    let mut world = World::latest(1);
    let on_host = |ports: Vec<PortConfig>| {
        let mut wanted = spec("web", 1);
        wanted.task.host_network = true;
        wanted.endpoint.ports = ports;
        wanted
    };
    let mut attached = on_host(Vec::new());
    attached.task.networks = vec![NetworkAttachment {
        network: NetworkId::from_bytes([1; 16]),
        aliases: Vec::new(),
        options: Default::default(),
        on_node: None,
    }];
    let same = on_host(vec![port(80, 80, PublishMode::Ingress)]);
    for (wanted, word) in [
        (attached, "any other network"),
        (same, "port 80 of its node"),
    ] {
        let write = Write::CreateService {
            spec: Box::new(wanted),
        };
        let (class, message) = refused(&mut world, write);
        assert_eq!(class, Class::InvalidArgument);
        assert!(message.contains(word), "{message}");
    }
    world.create(on_host(vec![
        port(8080, 80, PublishMode::Ingress),
        port(443, 443, PublishMode::Host),
    ]));
}
