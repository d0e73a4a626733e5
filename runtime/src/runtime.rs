//! Runs the tasks of a node: Wasm always, containers where the machine supports them.
//!
//! Owns: the node's images and volumes, and both executors.
//! Never: knows how either kind runs.

mod as_executor;
mod choice;
mod deferred;
mod fetch;
mod labelled;
mod project_files;
mod task_paths;
mod volumes_from;

use crate::config::{Config, IsConfined};
use crate::executor::{AdoptedTask, TaskRequest};
use crate::mounts::NodePaths;
use crate::oci::Containers;
use crate::payloads::Payloads;
use crate::stores::{GatewayHome, Stores};
use crate::volumes::Volumes;
use crate::volumes::kept_paths::{self, Writer};
use crate::wasm::Wasm;
use async_trait::async_trait;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use wsw_api::files::NO_FILES;
use wsw_api::image::Image;
use wsw_api::network::Bridge;
use wsw_api::problem::Warning;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::HandoverOutcome;
use wsw_api::standalone::Owner;
use wsw_api::usage::ServedCount;
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;
use wsw_container_net::Responder;
use wsw_images::Images;
use wsw_shim_common::binary::Binary;
use wsw_shim_common::users::User;

/// The executor of a node, with its stores.
pub struct Runtime {
    images: Arc<Images>,
    volumes: Volumes,
    paths: NodePaths,
    payloads: Payloads,
    wasm: Arc<Wasm>,
    /// The error says why this node runs no containers.
    containers: Result<Arc<Containers>, String>,
    responder: Responder,
    defaults: wsw_api::defaults::NodeDefaults,
    pub(crate) network_defaults: wsw_api::network::NetworkDefaults,
    pub(crate) gateway: GatewayHome,
    source_user: Option<User>,
    is_confined: IsConfined,
    shipper: OnceLock<Arc<dyn LogShipper>>,
    me: Weak<Runtime>,
}

/// Sends the logs of tasks to the receivers of their log drivers.
#[async_trait]
pub trait LogShipper: Send + Sync {
    /// Called before each start of a task, whatever its driver. `url_file` has the receiver's URL if its password
    /// comes from a secret; the shipper removes the file when it has sent the log.
    async fn add(&self, task: &TaskRequest, image: &Image, url_file: Option<PathBuf>)
    -> Result<()>;
}

impl Runtime {
    /// Opens the stores and both executors.
    pub async fn open(config: Config) -> wsw_api::Result<Arc<Self>> {
        let settings = config.clone();
        let stores =
            files::blocking(move || Stores::open(&settings, crate::wasm::shim::engines)).await??;
        let wasm = Wasm::open(&config, &stores).await?;
        let containers = Containers::open(&config, &stores, wasm.cgroup_directories()).await;
        if let Err(why) = &containers {
            if Containers::have_run(&config) {
                // They would count as exited, and their volumes as unused.
                return Err(wsw_api::Error::unavailable(format!(
                    "cannot take over the containers of this node, which keep running: {why}"
                )));
            }
            tracing::info!(why, "no containers on this node");
        }
        let responder = Responder::new(
            containers.as_ref().ok().map(|it| it.net_shim()),
            stores.binary.clone(),
            stores.users.net,
            &config.exec_root,
        );
        tokio::spawn(stores.volumes.kept.watch());
        let Stores {
            gateway,
            users,
            images,
            volumes,
            paths,
            payloads,
            ..
        } = stores;
        Ok(Arc::new_cyclic(|me| Self {
            images,
            volumes,
            paths,
            payloads,
            wasm,
            containers,
            responder,
            defaults: config.containers.node,
            network_defaults: config.containers.network,
            gateway,
            source_user: users.source,
            is_confined: config.is_confined,
            shipper: OnceLock::new(),
            me: me.clone(),
        }))
    }

    /// Images of this node.
    pub fn images(&self) -> &Arc<Images> {
        &self.images
    }

    /// Wasm tasks of this node.
    pub(crate) fn wasm(&self) -> &Arc<Wasm> {
        &self.wasm
    }

