//! The worker's session with the leader: typed frames, the same in process and over QUIC
//! (MessagePack, named fields).
//!
//! Owns: the frames and their size limits. `planner::dispatcher` decides what to send, `manager`
//! and `worker` transport it.
//! Invariants: a session is fenced by (boot nonce, number), the newer wins; a worker keeps a status
//! until it is committed; the complete set comes first, then differences, in order.

pub mod chunks;
pub mod packed;
pub mod tables;

use self::chunks::ChunkDigest;
use self::tables::{EncodedRows, EndpointChange};
use crate::access::TakenNames;
use crate::automation::Load;
use crate::fetch::{Fetch, FetchKey, FetchProgress};
use crate::gateway::requests::Requests;
use crate::generic::GenericResource;
use crate::id::{NodeId, ServiceId, SessionId, SourceId, TaskId};
use crate::network::NetworkAddress;
use crate::object::{NodeDescription, Template};
use crate::offline::Offline;
use crate::overlay::{ServingChange, TableChange};
use crate::payload::AssignedPayload;
pub use crate::presence::Goodbye;
use crate::registry::RegistryAuth;
use crate::spec::{NodeRole, PortConfig};
use crate::subnet::Subnet;
use crate::task::{DesiredState, TaskStatus};
use crate::trust::Trust;
use crate::volume::{CopyId, StrayCopy, VolumeClaim, VolumeReport, WantedImage};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;

/// Maximum statuses in one frame.
pub const MAX_STATUSES: usize = 2_000;
/// Maximum services in one report of a node's load.
pub const MAX_LOADS: usize = 2_000;
/// Maximum answers about images in one frame.
pub const MAX_FETCH_REPORTS: usize = 100;
/// Maximum tasks in one assignment frame; a larger set is split (`more`).
pub const MAX_TASKS: usize = 2_000;
/// Size limit of a worker's frame: a full batch of statuses with texts of maximum length, several
/// times over.
pub const MAX_WORKER_FRAME: usize = 8 << 20;
/// Size limit of the leader's frame: 1 MiB of templates, payloads and credentials, and 1 MiB of rows.
/// Earlier versions send rows of 500 services, which may be on 1,000 nodes each.
pub const MAX_MANAGER_FRAME: usize = 32 << 20;
/// Maximum frames in flight in either direction before the sender waits.
pub const MAX_FRAMES: usize = 64;
/// Nodes that find a new leader with the usual pauses and time-outs.
const NODES_OF_STRETCH: usize = 2_000;
/// Nodes whose handshakes cost a new leader so little that spare connections are not worth their traffic.
const NODES_WITHOUT_SPARES: usize = 128;

/// Frame of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkerFrame {
    /// Sent before a session over the network: the incarnation of the cluster that the manager on
    /// this node belongs to, if there is one, and the latest that the node knows of. Not part of
    /// the session.
    Incarnation {
        manager: Option<u64>,
        heard: u64,
    },
    /// First frame of a session.
    Hello {
        node: NodeId,
        boot: SessionId,
        description: Arc<NodeDescription>,
        /// The [`chunks`] of the tables that the worker has.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        held: Vec<ChunkDigest>,
    },
    /// Sent when there is nothing else to send; any frame counts as a heartbeat.
    Heartbeat,
    Describe(Arc<NodeDescription>),
    /// Numbered from 1 within the session; answered by [`ManagerFrame::Committed`].
    Statuses {
        seq: u64,
        rows: Vec<(TaskId, TaskStatus)>,
    },
    Goodbye(Goodbye),
    /// Load of services with a scaling rule that have tasks on this node. Sent from the level of
    /// [`Feature::Scaling`](crate::feature::Feature::Scaling) on.
    Load(Vec<(ServiceId, Load)>),
    /// Requests wait on this node for a service that sleeps. The same level.
    Wake(ServiceId),
    /// Volumes of this node that differ from their claims. Sent from the level of
    /// [`Feature::VolumeClaims`](crate::feature::Feature::VolumeClaims) on.
    Volumes(Vec<VolumeReport>),
    /// The node's gateway has the challenges up to this Raft index, or cannot run. Sent in answer to
    /// a [row](crate::gateway::table::Row::Confirm) only.
    Confirm(u64),
    /// All stray copies of volumes on this node: sent after the complete set of assignments, and
    /// repeated while there are any. From the level of
    /// [`Feature::StrayCopies`](crate::feature::Feature::StrayCopies) on.
    Strays(Vec<StrayCopy>),
    /// What the node's gateway has counted for the updates that are judged. From the level of
    /// [`Feature::Delivery`](crate::feature::Feature::Delivery) on.
    Requests(Vec<(ServiceId, Requests)>),
    /// The webhook of a source was called. The same level.
    Webhook(SourceId),
    /// Answers to [`Assignments::fetches`]. From the level of
    /// [`Feature::FetchAhead`](crate::feature::Feature::FetchAhead) on.
    Fetches(Vec<(FetchKey, FetchProgress)>),
    /// Sent just before the statuses of their tasks, if these have an [origin](AssignedTask::origin).
    Anonymous(Vec<crate::volume::AnonymousVolume>),
}

