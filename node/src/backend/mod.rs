//! Implementation of the Engine API's backend: reads from the store, writes through the manager,
//! tasks of this node. Images are in [`images`], standalone containers in
//! [`standalone`].
//!
//! Owns: the conversion between the crates' types.
//! Never: decides anything about the cluster; refuses only what this node cannot do.

mod cpusets;
mod disk_keeper;
mod events;
mod execs;
mod files;
mod image_config;
mod images;
mod layers;
mod logs;
mod plugins;
mod standalone;
mod volumes;

use crate::host;
use crate::metrics;
use crate::node::Node;
use async_trait::async_trait;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wsw_api::access::Name;
use wsw_api::control::{Rotation, Write};
use wsw_api::entry::Outcome;
use wsw_api::event::{Event, Kind, What};
use wsw_api::id::UserId;
use wsw_api::log_stream::LogSelector;
use wsw_api::metrics::Format;
use wsw_api::network::Bridge;
use wsw_api::overlay::Attachment;
use wsw_api::peer_api::Purpose;
use wsw_api::problem::Warning;
use wsw_api::relay::Opening;
use wsw_api::sandbox::Sandbox;
use wsw_api::spec::ClusterSpec;
use wsw_api::standalone::state::WaitFor;
use wsw_api::usage::{NodeUsage, Usage};
use wsw_api::worker_only::IS_WORKER_ONLY;
use wsw_api::worker_only::Part;
use wsw_api::{LocalTask, NodeId, Result, TaskId, Time, log};
use wsw_dockerapi::backend::RecoverRequest;
use wsw_dockerapi::backend::{
    Backend, Buildkit, Counts, InitRequest, JoinSwarm, LocalNode, LogStream, RawStream,
    RestoreRequest, SwarmState, WaitCondition,
};
use wsw_dockerapi::image_store::ProgressStream;
use wsw_engine_types::access::AuditRecord;
use wsw_ingress::relay::{Backends, Shims};
use wsw_planner::Store;

/// Backend of the Engine API.
pub struct DaemonBackend {
    node: Arc<Node>,
    started: Time,
}

impl DaemonBackend {
    pub fn new(node: Arc<Node>) -> Self {
        Self {
            node,
            started: host::now(),
        }
    }

    /// Answers the requests of other nodes from now on.
    pub fn serve_peers(self: &Arc<Self>) {
        self.node
            .backend
            .send_replace(Some(Arc::<Self>::downgrade(self)));
    }

    /// Emits an event of a container, unless it is gone.
    fn emit(&self, id: TaskId, what: What) {
        if let Ok(container) = self.node.container(id) {
            container.emit(what);
        }
    }
}

/// Returns the parts that this binary was built without.
fn missing_features() -> Vec<&'static str> {
    let all = [
        ("compiler", cfg!(feature = "compiler")),
        ("manager", !IS_WORKER_ONLY),
        ("builder", !IS_WORKER_ONLY),
        ("dashboard", !IS_WORKER_ONLY),
    ];
    let missing = all.into_iter().filter(|(_, is_built)| !is_built);
    missing.map(|(name, _)| name).collect()
}

#[async_trait]
impl Backend for DaemonBackend {
    fn counts(&self) -> Counts {
        let node = &self.node;
        let (mut running, paused, mut stopped) = node.containers().counts();
        for id in node.plugin_containers() {
            let count = if node.standalones.live(id).is_some() {
                &mut running
            } else {
                &mut stopped
            };
            *count = count.saturating_sub(1);
        }
        Counts {
            running,
            paused,
            stopped,
            images: node.runtime.images().count(),
        }
    }

