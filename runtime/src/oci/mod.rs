//! Containers: Linux images, run by containerd's shim for runc (or another of its kind), without
//! containerd.
//!
//! ```text
//! prepare   images/layers → overlay (rootfs) → network → bundle: spec, record
//! start     shim/groups: one shim for the tasks of a service ── Create, Start (Task API v2 and v3)
//! wait      Wait → exit recorded → Delete → output complete (io/logs)
//! ```
//!
//! Directories: `<data root>/containers/<task>` (files that a container writes), `<exec
//! root>/oci/{b,g,n}` (bundles, shims, network namespaces), `events.sock`.
//! Invariants: containers outlive the daemon and are adopted from their bundles; all names on the
//! machine include an id of the data root, so two daemons do not conflict; without root, shim, runc
//! or overlayfs a node has no containers and reports why.
//! Never: decides whether a task should run.

mod abilities;
mod adopt;
mod api_sockets;
pub(crate) mod bundle;
mod cgroup;
mod compiled_filters;
mod container;
mod controller;
mod copy;
mod create;
mod created_files;
pub(crate) mod devices;
mod exec;
mod exited_files;
pub mod host;
mod io;
mod joined;
pub(crate) mod network;
mod removal;
mod restart;
mod shim;
mod written;

use crate::clock::boot_id;
use crate::config::Config;
use crate::container_settings::ContainerDefaults;
use crate::executor::{AdoptedTask, Controller, TaskRequest};
use crate::image_uses::ImageUses;
use crate::mounts::{NodePaths, Roots};
use crate::payloads::Payloads;
use crate::stores::Stores;
use crate::volumes::Volumes;
use bundle::{Bundles, Record};
use container::Container;
use exited_files::ExitedRoots;
use host::runtime_check::RuntimeCheck;
use host::tools::Tools;
use io::logs::Pump;
use network::removals::Removals;
use parking_lot::Mutex;
use shim::events;
use shim::group;
use shim::groups::{Groups, IDLE_TIMEOUT, Slot};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use ttrpc::asynchronous::Server;
use wsw_api::image::Image;
use wsw_api::log::{LogLimits, Stream};
use wsw_api::network::Bridge;
use wsw_api::overlay::shim::Counters;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::HandoverOutcome;
use wsw_api::usage::ServedCount;
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;
use wsw_container_net::overlay::{self, Router};
use wsw_container_net::{LocalNetworks, NetShim, Network, Ports, Proof, Services};
use wsw_images::Images;
use wsw_shim_common::search_path;

pub(crate) use host::tools::RUNTIME;

/// Concurrent starts: each runs two processes of runc, and more of them only wait for each other.
const STARTING: usize = 8;

/// Shared state of all containers of a node.
pub(crate) struct Containers {
    images: Arc<Images>,
    image_uses: ImageUses,
    volumes: Volumes,
    roots: Roots,
    paths: NodePaths,
    payloads: Payloads,
    api_sockets: api_sockets::ApiSockets,
    /// Directories of the Wasm shims' cgroups, which may be next to those of the containers.
    wasm_cgroups: Vec<PathBuf>,
    tools: Arc<Tools>,
    bundles: Bundles,
    groups: Groups,
    network: Network,
    removals: Removals,
    filters: compiled_filters::CompiledFilters,
    /// Networks that users created on this node.
    local: Arc<LocalNetworks>,
    router: Arc<Router>,
    defaults: ContainerDefaults,
    services: Arc<Services>,
    ports: Arc<Ports>,
    proof: Arc<Proof>,
    runtime_check: Arc<RuntimeCheck>,
    /// Directory of the files that containers write.
    writable: PathBuf,
    /// Mounted roots of exited containers.
    exited_roots: ExitedRoots,
    logs: PathBuf,
    boot: String,
    /// Version of the kernel.
    kernel: String,
    /// Permits of concurrent preparations ([`wsw_api::budget`]).
    preparing: Semaphore,
    starting: Semaphore,
    me: Weak<Containers>,
    /// Accepts the shims' events until it is dropped.
    /// Why the shim did not start. Containers that run already are adopted all the same.
    shim_problem: Option<String>,
    _events: Mutex<Server>,
}