    /// Containers of this node, or the reason why it has none.
    pub(crate) fn containers(&self) -> Result<&Arc<Containers>, &String> {
        self.containers.as_ref()
    }

    /// Limits that containers of this node cannot have.
    pub fn missing_limits(&self) -> wsw_api::cgroup::MissingLimits {
        let missing = self.containers().map(|oci| oci.missing_limits());
        missing.unwrap_or_default()
    }

    /// The daemon's own binary.
    pub fn binary(&self) -> &Binary {
        &self.gateway.binary
    }

    /// User that deploys sources; none without root.
    pub fn source_user(&self) -> Option<User> {
        self.source_user
    }

    pub fn responder(&self) -> &Responder {
        &self.responder
    }

    /// Volumes of this node.
    pub fn volumes(&self) -> &Volumes {
        &self.volumes
    }

    /// Containers of this node, for requests for their files.
    pub(crate) fn with_files(&self) -> Result<&Arc<Containers>> {
        self.containers
            .as_ref()
            .map_err(|_| Error::Unsupported(NO_FILES.into()))
    }

    /// Releases what no task uses, before the daemon exits. Tasks keep running.
    pub async fn close(&self) {
        self.wasm.close().await;
        if let Ok(containers) = &self.containers {
            containers.close().await;
        }
        let (images, kept) = (self.images.clone(), self.volumes.kept.clone());
        // An error means that the daemon is shutting down already.
        let _ = files::blocking(move || images.flush()).await;
        let _ = files::blocking(move || kept.record_edits()).await;
        self.payloads.close();
    }

    /// Notes that the services of a restored swarm have had data in their paths, so that none starts on a new one.
    pub async fn expect_paths(
        &self,
        services: Vec<(ServiceId, Arc<wsw_api::spec::ServiceSpec>)>,
    ) -> Result<()> {
        let all = services.iter().flat_map(|(id, spec)| {
            let own = kept_paths::written(&spec.task.container, &spec.annotations.labels);
            let writer = Writer::new(*id, &spec.annotations.labels);
            own.into_iter().map(move |path| (writer.clone(), path))
        });
        self.volumes.kept.clone().expect(all.collect()).await
    }

    /// Removes the overlay networks and claims of the swarm that this node has left. Its tasks have
    /// exited, and it may join another one.
    pub async fn leave(&self) {
        self.wasm.set_dialer(None);
        self.volumes
            .set_claims(wsw_api::NodeId::default(), true, Vec::new(), &[]);
        if let Ok(containers) = &self.containers {
            containers.leave().await;
        }
    }

    /// Offers a connection to the service's tasks on this node. The caller keeps its copy until the
    /// answer; after an error it has to close the connection, because a task may have it.
    pub async fn handover(
        &self,
        service: ServiceId,
        port: u16,
        client: SocketAddr,
        conn: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        match &self.containers {
            Ok(containers) if containers.serves(service) => {
                match containers
                    .handover((service, None), port, client, conn)
                    .await?
                {
                    HandoverOutcome::None if self.wasm.serves(service) => {
                        self.wasm.handover(service, port, client, conn).await
                    }
                    other => Ok(other),
                }
            }
            _ => self.wasm.handover(service, port, client, conn).await,
        }
    }

    /// Returns true if containers of the service accept connections here, and no Wasm tasks.
    pub fn has_only_containers(&self, service: ServiceId) -> bool {
        let containers = self.containers.as_ref();
        containers.is_ok_and(|containers| containers.serves(service)) && !self.wasm.serves(service)
    }

    /// Offers a connection to one task of this node, under the same conditions.
    pub async fn handover_to(
        &self,
        task: TaskId,
        service: ServiceId,
        port: u16,
        client: SocketAddr,
        conn: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        if self.wasm.shim_of(task).is_some() {
            return self
                .wasm
                .handover_to(task, service, port, client, conn)
                .await;
        }
        match &self.containers {
            Ok(containers) if containers.serves(service) => {
                containers
                    .handover((service, Some(task)), port, client, conn)
                    .await
            }
            _ => Ok(HandoverOutcome::None),
        }
    }

