//! Tests of the addresses that plans give to services and tasks.

use crate::fixture::{World, attachments, cluster_object, network_spec, node_id, spec};
use crate::store::AddressOwner;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use wsw_api::control::{Request, Write};
use wsw_api::entry::{ApplyResult, Change, MAX_ENTRY_BYTES};
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::id::{NetworkId, RequestId, ServiceId};
use wsw_api::network::Pool;
use wsw_api::object::{Cluster, NodeState};
use wsw_api::spec::{EndpointMode, ServiceMode, UpdateConfig, UpdateOrder};
use wsw_api::task::TaskState;

/// VIPs of a service and addresses of its tasks, without the first two bytes.
fn show(world: &World, id: ServiceId) -> String {
    let short = |address: Ipv4Addr| {
        let [_, _, network, host] = address.octets();
        format!("{network}.{host}")
    };
    let vips = &world.store.service(&id).unwrap().vips;
    let vips: Vec<String> = vips.iter().map(|vip| short(vip.address)).collect();
    let tasks = world.store.tasks_of_service(&id).map(|task| {
        let addresses = world.store.addresses(&task.id).iter();
        let addresses: Vec<String> = addresses.map(|owned| short(owned.address)).collect();
        addresses.join("+")
    });
    let tasks: Vec<String> = tasks.filter(|text| !text.is_empty()).collect();
    format!("{} | {}", vips.join("+"), tasks.join(" "))
}

fn errors(world: &World, id: ServiceId) -> BTreeSet<String> {
    let tasks = world.store.tasks_of_service(&id);
    let waiting = tasks.filter(|task| !task.is_placed());
    waiting.map(|task| task.status.err.to_string()).collect()
}

#[test]
fn addresses_follow_the_order_of_attachments() {
    let mut world = World::latest(2);
    let [front, back] = ["front", "back"].map(|name| world.create_network(name, &[]));
    let web = world.create_in("web", 2, &[back, front]);
    assert_eq!(show(&world, web), "2.2+1.2 | 2.3+1.3 2.4+1.4");
    let db = world.create_in("db", 1, &[back]);
    assert_eq!(show(&world, db), "2.5 | 2.6");
    let alone = world.create(spec("alone", 1));
    assert_eq!(show(&world, alone), " | ");
}

#[test]
fn released_address_is_not_reused_at_once() {
    let mut world = World::latest(1);
    let front = world.create_network("front", &[]);
    let web = world.create_in("web", 1, &[front]);
    world.settle();
    let task = world.store.tasks().next().unwrap().clone();
    world.say(&task, TaskState::Failed);
    assert_eq!(world.store.addresses(&task.id), []);
    let address = Ipv4Addr::new(10, 0, 1, 3);
    assert_eq!(world.store.address_owner(address), None);
    world.settle();
    assert_eq!(show(&world, web), "1.2 | 1.4");
}

#[test]
fn full_network_explains_and_recovers() {
    let mut world = World::latest(2);
    let small = world.create_network("small", &["10.0.9.0/29"]);
    let first = world.create_in("first", 3, &[small]);
    let second = world.create_in("second", 2, &[small]);
    let mut global = spec("global", 0);
    global.mode = ServiceMode::Global;
    global.task.networks = attachments(&[small]);
    let global = world.create(global);
    world.settle();
    assert_eq!(show(&world, first), "9.2 | 9.3 9.4 9.5");
    assert_eq!(show(&world, second), "9.6 | ");
    let reason = "no free address in network small (10.0.9.0/29, 5 taken)";
    for waiting in [second, global] {
        assert_eq!(errors(&world, waiting), [reason.to_owned()].into());
    }
    world.write(Write::RemoveService { id: global }).unwrap();
    world.write(Write::RemoveService { id: first }).unwrap();
    world.settle();
    assert_eq!(show(&world, second), "9.6 | 9.3 9.4");
    assert!(errors(&world, second).is_empty());
}

#[test]
fn vips_follow_networks_and_endpoint_mode() {
    let mut world = World::latest(1);
    let [front, back] = ["front", "back"].map(|name| world.create_network(name, &[]));
    let web = world.create_in("web", 1, &[front]);
    let vips = |world: &World| show(world, web).split(" |").next().unwrap().to_owned();
    let mut set = |networks: &[NetworkId], mode| {
        world.update(web, |spec| {
            spec.task.networks = attachments(networks);
            spec.endpoint.mode = mode;
        });
        world.store.assert_consistent();
        vips(&world)
    };
    assert_eq!(set(&[back, front], EndpointMode::Vip), "2.2+1.2");
    assert_eq!(set(&[back], EndpointMode::Vip), "2.2");
    assert_eq!(set(&[back], EndpointMode::DnsRoundRobin), "");
    assert_ne!(set(&[back], EndpointMode::Vip), "");
    world.write(Write::RemoveService { id: web }).unwrap();
    assert_ne!(vips(&world), "", "its tasks are still stopping");
    world.settle();
    let left = world.store.owned_addresses(0, u32::MAX);
    assert_eq!(left.count(), 0);
}

#[test]
fn unreachable_tasks_keep_their_addresses() {
    let mut world = World::latest(2);
    let front = world.create_network("front", &[]);
    let web = world.create_in("web", 2, &[front]);
    world.settle();
    world.node_status(1, NodeState::Down);
    world.settle();
    assert_eq!(show(&world, web), "1.2 | 1.3 1.5 1.4");
    let remove = Write::RemoveNode {
        id: node_id(1),
        force: true,
    };
    world.write(remove).unwrap();
    world.settle();
    let owned = world.store.owned_addresses(0, u32::MAX).count();
    assert_eq!(owned, 3, "{}", show(&world, web));
}

