//! Short ids and minimal objects for tests.

use crate::handover::Handover;
use crate::ports::LocalTasks;
use crate::waking::Waking;
use async_trait::async_trait;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use wsw_api::session::ServiceEndpoint;
use wsw_api::shim::HandoverOutcome;
use wsw_api::spec::{Annotations, EndpointSpec, PortConfig, TaskSpec};
use wsw_api::{NodeId, ServiceId, TaskId, Template};

pub(crate) fn task_id(n: u8) -> TaskId {
    TaskId::from_bytes([n; 16])
}

pub(crate) fn service_id(n: u8) -> ServiceId {
    ServiceId::from_bytes([n; 16])
}

pub(crate) fn node_id(n: u8) -> NodeId {
    NodeId::from_bytes([n; 16])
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

/// Node without tasks.
#[derive(Default)]
pub(crate) struct NoTasks(Arc<Waking>);

impl LocalTasks for NoTasks {
    fn may_serve(&self, _: ServiceId) -> bool {
        false
    }
    fn waking(&self) -> &Arc<Waking> {
        &self.0
    }
}

#[async_trait]
impl Handover for NoTasks {
    async fn handover(
        &self,
        _: ServiceId,
        _: u16,
        _: SocketAddr,
        _: BorrowedFd<'_>,
    ) -> wsw_runtime::Result<HandoverOutcome> {
        Ok(HandoverOutcome::None)
    }
    async fn flow(
        &self,
        _: ServiceId,
        _: u16,
        _: SocketAddr,
        _: BorrowedFd<'_>,
    ) -> wsw_runtime::Result<HandoverOutcome> {
        Ok(HandoverOutcome::None)
    }
}
