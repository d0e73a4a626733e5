//! Interface of the manager for the daemon: state, events, workers' connections, cluster updates.
//!
//! Owns: workers' connections, the end of a manager. Reads and writes are in `forward`, the start
//! in `start`.
//! Never: touches the log (`supervisor`, `leader`).

use crate::errors::internal;
use crate::identity::rotation;
use crate::identity::{sealed, token};
use crate::leader::clock::Environment;
use crate::leader::inbox::{Arrival, ConnectionId, Origin, Outbox, WorkerLink};
use crate::own_addr::OwnAddr;
use crate::raft::crypto::random;
use crate::raft::machine::View;
use crate::raft::node::RaftConfig;
use crate::raft::runtime::AdaptiveRuntime;
use crate::raft::transport::{Ports, Transport};
use crate::raft::types::RaftId;
use crate::supervisor::CurrentRaft;
use openraft::type_config::async_runtime::AsyncRuntime;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{broadcast, mpsc, watch};
use tokio_util::sync::CancellationToken;
use wsw_api::control::{CustomRoot, Rotation, Write};
use wsw_api::event::Event;
use wsw_api::id::{ClusterId, NodeId};
use wsw_api::session::{MAX_FRAMES, ManagerFrame, WorkerFrame};
use wsw_api::spec::ClusterSpec;
use wsw_api::time::Time;
use wsw_api::trust::RootChange;
use wsw_api::{Error, Result};
use wsw_net::Endpoint;
use wsw_planner::Store;

/// One manager. Clones share it.
pub struct Manager<RT: AsyncRuntime = AdaptiveRuntime>(pub(crate) Arc<Inner<RT>>);

impl<RT: AsyncRuntime> Clone for Manager<RT> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

pub(crate) struct Inner<RT: AsyncRuntime> {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub addr: OwnAddr,
    pub raft_config: RaftConfig,
    pub view: Arc<View>,
    pub current: CurrentRaft<RT>,
    pub links: Arc<dyn Transport>,
    pub environment: Arc<dyn Environment>,
    pub outbox: Outbox,
    /// Managers accepted before a state is known: those named in the answer to the join request.
    pub trusted: Vec<NodeId>,
    /// Raft ids of the managers that the leader last reported as not answering.
    pub silent: Mutex<Vec<RaftId>>,
    /// Addresses in the leader's list of managers, while that list lacks this manager.
    pub unlisted_among: Mutex<Option<Vec<SocketAddr>>>,
    pub guests: crate::guest_share::GuestShare,
    /// Set while the clock differs from the leader's.
    pub clock_warning: Mutex<Option<String>>,
    /// Runtime of the manager's thread: carries workers' frames.
    pub runtime: tokio::runtime::Handle,
    pub connections: AtomicU64,
    pub stop: CancellationToken,
    pub thread: Mutex<Option<std::thread::JoinHandle<()>>>,
}

impl<RT: AsyncRuntime> Drop for Inner<RT> {
    /// Stops the manager with its last clone. [`Manager::shutdown`] also waits for the end.
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl<RT: AsyncRuntime> Manager<RT> {
    /// Returns the applied state without waiting.
    pub fn store(&self) -> Store {
        self.0.view.store()
    }

    /// Updates the cluster's settings (`swarm update`, `swarm ca`) and replaces join tokens, unlock
    /// key and root certificate on request.
    pub async fn update_cluster(
        &self,
        version: u64,
        spec: ClusterSpec,
        rotate: Rotation,
    ) -> Result<()> {
        let store = self.read().await?;
        let cluster = store
            .cluster()
            .ok_or_else(|| Error::unavailable("this node is not part of a swarm"))?;
        let token = |rotate: bool| {
            rotate
                .then(|| {
                    random()
                        .map(|secret| token::make(&cluster.root_ca, secret))
                        .map_err(internal)
                })
                .transpose()
        };
        let forced = spec.force_rotate != cluster.spec.force_rotate;
        // Only for the current version: a root made for another one would be cross-signed by the
        // wrong root, and that write is refused anyway.
        let root = if cluster.meta.version == version {
            rotation::change(cluster, &rotate.root, forced)?
        } else {
            RootChange::Keep
        };
        if cluster.meta.version != version && (forced || rotate.root != CustomRoot::default()) {
            return Err(Error::conflict(
                "rpc error: code = Unknown desc = update out of sequence",
            ));
        }
        let unlock_key = spec
            .autolock
            .then(|| sealed::generate().map_err(internal))
            .transpose()?;
        let (worker_token, manager_token) =
            (token(rotate.worker_token)?, token(rotate.manager_token)?);
        self.write(Write::UpdateCluster {
            version,
            spec: Box::new(spec),
            worker_token,
            manager_token,
            unlock_key,
            rotate_unlock_key: rotate.unlock_key,
            root,
        })
        .await
        .map(drop)
    }

    /// Returns the kept events since a time, and a receiver for all that follow.
    pub fn events(&self, since: Option<Time>) -> (Vec<Event>, broadcast::Receiver<Event>) {
        self.0.view.events.subscribe(since)
    }

    /// Watches the index of the last applied entry.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.0.view.applied()
    }