    fn local(&self) -> LocalNode {
        let node = &self.node;
        let swarm = node.swarm_state();
        let advertised = match &swarm {
            SwarmState::Manager { addr, .. } | SwarmState::Worker { addr, .. } => Some(*addr),
            SwarmState::Inactive | SwarmState::Locked | SwarmState::Error { .. } => None,
        };
        LocalNode {
            installation_id: node.installation_id.clone(),
            hostname: node.host.hostname.clone(),
            published_on: node.host.published_on(advertised),
            swarm,
            data_root: node.paths.data_root.display().to_string(),
            insecure_registries: node.insecure_registries().to_vec(),
            registry_mirrors: node.runtime.images().mirrors(),
            proxies: wsw_x509::Proxies::shown(),
            debug: tracing::enabled!(tracing::Level::DEBUG),
            operating_system: node.host.operating_system.clone(),
            os_version: node.host.os_version.clone(),
            kernel_version: node.host.kernel_version.clone(),
            platform: node.host.platform.clone(),
            cpus: node.host.cpus,
            memory_bytes: node.host.memory_bytes,
            description: node.description(),
            cgroup_version: node.host.cgroup_version,
            missing_limits: node.runtime.missing_limits(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            missing_features: missing_features(),
            now: host::now(),
            defaults: node.defaults().clone(),
        }
    }

    fn node_id(&self) -> Option<NodeId> {
        self.node.swarm_state().node_id()
    }

    fn now(&self) -> Time {
        host::now()
    }

    async fn builder(&self) -> Result<Arc<wsw_builder::Builder>> {
        self.node.builder().await
    }

    async fn view(&self) -> Result<Store> {
        let manager = self.node.manager()?;
        Part::Manager.run(|| manager.read()).await
    }

    async fn known(&self) -> Result<Store> {
        let manager = self.node.manager()?;
        Part::Manager.run(|| manager.known()).await
    }

    fn local_state(&self) -> Option<Store> {
        Some(self.node.manager().ok()?.store())
    }

    fn check_meant(&self, name: &Name) -> Result<()> {
        self.node.check_meant(None, name)
    }

    async fn audit(&self, log: TaskId, record: AuditRecord, is_synced: bool) -> Result<()> {
        // Only managers keep one, and only they have users, whose lines are synced.
        if let Err(error) = self.node.manager() {
            return if is_synced { Err(error) } else { Ok(()) };
        }
        let (audit, node) = (self.node.audit.clone(), self.node.host.hostname.clone());
        let record = AuditRecord { node, ..record };
        let written = tokio::task::spawn_blocking(move || audit.append(log, &record, is_synced));
        written
            .await
            .map_err(|error| wsw_api::Error::internal(error.to_string()))?
    }

    fn applied(&self) -> Result<watch::Receiver<u64>> {
        Ok(self.node.manager()?.applied())
    }

    async fn leader(&self) -> Option<NodeId> {
        self.node.manager().ok()?.leader()
    }

    async fn unreachable(&self) -> BTreeSet<NodeId> {
        self.node
            .manager()
            .map(|manager| manager.unreachable())
            .unwrap_or_default()
    }

    async fn write(&self, write: Write) -> Result<Outcome> {
        let manager = self.node.manager()?;
        Part::Manager.run(|| manager.write(write)).await
    }

    async fn swarm_init(&self, request: InitRequest) -> Result<NodeId> {
        self.node.init(request).await
    }

    async fn swarm_backup(&self) -> Result<bytes::Bytes> {
        self.node.backup().await
    }

    async fn swarm_restore(&self, request: RestoreRequest) -> Result<NodeId> {
        // A client that goes away does not interrupt it.
        let node = self.node.clone();
        let restore = tokio::spawn(async move { Box::pin(node.restore(request)).await });
        restore
            .await
            .map_err(|error| wsw_api::Error::internal(error.to_string()))?
    }

    async fn swarm_recover(
        &self,
        request: RestoreRequest,
        source: RecoverRequest,
    ) -> Result<ProgressStream> {
        let node = self.node.clone();
        let work = move |sink| async move {
            // A client that goes away interrupts only the transfer.
            let cancelled = CancellationToken::new();
            let _client = cancelled.clone().drop_guard();
            let done = tokio::spawn(node.recover(request, source, sink, cancelled)).await;
            done.map_err(|error| wsw_api::Error::internal(error.to_string()))?
        };
        Part::Manager.run(|| images::follow(work)).await
    }

    async fn alert_test(&self, receiver: &str) -> Result<String> {
        let view = self.known().await?;
        Part::Manager
            .run(|| wsw_alerts::test(&view, receiver))
            .await
    }

    async fn swarm_join(&self, request: JoinSwarm) -> Result<()> {
        self.node.join(request).await
    }

    async fn swarm_unlock(&self, key: &str) -> Result<()> {
        self.node.unlock(key).await
    }

    async fn swarm_leave(&self, force: bool) -> Result<()> {
        self.node.leave(force).await
    }

    async fn swarm_update(
        &self,
        version: u64,
        spec: ClusterSpec,
        rotation: Rotation,
    ) -> Result<()> {
        let manager = self.node.manager()?;
        let update = || manager.update_cluster(version, spec, rotation);
        Part::Manager.run(update).await?;
        // The keys of this manager are sealed before the client gets its answer; if that fails, the
        // task that follows the state retries.
        let _ = self.node.seal_as_stated(&manager).await;
        Ok(())
    }

    async fn events(&self, since: Option<Time>) -> BoxStream<'static, Event> {
        events::merged(&self.node, since)
    }

    async fn logs(&self, of: LogSelector, query: log::Query) -> Result<LogStream> {
        let containers = self.node.containers();
        if let LogSelector::Task(id) = of
            && let Ok(container) = containers.get(id)
            && container.is_standalone()
        {
            return Ok(container.logs(query).boxed());
        }
        // A service's task may run on another node.
        Ok(logs::merged(&self.node, containers.worker()?, of, query))
    }

