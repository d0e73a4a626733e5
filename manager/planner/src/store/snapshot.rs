//! The store as one value for a snapshot file: tables only; indexes are rebuilt on loading.
//!
//! Owns: the format and its version. A newer format is refused with a clear error.

use super::{ChangeSet, Failures, Store};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use wsw_api::access::{Access, Grants, Name, Remains, User};
use wsw_api::alert::Alert;
use wsw_api::automation::Scale;
use wsw_api::entry::Outcome;
use wsw_api::error::{Error, Result};
use wsw_api::floating::Holder;
use wsw_api::follow::Followed;
use wsw_api::gateway::certificate::Certificate;
use wsw_api::id::{NodeId, RequestId, ServiceId, SessionId, TaskId};
use wsw_api::keyvalue::{Key, Receipt, Value};
use wsw_api::network::{Network, NetworkAddress};
use wsw_api::object::{Cluster, Node, Service, Template};
use wsw_api::overlay::ContainerAttachment;
use wsw_api::payload::{Payload, PayloadData};
use wsw_api::registry::ServiceAuth;
use wsw_api::release::{Part, Release};
use wsw_api::source::Source;
use wsw_api::task::Task;
use wsw_api::time::Time;
use wsw_api::volume::{StrayCopy, SwarmBackups, VolumeClaim};

/// Version of the format that is written, and the highest that can be read.
pub const SNAPSHOT_VERSION: u32 = 1;

/// All tables, ordered by key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub version: u32,
    pub index: u64,
    pub time: Time,
    pub cluster: Option<Arc<Cluster>>,
    pub nodes: Vec<Arc<Node>>,
    pub sessions: Vec<(NodeId, SessionId)>,
    pub services: Vec<Arc<Service>>,
    pub templates: Vec<Arc<Template>>,
    pub tasks: Vec<Arc<Task>>,
    /// Ordered by time, the oldest first.
    pub requests: Vec<(RequestId, Arc<Outcome>)>,
    #[serde(default)]
    pub networks: Vec<Arc<Network>>,
    /// Missing in the first snapshots of this format.
    #[serde(default)]
    pub auths: Vec<(ServiceId, Arc<ServiceAuth>)>,
    #[serde(default)]
    pub failures: Vec<(ServiceId, Failures)>,
    /// None without payloads: managers that do not know them refuse a longer snapshot. The positional
    /// encoding allows no gap, so the fields from here to `scales` are there whenever a later one
    /// of them is. Tables from the sixth feature level on need no such care.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payloads: Option<Vec<Arc<Payload>>>,
    /// Addresses of tasks, from the third feature level on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addresses: Option<Vec<(TaskId, Arc<[NetworkAddress]>)>>,
    /// Removed networks of tasks that have addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retired_networks: Option<Vec<Arc<Network>>>,
    /// Standalone containers in networks, from the fourth feature level on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub containers: Option<Vec<Arc<ContainerAttachment>>>,
    /// Replicas that differ from the specification's, from the fourth feature level on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scales: Vec<(ServiceId, Arc<Scale>)>,
    /// Claims of volumes, from the seventh feature level on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Arc<VolumeClaim>>,
    /// Key-value stores, from the eighth feature level on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<(Arc<Key>, Value)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub receipts: Vec<Arc<Receipt>>,
    /// Certificates of routes, from the ninth feature level on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<Arc<Certificate>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<(String, PayloadData)>,
    /// Releases of stacks, from the tenth feature level on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<(Arc<Release>, Vec<Arc<Part>>)>,
    /// Stray copies of volumes, from the twelfth feature level on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub strays: Vec<(NodeId, Arc<[StrayCopy]>)>,
    /// From the same level on, like all that follow.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<Arc<Alert>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mutes: Vec<(String, Time)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub swarm_backups: Option<Arc<SwarmBackups>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<Arc<User>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grants: Vec<(String, Arc<Grants>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<(Name, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<Arc<Access>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<Arc<Source>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followed: Vec<(ServiceId, Arc<Followed>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holders: Vec<(IpAddr, Holder)>,
    /// From the thirteenth feature level on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remains: Vec<(Name, Remains)>,
}

