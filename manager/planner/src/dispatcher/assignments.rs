//! Assignments sent to one worker, and the frames that bring it up to date.
//!
//! Owns: the sent set, the moments at which differences of the shared tables are sent.
//! Invariants: what a task depends on is sent with it (`dependencies`, `attached`); no frame exceeds
//! its limits. A worker that has missed too many changes gets the complete set again. All sessions
//! get differences of the tables at the same moments, so that they lack the same ones and share their
//! encoded form.
//! A worker applies a set as a whole: dependencies, then tasks, then removals.

use super::attached::AttachedNetworks;
use super::dependencies::Dependencies;
use super::encoded::Form;
use super::endpoints::Tables;
use super::frames::Frames;
use super::peers::KnownPeers;
use crate::backup_keys;
use crate::store::{Store, has_gateway};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::fetch::Fetch;
use wsw_api::id::{NetworkId, NodeId, ServiceId, SessionId, TaskId};
use wsw_api::network::NetworkAddress;
use wsw_api::offline::Offline;
use wsw_api::session::chunks::{ChunkDigest, MAX_HELD_CHUNKS};
use wsw_api::session::{AssignedTask, Assignments, MAX_TASKS};
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::time::{MILLISECOND, Nanos, Time};
use wsw_api::volume::{CopyId, MovePhase};

/// Shortest interval of the moments at which differences of the shared tables are sent.
const TABLES_INTERVAL: Nanos = 100 * MILLISECOND;
/// Published services and the addresses of nodes. A connection that follows an outdated row is offered
/// again for three seconds.
const ROUTES: Interval = Interval {
    nodes_of_step: 100,
    max_steps: 20,
};
/// Overlay networks and gateways: others have to learn of the end of a task while it accepts connections.
const NETWORKS: Interval = Interval {
    nodes_of_step: 1_000,
    max_steps: 3,
};
/// Maximum removed ids in one frame.
const MAX_REMOVED: usize = 10_000;

impl super::Sessions {
    /// True for a node that is to receive its complete set, which can be large.
    pub fn needs_complete_set(&self, node: &NodeId) -> bool {
        self.live.get(node).is_some_and(|live| live.sent.fresh)
    }

    /// Notes the chunks in the hello of a new session, which its complete set need not contain.
    pub fn holds(&mut self, node: &NodeId, chunks: Vec<ChunkDigest>) {
        if let Some(live) = self.live.get_mut(node) {
            live.sent.held = chunks.into_iter().take(MAX_HELD_CHUNKS).collect();
        }
    }
}

/// State of the assignments in one session.
#[derive(Debug)]
pub(super) struct AssignmentSet {
    boot: SessionId,
    /// Feature level of the worker.
    level: u32,
    fresh: bool,
    /// Chunks that the worker has, until its first set.
    held: BTreeSet<ChunkDigest>,
    tasks: BTreeMap<TaskId, SentTask>,
    dependencies: Dependencies,
    networks: AttachedNetworks,
    /// Tasks that may have changed.
    dirty: BTreeSet<TaskId>,
    /// Volumes whose claims have changed.
    dirty_volumes: BTreeSet<String>,
    /// Paths that were granted for writing since the last frame.
    exposed_paths: BTreeSet<String>,
    /// Answer to the worker's last list of stray copies, until it is sent.
    pub(super) superseded: Option<Vec<CopyId>>,
    /// The images that the worker is to fetch ahead have changed.
    pub(super) lacks_fetches: bool,
    /// Last change of the endpoints that the worker has.
    endpoints_seen: u64,
    peers: KnownPeers,
    /// Last change of the gateways' table that the worker has; none on a node without a gateway.
    gateway_seen: Option<u64>,
    /// Earliest times for the next differences of the routes and of the networks. When one is sent,
    /// the other one is, too.
    routes_at: Time,
    networks_at: Time,
    /// Raft index at which the tables were last sent.
    tables_index: u64,
}

