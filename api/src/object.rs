//! Objects of the cluster's state: spec, status and metadata.
//!
//! Owns: cluster, node, service and template records. Tasks are in [`crate::task`].
//! Invariant: `Meta::version` is the Raft index of the entry that last changed the object; guards
//! compare it.

use crate::generic::GenericResource;
use crate::id::{ClusterId, NodeId, ServiceId, UserId};
use crate::local_data::UnrecordedData;
pub use crate::meta::Meta;
use crate::network::NetworkAddress;
use crate::payload::PayloadData;
use crate::presence::{Goodbye, Presence};
use crate::spec::{
    Annotations, ClusterSpec, EndpointSpec, NodeRole, NodeSpec, Platform, PortConfig, Resources,
    ServiceSpec, TaskSpec,
};
use crate::time::Time;
use crate::trust::{Issuer, JoinTokens, RootRotation};
use crate::unlock::UnlockKey;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The cluster itself: one per store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: ClusterId,
    pub meta: Meta,
    pub spec: ClusterSpec,
    /// PEM of the root certificate.
    pub root_ca: String,
    /// PEM of the root's private key (the log is encrypted; it never leaves the managers).
    pub root_key: String,
    pub join_tokens: JoinTokens,
    /// Raised by `--force-new-cluster`.
    pub incarnation: u64,
    /// Level up to which all managers can read features ([`crate::feature`]).
    pub feature_level: u32,
    /// Key that seals the managers' private keys while autolock is on.
    #[serde(default)]
    pub unlock_key: Option<UnlockKey>,
    /// The root as an issuer; empty in states of versions that could not rotate the root.
    #[serde(default)]
    pub issuer: Issuer,
    /// PEM of the root's key signed by the previous root: sent with every certificate, so that a
    /// node which was away during the rotation still accepts it.
    #[serde(default)]
    pub cross_signed: Option<String>,
    /// The root being rotated to, while nodes get their certificates.
    #[serde(default)]
    pub rotation: Option<Box<RootRotation>>,
    /// From the level of [`Feature::Suspensions`](crate::feature::Feature::Suspensions) on.
    #[serde(default, skip_serializing_if = "Suspensions::is_empty")]
    pub suspended: Suspensions,
    /// From the level of [`Feature::RepositoryKeys`](crate::feature::Feature::RepositoryKeys) on.
    #[serde(default, skip_serializing_if = "BackupKeys::is_empty")]
    pub backup_keys: BackupKeys,
    /// From the level of [`Feature::UnnamedData`](crate::feature::Feature::UnnamedData) on.
    #[serde(default, skip_serializing_if = "UnrecordedData::is_empty")]
    pub unrecorded_data: UnrecordedData,
}

/// What the managers keep about the keys of the swarm's backups. It outlives their settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupKeys {
    /// Names of the secrets that open earlier backups of the state.
    pub former_secrets: BTreeSet<String>,
    /// Source of the [binding keys](crate::volume::keys::binding_key). It is set before the first worker gets a key,
    /// and from then on the password alone binds no existing repository.
    pub seed: Option<PayloadData>,
    /// Repositories that could not be bound when the seed was set, by their URLs. Each has the ID of its last snapshot
    /// at that time, which tells it from a worker's copy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub postponed: BTreeMap<String, String>,
}

impl BackupKeys {
    /// Condition for leaving the field out.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What a restore has brought back and no administrator has confirmed yet. It may have been removed since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Suspensions {
    pub users: BTreeSet<UserId>,
    pub nodes: BTreeSet<NodeId>,
    /// Stacks whose grants no user and no source may use.
    pub stacks: BTreeSet<String>,
    /// Those of them whose sources the restore has paused.
    pub sources: BTreeSet<String>,
    /// True until the unlock key of the backup is replaced.
    pub has_old_unlock_key: bool,
}

impl Suspensions {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A node: its operator's settings, its own description, and its status as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub meta: Meta,
    pub spec: NodeSpec,
    pub description: Arc<NodeDescription>,
    pub status: NodeStatus,
    /// For managers: its Raft id and address.
    pub manager: Option<ManagerStatus>,
}

/// Engine label with the runtime for containers of a node, or `none: ` and the reason.
pub const CONTAINERS_LABEL: &str = "wsw.containers";
/// Engine label of a node that reaches others elsewhere than at their advertised addresses: `relayed`
/// if the leader forwards its traffic to one of them, else `direct`.
pub const PATH_LABEL: &str = "wsw.path";
/// Engine label with the ranges of addresses that a node has routes to, separated by commas. Networks
/// without a subnet of their own avoid them.
pub const ROUTES_LABEL: &str = "wsw.routes";
/// Number of ranges in [`ROUTES_LABEL`] that count: more would make descriptions large.
pub const MAX_ROUTES: usize = 64;

/// Description that a node sends at the start of its session and on changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDescription {
    pub hostname: String,
    /// The node's own platform; `platforms` lists all that it can run (`linux/amd64` and
    /// `wasi/wasm`).
    pub platform: Platform,
    pub platforms: Vec<Platform>,
    pub resources: Resources,
    pub engine_version: String,
    pub engine_labels: BTreeMap<String, String>,
    /// Shims and drivers by name: ("Runtime", "io.wsw.wasm.v1"), ("Log", "json-file").
    pub plugins: Vec<(String, String)>,
    /// Isolation of guests from the node: "user, seccomp, landlock, cgroup", as far as available,
    /// or "process only".
    pub wasm_isolation: String,
    /// Problems of the node: "port 8080/tcp (service hello): address already in use".
    pub problems: Vec<String>,
    /// PEM of the root that it trusts.
    pub trust_root: String,
    /// Resources besides CPUs and memory.
    pub generic: Vec<GenericResource>,
    /// `IP:PORT` where other nodes reach it.
    pub addr: String,
    /// Issuer of its certificate.
    pub issuer: Issuer,
    /// The floating addresses in whose subnets it is. It learns them from the leader, so the list is empty
    /// below the level of [`Feature::FrontDoor`](crate::feature::Feature::FrontDoor).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub floating: Vec<(std::net::IpAddr, crate::floating::Standing)>,
    /// Stored from the level of [`Feature::UnnamedData`](crate::feature::Feature::UnnamedData) on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub local_data: Vec<crate::local_data::LocalData>,
}