impl Containers {
    /// Checks the machine and opens the directories; the error says why this node runs no containers.
    pub(crate) async fn open(
        config: &Config,
        stores: &Stores,
        wasm_cgroups: Vec<PathBuf>,
    ) -> Result<Arc<Self>, String> {
        let directory = config.exec_root.join("oci");
        let tools = host::find_tools(config, &directory, &stores.id).await?;
        let containers = Self::with(config, stores, wasm_cgroups, &directory, tools)
            .await
            .map_err(|error| error.to_string())?;
        tokio::spawn(abilities::keep_proved(Arc::downgrade(&containers)));
        Ok(containers)
    }

    /// True if an earlier daemon process has left shims, which may have containers.
    pub(crate) fn have_run(config: &Config) -> bool {
        let has_entries = |name: &str| {
            std::fs::read_dir(config.exec_root.join("oci").join(name))
                .is_ok_and(|mut it| it.next().is_some())
        };
        has_entries("g") && has_entries("b")
    }

    async fn with(
        config: &Config,
        stores: &Stores,
        wasm_cgroups: Vec<PathBuf>,
        directory: &Path,
        tools: Tools,
    ) -> Result<Arc<Self>> {
        let events = events::serve(&tools.events).await?;
        let tools = Arc::new(tools);
        let bundles = Bundles::open(directory.join("b"))?;
        let groups = Groups::open(directory.join("g"), tools.clone())?;
        let shim_problem = groups.probe().await;
        let network = Network::open(
            directory,
            &stores.id,
            config.containers.pools.clone(),
            &config.containers.network,
        )?;
        let guests = stores.users.shim.map(|user| user.uid);
        network.firewall().exclude_guests(guests);
        let firewall = Arc::downgrade(network.firewall());
        stores.images.set_bridge_check(Box::new(move |address| {
            (firewall.upgrade()).is_some_and(|it| it.is_on_bridge(address))
        }));
        let net_shim = NetShim::new(
            stores.binary.clone(),
            stores.users.net,
            config.exec_root.join("net"),
        );
        let adopted = net_shim.adopt().await.unwrap_or_default();
        let shim_user = stores.users.net.map_or(0, |user| user.uid);
        let ports = Ports::new(
            &network,
            shim_user,
            config.containers.dnat == Some(false),
            &adopted.targets,
        );
        let kernel = rustix::system::uname()
            .release()
            .to_string_lossy()
            .into_owned();
        tracing::info!(shim = %tools.shim.display(), program = %tools.oci_runtime.program.display(), "containers");
        let router = Router::open(
            config.exec_root.join("net"),
            config.node,
            net_shim.clone(),
            &adopted,
        );
        let local = Arc::new(LocalNetworks::open(
            &config.data_root,
            &stores.id,
            network.firewall().clone(),
            config.containers.pools.clone(),
            router.clone(),
        )?);
        let restored = local.clone();
        files::blocking(move || restored.restore()).await?;
        local.avoid(network.bridge.reserve());
        Ok(Arc::new_cyclic(|me| Self {
            images: stores.images.clone(),
            image_uses: ImageUses::default(),
            volumes: stores.volumes.clone(),
            roots: stores.roots.clone(),
            paths: stores.paths.clone(),
            payloads: stores.payloads.clone(),
            api_sockets: api_sockets::ApiSockets {
                directory: config.exec_root.join(wsw_api::api_socket::DIRECTORY),
                data_root: config.data_root.clone(),
            },
            wasm_cgroups,
            bundles,
            runtime_check: RuntimeCheck::new(&tools, directory),
            tools,
            groups,
            shim_problem,
            proof: Proof::new(&network, config.containers.dnat != Some(false)),
            network,
            removals: Removals::default(),
            filters: Default::default(),
            local,
            router,
            defaults: config.containers.clone(),
            services: Services::new(net_shim, ports.clone(), &adopted.targets),
            ports,
            writable: config.data_root.join("containers"),
            exited_roots: ExitedRoots::default(),
            logs: stores.logs.clone(),
            boot: boot_id(),
            kernel,
            preparing: Semaphore::new(config.budget.preparations),
            starting: Semaphore::new(STARTING),
            me: me.clone(),
            _events: Mutex::new(events),
        }))
    }