/// Task that the worker has.
#[derive(Debug, PartialEq, Eq)]
struct SentTask {
    desired: DesiredState,
    service: ServiceId,
    template: u64,
    addresses: Vec<NetworkAddress>,
    offline: Offline,
    has_grants: bool,
    routed_ports: Option<Vec<u16>>,
    keeps_volumes: bool,
}

impl AssignmentSet {
    pub(super) fn new(boot: SessionId, level: u32) -> Self {
        Self {
            boot,
            level,
            fresh: true,
            held: BTreeSet::new(),
            tasks: BTreeMap::new(),
            dependencies: Dependencies::default(),
            networks: AttachedNetworks::default(),
            dirty: BTreeSet::new(),
            dirty_volumes: BTreeSet::new(),
            exposed_paths: BTreeSet::new(),
            superseded: None,
            lacks_fetches: false,
            endpoints_seen: 0,
            peers: KnownPeers::default(),
            gateway_seen: None,
            routes_at: Time(0),
            networks_at: Time(0),
            tables_index: 0,
        }
    }

    pub(super) fn boot(&self) -> SessionId {
        self.boot
    }

    pub(super) fn mark(&mut self, tasks: &[TaskId]) {
        // The complete set contains all tasks anyway.
        if !self.fresh {
            self.dirty.extend(tasks);
        }
    }

    pub(super) fn mark_volumes(&mut self, names: &BTreeSet<String>) {
        if !self.fresh {
            self.dirty_volumes.extend(names.iter().cloned());
        }
    }

    pub(super) fn mark_exposed_paths(&mut self, paths: &BTreeSet<String>) {
        if !self.fresh {
            self.exposed_paths.extend(paths.iter().cloned());
        }
    }

    /// Marks a task that the worker has, if it has got other addresses. Returns whether it has.
    pub(super) fn mark_addresses(&mut self, view: &Store, id: TaskId) -> bool {
        let (sent, addresses) = (self.tasks.get(&id), view.addresses(&id));
        let has_changed =
            !addresses.is_empty() && sent.is_some_and(|sent| sent.addresses != addresses);
        if has_changed {
            self.dirty.insert(id);
        }
        has_changed
    }

    /// Marks a network that has changed and that the worker has or needs.
    pub(super) fn mark_network(&mut self, network: NetworkId) {
        if !self.fresh {
            self.networks.mark(network);
        }
    }

    /// The state may have the level of the node's previous daemon.
    fn wants_gateway(&self, view: &Store, node: &NodeId) -> bool {
        self.level >= Feature::Gateway.level() && view.node(node).is_some_and(|it| has_gateway(it))
    }

    /// Begins again with the complete set if the node has got or lost its gateway. Returns whether it has.
    pub(super) fn follow_gateway(&mut self, view: &Store, node: &NodeId) -> bool {
        let has_changed =
            !self.fresh && self.gateway_seen.is_some() != self.wants_gateway(view, node);
        if has_changed {
            *self = Self::new(self.boot, self.level);
        }
        has_changed
    }

    /// Time at which the next difference of the tables may be sent, if there is one.
    pub(super) fn flush_at(&self, tables: &Tables) -> Option<Time> {
        let is_current =
            self.endpoints_seen == tables.endpoints.last() && self.peers.is_current(&tables.peers);
        let routes = (!is_current).then_some(self.routes_at);
        let lacks_rows = (self.gateway_seen).is_some_and(|it| it != tables.gateway.rows.last());
        let networks = (lacks_rows || !self.networks.is_current()).then_some(self.networks_at);
        routes.into_iter().chain(networks).min()
    }

    /// Sends the next difference of the tables without the usual interval: a client waits for it.
    pub(super) fn send_tables_now(&mut self) {
        (self.routes_at, self.networks_at) = (Time(0), Time(0));
    }