    /// Returns the digests of the images of running tasks, each with its task.
    pub fn images_in_use(&self) -> Vec<(String, TaskId)> {
        let containers = self.containers.iter().flat_map(|all| all.images_in_use());
        containers.chain(self.wasm.image_uses.list()).collect()
    }

    /// Digests of the images that adopted tasks run, by their services.
    fn images_of_services(&self, adopted: &[AdoptedTask]) -> BTreeSet<(ServiceId, String)> {
        let running = self.images_in_use().into_iter();
        let running: BTreeMap<TaskId, String> =
            running.map(|(digest, task)| (task, digest)).collect();
        let used = adopted.iter().filter_map(|it| match it.owner {
            Owner::Service(service) => Some((service, running.get(&it.task)?.clone())),
            Owner::Standalone => None,
        });
        used.collect()
    }

    /// Counts of the connections to those services that have containers here. Wasm tasks have their
    /// own ([`wsw_api::usage::Usage::served`]).
    pub async fn served(&self, services: &[ServiceId]) -> Vec<(ServiceId, ServedCount)> {
        match &self.containers {
            Ok(containers) => containers.served(services).await,
            Err(_) => Vec::new(),
        }
    }

    /// Connects a datagram socket to one of the service's tasks on this node.
    pub async fn flow(
        &self,
        service: ServiceId,
        port: u16,
        client: SocketAddr,
        socket: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        match &self.containers {
            Ok(containers) if containers.serves(service) => {
                containers.flow(service, port, client, socket)
            }
            _ => self.wasm.flow(service, port, client, socket).await,
        }
    }

    /// Returns true while the task at this address takes the datagrams of its flows. The port of a
    /// Wasm task is on loopback and closes when the task exits; the address of a container may belong
    /// to another one then.
    pub fn accepts_flow(&self, service: ServiceId, task: SocketAddr) -> bool {
        let (containers, address) = (self.containers.as_ref(), task.ip().to_canonical());
        address.is_loopback()
            || containers.is_ok_and(|containers| containers.accepts(service, address))
    }

    /// Warnings for `info` about what containers of this node lack.
    pub fn problems(&self) -> Vec<Warning> {
        self.containers()
            .map(|it| it.problems())
            .unwrap_or_default()
    }

    /// What containers of this node lack because their rules are refused now, or their runtime fails.
    pub fn refusals(&self) -> Vec<wsw_api::ability::Lack> {
        self.containers()
            .map(|it| it.refusals().into_iter().chain(it.runtime_lack()).collect())
            .unwrap_or_default()
    }

    /// The error of crun or runc for as long as it fails; none without containers.
    pub fn oci_problems(&self) -> Option<tokio::sync::watch::Receiver<Option<Warning>>> {
        Some(self.containers().ok()?.runtime_check().problems())
    }

    /// Tests crun or runc. A failure is one of the [problems](Self::problems) afterwards.
    pub async fn check_oci(&self) {
        if let Ok(containers) = self.containers() {
            let _ = containers.runtime_check().run().await;
        }
    }

    /// Proof of the containers' data plane; none without containers.
    pub fn proof(&self) -> Option<&Arc<wsw_container_net::Proof>> {
        Some(self.containers().ok()?.proof())
    }

    /// Sets the way in which Wasm tasks reach the key-value stores of the swarm.
    pub fn set_swarm_stores(&self, stores: Arc<dyn crate::SwarmStores>) {
        self.wasm.swarm_stores.send_replace(Some(stores));
    }

    /// Sets the shipper of logs; the first one stays.
    pub fn set_log_shipper(&self, shipper: Arc<dyn LogShipper>) {
        self.shipper.get_or_init(|| shipper);
    }

    /// The containers' network on this node.
    pub fn bridge(&self) -> Option<Bridge> {
        self.containers.as_ref().ok()?.bridge()
    }
}
