//! Tests of the addresses that networks get when they are created.

use super::refused;
use crate::fixture::{World, attachments, cluster_object, network_spec, spec};
use crate::store::network_row;
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::id::NetworkId;
use wsw_api::network::{AddressPool, Allocation, NetworkSpec, Pool};
use wsw_api::object::{Cluster, ROUTES_LABEL};
use wsw_api::overlay::MTU_OPTION;
use wsw_api::spec::ClusterSpec;
use wsw_api::trust::RootChange;

fn allocation(world: &World, id: NetworkId) -> Allocation {
    let network = world.store.network(&id).unwrap();
    (**network.allocation.as_ref().unwrap()).clone()
}

fn subnets(world: &World, id: NetworkId) -> Vec<String> {
    let pools = allocation(world, id).pools;
    pools.iter().map(|pool| pool.subnet.to_string()).collect()
}

fn create(world: &mut World, spec: NetworkSpec) -> Result<NetworkId, String> {
    let name = spec.annotations.name.clone();
    let write = Write::CreateNetwork {
        spec: Box::new(spec),
    };
    world.write(write).map_err(|error| error.message)?;
    Ok(world.store.network_by_name(&name).unwrap().id)
}

/// Swarm with one node and this default pool.
fn with_pool(range: &str, prefix: u8) -> World {
    let mut world = World::latest(1);
    let spec = ClusterSpec {
        address_pool: Some(Box::new(AddressPool {
            ranges: vec![range.parse().unwrap()],
            prefix,
        })),
        ..ClusterSpec::default()
    };
    world.apply(vec![Change::PutCluster(Box::new(Cluster {
        spec,
        feature_level: LATEST_LEVEL,
        ..cluster_object()
    }))]);
    world
}

fn set_routes(world: &mut World, routes: &str) {
    world.set_node(1, |node| {
        let description = Arc::make_mut(&mut node.description);
        let labels = &mut description.engine_labels;
        labels.insert(ROUTES_LABEL.into(), routes.into());
    });
}

#[test]
fn subnets_and_numbers_follow_each_other() {
    let mut world = World::latest(1);
    let first = world.create_network("a", &[]);
    let given = world.create_network("b", &["10.0.2.0/24", "10.0.7.0/28"]);
    let third = world.create_network("c", &[]);
    assert_eq!(subnets(&world, first), ["10.0.1.0/24"]);
    assert_eq!(subnets(&world, given), ["10.0.2.0/24", "10.0.7.0/28"]);
    assert_eq!(subnets(&world, third), ["10.0.3.0/24"]);
    let numbers = [first, given, third].map(|id| allocation(&world, id).number);
    assert_eq!(numbers, [4_096, 4_097, 4_098]);
    let overlapping = create(&mut world, network_spec("d", &["10.0.0.0/22"]));
    assert_eq!(
        overlapping.unwrap_err(),
        "invalid pool request: Pool overlaps with other one on this address space"
    );
    world.write(Write::RemoveNetwork { id: first }).unwrap();
    let again = world.create_network("a", &[]);
    assert_eq!(subnets(&world, again), ["10.0.1.0/24"]);
    assert_eq!(allocation(&world, again).number, 4_099);
}

#[test]
fn used_up_pool_is_an_error() {
    let mut world = with_pool("10.20.0.0/22", 24);
    let ids = ["a", "b", "c"].map(|name| world.create_network(name, &[]));
    assert_eq!(subnets(&world, ids[2]), ["10.20.3.0/24"]);
    assert_eq!(
        create(&mut world, network_spec("d", &[])).unwrap_err(),
        "could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the network"
    );
    world.create_network("e", &["10.9.0.0/24"]);
}

#[test]
fn routes_of_nodes_are_avoided_if_possible() {
    let mut world = World::latest(1);
    set_routes(&mut world, "0.0.0.0/0,10.0.0.0/16, 10.1.0.0/24,fd00::/8,x");
    let first = world.create_network("a", &[]);
    assert_eq!(subnets(&world, first), ["10.1.1.0/24"]);
    let given = world.create_network("b", &["10.0.5.0/24"]);
    assert_eq!(subnets(&world, given), ["10.0.5.0/24"]);
    set_routes(&mut world, "10.0.0.0/8");
    let third = world.create_network("c", &[]);
    assert_eq!(subnets(&world, third), ["10.0.1.0/24"]);
}