    pub(super) fn is_pending(&self, tables: &Tables, now: Time) -> bool {
        self.fresh
            || !self.dirty.is_empty()
            || !self.dirty_volumes.is_empty()
            || !self.exposed_paths.is_empty()
            || self.superseded.is_some()
            || self.lacks_fetches
            || self.flush_at(tables).is_some_and(|at| at <= now)
    }

    /// Returns everything that the worker has not received.
    pub(super) fn frames(
        &mut self,
        view: &Store,
        (node, fetches): (NodeId, &[Arc<Fetch>]),
        tables: &mut Tables,
        now: Time,
    ) -> Vec<Assignments> {
        if tables.endpoints.is_too_old(self.endpoints_seen)
            || self.peers.is_too_old(&tables.peers)
            || self.networks.is_too_old(&tables.networks, &node)
            || (self.gateway_seen).is_some_and(|it| tables.gateway.rows.is_too_old(it))
        {
            *self = Self::new(self.boot, self.level);
        }
        let complete = std::mem::take(&mut self.fresh);
        let mut frames = Frames::new(complete, Form::of(self.level));
        frames.leave_out(std::mem::take(&mut self.held));
        if complete {
            self.gateway_seen = self.wants_gateway(view, &node).then_some(0);
            let claims = view.volume_claims_on(&node);
            self.dirty_volumes = claims.map(|claim| claim.name.clone()).collect();
            self.exposed_paths = view.exposed_paths();
        }
        for path in std::mem::take(&mut self.exposed_paths) {
            frames.for_dependency(path.len()).exposed_paths.push(path);
        }
        if std::mem::take(&mut self.lacks_fetches) || (complete && !fetches.is_empty()) {
            let frame = frames.for_dependency(crate::encoding::size(fetches));
            frame.fetches = Some(fetches.to_vec());
        }
        self.volumes(view, node, &mut frames);
        if complete {
            for task in view.tasks_on_node(&node) {
                self.task(view, tables, node, task, &mut frames);
            }
            for found in view.containers_on(&node) {
                let network = found.network;
                self.networks
                    .send(network, &mut tables.networks, &node, &mut frames);
            }
        } else {
            for id in std::mem::take(&mut self.dirty) {
                match view.task(&id).filter(|task| task.node == Some(node)) {
                    Some(task) => self.task(view, tables, node, task, &mut frames),
                    None => self.removed(id, &mut frames),
                }
            }
        }
        if complete || self.flush_at(tables).is_some_and(|at| at <= now) {
            self.tables(tables, &node, &mut frames);
            self.networks
                .send_all(&mut tables.networks, &node, &mut frames);
            self.tables_index = view.index();
            self.routes_at = ROUTES.next_moment(now, view.node_count());
            self.networks_at = NETWORKS.next_moment(now, view.node_count());
        }
        frames.finish()
    }

    fn volumes(&mut self, view: &Store, node: NodeId, frames: &mut Frames) {
        frames.open.superseded = self.superseded.take();
        for name in std::mem::take(&mut self.dirty_volumes) {
            match view
                .volume_claim(&name)
                .map(backup_keys::dispatched)
                .filter(|claim| claim.nodes().any(|own| own == node))
            {
                Some(claim) => {
                    let is_standby = claim.replication.node() == Some(node);
                    let is_target = (claim.moving.as_ref())
                        .is_some_and(|it| it.to == node && it.phase == MovePhase::Copying);
                    let images = (is_standby || is_target).then(|| {
                        (
                            name.clone(),
                            crate::volumes::images(
                                view,
                                &name,
                                is_standby,
                                crate::access::is_confined,
                            ),
                        )
                    });
                    let secret = backup_keys::credentials(view, node, &claim).map(|it| (name, it));
                    let bytes = crate::encoding::size(&(&claim, &secret, &images));
                    let frame = frames.for_dependency(bytes);
                    frame.volumes.push(claim);
                    frame.volume_secrets.extend(secret);
                    frame.volume_images.extend(images);
                }
                None => frames.for_dependency(name.len()).removed_volumes.push(name),
            }
        }
    }

