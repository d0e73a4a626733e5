//! One node: images, the executor and standalone containers always, a worker and a manager while it is
//! part of a swarm.
//!
//! Owns: the node's stores, and its membership while it has one. `resume` continues the membership
//! of the previous daemon process, `swarm` begins and ends one, `parts` makes its parts.
//! Invariants: the membership record (`member`) is written last and removed first.
//! Never: changes cluster state itself.

mod addresses;
pub(crate) mod attachments;
mod audit;
mod autolock;
mod backup;
mod backup_keys;
mod bindings;
pub(crate) mod build;
mod buildkit;
pub(crate) mod checks;
mod clock_watch;
pub(crate) mod delivery;
mod endpoints;
mod force_new_cluster;
pub(crate) mod image_events;
mod inventories;
mod keyvalue;
mod knocks;
mod leave;
pub(crate) mod local_networks;
mod log_drivers;
pub(crate) mod names;
mod parts;
pub(crate) mod peer_api;
mod platform;
mod plugins;
mod recovery;
mod resume;
mod state_copies;
mod swarm;
mod swarm_backups;
mod tags;
mod users;
pub(crate) mod volume_backups;
mod volume_events;
mod volume_jobs;
mod volume_moves;
pub(crate) mod volume_standbys;

use crate::host::Host;
use crate::installation;
use crate::member::{Control, Member, Membership};
use anyhow::{Context, Result};
use attachments::{Attachments, SwarmLink};
use autolock::Seal;
use buildkit::BuildClients;
use futures_util::FutureExt;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tracing::warn;
use wsw_api::event::Event;
use wsw_api::id::UserId;
use wsw_api::object::NodeDescription;
use wsw_api::presence::Goodbye;
use wsw_api::problem::Warning;
use wsw_api::trust::Trust;
use wsw_api::worker_only::{IS_WORKER_ONLY, Part};
use wsw_api::{Error, TaskId};
use wsw_dockerapi::backend::{LOCKED, SwarmState};
use wsw_ingress::relay::Relay;
use wsw_ingress::tunnels::Tunnels;
use wsw_log_drivers::Shipper;
use wsw_manager::Manager;
use wsw_runtime::Runtime;
use wsw_settings::Paths;
use wsw_worker::{Container, Containers, Ring, Standalones, Worker};

/// moby's error texts.
const NO_MANAGER: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.";
const WORKER: &str = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. \
                      Please run this command on a manager node or promote the current node to a manager.";

/// Warning of `info` when the binary was built without the compiler.
const NO_COMPILER: &str = "WARNING: this program was built without the compiler: a manager has to compile WebAssembly modules for it";
/// Time that connections relayed from other nodes get to close before this node stops: enough for
/// requests in flight, and short for a service manager that waits.
const RELAY_DRAIN_TIMEOUT: Duration = Duration::from_millis(300);

/// Settings from the daemon's flags; they take precedence over a client's request.
#[derive(Debug, Clone)]
pub struct Flags {
    pub listen: Option<SocketAddr>,
    pub advertise: Option<SocketAddr>,
    pub insecure_registries: Vec<String>,
    /// URLs of the mirrors of Docker Hub.
    pub registry_mirrors: Vec<String>,
    /// Docker's `certs.d`.
    pub registry_certs: PathBuf,
    pub transfers: wsw_runtime::Transfers,
    /// Key of the secrets that are stored for starts without a manager.
    pub offline_key: PathBuf,
    /// Additional OCI runtimes by name.
    pub runtimes: BTreeMap<String, PathBuf>,
    pub containers: wsw_runtime::ContainerDefaults,
    /// Largest number of tasks; none means as many as the machine can run.
    pub max_tasks: Option<std::num::NonZeroU64>,
    /// Timing of heartbeats and elections.
    pub timing: wsw_manager::Timing,
    /// Generic resources of this node.
    pub generic: Vec<wsw_api::generic::GenericResource>,
    /// Engine labels of this node.
    pub labels: BTreeMap<String, String>,
}

