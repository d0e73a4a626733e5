//! Entries of the Raft log: guards and changes, in columns where there are many rows.
//!
//! Owns: the shapes. `planner::store` applies them. The log refuses unknown parts, so an addition
//! needs a higher [feature level](crate::feature).
//! Invariants: a refused entry changes nothing; ids and times are part of the entry; at most
//! [`MAX_ENTRY_BYTES`] encoded.

use crate::access::{Access, Grants, Name, User};
use crate::alert::Alert;
use crate::automation::Scale;
use crate::error::Error;
use crate::floating::Holder;
use crate::follow::Followed;
use crate::gateway::certificate::Certificate;
use crate::generic::GenericResource;
use crate::id::{NetworkId, NodeId, PayloadId, RequestId, ServiceId, SessionId, TaskId, UserId};
use crate::keyvalue::{Key, Receipt, Value};
use crate::network::{Allocation, Network, NetworkAddress};
use crate::object::{Cluster, Node, NodeDescription, NodeStatus, Service, Template, UpdateStatus};
use crate::overlay::ContainerAttachment;
use crate::payload::{Payload, PayloadData, PayloadKind};
use crate::problem::Subject;
use crate::registry::ServiceAuth;
use crate::release::{Part, Release, Step};
use crate::source::Source;
use crate::spec::Annotations;
use crate::task::{DesiredState, TaskStatus};
use crate::time::Time;
use crate::volume::{StrayCopy, SwarmBackups, VolumeClaim, VolumeReport};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// Size limit of one encoded entry.
pub const MAX_ENTRY_BYTES: usize = 1024 * 1024;
/// Maximum rows in one bulk change: 10,000 rows of at most 64 bytes stay well below
/// [`MAX_ENTRY_BYTES`].
pub const MAX_ROWS: usize = 10_000;
/// Number of requests whose results `apply` remembers.
pub const REMEMBERED_REQUESTS: usize = 4_096;

/// One entry of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Cluster time of the decision.
    pub time: Time,
    /// API writes that this entry carries out, and the answer to each once the entry is applied.
    pub requests: Vec<(RequestId, Outcome)>,
    pub guards: Vec<Guard>,
    pub changes: Vec<Change>,
}

/// Result of an API write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    ServiceCreated {
        id: ServiceId,
        warnings: Vec<String>,
    },
    Warnings(Vec<String>),
    NetworkCreated {
        id: NetworkId,
    },
    PayloadCreated {
        id: PayloadId,
    },
    /// Address of a standalone container in a network.
    ContainerAttached(NetworkAddress),
    /// Results of a node's writes to key-value stores. The state keeps them by node, so that guests do
    /// not displace the outcomes of other requests.
    ValuesWritten(Arc<Receipt>),
}