/// Reachability of a node for the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    Unknown,
    Down,
    Ready,
    Disconnected,
}

impl NodeState {
    /// Name in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Down => "down",
            Self::Ready => "ready",
            Self::Disconnected => "disconnected",
        }
    }
}

/// The leader's view of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub state: NodeState,
    pub message: String,
    /// IP address from which it connected.
    pub addr: String,
    /// From the level of [`Feature::Goodbyes`](crate::feature::Feature::Goodbyes) on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goodbye: Option<Goodbye>,
}

impl NodeStatus {
    pub fn presence(&self) -> Presence {
        match self.goodbye.or_else(|| Goodbye::of_message(&self.message)) {
            Some(why) => Presence::SignedOff(why),
            None if self.state == NodeState::Down => Presence::Failed,
            None => Presence::Running,
        }
    }
}

/// Raft id and address of a manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerStatus {
    pub raft_id: u64,
    /// `IP:PORT` that other managers dial.
    pub addr: String,
}

impl Node {
    /// Role that the node should have.
    pub fn role(&self) -> NodeRole {
        self.spec.role
    }
}

/// A service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub id: ServiceId,
    pub meta: Meta,
    pub spec: Arc<ServiceSpec>,
    pub previous_spec: Option<Arc<ServiceSpec>>,
    /// Version of the template that `spec` uses, and the one of `previous_spec`.
    pub template: u64,
    pub previous_template: Option<u64>,
    /// Ports with their published numbers assigned.
    pub ports: Vec<PortConfig>,
    pub update_status: Option<UpdateStatus>,
    /// Removed by its user; deleted when its last task has terminated.
    pub pending_delete: bool,
    /// Current iteration, for jobs.
    #[serde(default)]
    pub job: Option<JobStatus>,
    /// Virtual IP in each network of the service; none with `--endpoint-mode dnsrr`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vips: Vec<NetworkAddress>,
    /// Time at which it has got its images; none below the level of [`ImageTimes`](crate::feature::Feature::ImageTimes).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub images_since: Option<Time>,
}

/// Iteration of a job: each update begins a new one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStatus {
    /// Counts up from 0; each task names the iteration that it belongs to.
    pub iteration: u64,
    /// Time when it began, by the leader's wall clock.
    pub last_execution: Time,
}

impl Service {
    /// Name of the service.
    pub fn name(&self) -> &str {
        &self.spec.annotations.name
    }

    /// The template of the slots in which its version has failed late, while all others keep that version.
    pub fn way_back(&self) -> Option<u64> {
        self.update_status.as_ref()?.progress?.way_back
    }

    /// The stage of its update, while that is in progress or paused.
    pub fn stage(&self) -> Option<Stage> {
        let is_open = |status: &&UpdateStatus| {
            matches!(status.state, UpdateState::Updating | UpdateState::Paused)
        };
        self.update_status.as_ref().filter(is_open)?.progress?.stage
    }
}

/// Progress of an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    pub state: UpdateState,
    pub started_at: Time,
    pub completed_at: Option<Time>,
    pub message: String,
    /// Counters, from which a new leader continues; none in a swarm whose managers do not all know
    /// them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<UpdateProgress>,
}

/// Counters of an update, for its failure ratio.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateProgress {
    /// Slots that differed from the spec when the update began.
    pub slots: u64,
    /// New tasks that exited by themselves while they were monitored.
    pub failures: u64,
    /// Set if the update has stages, or is judged by its requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stage: Option<Stage>,
    /// A node is at work on the images of a slot's next task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_fetching: bool,
    /// The update had ended, and has begun again for nodes that were offline.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_late: bool,
    /// Template to which the slots return in which such an update has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub way_back: Option<u64>,
}

/// The stage that an update is in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    /// Index into the service's [stages](crate::stages::Stages). Any higher one is the last stage.
    pub number: u32,
    pub since: Time,
    /// Beginning of its hold, once its slots run the new version.
    pub held_since: Option<Time>,
}

impl Stage {
    #[must_use]
    pub const fn next(self, now: Time) -> Self {
        Self {
            number: self.number.saturating_add(1),
            since: now,
            held_since: None,
        }
    }
}

/// Docker's update states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateState {
    Updating,
    Paused,
    Completed,
    RollbackStarted,
    RollbackPaused,
    RollbackCompleted,
}

impl UpdateState {
    /// True while an update or a rollback replaces tasks.
    pub fn is_in_progress(self) -> bool {
        matches!(self, Self::Updating | Self::RollbackStarted)
    }
}

/// Spec that tasks run, shared by all tasks that name it. Deleted with its last reference.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Template {
    pub service: ServiceId,
    /// Counts up per service.
    pub version: u64,
    pub annotations: Annotations,
    pub spec: Arc<TaskSpec>,
    pub endpoint: EndpointSpec,
}