    /// Names of the available container runtimes.
    pub(crate) fn runtimes(&self) -> Vec<String> {
        let added = self
            .tools
            .added
            .iter()
            .filter(|(_, file)| search_path::is_program(file))
            .map(|(name, _)| name.clone());
        std::iter::once(RUNTIME.to_owned()).chain(added).collect()
    }

    /// Description of the runtime for users.
    pub(crate) fn description(&self) -> String {
        let with = format!("{RUNTIME} with {}", self.tools.oci_runtime.name);
        match &self.tools.apparmor {
            Ok(None) => with,
            Ok(Some(profile)) => format!("{with}, AppArmor profile {profile}"),
            Err(why) => format!("{with}, without AppArmor: {why}"),
        }
    }

    pub(crate) fn proof(&self) -> &Arc<Proof> {
        &self.proof
    }

    pub(crate) fn runtime_check(&self) -> &Arc<RuntimeCheck> {
        &self.runtime_check
    }

    /// Overlay networks, also while the node lacks what they need.
    pub(crate) fn overlay(&self) -> Arc<Router> {
        self.router.clone()
    }

    /// Address ranges that the node has routes to.
    pub(crate) fn routes(&self) -> String {
        overlay::routes()
    }

    pub(crate) fn ports(&self) -> &Ports {
        &self.ports
    }

    pub(crate) fn bridge(&self) -> Option<Bridge> {
        self.network.bridge.describe()
    }

    pub(crate) fn controller(&self, request: TaskRequest, image: Image) -> Arc<dyn Controller> {
        Arc::new(Container::new(self.me.clone(), request, image))
    }

    /// Makes the files and volumes of a new standalone container.
    pub(crate) async fn create_files(&self, request: &TaskRequest, image: &Image) -> Result<()> {
        match self.me.upgrade() {
            Some(this) => created_files::make(&this, request, image).await,
            None => Err(Error::Temporary("the runtime is closed".into())),
        }
    }

    pub(crate) async fn adopt(&self, exited: &BTreeSet<TaskId>) -> Vec<AdoptedTask> {
        match self.me.upgrade() {
            Some(this) => adopt::adopt(&this, exited).await,
            None => Vec::new(),
        }
    }

    /// True if tasks of the service accept connections on this node.
    pub(crate) fn serves(&self, service: ServiceId) -> bool {
        self.services.has(service)
    }

    pub(crate) fn is_on_node(&self, service: ServiceId) -> bool {
        self.services.is_on_node(service)
    }

    /// Offers a connection to a service, or to one task of it.
    pub(crate) async fn handover(
        &self,
        receiver: (ServiceId, Option<TaskId>),
        port: u16,
        client: SocketAddr,
        conn: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        self.services.handover(receiver, port, client, conn).await
    }

    /// Returns the digests of the images of running containers, each with its container.
    pub(crate) fn images_in_use(&self) -> Vec<(String, TaskId)> {
        self.image_uses.list()
    }

    /// Number of shims.
    pub(crate) fn shims(&self) -> u64 {
        self.groups.count()
    }

    /// Opens a further channel to the net shim, if it runs.
    pub(crate) fn open_channel(&self) -> Option<wsw_shim_common::seqpacket::Seqpacket> {
        self.router.shim().open_channel()
    }

    /// Packets between nodes and name queries of containers; none without a net shim.
    pub(crate) async fn traffic(&self) -> Option<Counters> {
        Some(self.router.shim().state().await?.counters)
    }