#[test]
fn ipv6_ranges_are_given_or_generated() {
    let mut world = World::latest(1);
    let six = |name: &str, subnets: &[&str]| NetworkSpec {
        ipv6: true,
        ..network_spec(name, subnets)
    };
    let generated = create(&mut world, six("a", &[])).unwrap();
    let range = allocation(&world, generated).ipv6.unwrap();
    assert!(range.to_string().starts_with("fd") && range.prefix() == 64);
    let given = create(&mut world, six("b", &["fd00:1::/96"])).unwrap();
    let range = allocation(&world, given).ipv6.unwrap();
    assert_eq!(range.to_string(), "fd00:1::/96");
    assert_eq!(subnets(&world, given), ["10.0.2.0/24"]);
    let only = NetworkSpec {
        ipv4: false,
        ..six("c", &[])
    };
    let error = create(&mut world, only).unwrap_err();
    assert!(error.contains("EnableIPv4"), "{error}");
    for (subnets, expected) in [
        (&["fd00:2::/97"][..], "use an IPv6 prefix of at most 96"),
        (&["fd00:2::/64", "fd00:3::/64"], "is a second IPv6 range"),
        (&["10.7.0.0/31"], "has no room for addresses"),
    ] {
        let error = create(&mut world, six("c", subnets)).unwrap_err();
        assert!(error.contains("IPAM.Config.Subnet"), "{error}");
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn packet_size_leaves_room_for_frames() {
    let mut world = World::latest(1);
    let with = |name: &str, option: &str| {
        let mut spec = network_spec(name, &[]);
        spec.options.insert(MTU_OPTION.into(), option.into());
        spec
    };
    for (name, option, mtu) in [
        ("a", "1380", 1_280),
        ("b", "9000", 8_900),
        ("vpn", "1280", 1_400),
    ] {
        let id = create(&mut world, with(name, option)).unwrap();
        let row = network_row(world.store.network(&id).unwrap()).unwrap();
        assert_eq!((row.mtu, row.name.as_str()), (mtu, name));
    }
    for option in ["", "0", "67", "-1", "70000", "big"] {
        let error = create(&mut world, with("c", option)).unwrap_err();
        assert!(error.contains(MTU_OPTION), "{error}");
    }
    let id = world.create_network("d", &[]);
    let row = network_row(world.store.network(&id).unwrap()).unwrap();
    assert_eq!((row.mtu, row.plain), (1_400, false));
}

#[test]
fn aliases_are_limited() {
    let mut world = World::latest(1);
    let front = world.create_network("front", &[]);
    let mut wanted = spec("web", 1);
    wanted.task.networks = attachments(&[front]);
    wanted.task.networks[0].aliases = vec!["x".repeat(1_023)];
    let write = Write::CreateService {
        spec: Box::new(wanted),
    };
    let (_, message) = refused(&mut world, write);
    assert!(message.contains("Networks.Aliases"), "{message}");
}

#[test]
fn gateway_is_within_the_subnet() {
    let mut world = World::latest(1);
    let with = |gateway: &str| {
        let mut spec = network_spec("a", &[]);
        spec.ipam.pools = vec![Pool {
            subnet: "10.0.9.0/24".into(),
            gateway: gateway.into(),
            ..Pool::default()
        }];
        spec
    };
    for gateway in ["10.0.9.0", "10.0.9.255", "10.0.8.1"] {
        let error = create(&mut world, with(gateway)).unwrap_err();
        assert!(error.contains("IPAM.Config.Gateway"), "{error}");
    }
    let id = create(&mut world, with("10.0.9.254")).unwrap();
    let gateway = allocation(&world, id).pools[0].gateway;
    assert_eq!(gateway.to_string(), "10.0.9.254");
}

#[test]
fn address_pool_is_checked_and_fixed() {
    let check = |ranges: &[&str], prefix| {
        let ranges = ranges.iter().map(|range| range.parse().unwrap());
        let spec = ClusterSpec {
            address_pool: Some(Box::new(AddressPool {
                ranges: ranges.collect(),
                prefix,
            })),
            ..ClusterSpec::default()
        };
        crate::control::check_cluster(&spec).map_err(|error| error.message)
    };
    assert_eq!(check(&["10.20.0.0/16", "10.30.0.0/16"], 26), Ok(()));
    for (ranges, prefix, expected) in [
        (&["10.20.0.0/16"][..], 30, "subnet size is out of range: 30"),
        (&["10.20.0.0/16"], 8, "Subnet size is too small for pool: 8"),
        (&["fd00::/8"], 24, "not a range of IPv4 addresses"),
        (&["10.0.0.0/8", "10.9.0.0/16"], 24, "overlaps 10.0.0.0/8"),
        (&[], 24, "use 1 to 16 address ranges"),
    ] {
        let error = check(ranges, prefix).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let mut world = with_pool("10.20.0.0/16", 24);
    let cluster = world.store.cluster().unwrap().clone();
    let update = |address_pool| Write::UpdateCluster {
        version: cluster.meta.version,
        spec: Box::new(ClusterSpec {
            address_pool,
            task_history_limit: 2,
            ..cluster.spec.clone()
        }),
        worker_token: None,
        manager_token: None,
        unlock_key: None,
        rotate_unlock_key: false,
        root: RootChange::Keep,
    };
    let other = Some(Box::new(AddressPool::default()));
    let (_, message) = refused(&mut world, update(other));
    assert!(message.contains("DefaultAddrPool"), "{message}");
    world.write(update(None)).unwrap();
    let updated = &world.store.cluster().unwrap().spec;
    assert_eq!(updated.task_history_limit, 2);
    assert_eq!(updated.address_pool, cluster.spec.address_pool);
}