    fn tasks(&self) -> Vec<LocalTask> {
        self.node.containers().tasks()
    }

    fn task(&self, id: TaskId) -> Option<LocalTask> {
        self.node.containers().task(id)
    }

    fn task_ids(&self, range: RangeInclusive<TaskId>) -> Vec<TaskId> {
        self.node.containers().ids(range)
    }

    fn task_sandbox(&self, id: TaskId) -> Option<Sandbox> {
        self.node.container(id).ok()?.sandbox()
    }

    fn task_networks(&self, id: TaskId) -> Vec<Attachment> {
        let worker = self.node.worker();
        worker.map_or_else(Vec::new, |worker| worker.networks().of_running(id))
    }

    fn network_options(&self, driver: &str) -> std::collections::BTreeMap<String, String> {
        self.node.runtime.network_options(driver)
    }

    fn bridge(&self) -> Option<Bridge> {
        self.node.bridge()
    }

    async fn buildkit(&self, user: Option<UserId>) -> Result<Arc<dyn Buildkit>> {
        let open = || async { Ok(self.node.build_clients(user).await? as Arc<dyn Buildkit>) };
        Part::Builder.run(open).await
    }

    async fn task_kill(&self, id: TaskId, signal: u32) -> Result<()> {
        self.node.container(id)?.signal(signal).await
    }

    async fn task_pause(&self, id: TaskId, paused: bool) -> Result<()> {
        self.node.container(id)?.pause(paused).await
    }

    async fn task_restart(&self, id: TaskId, signal: u32, grace: Option<Duration>) -> Result<()> {
        self.node.container(id)?.restart(signal, grace).await
    }

    fn task_stopped(&self, id: TaskId) {
        self.emit(id, What::Stopped);
    }

    async fn task_usage(&self, id: TaskId) -> Result<Usage> {
        self.node.container(id)?.usage().await
    }

    async fn task_wait(&self, id: TaskId, condition: WaitCondition) -> Option<LocalTask> {
        let condition = match condition {
            WaitCondition::NotRunning => WaitFor::NotRunning,
            WaitCondition::Removed => WaitFor::Removed,
        };
        self.node.container(id).ok()?.wait(condition).await
    }

    async fn task_remove(&self, id: TaskId, volumes: bool) -> Result<()> {
        self.node.container(id)?.remove(volumes).await
    }

    async fn open_peer(&self, node: Option<NodeId>, purpose: Purpose) -> Result<RawStream> {
        match node {
            Some(node) => self.node.open_api(node, purpose).await,
            None => self.node.open_manager_api(purpose).await,
        }
    }

    async fn task_connect(&self, id: TaskId, port: u16) -> Result<RawStream> {
        let failed = |error: std::io::Error| wsw_api::Error::conflict(error.to_string());
        if let Some(socket) = self.node.container(id)?.connect(port).await? {
            socket
                .set_nonblocking(true)
                .and_then(|()| socket.set_nodelay(true))
                .map_err(failed)?;
            return Ok(Box::new(TcpStream::from_std(socket).map_err(failed)?));
        }
        let client = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let opening = Opening {
            service: self.task(id).map(|task| task.service).unwrap_or_default(),
            port,
            protocol: Default::default(),
            client,
            hit: client,
            task: Some(id),
            may_bypass: false,
        };
        let connected = Shims(self.node.runtime.clone())
            .connect(&opening)
            .await
            .map_err(failed)?;
        let refused = |_| failed(std::io::ErrorKind::ConnectionRefused.into());
        Ok(Box::new(connected.map_err(refused)?))
    }

    async fn usage(&self, service: Option<&str>) -> Result<NodeUsage> {
        Ok(self.node.containers().worker()?.usage(service).await)
    }

    fn process(&self, pid: u32) -> Option<(u32, u32)> {
        host::process(pid)
    }

    fn pruned(&self, kind: Kind, reclaimed: u64) {
        // An error means that nobody subscribes.
        let _ =
            self.node
                .local_events
                .send(wsw_dockerapi::prune_event(host::now(), kind, reclaimed));
    }

    async fn metrics(&self, format: Format) -> String {
        metrics::page(&self.node, self.started, format).await
    }

    async fn warnings(&self, probe: bool) -> Vec<Warning> {
        crate::node::checks::warnings(&self.node, probe).await
    }

    fn obstacle(&self) -> Option<&'static str> {
        self.node.obstacle()
    }

    fn machine_nanos(&self) -> u64 {
        host::machine_nanos()
    }
}
