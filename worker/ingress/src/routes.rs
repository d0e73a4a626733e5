//! Routing tables to other nodes: the number of running tasks of each published service per node,
//! whether it sleeps, and the address of each node.
//!
//! Owns: the tables as the leader last sent them.
//! Never: tracks whether a node responds; [`crate::relay`] does.

use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;
use wsw_api::session::tables::EndpointChange;
use wsw_api::session::{PeerNode, ServiceEndpoint};
use wsw_api::{NodeId, ServiceId};

/// Nodes of a service with their number of running tasks; zero where tasks are assigned but none
/// runs yet.
pub type ServiceNodes = Arc<[(NodeId, u32)]>;

/// Incremental change of the routing tables.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RouteChange {
    /// New rows, and those that were replaced as a whole.
    pub endpoints: Vec<ServiceEndpoint>,
    /// Changes of the nodes in other rows.
    pub endpoint_changes: Vec<EndpointChange>,
    pub removed_endpoints: Vec<ServiceId>,
    pub peers: Vec<PeerNode>,
    pub removed_peers: Vec<NodeId>,
}

impl RouteChange {
    /// Returns true when published ports changed.
    pub fn touches_endpoints(&self) -> bool {
        !(self.endpoints.is_empty() && self.removed_endpoints.is_empty())
    }
}

#[derive(Debug)]
struct ServiceRoute {
    nodes: ServiceNodes,
    is_asleep: bool,
    is_measured: bool,
}

/// Routing tables, updated with each assignment.
#[derive(Debug, Default)]
pub struct Routes {
    services: RwLock<BTreeMap<ServiceId, ServiceRoute>>,
    changes: watch::Sender<()>,
    peers: watch::Sender<BTreeMap<NodeId, PeerNode>>,
}

impl Routes {
    /// Replaces all tables with those of the assignments read from disk.
    pub fn restore(
        &self,
        endpoints: &BTreeMap<ServiceId, ServiceEndpoint>,
        peers: &BTreeMap<NodeId, PeerNode>,
    ) {
        let rows = endpoints.values().map(row).collect();
        *self.services.write() = rows;
        self.changes.send_replace(());
        self.peers.send_replace(peers.clone());
    }

    /// Applies an incremental change.
    pub fn apply(&self, change: &RouteChange) {
        if change.touches_endpoints() || !change.endpoint_changes.is_empty() {
            let mut services = self.services.write();
            services.extend(change.endpoints.iter().map(row));
            for changed in &change.endpoint_changes {
                if let Some(route) = services.get_mut(&changed.service) {
                    let mut nodes = route.nodes.to_vec();
                    changed.apply(&mut nodes);
                    route.nodes = nodes.into();
                }
            }
            change
                .removed_endpoints
                .iter()
                .for_each(|id| drop(services.remove(id)));
            self.changes.send_replace(());
        }
        if !(change.peers.is_empty() && change.removed_peers.is_empty()) {
            self.peers.send_modify(|peers| {
                peers.extend(change.peers.iter().map(|row| (row.node, row.clone())));
                for node in &change.removed_peers {
                    peers.remove(node);
                }
            });
        }
    }

    /// Subscribes to changes of the services' rows.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Returns the nodes that run tasks of a service.
    pub fn nodes(&self, service: ServiceId) -> ServiceNodes {
        self.services
            .read()
            .get(&service)
            .map(|route| Arc::clone(&route.nodes))
            .unwrap_or_default()
    }

    /// Returns true for a service that sleeps, or that was woken and has no running task yet: its
    /// clients wait for one.
    pub fn is_waking(&self, service: ServiceId) -> bool {
        let services = self.services.read();
        services.get(&service).is_some_and(|route| {
            let is_starting = || {
                let mut nodes = route.nodes.iter();
                !route.nodes.is_empty() && nodes.all(|(_, running)| *running == 0)
            };
            route.is_asleep || (route.is_measured && is_starting())
        })
    }

    /// Returns true when some node other than `own` may have a task of the service. If the service may
    /// sleep, its tasks on `own` count as well: the leader's table says a moment after the last one
    /// was stopped that the service sleeps, and clients wait for that.
    pub fn may_serve(&self, service: ServiceId, own: NodeId) -> bool {
        let services = self.services.read();
        services.get(&service).is_some_and(|route| {
            let mut nodes = route.nodes.iter();
            nodes.any(|(node, _)| route.is_measured || *node != own)
        })
    }

    /// Returns the services whose load the leader wants to know.
    pub fn measured(&self) -> BTreeSet<ServiceId> {
        let services = self.services.read();
        let measured = services.iter().filter(|(_, route)| route.is_measured);
        measured.map(|(service, _)| *service).collect()
    }

    /// Returns the address and state of another node.
    pub fn peer(&self, node: NodeId) -> Option<PeerNode> {
        self.peers.borrow().get(&node).cloned()
    }

    /// Returns the address of each other node, without its port.
    pub fn addresses(&self) -> BTreeMap<NodeId, IpAddr> {
        let peers = self.peers.borrow();
        let rows = peers.iter();
        rows.map(|(node, row)| (*node, row.addr.ip().to_canonical()))
            .collect()
    }

    /// Subscribes to the table of nodes; it is empty until the first leader has sent one.
    pub fn peers(&self) -> watch::Receiver<BTreeMap<NodeId, PeerNode>> {
        self.peers.subscribe()
    }
}

fn row(endpoint: &ServiceEndpoint) -> (ServiceId, ServiceRoute) {
    let route = ServiceRoute {
        nodes: endpoint.nodes.as_slice().into(),
        is_asleep: endpoint.is_asleep,
        is_measured: endpoint.is_measured,
    };
    (endpoint.service, route)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{endpoint, node_id, service_id};
    use wsw_api::spec::NodeRole;

    #[test]
    fn nodes_that_left_have_no_address() {
        let routes = Routes::default();
        let peer = |number: u8| PeerNode {
            node: node_id(number),
            addr: ([10, 0, 0, number], 2377).into(),
            role: NodeRole::Worker,
        };
        routes.apply(&RouteChange {
            peers: vec![peer(1), peer(2), peer(3)],
            ..RouteChange::default()
        });
        routes.apply(&RouteChange {
            removed_peers: vec![node_id(2), node_id(9)],
            ..RouteChange::default()
        });
        let left: Vec<NodeId> = routes.addresses().into_keys().collect();
        assert_eq!(left, [node_id(1), node_id(3)]);
    }

    #[test]
    fn changes_of_nodes_reach_the_routes() {
        let routes = Routes::default();
        routes.apply(&RouteChange {
            endpoints: vec![endpoint(1, 80)],
            ..RouteChange::default()
        });
        routes.apply(&RouteChange {
            endpoint_changes: vec![EndpointChange {
                service: service_id(1),
                nodes: vec![(node_id(1), None), (node_id(2), Some(4))],
            }],
            ..RouteChange::default()
        });
        assert_eq!(&*routes.nodes(service_id(1)), [(node_id(2), 4)]);
    }
}
