//! Numbers and addresses of networks, services and tasks, which the third feature level added, and
//! the rows that workers receive of them.

use super::objects::{
    annotations, cluster, cluster_spec, generic, map, network, network_id, node_id, service,
    service_id, task_id, task_spec, template,
};
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::entry::{Change, Entry};
use wsw_api::id::TaskId;
use wsw_api::network::{
    AddressPool, AllocatedPool, Allocation, Ipam, Network, NetworkAddress, NetworkScope,
    NetworkSpec, Pool,
};
use wsw_api::object::{Cluster, Service, Template};
use wsw_api::overlay::{NetworkRow, PoolRow, ServiceRow, TableChange, TaskRow};
use wsw_api::session::{AssignedTask, Assignments};
use wsw_api::spec::{ClusterSpec, TaskSpec};
use wsw_api::task::DesiredState;

pub fn network_spec() -> NetworkSpec {
    NetworkSpec {
        annotations: annotations("front"),
        driver: "overlay".into(),
        scope: NetworkScope::Swarm,
        internal: true,
        attachable: true,
        ipv4: true,
        ipv6: true,
        options: map("Option"),
        ipam: Ipam {
            driver: "default".into(),
            options: map("Option"),
            pools: vec![Pool {
                subnet: "10.0.9.0/24".into(),
                range: "10.0.9.0/25".into(),
                gateway: "10.0.9.1".into(),
                auxiliary: map("Host"),
            }],
        },
        config_from: String::new(),
    }
}

fn allocation() -> Box<Allocation> {
    Box::new(Allocation {
        number: 4_097,
        pools: vec![AllocatedPool {
            subnet: "10.0.9.0/24".parse().unwrap(),
            range: "10.0.9.0/25".parse().unwrap(),
            gateway: Ipv4Addr::new(10, 0, 9, 1),
            reserved: vec![Ipv4Addr::new(10, 0, 9, 9)],
        }],
        ipv6: Some("fd00:9::/64".parse().unwrap()),
        cursor: Ipv4Addr::new(10, 0, 9, 200),
    })
}

fn address() -> NetworkAddress {
    NetworkAddress {
        network: network_id(),
        address: Ipv4Addr::new(10, 0, 9, 200),
    }
}

/// One value of each change.
pub fn changes() -> [Change; 3] {
    [
        Change::AllocateNetwork {
            id: network_id(),
            allocation: allocation(),
        },
        Change::SetVips {
            service: service_id(),
            vips: vec![address()],
        },
        Change::Attach {
            network: network_id(),
            rows: vec![(task_id(1), address().address)],
        },
    ]
}

/// A network with addresses.
pub fn allocated() -> Network {
    Network {
        allocation: Some(allocation()),
        ..network()
    }
}

/// Entries with the new fields of existing objects.
pub fn entries() -> [(&'static str, Entry); 4] {
    let of = |change| Entry {
        changes: vec![change],
        ..Entry::default()
    };
    let pool = AddressPool {
        ranges: vec!["10.20.0.0/16".parse().unwrap()],
        prefix: 26,
    };
    let spec = ClusterSpec {
        address_pool: Some(Box::new(pool)),
        ..cluster_spec()
    };
    let on_host = TaskSpec {
        networks: Vec::new(),
        host_network: true,
        ..task_spec()
    };
    [
        (
            "log.network-with-addresses",
            of(Change::PutNetwork(Box::new(allocated()))),
        ),
        (
            "log.service-with-vips",
            of(Change::PutService(Box::new(Service {
                vips: vec![address()],
                ..service()
            }))),
        ),
        (
            "log.cluster-with-address-pool",
            of(Change::PutCluster(Box::new(Cluster { spec, ..cluster() }))),
        ),
        (
            "log.template-on-host-network",
            of(Change::PutTemplate(Arc::new(Template {
                spec: Arc::new(on_host),
                ..template()
            }))),
        ),
    ]
}

/// Addresses of a task, as a snapshot has them.
pub fn of_task() -> (TaskId, Arc<[NetworkAddress]>) {
    (task_id(1), [address()].into())
}

/// Assignments with a task in a network, and one row of each kind.
pub fn assignments() -> Assignments {
    let network = NetworkRow {
        id: network_id(),
        name: "front".into(),
        pools: vec![PoolRow {
            subnet: "10.0.9.0/24".parse().unwrap(),
            gateway: Ipv4Addr::new(10, 0, 9, 1),
        }],
        ipv6: Some("fd00:9::/64".parse().unwrap()),
        mtu: 1_400,
        internal: true,
        number: 4_097,
        plain: true,
    };
    let service = ServiceRow {
        network: network_id(),
        service: service_id(),
        names: vec!["web".into(), "page".into()],
        vip: Some(Ipv4Addr::new(10, 0, 9, 2)),
        can_sleep: false,
        stack: None,
    };
    let task = TaskRow {
        network: network_id(),
        task: task_id(1),
        service: service_id(),
        node: node_id(),
        address: address().address,
        name: "web.7.1".into(),
        hostname: "host".into(),
        serving: true,
        relayed: true,
        ipv6: None,
    };
    let assigned = AssignedTask {
        id: task_id(1),
        service: service_id(),
        template: 3,
        slot: 7,
        desired: DesiredState::Running,
        generic: generic(),
        addresses: vec![address()],
        offline: Default::default(),
        has_run: false,
        blocks_metadata: false,
        has_grants: false,
        routed_ports: None,
        origin: None,
    };
    Assignments {
        tasks: vec![assigned],
        networks: Box::new(TableChange {
            complete: true,
            networks: vec![Arc::new(network)],
            services: vec![service],
            tasks: vec![task],
            removed_networks: vec![network_id()],
            removed_services: vec![(network_id(), service_id())],
            removed_tasks: vec![(network_id(), task_id(2))],
        }),
        ..Assignments::default()
    }
}
