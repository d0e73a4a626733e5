//! Short ids and minimal objects for tests.

use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::network::NetworkAddress;
use wsw_api::payload::{
    AssignedPayload, DEFAULT_MODE, PayloadData, PayloadFile, PayloadKind, PayloadRef,
};
use wsw_api::session::{AssignedTask, ServiceEndpoint};
use wsw_api::spec::{Annotations, ContainerSpec, EndpointSpec, PortConfig, TaskSpec};
use wsw_api::{DesiredState, NetworkId, NodeId, PayloadId, ServiceId, TaskId, Template};

pub(crate) fn task_id(n: u8) -> TaskId {
    TaskId::from_bytes([n; 16])
}

pub(crate) fn service_id(n: u8) -> ServiceId {
    ServiceId::from_bytes([n; 16])
}

pub(crate) fn node_id(n: u8) -> NodeId {
    NodeId::from_bytes([n; 16])
}

/// Creates task `n` of service 1.
pub(crate) fn assigned(n: u8, desired: DesiredState) -> AssignedTask {
    AssignedTask {
        id: task_id(n),
        service: service_id(1),
        template: 1,
        slot: u32::from(n),
        desired,
        generic: Vec::new(),
        addresses: Vec::new(),
        offline: Default::default(),
        has_run: false,
        blocks_metadata: false,
        has_grants: false,
        routed_ports: None,
        origin: None,
    }
}

pub(crate) fn network_id(n: u8) -> NetworkId {
    NetworkId::from_bytes([n; 16])
}

/// Creates task `n` with the address `10.0.1.<host>` of network 1 for each host.
pub(crate) fn connected(n: u8, hosts: &[u8]) -> AssignedTask {
    let address = |host: &u8| NetworkAddress {
        network: network_id(1),
        address: Ipv4Addr::new(10, 0, 1, *host),
    };
    AssignedTask {
        addresses: hosts.iter().map(address).collect(),
        ..assigned(n, DesiredState::Running)
    }
}

pub(crate) fn template(service: u8) -> Arc<Template> {
    let annotations = Annotations {
        name: "web".into(),
        ..Annotations::default()
    };
    Arc::new(Template {
        service: service_id(service),
        version: 1,
        annotations,
        spec: Arc::new(TaskSpec::default()),
        endpoint: EndpointSpec::default(),
    })
}

/// Content of [`secret`].
pub(crate) const CONTENT: &[u8] = b"correct horse battery staple";

pub(crate) fn secret() -> Arc<AssignedPayload> {
    Arc::new(AssignedPayload {
        id: PayloadId::from_bytes([1; 16]),
        kind: PayloadKind::Secret,
        name: "db_password".into(),
        data: PayloadData::new(CONTENT.to_vec()),
        templated: false,
    })
}

/// Creates a template whose tasks read [`secret`].
pub(crate) fn template_with_secret(service: u8) -> Arc<Template> {
    let AssignedPayload { id, kind, name, .. } = (*secret()).clone();
    let file = PayloadFile {
        target: name.clone(),
        uid: "0".into(),
        gid: "0".into(),
        mode: DEFAULT_MODE,
    };
    let payloads = vec![PayloadRef {
        kind,
        id,
        name,
        file,
    }];
    let container = ContainerSpec {
        payloads,
        ..ContainerSpec::default()
    };
    let spec = TaskSpec {
        container,
        ..TaskSpec::default()
    };
    Arc::new(Template {
        spec: Arc::new(spec),
        ..(*template(service)).clone()
    })
}

pub(crate) fn endpoint(service: u8, published: u16) -> ServiceEndpoint {
    let port = PortConfig {
        target: 80,
        published,
        ..PortConfig::default()
    };
    ServiceEndpoint {
        service: service_id(service),
        name: "web".into(),
        ports: vec![port],
        nodes: vec![(node_id(1), 1)],
        is_asleep: false,
        is_measured: false,
        restricted: Vec::new(),
    }
}