    /// Watches the index up to which all gateways have the challenges of certificates.
    pub fn confirmed(&self) -> watch::Receiver<u64> {
        self.0.view.confirmed.subscribe()
    }

    /// Subscribes to the calls of sources' webhooks, which only a leader gets.
    pub fn webhooks(&self) -> broadcast::Receiver<wsw_api::id::SourceId> {
        self.0.view.webhooks.subscribe()
    }

    /// Opens a connection for a worker: of this process without `from`, else of another node. When
    /// both channels close, the session has closed and the worker has to connect again.
    pub fn connect(
        &self,
        from: Option<Origin>,
    ) -> (mpsc::Sender<WorkerFrame>, mpsc::Receiver<ManagerFrame>) {
        let (from_worker, frames) = mpsc::channel(MAX_FRAMES);
        let (to_worker, answers) = mpsc::channel(MAX_FRAMES);
        let id = self.0.connections.fetch_add(1, Ordering::Relaxed);
        let closed = CancellationToken::new();
        // A remote worker's frames stay on the threads that read them until the leader loop takes them.
        let runtime = match from {
            Some(_) => &tokio::runtime::Handle::current(),
            None => &self.0.runtime,
        };
        let link = WorkerLink {
            frames: to_worker,
            from,
            _open: closed.clone().drop_guard(),
        };
        runtime.spawn(carry(
            id,
            frames,
            link,
            closed,
            self.0.outbox.arrivals.clone(),
        ));
        (from_worker, answers)
    }

    /// Tells the leader that the machine of a node has answered a [knock](wsw_api::presence).
    pub async fn report_answer(&self, node: NodeId) {
        // A manager that stops needs no report.
        let _ = self.0.outbox.arrivals.send(Arrival::Answer(node)).await;
    }

    /// Managers accepted before a state is known, see [`crate::admission`].
    pub(crate) fn trusted(&self) -> &[NodeId] {
        &self.0.trusted
    }

    /// Provides the network endpoints; from now on the other managers can be reached.
    pub fn open(&self, control: Endpoint, bulk: Endpoint) {
        self.0.links.open(Ports { control, bulk });
    }

    /// Id of this node.
    pub fn node_id(&self) -> NodeId {
        self.0.node
    }

    /// Id of the cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.0.cluster
    }

    /// Changes the address at which other nodes reach this one. `enroll` reports it to the leader.
    pub fn moved(&self, addr: SocketAddr) {
        self.0.addr.set(addr);
    }

    /// Stops the manager. On return everything is synced and all files are closed.
    pub async fn shutdown(self) {
        self.0.stop.cancel();
        let thread = self.0.thread.lock().take();
        let Some(thread) = thread else { return };
        if tokio::task::spawn_blocking(move || thread.join())
            .await
            .is_err()
        {
            tracing::warn!("manager thread could not be joined");
        }
    }
}

/// Carries one worker's frames to the leader, until either side closes the connection.
async fn carry(
    id: ConnectionId,
    mut frames: mpsc::Receiver<WorkerFrame>,
    link: WorkerLink,
    closed: CancellationToken,
    arrivals: mpsc::Sender<Arrival>,
) {
    if arrivals.send(Arrival::Opened(id, link)).await.is_err() {
        return;
    }
    loop {
        let frame = tokio::select! {
            biased;
            () = closed.cancelled() => return,
            frame = frames.recv() => frame,
        };
        let is_last = frame.is_none();
        let arrival = frame.map_or(Arrival::Closed(id), |frame| Arrival::Frame(id, frame));
        if arrivals.send(arrival).await.is_err() || is_last {
            return;
        }
    }
}
