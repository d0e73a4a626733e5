//! The store: one ordered, structurally shared map per object type, and the indexes that the
//! planner and readers need.
//!
//! Owns: the tables and every read. `apply` (the only writer) is in `apply.rs`, guards in
//! `guard.rs`, indexes in `index.rs`.
//! Invariants: a clone costs a few reference counts and never changes afterwards; an index contains
//! nothing that the tables do not imply.
//! Never: decides anything, reads a clock.

mod access;
mod addresses;
mod alerts;
mod apply;
mod apply_tasks;
mod certificates;
mod change_set;
mod checksum;
mod containers;
mod delivery;
mod differences;
mod failures;
mod gateway;
mod guard;
mod image_times;
mod index;
mod keyvalue;
mod network;
mod nodes;
mod pairs;
mod payload;
pub(crate) mod places;
mod presence;
mod references;
mod releases;
mod remains;
mod restricted;
mod routes;
mod scale;
mod snapshot;
mod template;
mod text;
mod volume_users;
mod volumes;

#[cfg(test)]
mod address_tests;
#[cfg(test)]
mod tests;

pub use addresses::AddressOwner;
pub(crate) use addresses::{has_its_vips, vip_networks};
pub use change_set::ChangeSet;
pub use differences::TaskChange;
pub use failures::Failures;
pub use gateway::has_gateway;
pub(crate) use index::is_container;
pub use index::{Load, TaskCounts};
pub use keyvalue::{StoreSize, Values};
pub use network::network_row;
pub(crate) use network::{mtu, subnets_of};
pub use releases::StoredRelease;
pub(crate) use routes::{Place, Routes, has_labels};
pub use routes::{ServiceRoutes, wildcard_on_disk};
pub(crate) use scale::{NOT_READY, clamp};
pub use snapshot::{SNAPSHOT_VERSION, Snapshot};

use imbl::{OrdMap, OrdSet, Vector};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use wsw_api::access::{Access, Grants, Name, Remains, User};
use wsw_api::alert::Alert;
use wsw_api::automation::Automation;
use wsw_api::automation::Scale;
use wsw_api::entry::Outcome;
use wsw_api::floating::Holder;
use wsw_api::follow::Followed;
use wsw_api::gateway::certificate::Certificate;
use wsw_api::id::{NetworkId, NodeId, PayloadId, RequestId, ServiceId, SessionId, TaskId, UserId};
use wsw_api::keyvalue::Receipt;
use wsw_api::network::{Network, NetworkAddress};
use wsw_api::object::{Cluster, Node, Service, Template};
use wsw_api::overlay::ContainerAttachment;
use wsw_api::payload::{Payload, PayloadData, PayloadKind};
use wsw_api::problem::Subject;
use wsw_api::registry::{RegistryAuth, ServiceAuth};
use wsw_api::source::Source;
use wsw_api::spec::{ContainerSpec, Protocol};
use wsw_api::task::Task;
use wsw_api::time::Time;
use wsw_api::volume::{StrayCopy, SwarmBackups, VolumeClaim};