/// One node.
///
/// The trait object hides the types of its fields from the compiler, which would otherwise prove again for
/// each async method of a trait that all of them are `Sync`. That takes minutes.
pub struct Node(Box<dyn std::borrow::Borrow<Fields> + Send + Sync>);

impl std::ops::Deref for Node {
    type Target = Fields;

    fn deref(&self) -> &Fields {
        (*self.0).borrow()
    }
}

/// The fields of a [`Node`].
pub struct Fields {
    pub paths: Paths,
    pub host: Host,
    pub installation_id: String,
    /// Runs the tasks and owns the images and volumes of this node.
    pub runtime: Arc<Runtime>,
    /// Containers that users run on this node, without a service.
    pub standalones: Standalones,
    plugins: plugins::Plugins,
    /// Endpoints of these containers in networks of the swarm.
    attachments: Arc<Attachments>,
    flags: Flags,
    /// Events of images and volumes.
    pub local_events: Ring<Event>,
    /// Server for clients of BuildKit, once one has connected.
    build_clients: tokio::sync::OnceCell<Arc<BuildClients>>,
    /// The same for each user that is no administrator.
    user_builds: Mutex<BTreeMap<UserId, Arc<BuildClients>>>,
    pub(crate) audit: Arc<audit::AuditLog>,
    /// Set while this manager cannot listen on the port for users.
    port_problem: Mutex<Option<Warning>>,
    member: RwLock<Option<Arc<Member>>>,
    /// Relay of this membership for connections to published ports.
    relay: Mutex<Option<Arc<Relay>>>,
    /// Tunnels of this membership for overlay networks.
    tunnels: Mutex<Option<Arc<Tunnels>>>,
    /// The worker, for requests from other nodes.
    pub(super) workers: watch::Sender<Option<Worker>>,
    /// The manager, while this node is one, for subscribers of the cluster's events.
    pub(super) managers: watch::Sender<Option<Manager>>,
    /// Root and issuer that the leader last announced.
    trust: watch::Sender<Option<Trust>>,
    /// Permit for one init, join, leave or role change at a time.
    transition: tokio::sync::Mutex<()>,
    /// Failed probes of the network.
    probes: checks::Probes,
    disks: Arc<checks::Disks>,
    /// Seal of its keys on disk.
    seal: Seal,
    /// Connections to the APIs of other nodes.
    peer_links: peer_api::Links,
    /// The backend that serves other nodes, once the daemon has one.
    pub(crate) backend: watch::Sender<Option<Weak<dyn wsw_dockerapi::Backend>>>,
    /// Builder of images, once it was used.
    builder: tokio::sync::OnceCell<Arc<wsw_builder::Builder>>,
    /// Sends logs to the receivers of log drivers.
    shipper: Arc<Shipper>,
    me: Weak<Node>,
}