/// Frame of the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "most frames are assignments")]
pub enum ManagerFrame {
    Welcome {
        session: SessionId,
        heartbeat_ns: u64,
        /// Highest feature level that the leader's binary knows: a worker sends it no frames of a
        /// later one.
        #[serde(
            default = "crate::feature::first_level",
            skip_serializing_if = "crate::feature::is_first_level"
        )]
        feature_level: u32,
    },
    Assignments(Assignments),
    /// The cluster's heartbeat period changed.
    Heartbeat {
        heartbeat_ns: u64,
    },
    /// All statuses up to this number are in the log.
    Committed {
        seq: u64,
    },
    /// The session is over (a newer one of the same node, a removal); the text is the reason.
    Refused {
        reason: String,
    },
    /// Managers of the cluster: sent after the welcome and on changes. A manager that does not lead
    /// sends nothing else.
    Managers(Managers),
}

/// Managers of the cluster, and the role of the receiving node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Managers {
    pub peers: Vec<ManagerPeer>,
    /// The leader, as far as the sender knows.
    pub leader: Option<NodeId>,
    /// Role of the node that receives this.
    pub role: NodeRole,
    /// Raised by `--force-new-cluster`: managers with a lower one are ignored.
    #[serde(default)]
    pub incarnation: u64,
    /// Set by the leader only.
    #[serde(default)]
    pub trust: Option<Trust>,
    /// Factor of a worker's pauses and time-outs when it has to find a leader; none in a swarm of the
    /// usual size. See [`stretch`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stretch: Option<u32>,
    /// Workers keep a spare connection to each other manager. Set by the leader only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spares: bool,
    /// Some stack has grants, so a digest alone gives no right to the content of images. Set by the leader only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub guards_images: bool,
    /// Owners of the volumes and images that the node's own clients could name by mistake. Set by the leader only.
    #[serde(default, skip_serializing_if = "TakenNames::is_empty")]
    pub taken: Arc<TakenNames>,
}

/// Returns [`Managers::spares`] for a swarm of this size.
pub fn needs_spares(nodes: usize) -> bool {
    nodes > NODES_WITHOUT_SPARES
}

/// Returns [`Managers::stretch`] for a swarm of this size. All its nodes lose a leader at the same moment,
/// and would keep each other from completing their handshakes with the next one.
pub fn stretch(nodes: usize) -> Option<u32> {
    let factor = u32::try_from(nodes.div_ceil(NODES_OF_STRETCH)).ok();
    factor.filter(|factor| *factor > 1)
}

/// One manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerPeer {
    pub node: NodeId,
    /// `IP:PORT` that others dial.
    pub addr: String,
}

