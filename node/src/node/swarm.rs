//! `swarm init`, `join` and `leave`.
//!
//! Owns: how a membership begins and ends.
//! Invariant: the membership record is written last and removed first, so an interrupted step leaves
//! a node that is no member.
//! Never: changes cluster state itself.

use super::addresses::invalid;
use super::{Node, attachments, knocks, leave};
use crate::clock;
use crate::join::{self, Target};
use crate::member::{Control, Member, Membership, Record};
use crate::network::Network;
use crate::transport::UnknownCluster;
use anyhow::Result;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use wsw_api::join::JoinRequest;
use wsw_api::object::NodeState;
use wsw_api::presence::Goodbye;
use wsw_api::spec::NodeRole;
use wsw_api::worker_only::{IS_WORKER_ONLY, Part};
use wsw_api::{ClusterId, Error, NodeId};
use wsw_dockerapi::backend::{InitRequest, JoinSwarm};
use wsw_manager::identity::ca;
use wsw_manager::{Environment, Manager, SystemEnvironment};
use wsw_settings::address;

/// Longest wait for a session with a manager that a user has named.
const FIND_TIMEOUT: Duration = Duration::from_secs(8);
/// Longest wait of `swarm init` and `swarm join` for the node to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
/// moby's error texts.
const NOT_A_MEMBER: &str = "This node is not part of a swarm";
const ALREADY: &str = "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.";

impl Node {
    /// Makes a swarm of this node; with `force_new_cluster` from the state of the existing one.
    pub async fn init(self: &Arc<Self>, request: InitRequest) -> wsw_api::Result<NodeId> {
        let _permit = self.transition.lock().await;
        if let Some(member) = self.member() {
            return if request.force_new_cluster {
                self.force_new_cluster(&member, &request).await
            } else {
                Err(Error::unavailable(ALREADY))
            };
        }
        let (listen, advertise, chosen) = self
            .addresses(
                &request.listen_addr,
                &request.advertise_addr,
                address::choose,
            )
            .map_err(invalid)?;
        let placeholder = Membership {
            node: NodeId::default(),
            cluster: ClusterId::default(),
            listen,
            advertise,
            chosen,
            role: NodeRole::Manager,
            managers: Vec::new(),
            incarnation: 0,
            guards_images: false,
            taken: Arc::default(),
        };
        self.check_port(listen)?;
        let bootstrap = || Manager::bootstrap(self.manager_config(&placeholder), request.cluster);
        let manager = Part::Manager.run(bootstrap).await?;
        // With autolock the keys are sealed from the start.
        self.seal.begin(
            manager
                .store()
                .cluster()
                .and_then(|cluster| cluster.unlock_key.clone()),
        );
        let record = Membership {
            node: manager.node_id(),
            cluster: manager.cluster_id(),
            ..placeholder
        };
        let node = self.begin_alone(record, manager).await?;
        info!(%node, "swarm initialized");
        Ok(node)
    }

    /// Begins the membership of a swarm's only manager, and waits until its node is ready.
    pub(super) async fn begin_alone(
        self: &Arc<Self>,
        record: Membership,
        manager: Manager,
    ) -> wsw_api::Result<NodeId> {
        let node = record.node;
        match self.begin(record, Control::Manager(manager.clone())).await {
            Ok(()) => {
                // As in Docker, the next command finds the node ready. The swarm exists either way.
                let _ = tokio::time::timeout(READY_TIMEOUT, until_ready(&manager)).await;
                Ok(node)
            }
            Err(error) => {
                manager.shutdown().await;
                self.clear_leftovers().await;
                Err(Error::internal(format!("swarm init: {error:#}")))
            }
        }
    }

    /// Makes this node part of a cluster that exists, in the role of its token.
    pub async fn join(self: &Arc<Self>, request: JoinSwarm) -> wsw_api::Result<()> {
        let permit = self.transition.lock().await;
        if let Some(member) = self.member() {
            return find_managers(&member, &request).await;
        }
        let target = Target::parse(&request).await?;
        let towards = |listen| {
            target.first().map_or_else(
                || address::choose(listen),
                |remote| address::towards(listen, remote),
            )
        };
        let (listen, advertise, chosen) = self
            .addresses(&request.listen_addr, &request.advertise_addr, towards)
            .map_err(invalid)?;
        self.check_port(listen)?;
        let (csr, key) = ca::request().map_err(|error| Error::internal(error.to_string()))?;
        let join_request = JoinRequest {
            token: request.join_token.clone(),
            csr,
            hostname: self.host.hostname.clone(),
            addr: advertise.to_string(),
            availability: request.availability,
            feature_level: self.host.feature_level,
            clock: Some(SystemEnvironment.wall()),
            worker_only: IS_WORKER_ONLY,
        };
        let admission = target.join(&UnknownCluster, &join_request, key).await?;
        let (identity, joined) = (admission.identity, admission.joined);
        clock::check_issued(&identity, clock::now())?;
        self.seal.begin(None);
        join::save(&identity, &self.paths.data_root)?;
        let record = Membership {
            node: joined.node,
            cluster: joined.cluster,
            listen,
            advertise,
            chosen,
            role: joined.role,
            managers: admission.managers,
            incarnation: 0,
            guards_images: false,
            taken: Arc::default(),
        };
        let control = match joined.role {
            NodeRole::Worker => Control::Worker,
            NodeRole::Manager => {
                Control::Manager(self.join_managers(&record, joined.manager_nodes).await?)
            }
        };
        let manager = control.manager().cloned();
        match self.begin(record, control).await {
            Ok(()) => {
                info!(node = %joined.node, cluster = %joined.cluster, role = ?joined.role, "joined a swarm");
                if let Some(manager) = manager {
                    // The leader sends the state in a moment; then this manager answers requests.
                    let _ = manager.read().await;
                }
                drop(permit);
                self.first_session().await
            }
            Err(error) => {
                if let Some(manager) = manager {
                    manager.shutdown().await;
                }
                self.clear_leftovers().await;
                Err(Error::internal(format!("swarm join: {error:#}")))
            }
        }
    }