/// Condition that must hold when the entry is applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guard {
    /// The request has not been applied before (a retry gets the recorded answer).
    RequestNew(RequestId),
    ClusterVersion(u64),
    ServiceExists(ServiceId),
    ServiceVersion(ServiceId, u64),
    ServiceNameAbsent(String),
    /// No other service than this one publishes the ingress port.
    PortFree(ServiceId, crate::spec::Protocol, u16),
    TemplateExists(ServiceId, u64),
    NodeExists(NodeId),
    NodeVersion(NodeId, u64),
    TaskExists(TaskId),
    NetworkNameAbsent(String),
    NetworkExists(NetworkId),
    /// No service and no standalone container is attached to the network.
    NetworkUnused(NetworkId),
    PayloadNameAbsent(PayloadKind, String),
    PayloadExists(PayloadId),
    PayloadVersion(PayloadId, u64),
    /// No service and no task uses the payload.
    PayloadUnused(PayloadId),
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    PutCluster(Box<Cluster>),
    PutNode(Box<Node>),
    NodeStatus {
        id: NodeId,
        status: NodeStatus,
    },
    NodeDescription {
        id: NodeId,
        description: Arc<NodeDescription>,
    },
    RemoveNode(NodeId),
    /// Sets the current session of a node: statuses of an older one are ignored.
    NodeSession {
        id: NodeId,
        session: SessionId,
    },
    PutTemplate(Arc<Template>),
    PutService(Box<Service>),
    ServiceUpdateStatus {
        id: ServiceId,
        status: Option<UpdateStatus>,
    },
    RemoveService(ServiceId),
    /// Sets the credentials that the service's tasks pull with; removed with the service.
    RegistryAuth {
        service: ServiceId,
        auth: Arc<ServiceAuth>,
    },
    CreateTasks(NewTasks),
    /// Rows of (task, index into `nodes`).
    AssignTasks {
        nodes: Vec<NodeId>,
        rows: Vec<(TaskId, u32)>,
    },
    SetDesired {
        desired: DesiredState,
        tasks: Vec<TaskId>,
    },
    /// Sets the reason why pending tasks cannot be placed; an empty text clears it.
    Explain {
        reason: Arc<str>,
        tasks: Vec<TaskId>,
    },
    RemoveTasks(Vec<TaskId>),
    /// Statuses that a worker reports; merged forward only. Rows of unknown tasks or of an old
    /// session are ignored.
    Statuses {
        node: NodeId,
        session: SessionId,
        rows: Vec<(TaskId, TaskStatus)>,
    },
    /// Statuses that the planner sets: tasks of a removed node (orphaned), or tasks that lost their
    /// place (rejected).
    Judge {
        status: TaskStatus,
        tasks: Vec<TaskId>,
    },
    PutNetwork(Box<Network>),
    RemoveNetwork(NetworkId),
    /// Creates tasks of a global service that do not fit on their node yet: they stay pending
    /// there.
    CreateWaiting(NewTasks),
    /// Assigns generic resources to tasks that are placed in this entry.
    Claim {
        resources: Arc<[GenericResource]>,
        tasks: Vec<TaskId>,
    },
    /// Completes the rotation to this root (PEM): it is trusted from now on, and its join tokens
    /// become valid. Ignored unless this root is still the one being rotated to.
    FinishRotation {
        root_ca: String,
    },
    PutPayload(Arc<Payload>),
    /// Changes everything about a payload that can change; its content cannot.
    DescribePayload {
        id: PayloadId,
        annotations: Annotations,
        rollover: bool,
    },
    RemovePayload(PayloadId),
    /// Sets the number and addresses of a network that an earlier version created.
    AllocateNetwork {
        id: NetworkId,
        allocation: Box<Allocation>,
    },
    /// Replaces the VIPs of a service.
    SetVips {
        service: ServiceId,
        vips: Vec<NetworkAddress>,
    },
    /// Allocates addresses in a network to tasks. A row is ignored if its address is taken.
    Attach {
        network: NetworkId,
        rows: Vec<(TaskId, Ipv4Addr)>,
    },
    /// Attaches a standalone container to a network, or changes its attachment. Ignored if the
    /// address is taken.
    AttachContainer(Arc<ContainerAttachment>),
    /// Releases the addresses of standalone containers.
    DetachContainers(Vec<(NetworkId, TaskId)>),
    /// Sets the replicas of a service that follow its load; none for those of its specification.
    /// Removed with the service.
    SetScale {
        service: ServiceId,
        scale: Option<Scale>,
    },
    PutVolumeClaim(Arc<VolumeClaim>),
    RemoveVolumeClaim(String),
    /// Reports of a node about its volumes. Rows of another home or copy are ignored.
    VolumeReports {
        node: NodeId,
        rows: Vec<VolumeReport>,
    },
    /// Replaces the list of a node's stray copies of volumes. Removed with the node.
    SetStrays {
        node: NodeId,
        rows: Vec<StrayCopy>,
    },
    /// Sets or removes values of key-value stores.
    SetValues(Vec<(Key, Option<Value>)>),
    RemoveKeyValueStore(String),
    /// Sets or removes the certificate of a host.
    SetCertificate(String, Option<Arc<Certificate>>),
    /// Sets or removes the swarm's credentials at an issuer of certificates.
    SetIssuer(String, Option<PayloadData>),
    /// Creates a release or changes its state, and adds these parts to it.
    PutRelease(Arc<Release>, Vec<Arc<Part>>),
    /// Records the progress of a release with a service. [`Step::Applied`] also records the spec that
    /// the service has at this moment, so it comes before the change of the service.
    ReleaseStep {
        stack: String,
        number: u64,
        service: String,
        step: Step,
    },
    RemoveRelease {
        stack: String,
        number: u64,
    },
    /// Sets or removes alerts.
    SetAlerts(Vec<(Subject, Option<Arc<Alert>>)>),
    /// Sets or removes the ends of mutes, by the name of what they mute.
    SetMutes(Vec<(String, Option<Time>)>),
    SetSwarmBackups(Option<Arc<SwarmBackups>>),
    /// Sets or removes users.
    SetUsers(Vec<(UserId, Option<Arc<User>>)>),
    /// Sets the grants of a stack, or removes them together with its records of names.
    SetGrants(String, Option<Arc<Grants>>),
    /// Sets or removes the stacks that own names.
    SetOwners(Vec<(Name, Option<String>)>),
    SetAccess(Arc<Access>),
    /// Sets or removes the source of a stack.
    SetSource(String, Option<Arc<Source>>),
    /// Sets or removes what is known about the tags that services follow. Removed with the service.
    SetFollowed(Vec<(ServiceId, Option<Arc<Followed>>)>),
    /// Sets or removes the holders of floating addresses.
    SetHolders(Vec<(IpAddr, Option<Holder>)>),
}

/// New tasks of one service and template, as columns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTasks {
    pub service: ServiceId,
    pub template: u64,
    pub desired: DesiredState,
    pub restart_at: Option<Time>,
    pub job_iteration: u64,
    /// Nodes that `rows` refer to by index.
    pub nodes: Vec<NodeId>,
    pub rows: Vec<NewTask>,
    /// See [`crate::Task::attempts`].
    #[serde(default)]
    pub attempts: u32,
}

/// One row of [`NewTasks`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTask {
    pub id: TaskId,
    pub slot: u32,
    /// Index into `nodes`, for a task that is placed at once.
    pub node: Option<u32>,
    pub replaces: Option<TaskId>,
}

/// Result of `apply`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplyResult {
    Done,
    /// A guard failed; nothing changed.
    Refused(Error),
}