/// The tasks of a worker: the complete set, or changes to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Assignments {
    /// True in the first frames: tasks that are not in the set are not wanted. The set is complete
    /// with the frame whose `more` is false.
    pub complete: bool,
    /// Another frame of the same set follows.
    pub more: bool,
    pub templates: Vec<Arc<Template>>,
    pub tasks: Vec<AssignedTask>,
    /// Credentials that tasks of these services pull with; kept in memory only, replaced as a
    /// whole.
    pub auths: Vec<(ServiceId, Option<RegistryAuth>)>,
    /// Secrets and configs that the templates refer to; kept in memory only. The worker deletes one
    /// with the last template that refers to it.
    pub payloads: Vec<Arc<AssignedPayload>>,
    /// Tasks whose records the worker may delete once they have terminated.
    pub removed: Vec<TaskId>,
    /// Published services that changed, as whole rows.
    pub endpoints: Vec<ServiceEndpoint>,
    pub removed_endpoints: Vec<ServiceId>,
    /// Nodes that changed, as whole rows. In a large swarm a worker gets only those that it needs.
    pub peers: Vec<PeerNode>,
    /// Nodes that are not in the cluster any more.
    pub removed_peers: Vec<NodeId>,
    /// Changes of the networks that this node's tasks are attached to. A network comes with all its
    /// rows in the same set as the node's first task in it.
    #[serde(skip_serializing_if = "TableChange::is_empty")]
    pub networks: Box<TableChange>,
    /// Changes of endpoints, peers and networks in the form that many workers share. Sent instead of
    /// the lists from the level of
    /// [`Feature::SharedTables`](crate::feature::Feature::SharedTables) on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<EncodedRows>,
    /// Further `tables`, which the worker has named in its hello. Only in the first set of a session.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<ChunkDigest>,
    /// Changes of endpoints that the worker has. Sent within `tables` only.
    #[serde(skip)]
    pub endpoint_changes: Vec<EndpointChange>,
    /// Tasks in the worker's networks that have begun or ceased to serve. Sent within `tables` only.
    #[serde(skip)]
    pub serving: Vec<ServingChange>,
    /// Changes of the gateway's table. Sent within `tables` only.
    #[serde(skip)]
    pub gateway: crate::gateway::table::Changes,
    /// Number of the frame among the assignments of its session, from 1 on: a worker that misses one
    /// closes the session, and gets the complete set in the next. Earlier versions send none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// Claims that concern this node and have changed. A claim comes with its first task at the latest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Arc<VolumeClaim>>,
    /// Volumes whose claims do not concern this node any more.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_volumes: Vec<String>,
    /// Credentials for those of the claims whose repository this node has to open, by volume; kept in
    /// memory only.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume_secrets: Vec<(String, crate::payload::PayloadData)>,
    /// Images of the services whose volumes are moving to this node, by volume; kept in memory only.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume_images: Vec<(String, Vec<WantedImage>)>,
    /// Answer to [`WorkerFrame::Strays`] with copies that are set aside: the stamps of those that may be
    /// deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub superseded: Option<Vec<CopyId>>,
    /// Paths that stacks are granted for writing: all of them in the complete set, then the new ones. Every node
    /// gets them, because a directory can be copied or shared with the links that a task has made in it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exposed_paths: Vec<String>,
    /// All images that the node is to fetch ahead, if these have changed; kept in memory only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fetches: Option<Vec<Arc<Fetch>>>,
}

/// Address and role of a node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerNode {
    pub node: NodeId,
    pub addr: SocketAddr,
    pub role: NodeRole,
}

/// One task for a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedTask {
    pub id: TaskId,
    pub service: ServiceId,
    pub template: u64,
    pub slot: u32,
    pub desired: DesiredState,
    /// Generic resources of the node that are assigned to it.
    #[serde(default)]
    pub generic: Vec<GenericResource>,
    /// Its addresses, in the order of its template's attachments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<NetworkAddress>,
    /// Follows the labels of its service, so the task is sent again when they change.
    #[serde(default, skip_serializing_if = "Offline::is_replace")]
    pub offline: Offline,
    /// It has run on a claimed volume. A node that does not know it has forgotten it, and must not start
    /// it again: the swarm was restored from a backup, and the volume may have another home by now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_run: bool,
    /// Its stack has grants, and none for the metadata service of a cloud.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_metadata: bool,
    /// Its stack has grants, so no link of a task may lead its bind mounts to other paths.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_grants: bool,
    /// TCP ports to which routes lead now, for a task on the network `host`. None from a leader of version 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routed_ports: Option<Vec<u16>>,
    /// The task whose anonymous volumes it gets, which may be itself. None if they end with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<TaskId>,
}

/// Nodes with tasks of a service that publishes ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEndpoint {
    pub service: ServiceId,
    pub name: String,
    pub ports: Vec<PortConfig>,
    /// Running tasks by node; zero where tasks are assigned but none runs yet.
    pub nodes: Vec<(NodeId, u32)>,
    /// The service sleeps: a request wakes it ([`WorkerFrame::Wake`]) and waits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_asleep: bool,
    /// The service has a scaling rule: nodes report the load of its tasks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_measured: bool,
    /// Ports that are published within some ranges of addresses only. They are not among `ports`,
    /// which an earlier version would publish on all addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restricted: Vec<(PortConfig, Vec<Subnet>)>,
}