impl Node {
    /// Opens the stores and resumes the membership, if there is one.
    pub async fn start(paths: Paths, flags: Flags) -> Result<Arc<Self>> {
        let mut host = Host::read();
        host.tasks = flags
            .max_tasks
            .map_or(host.tasks, |most| most.get().min(host.tasks));
        host.generic.clone_from(&flags.generic);
        host.labels.clone_from(&flags.labels);
        let membership = Membership::read(&paths)?;
        let runtime = Runtime::open(wsw_runtime::Config {
            data_root: paths.data_root.clone(),
            exec_root: paths.exec_root.clone(),
            exe: std::env::current_exe().context("cannot find this program's own file")?,
            engine: parts::engine(),
            node: membership.as_ref().map(|record| record.node),
            shim_capacity: crate::capacity::of_shim(&crate::capacity::Limits::read()),
            insecure_registries: flags.insecure_registries.clone(),
            registry_mirrors: flags.registry_mirrors.clone(),
            registry_certs: flags.registry_certs.clone(),
            transfers: flags.transfers,
            runtimes: flags.runtimes.clone(),
            containers: flags.containers.clone(),
            budget: wsw_worker::memory::budget(),
            is_confined: wsw_planner::access::is_task_confined,
        })
        .await?;
        let shipper = Shipper::open(&paths.data_root, host.hostname.clone()).await;
        runtime.set_log_shipper(Arc::new(log_drivers::Origins(shipper.clone())));
        let standalones =
            Standalones::open(&paths.data_root, host.hostname.clone(), runtime.clone())
                .await
                .context("cannot read the records of standalone containers")?;
        let ports = paths.exec_root.join("ports");
        standalones.publish(runtime.clone(), None, ports);
        let installation_id = installation::id(&paths.data_root)?;
        let fields = |me: &Weak<Self>| Fields {
            installation_id,
            shipper,
            me: me.clone(),
            audit: Arc::new(audit::AuditLog::new(&paths.data_root)),
            port_problem: Mutex::default(),
            user_builds: Mutex::default(),
            paths,
            host,
            runtime,
            standalones,
            plugins: Default::default(),
            attachments: Arc::default(),
            flags,
            local_events: Ring::default(),
            build_clients: tokio::sync::OnceCell::new(),
            member: RwLock::new(None),
            relay: Mutex::new(None),
            tunnels: Mutex::new(None),
            workers: watch::Sender::default(),
            managers: watch::Sender::default(),
            trust: watch::Sender::default(),
            transition: tokio::sync::Mutex::new(()),
            probes: Default::default(),
            disks: Arc::default(),
            seal: Seal::default(),
            backend: watch::Sender::default(),
            peer_links: Default::default(),
            builder: tokio::sync::OnceCell::new(),
        };
        let node = Arc::new_cyclic(|me| Self(Box::new(fields(me))));
        node.guard_image_names();
        let link = SwarmLink(Arc::downgrade(&node));
        node.standalones.connect_swarm(Arc::new(link));
        let stores = keyvalue::Stores::new(Arc::downgrade(&node));
        node.runtime.set_swarm_stores(Arc::new(stores));
        let watcher = Arc::downgrade(&node);
        node.runtime.watch_networks(Arc::new(move |joined| {
            if let Some(node) = watcher.upgrade() {
                let event = local_networks::event(&node.installation_id, joined);
                // An error means that nobody subscribes.
                let _ = node.local_events.send(event);
            }
        }));
        let watcher = Arc::downgrade(&node);
        node.runtime
            .volumes()
            .watch(Arc::new(move |name, driver, change| {
                if let Some(node) = watcher.upgrade() {
                    // An error means that nobody subscribes.
                    let _ = node
                        .local_events
                        .send(volume_events::event(name, driver, change));
                }
            }));
        drop(swarm_backups::Scratch::of(&node.paths));
        node.open_plugins().await;
        match membership {
            Some(record) => {
                node.resume(record).await?;
                knocks::withdraw_when_connected(&node);
            }
            None => {
                knocks::withdraw(&node.runtime).await;
                node.clear_leftovers().await;
                // On a member, the worker does this together with the tasks of services.
                node.standalones.adopt().await;
            }
        }
        tokio::spawn(checks::retry(Arc::downgrade(&node)));
        let managers = node.managers.subscribe();
        tokio::spawn(Part::Manager.run(|| wsw_alerts::watch_leader(managers).map(Ok)));
        let (own, managers) = (Arc::downgrade(&node), node.managers.subscribe());
        tokio::spawn(Part::Manager.run(|| users::keep(own, managers).map(Ok)));
        tokio::spawn(crate::trust::keep(Arc::downgrade(&node)));
        tokio::spawn(attachments::keep(Arc::downgrade(&node)));
        let volumes = node.runtime.volumes().clone();
        tokio::spawn(volume_standbys::keep(
            Arc::downgrade(&node),
            volumes.clone(),
        ));
        tokio::spawn(volume_jobs::keep(Arc::downgrade(&node), volumes));
        tokio::spawn(plugins::keep(Arc::downgrade(&node)));
        tokio::spawn(node.clone().stop_disabled_plugins());
        tokio::spawn(clock_watch::watch(Arc::downgrade(&node)));
        tokio::spawn(node.clone().clear_builds());
        Ok(node)
    }