/// State of the cluster at one index of the log. A clone is a snapshot.
#[derive(Debug, Clone, Default)]
pub struct Store {
    index: u64,
    time: Time,
    cluster: Option<Arc<Cluster>>,
    nodes: OrdMap<NodeId, Arc<Node>>,
    managers: OrdSet<NodeId>,
    /// Nodes that have not reported their copies of volumes since the swarm was restored.
    awaited: OrdSet<NodeId>,
    sessions: OrdMap<NodeId, SessionId>,
    services: OrdMap<ServiceId, Arc<Service>>,
    templates: OrdMap<(ServiceId, u64), TemplateRow>,
    auths: OrdMap<ServiceId, Arc<ServiceAuth>>,
    tasks: OrdMap<TaskId, Arc<Task>>,
    outcomes: OrdMap<RequestId, Arc<Outcome>>,
    /// Request ids in order of arrival, the oldest first.
    request_order: Vector<RequestId>,
    names: OrdMap<Arc<str>, ServiceId>,
    ports: OrdMap<(Protocol, u16), ServiceId>,
    by_service: OrdMap<ServiceId, OrdSet<(u32, TaskId)>>,
    by_node: OrdMap<NodeId, OrdSet<TaskId>>,
    placed: OrdMap<ServiceId, OrdMap<NodeId, TaskCounts>>,
    loads: OrdMap<NodeId, Load>,
    host_ports: OrdMap<(NodeId, Protocol, u16), u32>,
    /// Number of tasks with a sign of a problem, by service.
    troubled: OrdMap<ServiceId, u32>,
    /// Tasks that wait for a node, with their services and slots.
    unplaced: OrdSet<(ServiceId, u32, TaskId)>,
    globals: OrdSet<ServiceId>,
    stacks: pairs::Pairs<String>,
    /// Services that join others, each behind the name of its partner.
    followers: OrdSet<(String, ServiceId)>,
    /// Parsed labels of the services that have any automation.
    automations: OrdMap<ServiceId, Arc<Automation>>,
    routes: Routes,
    texts: text::Texts,
    networks: OrdMap<NetworkId, Arc<Network>>,
    network_names: OrdMap<Arc<str>, NetworkId>,
    network_numbers: OrdSet<(u32, NetworkId)>,
    /// First and last address of each IPv4 subnet of the swarm's networks.
    subnets: OrdSet<((u32, u32), NetworkId)>,
    network_users: OrdSet<(NetworkId, ServiceId)>,
    /// Networks of the swarm that have no addresses yet.
    unallocated: OrdSet<NetworkId>,
    /// Removed networks, and the number of tasks that still have an address in each.
    retired_networks: OrdMap<NetworkId, (Arc<Network>, usize)>,
    /// Addresses of tasks that are placed and have not terminated.
    addresses: OrdMap<TaskId, Arc<[NetworkAddress]>>,
    address_owners: OrdMap<Ipv4Addr, AddressOwner>,
    address_seekers: OrdSet<ServiceId>,
    /// Standalone containers in networks.
    containers: OrdMap<(NetworkId, TaskId), Arc<ContainerAttachment>>,
    containers_by_node: OrdMap<NodeId, OrdSet<(NetworkId, TaskId)>>,
    failures: OrdMap<ServiceId, Failures>,
    /// Replicas that differ from the specification's.
    scales: OrdMap<ServiceId, Arc<Scale>>,
    payloads: OrdMap<PayloadId, Arc<Payload>>,
    payload_names: OrdMap<(PayloadKind, Arc<str>), PayloadId>,
    /// Templates by the payloads that they refer to.
    payload_templates: OrdSet<(PayloadId, ServiceId, u64)>,
    payload_rollovers: OrdSet<PayloadId>,
    volumes: OrdMap<String, Arc<VolumeClaim>>,
    volumes_by_node: OrdMap<NodeId, OrdSet<String>>,
    volume_users: volume_users::VolumeUsers,
    /// Claimed anonymous volumes by their service and slot.
    anonymous_volumes: OrdSet<(ServiceId, u32, String)>,
    moving_volumes: OrdSet<String>,
    replicated_volumes: OrdMap<String, Arc<VolumeClaim>>,
    strays: OrdMap<NodeId, Arc<[StrayCopy]>>,
    strays_by_name: OrdMap<String, OrdSet<NodeId>>,
    values: Values,
    receipts: OrdMap<NodeId, Arc<Receipt>>,
    certificates: OrdMap<String, Arc<Certificate>>,
    issuers: OrdMap<String, PayloadData>,
    releases: OrdMap<(String, u64), StoredRelease>,
    alerts: OrdMap<Subject, Arc<Alert>>,
    mutes: OrdMap<String, Time>,
    swarm_backups: Option<Arc<SwarmBackups>>,
    users: OrdMap<UserId, Arc<User>>,
    grants: OrdMap<String, Arc<Grants>>,
    owners: OrdMap<Name, String>,
    remains: OrdMap<Name, Remains>,
    access: Option<Arc<Access>>,
    sources: OrdMap<String, Arc<Source>>,
    followed: OrdMap<ServiceId, Arc<Followed>>,
    holders: OrdMap<IpAddr, Holder>,
    /// The gateway's config in a user's part of the state, where it is no object.
    unlisted_config: Option<Arc<Payload>>,
    /// Nanoseconds that the leader's wall clock is ahead of cluster time. Set by the manager for
    /// readers and drafts: no part of the replicated state.
    wall_ahead: i64,
}

/// A template and the number of tasks that reference it.
#[derive(Debug, Clone)]
struct TemplateRow {
    template: Arc<Template>,
    tasks: u32,
}

impl Store {
    /// Index of the last applied entry.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Cluster time of the last applied entry.
    pub fn time(&self) -> Time {
        self.time
    }

    /// Converts a cluster time to the one that the leader's wall clock shows.
    pub(crate) fn by_wall_clock(&self, time: Time) -> Time {
        Time(time.0.saturating_add_signed(self.wall_ahead))
    }