    fn tables(&mut self, tables: &mut Tables, node: &NodeId, frames: &mut Frames) {
        self.peers.send(&mut tables.peers, node, frames);
        tables.send_endpoints(self.endpoints_seen, frames);
        self.endpoints_seen = tables.endpoints.last();
        if let Some(seen) = &mut self.gateway_seen {
            let changes = tables.gateway.since(*seen, self.level, frames.form);
            changes.iter().for_each(|rows| frames.share(rows));
            *seen = tables.gateway.rows.last();
        }
    }

    fn task(
        &mut self,
        view: &Store,
        tables: &mut Tables,
        node: NodeId,
        task: &Task,
        frames: &mut Frames,
    ) {
        let known = self.tasks.get(&task.id);
        let mut addresses = view.addresses(&task.id).to_vec();
        // A terminated task has released its addresses, but the worker keeps those that it knows.
        if let Some(known) = known.filter(|_| addresses.is_empty()) {
            addresses.clone_from(&known.addresses);
        }
        let offline = view.offline(&task.service);
        let has_grants = view.guarded_stack(&task.service).is_some();
        let template = view.template(&task.service, task.template);
        let is_on_host = template.is_some_and(|it| it.spec.host_network);
        let routed_ports = is_on_host.then(|| tables.gateway.routed_ports(task.service));
        let origin = crate::anonymous::origin(view, task);
        let news = SentTask {
            keeps_volumes: origin.is_some(),
            has_grants,
            routed_ports: routed_ports.clone(),
            offline,
            desired: task.desired,
            service: task.service,
            template: task.template,
            addresses: addresses.clone(),
        };
        if task.status.state < TaskState::Assigned || known == Some(&news) {
            return;
        }
        frames.room(|open| open.tasks.len() < MAX_TASKS);
        let known = self.tasks.insert(task.id, news);
        if known.is_none() {
            self.dependencies.add(view, task, frames);
            // A task can start within the interval, and its user then expects its ports to be open.
            let service = view.service(&task.service);
            if service.is_some_and(|it| !it.ports.is_empty() && it.meta.version > self.tables_index)
            {
                self.routes_at = Time(0);
            }
        }
        if known.is_none_or(|known| known.addresses != addresses) {
            for own in &addresses {
                self.networks
                    .send(own.network, &mut tables.networks, &node, frames);
                // The task may need a node that has just joined.
                self.routes_at = self.routes_at.min(self.networks_at);
            }
        }
        frames.open.tasks.push(AssignedTask {
            id: task.id,
            service: task.service,
            template: task.template,
            slot: task.slot,
            desired: task.desired,
            generic: task.claims.as_deref().unwrap_or_default().to_vec(),
            addresses,
            offline,
            has_run: task.status.state >= TaskState::Running
                && crate::volumes::has_claims(view, task),
            blocks_metadata: view.blocks_metadata(&task.service),
            has_grants,
            routed_ports,
            origin,
        });
    }

    fn removed(&mut self, id: TaskId, frames: &mut Frames) {
        let Some(SentTask {
            service, template, ..
        }) = self.tasks.remove(&id)
        else {
            return;
        };
        self.dependencies.remove(service, template);
        frames.room(|open| open.removed.len() < MAX_REMOVED);
        frames.open.removed.push(id);
    }
}

/// Interval of the differences of a table, in steps of [`TABLES_INTERVAL`]. It grows with the swarm,
/// because each difference is a frame for every node.
struct Interval {
    nodes_of_step: usize,
    max_steps: u64,
}

impl Interval {
    /// Next moment after `now` at which all sessions get differences.
    fn next_moment(&self, now: Time, nodes: usize) -> Time {
        let steps = u64::try_from(1 + nodes / self.nodes_of_step).unwrap_or(u64::MAX);
        let every = TABLES_INTERVAL * steps.min(self.max_steps);
        let moment = now.0 / every;
        Time(moment.saturating_add(1).saturating_mul(every))
    }
}
