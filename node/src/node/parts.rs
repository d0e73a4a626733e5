//! Parts of a membership: worker, manager's configuration, network handlers, the link to the
//! cluster.
//!
//! Owns: how each part is made from the node's stores and the record, and how they are connected.
//! Never: decides when a membership begins or ends.

use super::bindings::Bindings;
use super::{Node, autolock, checks, force_new_cluster, swarm_backups, volume_moves};
use crate::blob_sources::PeerImages;
use crate::link::Link;
use crate::member::{Control, Member, Membership, Record, Trouble};
use crate::network::{self, Listen, Network};
use crate::{blobs, logs, role, trust};
use anyhow::{Context, Result};
use futures_util::FutureExt;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::NodeId;
use wsw_api::code::Engine;
use wsw_api::object::{NodeDescription, PATH_LABEL};
use wsw_api::worker_only::Part;
use wsw_ingress::relay::{self, Relay, Shims};
use wsw_ingress::tunnels::{self, Tunnels};
use wsw_manager::Manager;
use wsw_manager::identity::Identity;
use wsw_net::{Protocol, Reach};
use wsw_runtime::Executor;
use wsw_worker::Worker;

/// Returns the Wasm engine of this binary. In debug builds tests can take its compiler away, to have
/// nodes without one on a machine that has one.
pub(super) fn engine() -> Engine {
    let engine = wsw_wasm_shim::engine();
    let is_without = std::env::var_os("WSW_WITHOUT_COMPILER").is_some_and(|set| set == "1");
    Engine {
        compiles: engine.compiles && !(cfg!(debug_assertions) && is_without),
        ..engine
    }
}

/// Keeps the node's [`PATH_LABEL`] up to date.
async fn report_reach(network: Arc<Network>, worker: Worker) {
    let Some(mut reach) = network
        .control()
        .await
        .and_then(|endpoint| endpoint.reach())
    else {
        return;
    };
    loop {
        let value = reach.borrow_and_update().map(|reach| match reach {
            Reach::Direct => "direct",
            Reach::Relayed => "relayed",
        });
        worker.set_label(PATH_LABEL, value).await;
        if reach.changed().await.is_err() {
            return;
        }
    }
}

impl Node {
    /// Lets the image store get images from other nodes.
    pub(super) fn with_peers(&self, record: &Arc<Record>, network: Network) -> Arc<Network> {
        let network = Arc::new(network);
        let relay = self.relay(record.get().node);
        relay.dial_from(network.bulk().cloned());
        self.runtime.images().set_peers(Some(Arc::new(PeerImages {
            network: network.clone(),
            record: record.clone(),
            relay,
            preferred: None,
        })));
        network
    }

    /// Returns this membership's relay. It is made when first needed: before worker and port.
    pub(crate) fn relay(&self, node: NodeId) -> Arc<Relay> {
        let mut relay = self.relay.lock();
        match &*relay {
            Some(relay) if relay.node() == node => relay.clone(),
            _ => relay
                .insert(Relay::new(
                    node,
                    self.host.usable_bytes,
                    Box::new(Shims(self.runtime.clone())),
                ))
                .clone(),
        }
    }

    /// Returns this membership's tunnels for overlay networks; none if this node cannot have any.
    fn tunnels(&self, node: NodeId) -> Option<Arc<Tunnels>> {
        let overlay = self.runtime.overlay()?;
        let relay = self.relay(node);
        let mut tunnels = self.tunnels.lock();
        if tunnels
            .as_ref()
            .is_none_or(|tunnels| tunnels.node() != node)
        {
            *tunnels = Some(Tunnels::new(relay, overlay));
        }
        tunnels.clone()
    }

    /// Keeps tunnels to the nodes with tasks in the worker's networks, once the port is bound.
    fn keep_tunnels(
        &self,
        worker: &Worker,
        node: NodeId,
        network: &Arc<Network>,
    ) -> Option<AbortOnDropHandle<()>> {
        let tunnels = self.tunnels(node)?;
        let (network, wanted) = (network.clone(), worker.networks().peers());
        Some(AbortOnDropHandle::new(tokio::spawn(async move {
            if let Some(endpoint) = network.control().await {
                tunnels.keep(endpoint, wanted).await;
            }
        })))
    }

    pub(crate) fn listen(
        &self,
        record: &Membership,
        identity: &Identity,
        control: &Control,
    ) -> Result<Listen> {
        let manager = control.manager().cloned();
        let mut handlers = manager.as_ref().map(Manager::handlers).unwrap_or_default();
        handlers.insert(
            Protocol::Blob,
            Arc::new(blobs::BlobServer::new(
                self.runtime.images().clone(),
                manager.clone(),
            )),
        );
        let relay = self.relay(record.node);
        handlers.insert(
            Protocol::Logs,
            Arc::new(logs::LogServer(self.workers.subscribe())),
        );
        let volumes = volume_moves::Server(self.runtime.clone());
        handlers.insert(Protocol::Volume, Arc::new(volumes));
        let standbys = super::volume_standbys::Server(self.me.clone());
        handlers.insert(Protocol::Standby, Arc::new(standbys));
        handlers.insert(Protocol::Snapshots, Arc::new(super::volume_backups::Server));
        handlers.insert(
            Protocol::Build,
            Arc::new(super::build::remote::Server(self.me.clone())),
        );
        handlers.insert(
            Protocol::Api,
            Arc::new(super::peer_api::Server(self.me.clone())),
        );
        handlers.insert(Protocol::Relay, Arc::new(relay::Server(relay.clone())));
        handlers.insert(
            Protocol::Frames,
            Arc::new(tunnels::Server(self.tunnels(record.node))),
        );
        Ok(Listen {
            addr: record.listen,
            credentials: network::credentials(identity)?,
            handlers,
            manager,
            relay,
            overlay: self.runtime.overlay(),
        })
    }