    /// Nanoseconds that the wall clock is ahead of cluster time. Schedules of jobs follow it.
    pub(crate) fn wall_ahead(&self) -> i64 {
        self.wall_ahead
    }

    /// Sets the nanoseconds that the leader's wall clock is ahead of cluster time.
    pub fn set_wall_ahead(&mut self, nanos: i64) {
        self.wall_ahead = nanos;
    }

    /// The cluster object; none before `swarm init`.
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.as_ref()
    }

    /// All nodes, ordered by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> + '_ {
        self.nodes.values()
    }

    /// Number of nodes.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// One node.
    pub fn node(&self, id: &NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(id)
    }

    /// Current session of the node: statuses of other sessions are ignored.
    pub fn session(&self, node: &NodeId) -> Option<SessionId> {
        self.sessions.get(node).copied()
    }

    /// Services that users see, ordered by id: without those that are being removed.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> + '_ {
        self.services
            .values()
            .filter(|service| !service.pending_delete)
    }

    /// Those of [`Self::services`] that belong to a stack.
    pub fn services_of(&self, stack: &str) -> impl Iterator<Item = &Arc<Service>> + use<'_> {
        (self.stacks.get(stack.to_owned())).filter_map(|id| self.services.get(&id))
    }

    /// All services, including those whose removal waits for their last task.
    pub fn all_services(&self) -> impl Iterator<Item = &Arc<Service>> + '_ {
        self.services.values()
    }

    /// One service, even if it is being removed (`pending_delete`): its tasks still need its name.
    pub fn service(&self, id: &ServiceId) -> Option<&Arc<Service>> {
        self.services.get(id)
    }

    /// The service of this name; never one that is being removed.
    pub fn service_by_name(&self, name: &str) -> Option<&Arc<Service>> {
        self.names.get(name).and_then(|id| self.services.get(id))
    }

    /// Service that publishes this port on the ingress.
    pub fn port_owner(&self, protocol: Protocol, published: u16) -> Option<ServiceId> {
        self.ports.get(&(protocol, published)).copied()
    }

    /// The ports of a range that no service publishes on the ingress, in order.
    pub(crate) fn free_ports(
        &self,
        protocol: Protocol,
        range: RangeInclusive<u16>,
    ) -> impl Iterator<Item = u16> {
        let taken = self
            .ports
            .range((protocol, *range.start())..=(protocol, *range.end()));
        let mut taken = taken.map(|((_, port), _)| *port).peekable();
        range.filter(move |port| taken.next_if_eq(port).is_none())
    }

    /// Ids of the global services.
    pub(crate) fn global_services(&self) -> impl Iterator<Item = ServiceId> + '_ {
        self.globals.iter().copied()
    }

    /// Services whose tasks join those of the named one.
    pub(crate) fn followers(&self, partner: &str) -> impl Iterator<Item = &Service> + use<'_> {
        let key = |byte| (partner.to_owned(), ServiceId::from_bytes([byte; 16]));
        let own = (!self.followers.is_empty()).then(|| self.followers.range(key(0)..=key(u8::MAX)));
        let own = own.into_iter().flatten();
        own.filter_map(|(_, id)| Some(&**self.services.get(id)?))
    }

    /// Services whose tasks join those of any other.
    pub(crate) fn all_followers(&self) -> impl Iterator<Item = &Service> {
        (self.followers.iter()).filter_map(|(_, id)| Some(&**self.services.get(id)?))
    }

    /// All tasks, ordered by id.
    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.tasks.values()
    }

    /// Tasks whose ids are in a range.
    pub fn tasks_within(
        &self,
        ids: std::ops::RangeInclusive<TaskId>,
    ) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.tasks.range(ids).map(|(_, task)| task)
    }

    /// Number of tasks, including terminated ones.
    pub fn task_count(&self) -> usize {
        self.tasks.len()
    }

    /// One task.
    pub fn task(&self, id: &TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(id)
    }

    /// Tasks of the service, ordered by slot, then id.
    pub fn tasks_of_service(&self, service: &ServiceId) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.by_service
            .get(service)
            .into_iter()
            .flatten()
            .filter_map(|(_, id)| self.tasks.get(id))
    }

    /// Tasks of one slot of the service, ordered by id.
    pub(crate) fn tasks_of_slot(
        &self,
        service: &ServiceId,
        slot: u32,
    ) -> impl Iterator<Item = &Arc<Task>> + '_ {
        let bounds =
            (slot, TaskId::from_bytes([0; 16]))..=(slot, TaskId::from_bytes([u8::MAX; 16]));
        let of_slot = self
            .by_service
            .get(service)
            .into_iter()
            .flat_map(move |tasks| tasks.range(bounds.clone()));
        of_slot.filter_map(|(_, id)| self.tasks.get(id))
    }

    /// Number of tasks of the service, including terminated ones.
    pub fn task_count_of_service(&self, service: &ServiceId) -> usize {
        self.by_service.get(service).map_or(0, OrdSet::len)
    }

    /// Tasks of the node, including terminated ones, ordered by id.
    pub fn tasks_on_node(&self, node: &NodeId) -> impl Iterator<Item = &Arc<Task>> + '_ {
        self.by_node
            .get(node)
            .into_iter()
            .flatten()
            .filter_map(|id| self.tasks.get(id))
    }

    /// Template of the service with this version.
    pub fn template(&self, service: &ServiceId, version: u64) -> Option<&Arc<Template>> {
        self.templates
            .get(&(*service, version))
            .map(|row| &row.template)
    }

    /// Credentials that the service's tasks pull with, bound to their spec; the next write stores them so. One without
    /// a server is for the registry of the image. In a stack with grants it is only for the spec's repositories,
    /// because whoever changes the image need not be the one who has given the login.
    pub fn registry_auth(&self, service: &ServiceId) -> Option<ServiceAuth> {
        let (stored, service) = (self.auths.get(service)?, self.service(service)?);
        let bound = |auth: &Option<RegistryAuth>, container: &ContainerSpec| {
            Some(self.bound_login(service, auth.clone()?, container))
        };
        let previous = service.previous_spec.as_ref().unwrap_or(&service.spec);
        Some(ServiceAuth {
            current: bound(&stored.current, &service.spec.task.container),
            previous: bound(&stored.previous, &previous.task.container),
        })
    }

    /// Binds a login of a service to the images of one of its versions.
    pub fn bound_login(
        &self,
        service: &Service,
        auth: RegistryAuth,
        container: &ContainerSpec,
    ) -> RegistryAuth {
        let auth = auth.or_for_image(&container.image);
        match self.guarded(wsw_api::access::stack_of(&service.spec.annotations.labels)) {
            Some(_) => auth.or_for_repositories(&wsw_api::host_labels::images(container)),
            None => auth,
        }
    }

    /// Highest template version of the service; zero without any.
    pub fn last_template(&self, service: &ServiceId) -> u64 {
        self.templates
            .get_prev(&(*service, u64::MAX))
            .filter(|((owner, _), _)| owner == service)
            .map_or(0, |((_, version), _)| *version)
    }

    /// Recorded outcome of a request, if it is one of the last
    /// [`wsw_api::entry::REMEMBERED_REQUESTS`].
    pub fn outcome(&self, request: &RequestId) -> Option<Outcome> {
        self.outcomes
            .get(request)
            .map(|outcome| (**outcome).clone())
    }

    /// Resources of the node that its tasks use.
    pub fn load(&self, node: &NodeId) -> Load {
        self.loads.get(node).copied().unwrap_or_default()
    }

    /// Number of tasks of the service by node; nodes without any are left out.
    pub fn placed(&self, service: &ServiceId) -> impl Iterator<Item = (NodeId, TaskCounts)> + '_ {
        self.placed
            .get(service)
            .into_iter()
            .flatten()
            .map(|(node, placed)| (*node, *placed))
    }

    /// Number of tasks of the service that run and are wanted, and get traffic.
    pub fn running_tasks(&self, service: &ServiceId) -> u64 {
        self.placed(service)
            .filter(|(node, _)| self.is_reachable(service, node))
            .map(|(_, placed)| u64::from(placed.running))
            .sum()
    }

    /// True when a task on the node holds this host port.
    pub(crate) fn holds_host_port(&self, node: &NodeId, protocol: Protocol, port: u16) -> bool {
        self.host_ports.contains_key(&(*node, protocol, port))
    }

    /// Slots with tasks that wait for a node, or for room on theirs. Those of global services have
    /// slot 0.
    pub(crate) fn waiting_slots(&self) -> impl Iterator<Item = (ServiceId, u32)> + '_ {
        let waiting = self.unplaced.iter();
        waiting.map(|(service, slot, _)| (*service, *slot))
    }

    /// Tasks of the service that wait for a node, or for room on theirs.
    pub fn waiting_tasks(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> + '_ {
        let later = self.unplaced.range((service, 0, TaskId::default())..);
        let own = later.take_while(move |(of, ..)| *of == service);
        own.filter_map(|(.., id)| self.tasks.get(id))
    }
}