impl Store {
    /// Tables as one serialisable value.
    pub fn to_snapshot(&self) -> Snapshot {
        let has_containers = !self.containers.is_empty() || !self.scales.is_empty();
        let has_retired = !self.retired_networks.is_empty() || has_containers;
        let has_addresses = !self.addresses.is_empty() || has_retired;
        let has_payloads = !self.payloads.is_empty() || has_addresses;
        let addresses = self.addresses.iter();
        let addresses = addresses.map(|(task, addresses)| (*task, addresses.clone()));
        Snapshot {
            version: SNAPSHOT_VERSION,
            index: self.index,
            time: self.time,
            cluster: self.cluster.clone(),
            nodes: self.nodes.values().cloned().collect(),
            sessions: self
                .sessions
                .iter()
                .map(|(node, session)| (*node, *session))
                .collect(),
            services: self.services.values().cloned().collect(),
            templates: self
                .templates
                .values()
                .map(|row| row.template.clone())
                .collect(),
            tasks: self.tasks.values().cloned().collect(),
            requests: self
                .request_order
                .iter()
                .filter_map(|id| Some((*id, self.outcomes.get(id)?.clone())))
                .collect(),
            networks: self.networks.values().cloned().collect(),
            auths: self
                .auths
                .iter()
                .map(|(service, auth)| (*service, auth.clone()))
                .collect(),
            failures: self
                .failures
                .iter()
                .map(|(service, record)| (*service, record.clone()))
                .collect(),
            payloads: has_payloads.then(|| self.payloads.values().cloned().collect()),
            addresses: has_addresses.then(|| addresses.collect()),
            retired_networks: has_retired.then(|| self.retired_networks().cloned().collect()),
            containers: has_containers.then(|| self.containers.values().cloned().collect()),
            scales: self
                .scales
                .iter()
                .map(|(service, scale)| (*service, scale.clone()))
                .collect(),
            volumes: self.volumes.values().cloned().collect(),
            strays: self.strays.clone().into_iter().collect(),
            alerts: self.alerts.values().cloned().collect(),
            mutes: self.mutes.clone().into_iter().collect(),
            swarm_backups: self.swarm_backups.clone(),
            users: self.users.values().cloned().collect(),
            grants: self.grants.clone().into_iter().collect(),
            owners: self.owners.clone().into_iter().collect(),
            remains: self.remains.clone().into_iter().collect(),
            access: self.access.clone(),
            sources: self.sources().cloned().collect(),
            followed: self.followed.clone().into_iter().collect(),
            holders: self.holders.clone().into_iter().collect(),
            values: self.values.rows(),
            receipts: self.receipts.values().cloned().collect(),
            certificates: self.certificates().cloned().collect(),
            issuers: self.issuers.clone().into_iter().collect(),
            releases: (self.releases())
                .map(|it| (it.head.clone(), it.parts.values().cloned().collect()))
                .collect(),
        }
    }

    /// Rebuilds the store from a snapshot; refuses a newer format.
    pub fn from_snapshot(snapshot: Snapshot) -> Result<Self> {
        if snapshot.version > SNAPSHOT_VERSION {
            let newer = snapshot.version;
            return Err(Error::internal(format!(
                "snapshot has format {newer}, this build reads up to {SNAPSHOT_VERSION}; use a newer build"
            )));
        }
        let mut store = Self {
            index: snapshot.index,
            time: snapshot.time,
            cluster: snapshot.cluster,
            mutes: snapshot.mutes.into_iter().collect(),
            swarm_backups: snapshot.swarm_backups,
            users: snapshot
                .users
                .into_iter()
                .map(|own| (own.id, own))
                .collect(),
            grants: snapshot.grants.into_iter().collect(),
            owners: snapshot.owners.into_iter().collect(),
            remains: snapshot.remains.into_iter().collect(),
            access: snapshot.access,
            sources: (snapshot.sources.into_iter())
                .map(|own| (own.stack.clone(), own))
                .collect(),
            followed: snapshot.followed.into_iter().collect(),
            holders: snapshot.holders.into_iter().collect(),
            ..Self::default()
        };
        let mut touched = ChangeSet::default();
        for node in snapshot.nodes {
            store.insert_node(node, &mut touched);
        }
        store.sessions = snapshot.sessions.into_iter().collect();
        for network in snapshot.networks {
            store.insert_network(network);
        }
        store.auths = snapshot.auths.into_iter().collect();
        store.failures = snapshot.failures.into_iter().collect();
        store.scales = snapshot.scales.into_iter().collect();
        for template in snapshot.templates {
            store.put_template(&template);
        }
        for payload in snapshot.payloads.unwrap_or_default() {
            store.insert_payload(payload);
        }
        for service in snapshot.services {
            store.index_service(&service);
            store.own_vips(&service);
            store.services.insert(service.id, service);
        }
        for task in snapshot.tasks {
            let mut task = Arc::unwrap_or_clone(task);
            task.status = store.texts.share_status(&task.status);
            store.insert_task(task, &mut touched);
        }
        // Their tasks follow.
        let retired = snapshot.retired_networks.into_iter().flatten();
        store.retired_networks = retired.map(|network| (network.id, (network, 0))).collect();
        for (task, addresses) in snapshot.addresses.into_iter().flatten() {
            store.insert_addresses(task, addresses);
        }
        for container in snapshot.containers.into_iter().flatten() {
            store.insert_container(container);
        }
        for claim in snapshot.volumes {
            store.set_volume_claim(&claim.name, Some(claim.clone()), &mut touched);
        }
        for (node, rows) in &snapshot.strays {
            store.set_strays(*node, rows, &mut touched);
        }
        for (key, value) in snapshot.values {
            store.values.set(&key, Some(&value));
        }
        for receipt in snapshot.receipts {
            store.receipts.insert(receipt.node, receipt);
        }
        let certificates = snapshot.certificates.into_iter();
        store.certificates = certificates.map(|own| (own.host.clone(), own)).collect();
        let alerts = snapshot.alerts.into_iter();
        store.alerts = alerts.map(|own| (own.subject.clone(), own)).collect();
        store.issuers = snapshot.issuers.into_iter().collect();
        for (head, parts) in &snapshot.releases {
            store.put_release(head, parts, &mut touched);
        }
        for (id, outcome) in snapshot.requests {
            store.request_order.push_back(id);
            store.outcomes.insert(id, outcome);
        }
        store.refresh_routes();
        Ok(store)
    }
}