    /// Removes the rest of a membership, also after an interrupted init or leave: neither leaves a
    /// membership record.
    async fn clear_leftovers(&self) {
        wsw_ingress::gateway::retire_all(self.runtime.gateway_home(), None).await;
        self.runtime.leave().await;
        if let Err(error) = wsw_manager::wipe(&self.paths.data_root) {
            warn!(%error, "cannot remove the state of an earlier swarm");
        }
        let _ = fs::remove_dir_all(self.paths.data_root.join("tasks"));
    }

    pub(super) fn member(&self) -> Option<Arc<Member>> {
        self.member.read().clone()
    }

    /// State of this node in its swarm.
    pub fn swarm_state(&self) -> SwarmState {
        let Some(member) = self.member() else {
            return SwarmState::Inactive;
        };
        let Membership {
            node,
            cluster,
            advertise: addr,
            ..
        } = member.record.get();
        match (&member.control, member.trouble.get()) {
            (Control::Locked, _) => SwarmState::Locked,
            (Control::Broken(message) | Control::Expired(message), _) => SwarmState::Error {
                message: message.clone(),
            },
            (Control::Manager(_), _) => SwarmState::Manager {
                node,
                cluster,
                addr,
            },
            (Control::Worker, None) => SwarmState::Worker {
                node,
                cluster,
                addr,
            },
            (Control::Worker, Some(message)) => SwarmState::Error { message },
        }
    }