    /// Counts of the connections to those services that have containers here.
    pub(crate) async fn served(&self, services: &[ServiceId]) -> Vec<(ServiceId, ServedCount)> {
        let own = services.iter().filter(|service| self.serves(**service));
        let own: Vec<ServiceId> = own.copied().collect();
        self.services.served(&own).await
    }

    pub(crate) fn flow(
        &self,
        service: ServiceId,
        port: u16,
        client: SocketAddr,
        socket: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        self.services.flow(service, port, client, socket)
    }

    /// Returns true while a task with this address accepts connections.
    pub(crate) fn accepts(&self, service: ServiceId, address: IpAddr) -> bool {
        self.services.accepts(service, address)
    }

    /// Removes the overlay networks of the swarm that this node has left.
    pub(crate) async fn leave(&self) {
        self.router.close().await;
    }

    pub(crate) fn net_shim(&self) -> Arc<NetShim> {
        self.router.shim().clone()
    }

    /// Releases what no container uses, before the daemon exits.
    pub(crate) async fn close(&self) {
        let Some(this) = self.me.upgrade() else {
            return;
        };
        this.ports.close().await;
        // Their processes may be the last ones of their shims.
        this.removals.all_finished().await;
        this.groups.end_all_idle().await;
        // Clients of this node may be connected to containers of others.
        let has_clients = async || {
            let state = this.router.shim().state().await;
            state.is_some_and(|state| !state.bypassed().is_empty())
        };
        if this.bundles.is_empty() && !has_clients().await {
            this.router.close().await;
        }
        let _ = files::blocking(move || {
            this.network.close(this.local.has_containers());
            cgroup::sweep(&this.tools, |_| true, |_| false);
        })
        .await;
    }

    /// Starts copying a container's output into its log.
    fn pump(&self, record: &Record) -> Result<Pump> {
        let bundle = self.bundles.path(record.task);
        let mut streams = vec![(bundle::fifo(&bundle, "stdout")?, Stream::Stdout)];
        if !record.tty {
            streams.push((bundle::fifo(&bundle, "stderr")?, Stream::Stderr));
        }
        let limits = LogLimits {
            max_size: record.log_size,
            max_files: record.log_files,
            buffer: record.log_buffer,
        };
        Pump::start(
            &streams,
            self.logs.join(format!("{}.log", record.task)),
            limits,
        )
    }

    /// Removes an exited container from its shim. One of standalone containers that is empty exits later,
    /// and with it what [`Self::tidy`] removes.
    async fn leave_shim(&self, shim_slot: Slot) {
        let Some(idle) = self.groups.leave(shim_slot).await else {
            return;
        };
        let this = self.me.clone();
        tokio::spawn(async move {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            let Some(this) = this.upgrade() else {
                return;
            };
            this.groups.end_idle(idle).await;
            if let Err(error) = this.tidy().await {
                tracing::debug!(%error, "cannot remove unused cgroups");
            }
        });
    }

    /// Removes the parents of all cgroups with the last shim.
    async fn tidy(&self) -> Result<()> {
        let Some(this) = self.me.upgrade() else {
            return Ok(());
        };
        files::blocking(move || {
            this.groups.if_no_shim(|| {
                cgroup::sweep(
                    &this.tools,
                    |_| true,
                    |directory| this.wasm_cgroups.iter().any(|other| other == directory),
                )
            })
        })
        .await
    }

    /// Kills what a dead shim left running of a task.
    async fn clean_up(&self, task: TaskId, record: Option<&Record>) {
        let runtime = record.map_or(&self.tools.shim, |record| &record.runtime);
        if let Err(error) = group::clean_up(
            &self.tools,
            runtime,
            &self.bundles.path(task),
            &task.to_string(),
        )
        .await
        {
            tracing::warn!(%task, %error, "cannot kill leftovers of dead shim");
        }
    }
}