#[test]
fn unusable_addresses_are_skipped() {
    let mut world = World::latest(1);
    let mut spec = network_spec("front", &[]);
    let pool = |subnet: &str, range: &str| Pool {
        subnet: subnet.into(),
        range: range.into(),
        ..Pool::default()
    };
    spec.ipam.pools = vec![
        Pool {
            gateway: "10.0.9.9".into(),
            auxiliary: [("host".to_owned(), "10.0.9.10".to_owned())].into(),
            ..pool("10.0.9.0/28", "10.0.9.8/29")
        },
        pool("10.0.4.0/29", ""),
    ];
    let spec = Box::new(spec);
    world.write(Write::CreateNetwork { spec }).unwrap();
    let front = world.store.network_by_name("front").unwrap().id;
    let web = world.create_in("web", 6, &[front]);
    assert_eq!(show(&world, web), "9.8 | 9.11 9.12 9.13 9.14 4.2 4.3");
}

#[test]
fn networks_of_earlier_versions_get_addresses() {
    let mut world = World::new(1);
    let given = world.create_network("given", &["10.0.1.0/24"]);
    let tiny = world.create_network("tiny", &["10.0.7.0/32"]);
    let front = world.create_network("front", &[]);
    let web = world.create_in("web", 1, &[front]);
    world.settle();
    assert_eq!(show(&world, web), " | ");
    world.apply(vec![Change::PutCluster(Box::new(Cluster {
        feature_level: LATEST_LEVEL,
        ..cluster_object()
    }))]);
    world.settle();
    let subnet = |id: NetworkId| {
        let network = world.store.network(&id).unwrap();
        let allocation = network.allocation.as_ref()?;
        Some(allocation.pools[0].subnet.to_string())
    };
    assert_eq!(subnet(given).as_deref(), Some("10.0.1.0/24"));
    assert_eq!(subnet(front).as_deref(), Some("10.0.2.0/24"));
    assert_eq!(subnet(tiny), None);
    assert_eq!(show(&world, web), "2.2 | ", "its task has no link");
    world.update(web, |spec| spec.task.force_update = 1);
    world.settle();
    assert_eq!(show(&world, web), "2.2 | 2.3");
    let lost = world.create_in("lost", 1, &[tiny]);
    let reasons = errors(&world, lost);
    let reason = reasons.first().unwrap();
    assert!(
        reason.starts_with("network tiny has no addresses: "),
        "{reason}"
    );
}

#[test]
fn old_task_stops_first_in_a_full_network() {
    let mut world = World::latest(1);
    let small = world.create_network("small", &["10.0.9.0/29"]);
    let mut wanted = spec("web", 4);
    wanted.task.networks = attachments(&[small]);
    wanted.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        monitor: 0,
        ..UpdateConfig::default()
    });
    let web = world.create(wanted);
    world.settle();
    world.update(web, |spec| spec.task.force_update = 1);
    let status = world.store.service(&web).unwrap().update_status.clone();
    let message = status.unwrap().message;
    assert!(
        message.ends_with("a network has no free address"),
        "{message}"
    );
    world.settle();
    let template = world.store.service(&web).unwrap().template;
    let tasks = world.store.tasks_of_service(&web);
    let renewed = tasks.filter(|task| task.is_runnable() && task.template == template);
    assert_eq!(renewed.count(), 4, "{}", world.show(web));
}

#[test]
fn old_tasks_serve_until_new_network_has_room() {
    let mut world = World::latest(1);
    let small = world.create_network("small", &["10.0.9.0/29"]);
    let large = world.create_network("large", &[]);
    let other = world.create_in("other", 4, &[small]);
    let mut wanted = spec("web", 2);
    wanted.task.networks = attachments(&[large]);
    wanted.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        monitor: 0,
        ..UpdateConfig::default()
    });
    let web = world.create(wanted);
    world.settle();
    world.update(web, |spec| spec.task.networks = attachments(&[small]));
    world.settle();
    let serving_in = |world: &World, network: NetworkId| {
        let tasks = world.store.tasks_of_service(&web);
        let serving = tasks.filter(|task| {
            let mut addresses = world.store.addresses(&task.id).iter();
            let is_in = addresses.any(|own| own.network == network);
            is_in && task.desired.wants_run() && task.status.state == TaskState::Running
        });
        serving.count()
    };
    assert_eq!(serving_in(&world, large), 2, "{}", world.show(web));
    world.write(Write::RemoveService { id: other }).unwrap();
    world.settle();
    let served = [large, small].map(|network| serving_in(&world, network));
    assert_eq!(served, [0, 2], "{}", world.show(web));
}

#[test]
fn many_tasks_fit_into_entries() {
    let mut world = World::latest(3);
    let large = world.create_network("large", &["10.7.0.0/16"]);
    let mut wanted = spec("web", 10_000);
    wanted.task.networks = attachments(&[large]);
    let request = Request {
        id: RequestId::from_bytes([1; 16]),
        write: Write::CreateService {
            spec: Box::new(wanted),
        },
    };
    let mut mint = crate::fixture::counter(5);
    let mut draft = crate::Draft::new(&world.store, world.now);
    draft.write(&request, &mut mint).unwrap();
    draft.plan(&mut world.agenda, &mut mint);
    for entry in draft.finish() {
        assert!(crate::encoding::size(&entry) < MAX_ENTRY_BYTES);
        assert_eq!(world.commit(&entry), ApplyResult::Done);
        let mut tasks = world.store.tasks();
        assert!(tasks.all(|task| world.store.addresses(&task.id).len() == 1));
    }
    assert_eq!(world.store.task_count(), 10_000);
    let last = Ipv4Addr::new(10, 7, 39, 18);
    let owner = world.store.address_owner(last);
    assert!(matches!(owner, Some(AddressOwner::Task(_))));
}