    pub(crate) fn manager_config(&self, record: &Membership) -> wsw_manager::Config {
        wsw_manager::Config {
            data_root: self.paths.data_root.clone(),
            advertise_addr: record.advertise,
            hostname: self.host.hostname.clone(),
            description: self.host.description(),
            managers: record.managers.clone(),
            timing: self.flags.timing,
            unlock: self.seal.key(),
        }
    }

    /// Starts a further manager of the swarm. Until it has the state it accepts only `trusted` ones.
    pub(super) async fn join_managers(
        &self,
        record: &Membership,
        trusted: Vec<NodeId>,
    ) -> wsw_api::Result<Manager> {
        let join = || Manager::join(self.manager_config(record), trusted);
        Part::Manager.run(join).await
    }

    pub(super) async fn start_worker(
        &self,
        record: &Membership,
        identity: Option<&Identity>,
    ) -> Result<Worker> {
        let (trust_root, issuer) = identity.map_or_else(
            || {
                (
                    Identity::root_of(&self.paths.data_root).unwrap_or_default(),
                    Default::default(),
                )
            },
            trust::root_and_issuer,
        );
        let description = NodeDescription {
            addr: record.advertise.to_string(),
            trust_root,
            issuer,
            ..self.host.description()
        };
        let config = wsw_worker::Config {
            node: record.node,
            hostname: self.host.hostname.clone(),
            data_root: self.paths.data_root.clone(),
            offline_key: self.flags.offline_key.clone(),
            // All addresses; a node that advertises a loopback address publishes on that only.
            publish_addr: Some(record.advertise.ip()).filter(|ip| ip.is_loopback()),
            description,
            relay: self.relay(record.node),
        };
        Worker::start(config, self.standalones.executor(), self.runtime.clone())
            .await
            .map_err(anyhow::Error::from)
    }

    /// Replaces the manager part; worker and network stay.
    pub(crate) fn change(
        self: &Arc<Self>,
        member: &Member,
        identity: &Identity,
        control: Control,
    ) -> Result<()> {
        let listen = self.listen(&member.record.get(), identity, &control)?;
        member.network.change(&listen).context("the network")?;
        member.close_session();
        self.install(
            member.record.clone(),
            member.worker.clone(),
            control,
            member.network.clone(),
        );
        Ok(())
    }

    /// Makes these parts the node's membership and opens its session.
    pub(crate) fn install(
        self: &Arc<Self>,
        record: Arc<Record>,
        worker: Worker,
        control: Control,
        network: Arc<Network>,
    ) {
        let trouble = Arc::new(Trouble::default());
        let manager = control.manager().cloned();
        if let Some(manager) = manager.clone() {
            let network = network.clone();
            tokio::spawn(async move {
                if let (Some(control), Some(bulk)) = (network.control().await, network.bulk()) {
                    manager.open(control, bulk.clone());
                }
            });
        }
        if record.get().role == wsw_api::spec::NodeRole::Worker {
            super::state_copies::remove(&self.paths.data_root, record.get().cluster);
        }
        let _following = manager
            .iter()
            .flat_map(|manager| {
                [
                    autolock::follow(self, manager),
                    force_new_cluster::follow(self, manager),
                ]
            })
            .chain(manager.clone().map(|manager| {
                let node = self.me.clone();
                let keep = || async move {
                    let bindings = Bindings::new(manager.clone());
                    tokio::join!(
                        wsw_certificates::keep(manager.clone()),
                        Box::pin(wsw_manager::job_calls::move_addresses(manager.clone())),
                        wsw_alerts::keep(manager.clone()),
                        super::knocks::keep(manager.clone()),
                        super::inventories::keep(node.clone(), manager.clone()),
                        super::state_copies::keep(node.clone(), manager.clone()),
                        Box::pin(super::delivery::keep(node.clone(), manager.clone())),
                        super::backup_keys::keep(node.clone(), manager.clone(), bindings.clone()),
                        swarm_backups::keep(node, manager, bindings),
                    );
                    Ok(())
                };
                AbortOnDropHandle::new(tokio::spawn(Part::Manager.run(keep).map(drop)))
            }))
            .chain([AbortOnDropHandle::new(tokio::spawn(checks::report(
                self.me.clone(),
                worker.clone(),
            )))])
            .chain(self.keep_tunnels(&worker, record.get().node, &network))
            .chain([AbortOnDropHandle::new(tokio::spawn(report_reach(
                network.clone(),
                worker.clone(),
            )))])
            .collect();
        let managing = manager.clone();
        let link = Link {
            node: record.get().node,
            worker: Arc::new(worker.clone()),
            manager,
            transport: network.clone(),
            record: record.clone(),
            trouble: trouble.clone(),
            role: role::follow(self),
            trust: self.trust.clone(),
        };
        let workers = worker.clone();
        let link = matches!(control, Control::Manager(_) | Control::Worker)
            .then(|| AbortOnDropHandle::new(tokio::spawn(link.keep())));
        let member = Arc::new(Member {
            record,
            worker,
            control,
            network,
            trouble,
            _following,
            link: Mutex::new(link),
        });
        *self.member.write() = Some(member);
        self.workers.send_replace(Some(workers));
        self.managers.send_replace(managing);
    }
}