    /// Waits for the session of a node that has joined. Without one it stays a member, as in Docker.
    async fn first_session(&self) -> wsw_api::Result<()> {
        let worker = self.worker().map(|worker| worker.connected());
        let mut connected = worker.ok_or_else(|| Error::unavailable(NOT_A_MEMBER))?;
        let session = tokio::time::timeout(READY_TIMEOUT, connected.wait_for(|up| *up));
        if matches!(session.await, Ok(Ok(_))) {
            return Ok(());
        }
        let member = self
            .member()
            .ok_or_else(|| Error::unavailable(NOT_A_MEMBER))?;
        let reason = member.trouble.get();
        Err(Error::unavailable(format!(
            "Timeout was reached before node joined. It keeps trying to open a session with the leader: {}",
            reason
                .as_deref()
                .unwrap_or("check that it reaches the UDP port of every manager")
        )))
    }

    /// Begins a membership: the port, the worker, then the record.
    pub(super) async fn begin(
        self: &Arc<Self>,
        record: Membership,
        control: Control,
    ) -> Result<()> {
        let identity = self.stored_identity(&record)?;
        let network = Network::open(self.listen(&record, &identity, &control)?)?;
        let kept = Arc::new(Record::new(self.paths.clone(), record.clone()));
        let network = self.with_peers(&kept, network);
        let started = async {
            let worker = self.start_worker(&record, Some(&identity)).await?;
            record.write(&self.paths).map(|()| worker)
        };
        match started.await {
            Ok(worker) => {
                self.install(kept, worker, control, network);
                Ok(())
            }
            Err(error) => {
                self.runtime.images().set_peers(None);
                network.close().await;
                Err(error)
            }
        }
    }

    /// Stops this node's tasks and forgets the swarm.
    pub async fn leave(self: &Arc<Self>, force: bool) -> wsw_api::Result<()> {
        let member = self
            .member()
            .ok_or_else(|| Error::unavailable(NOT_A_MEMBER))?;
        if force {
            if let Some(manager) = member.manager() {
                Box::pin(self.save_before_leaving(manager)).await?;
            }
            // Demoted first, so that the other managers keep their quorum.
            self.resign(&member).await;
        } else if let Some(message) = leave::objection(&member) {
            return Err(Error::unavailable(message));
        }
        let _permit = self.transition.lock().await;
        let member = self
            .member()
            .ok_or_else(|| Error::unavailable(NOT_A_MEMBER))?;
        attachments::leave(self).await;
        Membership::remove(&self.paths).map_err(|error| {
            Error::internal(format!("cannot remove the membership record: {error}"))
        })?;
        // A locked manager is still signed off.
        knocks::withdraw(&self.runtime).await;
        self.runtime.volumes().sign_off(Goodbye::Leaving).await;
        self.workers.send_replace(None);
        member
            .worker
            .gateway()
            .floating
            .hand_over(wsw_ingress::floating::Rest::Goes)
            .await;
        member.unlink();
        member.worker.clone().leave().await;
        self.runtime.volumes().hand_over(Goodbye::Leaving).await;
        *self.member.write() = None;
        self.managers.send_replace(None);
        self.trust.send_replace(None);
        member.wait_for_goodbye().await;
        if let Some(manager) = member.manager() {
            manager.clone().shutdown().await;
        }
        self.runtime.images().set_peers(None);
        member.network.close().await;
        // Only now can no other node agree on keys for frames.
        self.runtime.close().await;
        self.clear_leftovers().await;
        info!("left the swarm");
        Ok(())
    }
}

/// Waits until the cluster's state shows the manager's own node as ready, or the manager has stopped.
async fn until_ready(manager: &Manager) {
    let is_ready = || {
        let store = manager.store();
        let own = store.node(&manager.node_id());
        own.is_some_and(|node| node.status.state == NodeState::Ready)
    };
    let mut applied = manager.applied();
    while !is_ready() && applied.changed().await.is_ok() {}
}

/// Gives a worker without a session the address of a manager, for example after the managers were
/// restored elsewhere: it stays the same node, with its tasks.
async fn find_managers(member: &Member, request: &JoinSwarm) -> wsw_api::Result<()> {
    let mut connected = member.worker.connected();
    if !matches!(member.control, Control::Worker) || *connected.borrow() {
        return Err(Error::unavailable(ALREADY));
    }
    let target = Target::parse(request).await?;
    member.record.add_managers(target.remotes());
    let found =
        tokio::time::timeout(FIND_TIMEOUT, connected.wait_for(|connected| *connected)).await;
    if matches!(found, Ok(Ok(_))) {
        info!(managers = ?target.remotes(), "this worker has a session with its swarm again");
        return Ok(());
    }
    Err(Error::unavailable(format!(
        "{ALREADY} No manager of its own swarm takes it at the address that was given. After a restore, run wsw swarm confirm on the manager first."
    )))
}
