//! Executor of Wasm tasks: combines images, compiled code, bundles and shims.
//!
//! ```text
//! prepare   image → compiled code → slot in a shim → bundle (record) → Create
//! start     Start → connections to the service are admitted
//! wait      Wait → exit report → Delete → the slot is free; the bundle stays and records the exit
//! remove    Kill and Delete if needed → bundle removed
//! ```
//!
//! Directories: `<data root>/{images,logs}`, `<exec root>/wasm/{s,x}`.
//! Never: reads or writes a task's log (the shim writes it, the worker reads and removes it).

mod adopt;
pub(crate) mod bundle;
mod controller;
mod open;
mod requirements;
mod services;
pub(crate) mod shim;
mod spec;
mod stores;
#[cfg(test)]
mod tests;

use crate::config::Config;
use crate::executor::{AdoptedTask, Capabilities, Controller, Executor, TaskRequest};
use crate::image_uses::ImageUses;
use crate::mounts::Mounts;
use crate::stores::Stores;
use crate::volumes::Volumes;
use async_trait::async_trait;
use bundle::Bundles;
use controller::TaskController;
use services::{Receiver, Services};
use shim::Pool;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use wsw_api::image::Image;
use wsw_api::runtime::Result;
use wsw_api::shim::HandoverOutcome;
use wsw_api::spec::{Platform, Protocol};
use wsw_api::{ServiceId, TaskId};
use wsw_container_net::ServiceDialer;
use wsw_images::Images;

/// Concurrent preparations: enough to keep the shims and the disk busy, few enough to limit memory
/// when 10,000 tasks start at once.
const PREPARING: usize = 128;
/// Platforms that image configurations use; images are always listed with the first.
const PLATFORMS: [(&str, &str); 4] = [
    ("wasi", "wasm"),
    ("wasi", "wasm32"),
    ("wasip1", "wasm"),
    ("wasip2", "wasm"),
];

/// Shared state of all Wasm tasks of a node.
pub(crate) struct Wasm {
    images: Arc<Images>,
    pub image_uses: ImageUses,
    bundles: Bundles,
    pool: Arc<Pool>,
    services: Services,
    pub swarm_stores: shim::SharedStores,
    volumes: Volumes,
    mounts: Mounts,
    preparing: Semaphore,
    logs: PathBuf,
    /// Isolation of shims from the node: `user, seccomp, landlock, cgroup`, as far as this machine
    /// supports it.
    isolation: String,
    boot: String,
    me: Weak<Wasm>,
}

impl Wasm {
    /// Makes the directories and reconnects to the shims of a previous daemon process.
    pub async fn open(config: &Config, stores: &Stores) -> Result<Arc<Self>> {
        open::open(config, stores).await
    }

    /// Makes the controller of a task whose image is on the node.
    pub(crate) fn controller_of(&self, task: TaskRequest, image: Image) -> Arc<dyn Controller> {
        Arc::new(TaskController::of_image(self.me.clone(), task, image))
    }

    /// Answers the requests of a task's guests, if it may have any.
    fn serve_guests(&self, lease: shim::Lease, record: &bundle::Record) -> shim::Lease {
        let store = record.swarm_store.clone().map(|name| shim::SwarmStore {
            name,
            stores: self.swarm_stores.clone(),
        });
        let volumes = (!record.volumes.is_empty()).then(|| self.volumes.clone());
        let reaches_out = record.reaches_out;
        if record.in_networks || store.is_some() || volumes.is_some() || reaches_out {
            lease.serve_guests(
                record.task,
                shim::Storage {
                    store,
                    volumes,
                    reaches_out,
                },
            )
        } else {
            lease
        }
    }

    /// Path to which a shim writes a task's log, in the format of `wsw_api::log`. Each shim has a
    /// directory of its own, because it can access everything in it.
    fn log_path(&self, shim: u32, task: TaskId) -> PathBuf {
        self.logs.join(shim.to_string()).join(format!("{task}.log"))
    }

    /// Offers a connection to the service's tasks on this node. The caller keeps its copy until the
    /// answer; after an error it has to close the connection, because a shim may have it.
    pub async fn handover(
        &self,
        service: ServiceId,
        port: u16,
        client: SocketAddr,
        conn: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        self.services
            .handover(
                &self.pool,
                Receiver::Service(service),
                (Protocol::Tcp, port),
                client,
                conn,
            )
            .await
    }

    /// Offers a connection to one task of a service, under the same conditions.
    pub async fn handover_to(
        &self,
        task: TaskId,
        service: ServiceId,
        port: u16,
        client: SocketAddr,
        conn: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        self.services
            .handover(
                &self.pool,
                Receiver::Task(service, task),
                (Protocol::Tcp, port),
                client,
                conn,
            )
            .await
    }

    /// Connects a datagram socket (a flow) to the port of one of the service's tasks on this node.
    /// The caller keeps using the socket.
    pub async fn flow(
        &self,
        service: ServiceId,
        port: u16,
        client: SocketAddr,
        socket: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        self.services
            .handover(
                &self.pool,
                Receiver::Service(service),
                (Protocol::Udp, port),
                client,
                socket,
            )
            .await
    }

    /// True if tasks of the service accept connections on this node.
    pub fn serves(&self, service: ServiceId) -> bool {
        self.services.has(service)
    }

    /// Number of the shim in which a task accepts connections.
    pub fn shim_of(&self, task: TaskId) -> Option<u32> {
        self.services.shim_of(task)
    }

    /// Sets the way in which tasks reach their overlay networks; none outside of a swarm.
    pub fn set_dialer(&self, dialer: Option<Arc<dyn ServiceDialer>>) {
        self.pool.set_dialer(dialer);
    }

    /// Directories that contain the cgroups of the shims.
    pub(crate) fn cgroup_directories(&self) -> Vec<PathBuf> {
        self.pool.cgroup_directories()
    }

    /// The shims.
    pub(crate) fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }

    /// Stops shims without tasks; the others keep running.
    pub async fn close(&self) {
        self.pool.end_idle(true).await;
    }
}

#[async_trait]
impl Executor for Wasm {
    fn describe(&self) -> Capabilities {
        let platform = |(os, architecture): &(&str, &str)| Platform {
            os: (*os).into(),
            architecture: (*architecture).into(),
        };
        let isolation = self.isolation.clone();
        let plugins = vec![("Runtime".into(), wsw_api::shim::RUNTIME_NAME.into())];
        Capabilities {
            platforms: PLATFORMS.iter().map(platform).collect(),
            plugins,
            isolation,
            ..Capabilities::default()
        }
    }

    fn controller(&self, task: TaskRequest) -> Arc<dyn Controller> {
        Arc::new(TaskController::new(self.me.clone(), task))
    }

    async fn adopt(&self, _exited: &BTreeSet<TaskId>) -> Vec<AdoptedTask> {
        adopt::adopt(self).await
    }
}
