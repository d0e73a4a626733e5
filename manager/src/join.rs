//! Join requests and certificate renewals.
//!
//! Invariants: a wrong token changes nothing. The token decides the role and the public key the
//! node id, so a repeated request creates one node. The node is in the state before its certificate
//! is sent.

use crate::errors::internal;
use crate::identity::ca::{Request, Root};
use crate::identity::token;
use crate::manager::Manager;
use crate::managers;
use openraft::type_config::async_runtime::AsyncRuntime;
use std::io;
use time::Duration;
use wsw_api::control::Write;
use wsw_api::id::{ClusterId, NodeId};
use wsw_api::join::{JoinRequest, MemberCertificate};
use wsw_api::object::Cluster;
use wsw_api::spec::NodeRole;
use wsw_api::time::Time;
use wsw_api::trust::{BACKDATE_SECONDS, clock_difference};
use wsw_api::{Error, Result, worker_only};
use wsw_net::Peer;
use wsw_planner::Store;
use wsw_planner::control::suspensions::NODE_IS_SUSPENDED;
use wsw_planner::dispatcher::REMOVED;

const WRONG_REQUEST: &str =
    "the certificate request cannot be used: it is damaged, or not for an ECDSA P-256 key";
/// Error message for a token that is not, or no longer, valid, in SwarmKit's wording.
const WRONG_TOKEN: &str =
    "rpc error: code = InvalidArgument desc = A valid join token is necessary to join this cluster";

impl<RT: AsyncRuntime> Manager<RT> {
    /// Admits a node to the cluster and issues its certificate.
    pub async fn admit(&self, request: JoinRequest) -> Result<MemberCertificate> {
        let store = self.read().await?;
        let cluster = store
            .cluster()
            .ok_or_else(|| Error::unavailable("this node is not part of a swarm"))?;
        let role = role_of(cluster, &request.token)?;
        if request.worker_only && role == NodeRole::Manager {
            return Err(Error::invalid(worker_only::NO_PROMOTION));
        }
        let wall = self.0.environment.wall();
        let differs = |clock| clock_difference(clock, wall, BACKDATE_SECONDS);
        if let Some(difference) = request.clock.and_then(differs) {
            let manager = managers::node_name(&store, &self.node_id());
            return Err(Error::unavailable(format!(
                "the clocks of the joining node and of the manager {manager} differ: {difference}"
            )));
        }
        let key = Request::read(&request.csr).map_err(|_| Error::invalid(WRONG_REQUEST))?;
        let node = key.node();
        let write = Write::AddNode {
            id: node,
            role,
            availability: request.availability,
            hostname: request.hostname.clone(),
            addr: request.addr,
            feature_level: request.feature_level,
        };
        self.write(write).await?;
        let certificate = self
            .sign(cluster, &key, node, role, self.store().time())
            .map_err(internal)?;
        tracing::info!(%node, hostname = request.hostname, ?role, "node joined");
        Ok(joined(
            node,
            cluster.id,
            role,
            certificate,
            &store,
            self.leader(),
        ))
    }

    /// Renews the certificate of a node that has authenticated with its old one.
    pub async fn renew(&self, peer: &Peer, request: &JoinRequest) -> Result<MemberCertificate> {
        if peer.cluster != self.cluster_id() {
            return Err(Error::forbidden("this is another cluster"));
        }
        self.renew_node(peer.node, request).await
    }

    /// Renews this node's own certificate.
    pub async fn renew_own(&self, request: &JoinRequest) -> Result<MemberCertificate> {
        self.renew_node(self.node_id(), request).await
    }

    /// Issues a certificate for the node's current role. Needs an up-to-date state, so a stale
    /// manager issues none.
    async fn renew_node(&self, node: NodeId, request: &JoinRequest) -> Result<MemberCertificate> {
        let store = self.read().await?;
        let cluster = store
            .cluster()
            .ok_or_else(|| Error::unavailable("this node is not part of a swarm"))?;
        let key = Request::read(&request.csr).map_err(|_| Error::invalid(WRONG_REQUEST))?;
        if store.node(&node).is_none() {
            return Err(Error::forbidden(REMOVED));
        }
        if store.is_node_suspended(&node) {
            return Err(Error::forbidden(NODE_IS_SUSPENDED));
        }
        let role = managers::role(&store, &node);
        let certificate = self
            .sign(cluster, &key, node, role, store.time())
            .map_err(internal)?;
        tracing::info!(
            node = managers::node_name(&store, &node),
            ?role,
            "node certificate renewed"
        );
        Ok(joined(
            node,
            cluster.id,
            role,
            certificate,
            &store,
            self.leader(),
        ))
    }

    fn sign(
        &self,
        cluster: &Cluster,
        key: &Request,
        node: NodeId,
        role: NodeRole,
        time: Time,
    ) -> io::Result<String> {
        let life =
            Duration::nanoseconds(cluster.spec.node_cert_expiry.try_into().unwrap_or(i64::MAX));
        let root = Root::of(cluster).map_err(io::Error::other)?;
        let wall = self.0.environment.wall();
        root.sign(key, node, cluster.id, role, (wall, time, life))
            .map_err(io::Error::other)
    }
}

fn role_of(cluster: &Cluster, text: &str) -> Result<NodeRole> {
    let tokens = &cluster.join_tokens;
    match (
        token::same(text, &tokens.worker),
        token::same(text, &tokens.manager),
    ) {
        (true, _) => Ok(NodeRole::Worker),
        (_, true) => Ok(NodeRole::Manager),
        _ => Err(Error::invalid(WRONG_TOKEN)),
    }
}

fn joined(
    node: NodeId,
    cluster: ClusterId,
    role: NodeRole,
    certificate: String,
    store: &Store,
    leader: Option<NodeId>,
) -> MemberCertificate {
    let mut peers = managers::peers(store);
    // The node dials them in this order.
    peers.sort_by_key(|peer| Some(peer.node) != leader);
    let (manager_nodes, managers) = peers.into_iter().map(|peer| (peer.node, peer.addr)).unzip();
    MemberCertificate {
        node,
        cluster,
        role,
        certificate,
        managers,
        manager_nodes,
    }
}