    /// Returns the reason why this node cannot do its work in the swarm.
    pub fn obstacle(&self) -> Option<&'static str> {
        let has_leader = || {
            self.manager()
                .is_ok_and(|manager| manager.leader().is_some())
        };
        match self.swarm_state() {
            SwarmState::Inactive => return None,
            SwarmState::Locked => return Some("the swarm is locked"),
            SwarmState::Error { .. } => return Some("this node cannot take part in its swarm"),
            SwarmState::Manager { .. } if !has_leader() => return Some("the swarm has no leader"),
            SwarmState::Manager { .. } | SwarmState::Worker { .. } => {}
        }
        let worker = self.worker();
        let is_connected = worker.is_some_and(|worker| *worker.connected().borrow());
        (!is_connected).then_some("this node is not connected to the leader")
    }

    /// Returns the manager, or moby's error text when there is none.
    pub fn manager(&self) -> wsw_api::Result<Manager> {
        match self.member().as_deref().map(|member| &member.control) {
            _ if IS_WORKER_ONLY => Err(Part::Manager.error()),
            None => Err(Error::unavailable(NO_MANAGER)),
            Some(Control::Locked) => Err(Error::unavailable(LOCKED)),
            Some(Control::Worker) => Err(Error::unavailable(WORKER)),
            Some(Control::Broken(message) | Control::Expired(message)) => {
                Err(Error::unavailable(message.clone()))
            }
            Some(Control::Manager(manager)) => Ok(manager.clone()),
        }
    }

    /// Endpoint for connections whose traffic is not urgent.
    pub fn bulk(&self) -> Option<wsw_net::Endpoint> {
        self.member()
            .and_then(|member| member.network.bulk().cloned())
    }

    /// Capabilities and problems of this node, outside of a swarm too.
    pub fn description(&self) -> NodeDescription {
        let alone =
            || wsw_worker::describe_node(&self.host.description(), &*self.runtime, Vec::new());
        let mut description = self
            .worker()
            .map_or_else(alone, |worker| worker.description());
        let reported = description.problems.iter();
        let warnings = reported
            .filter_map(|text| checks::of_worker(text))
            .chain(self.runtime.missing_limits().warnings())
            .chain(self.standalones.problems())
            .chain(self.runtime.volumes().problems())
            .chain(self.runtime.problems());
        description.problems = warnings.map(|warning| warning.for_info()).collect();
        if let Ok(manager) = self.manager() {
            description.problems.extend(manager.warnings());
        }
        // A worker is meant to get its code from the managers.
        let is_worker = self.worker().is_some() && self.manager().is_err();
        if !cfg!(feature = "compiler") && !is_worker {
            description.problems.push(NO_COMPILER.to_owned());
        }
        description
    }

    /// Registries that need no valid certificate.
    pub fn insecure_registries(&self) -> &[String] {
        &self.flags.insecure_registries
    }

    /// Network of its containers, once it exists.
    pub fn bridge(&self) -> Option<wsw_api::network::Bridge> {
        self.runtime.bridge()
    }

    /// Settings of containers that do not choose their own.
    pub fn defaults(&self) -> &wsw_api::defaults::NodeDefaults {
        &self.flags.containers.node
    }

    /// DNS servers of the daemon's `--dns`.
    pub(crate) fn dns_servers(&self) -> &[String] {
        &self.flags.containers.network.dns.nameservers
    }

    /// The worker part, while the node is part of a swarm.
    pub fn worker(&self) -> Option<Worker> {
        self.member().map(|member| member.worker.clone())
    }

    /// Tasks of services and standalone containers.
    pub(crate) fn containers(&self) -> Containers {
        Containers::new(self.standalones.clone(), self.worker())
    }

    /// Handle of one task or standalone container.
    pub(crate) fn container(&self, id: TaskId) -> wsw_api::Result<Container> {
        self.containers().get(id)
    }

    /// Stops all tasks and containers in order, before [`Self::close`] on a machine that powers off.
    pub async fn shut_down(&self) {
        self.runtime.volumes().sign_off(Goodbye::ShuttingDown).await;
        let plugins = self.plugin_containers();
        let tasks = async {
            if let Some(worker) = self.worker() {
                worker.shut_down().await;
            }
        };
        tokio::join!(
            tasks,
            self.standalones.shut_down(|id| !plugins.contains(id))
        );
        // They have served the volumes of the others.
        self.standalones.shut_down(|id| plugins.contains(id)).await;
        self.runtime
            .volumes()
            .hand_over(Goodbye::ShuttingDown)
            .await;
    }

    /// Stops the node; tasks keep running, and only shims without tasks exit.
    pub async fn stop(&self) {
        self.runtime.volumes().sign_off(Goodbye::Restarting).await;
        self.runtime.volumes().hand_over(Goodbye::Restarting).await;
        let farewell = self.member().and_then(|it| knocks::Farewell::of(&it));
        let Some(farewell) = farewell else {
            return self.close().await;
        };
        farewell.leave(&self.runtime).await;
        self.close().await;
        // That ends a net shim without containers.
        farewell.leave(&self.runtime).await;
    }

    /// Ends the node's sessions and closes its files.
    pub async fn close(&self) {
        self.standalones.close();
        let member = self.member.write().take();
        let relay = self.relay.lock().take();
        self.workers.send_replace(None);
        self.managers.send_replace(None);
        if let Some(member) = member {
            member.worker.gateway().hand_over_addresses().await;
            member.unlink();
            let goodbye = async {
                member.worker.clone().stop().await;
                member.wait_for_goodbye().await;
            };
            let drained = async {
                if let Some(relay) = relay {
                    relay.drain(RELAY_DRAIN_TIMEOUT).await;
                }
            };
            tokio::join!(goodbye, drained);
            if let Some(manager) = member.manager() {
                manager.clone().shutdown().await;
            }
            member.network.close().await;
        }
        self.runtime.close().await;
    }
}
