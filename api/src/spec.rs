//! Specs of services, nodes and the cluster, as their users set them (SwarmKit's `specs.proto`).
//!
//! Owns: shapes and defaults (SwarmKit's `api/defaults/service.go`). Fields that wsw does not serve
//! yet are refused by name in `dockerapi`, so that nothing which a user set is silently lost.
//! Invariants: maps are ordered; durations are nanoseconds; sizes are bytes; CPUs are billionths of
//! a CPU.

pub use crate::confine::{Confinement, Dns, Seccomp, Ulimit};
use crate::generic::GenericReservation;
use crate::health::HealthConfig;
pub use crate::meta::Annotations;
pub use crate::mount::{BindOptions, Mount, MountKind, TmpfsOptions, VolumeDriver, VolumeOptions};
use crate::network::{AddressPool, NetworkAttachment};
use crate::payload::PayloadRef;
use crate::time::{Nanos, SECOND};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum replicas: more is a typing error, and one request must not create unlimited tasks.
pub const MAX_REPLICAS: u64 = 1_000_000;

/// A service as its user described it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpec {
    pub annotations: Annotations,
    pub task: TaskSpec,
    pub mode: ServiceMode,
    pub update: Option<UpdateConfig>,
    pub rollback: Option<UpdateConfig>,
    pub endpoint: EndpointSpec,
    /// Optional parts that the client has sent, as bits that `dockerapi` defines. They decide how
    /// the spec is shown, and have no effect on tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<u32>,
}

/// Number and distribution of the tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceMode {
    Replicated {
        replicas: u64,
    },
    Global,
    ReplicatedJob {
        max_concurrent: u64,
        total_completions: u64,
    },
    GlobalJob,
}

impl ServiceMode {
    /// True for services whose tasks run to completion.
    pub const fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }
    /// True for services with one task on each node.
    pub const fn is_global(self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }
}

/// Spec of each task of a service. Part of the template.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    pub container: ContainerSpec,
    pub resources: ResourceRequirements,
    pub restart: RestartPolicy,
    pub placement: Placement,
    #[serde(default)]
    pub log_driver: Option<LogDriver>,
    /// Raised by `--force`: a new template although nothing else changed.
    pub force_update: u64,
    #[serde(default)]
    pub networks: Vec<NetworkAttachment>,
    /// Its containers share the network of their node (`--network host`) and are in no other one.
    #[serde(default, skip_serializing_if = "is_false")]
    pub host_network: bool,
}

pub(crate) fn is_false(flag: &bool) -> bool {
    !flag
}

/// Program and its environment; for Wasm tasks too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// Reference as the user sees it, with the digest when it is known: `app:latest@sha256:…`.
    pub image: String,
    pub labels: BTreeMap<String, String>,
    /// Replaces the image's entrypoint.
    pub command: Vec<String>,
    /// Replaces the image's arguments.
    pub args: Vec<String>,
    /// `NAME=value`, in the user's order.
    pub env: Vec<String>,
    pub hostname: String,
    pub dir: String,
    pub user: String,
    pub groups: Vec<String>,
    pub tty: bool,
    pub open_stdin: bool,
    pub read_only: bool,
    pub init: Option<bool>,
    pub stop_signal: String,
    /// None for the default of 10 s.
    pub stop_grace_period: Option<Nanos>,
    #[serde(default)]
    pub mounts: Vec<Mount>,
    #[serde(default)]
    pub confinement: Confinement,
    /// None for the image's own.
    #[serde(default)]
    pub healthcheck: Option<HealthConfig>,
    /// Secrets and configs, in the user's order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub payloads: Vec<PayloadRef>,
}

impl ContainerSpec {
    /// Entry point and arguments combined with an image's, by Docker's rule: a command replaces the
    /// image's entry point and drops its arguments; arguments alone replace its arguments.
    pub fn process<'a>(
        &'a self,
        entrypoint: &'a [String],
        cmd: &'a [String],
    ) -> (&'a [String], &'a [String]) {
        if self.clears_entrypoint() {
            return (
                &[],
                if self.args.is_empty() {
                    cmd
                } else {
                    &self.args
                },
            );
        }
        let own = if self.command.is_empty() {
            entrypoint
        } else {
            &self.command
        };
        let args = if !self.args.is_empty() || !self.command.is_empty() {
            &self.args
        } else {
            cmd
        };
        (own, args)
    }

    /// True for Docker's notation of no entry point at all: one empty word.
    pub fn clears_entrypoint(&self) -> bool {
        self.command == [""]
    }

    /// SwarmKit's default: 10 s.
    pub fn stop_grace(&self) -> Nanos {
        self.stop_grace_period.unwrap_or(10 * SECOND)
    }
}

/// Log driver and its options ([`crate::log::driver`] reads them).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDriver {
    pub name: String,
    pub options: BTreeMap<String, String>,
}

/// Limits are enforced on the task, reservations are what the scheduler counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceRequirements {
    pub limits: Resources,
    pub reservations: Resources,
    /// Reservations besides CPUs and memory, in the user's order.
    #[serde(default)]
    pub generic: Vec<GenericReservation>,
    #[serde(default, skip_serializing_if = "Swap::is_default")]
    pub swap: Swap,
}

/// Use of swap space by a task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Swap {
    /// Beyond the memory limit; -1 for no limit.
    pub bytes: Option<i64>,
    /// From 0 to 100.
    pub swappiness: Option<u64>,
}

impl Swap {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Amounts; zero means "not set".
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    pub nano_cpus: u64,
    pub memory_bytes: u64,
    pub pids: u64,
}

/// Condition for replacing a task that terminated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartCondition {
    None,
    OnFailure,
    Any,
}

/// SwarmKit's restart policy; the numbers are nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartPolicy {
    pub condition: RestartCondition,
    pub delay: Nanos,
    /// Zero for no limit.
    pub max_attempts: u64,
    /// Time for which an attempt counts; zero for as long as the template stays the same.
    pub window: Nanos,
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            condition: RestartCondition::Any,
            delay: 5 * SECOND,
            max_attempts: 0,
            window: 0,
        }
    }
}

/// Nodes on which tasks may run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Constraints as the user wrote them: `node.labels.zone==east`.
    pub constraints: Vec<String>,
    /// Spread descriptors: `node.labels.zone`.
    pub spread: Vec<String>,
    /// Zero for no limit.
    pub max_replicas: u64,
    pub platforms: Vec<Platform>,
}

impl Placement {
    /// True if the tasks are containers according to their platforms. An image that no client
    /// resolved has none, and may be Wasm.
    pub fn is_for_containers(&self) -> bool {
        !self.platforms.is_empty() && !self.platforms.iter().any(Platform::is_wasm)
    }
}

/// Operating system and architecture, as Docker names them (`linux`/`amd64`, `wasi`/`wasm`); empty
/// matches any.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
}

impl Platform {
    /// True for Wasm with any system interface.
    pub fn is_wasm(&self) -> bool {
        self.architecture.starts_with("wasm") || self.os.starts_with("wasi")
    }
}

/// Reaction of an update to a failed task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureAction {
    Pause,
    Continue,
    Rollback,
}

/// Order in which an update stops and starts tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateOrder {
    StopFirst,
    StartFirst,
}

/// Settings of an update. The ratio is in millionths: nothing stored is a float.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateConfig {
    pub parallelism: u64,
    pub delay: Nanos,
    pub failure_action: FailureAction,
    pub monitor: Nanos,
    pub max_failure_ratio_ppm: u32,
    pub order: UpdateOrder,
}

impl Default for UpdateConfig {
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: 0,
            failure_action: FailureAction::Pause,
            monitor: 5 * SECOND,
            max_failure_ratio_ppm: 0,
            order: UpdateOrder::StopFirst,
        }
    }
}

/// Transport of a published port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// Name in Docker's output.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// Nodes on which a port is published.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublishMode {
    /// On every node, balanced over all tasks.
    #[default]
    Ingress,
    /// On the task's own node only.
    Host,
}

/// Way in which clients find a service's tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndpointMode {
    #[default]
    Vip,
    DnsRoundRobin,
}

/// One published port. `published` is 0 in a spec when the allocator chooses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortConfig {
    pub name: String,
    pub protocol: Protocol,
    pub target: u16,
    pub published: u16,
    pub mode: PublishMode,
}

/// Ports and discovery mode of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSpec {
    pub mode: EndpointMode,
    pub ports: Vec<PortConfig>,
}

/// Role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeRole {
    Worker,
    Manager,
}

/// Availability of a node for tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Availability {
    Active,
    Pause,
    Drain,
}

/// Settings of a node by its operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    pub annotations: Annotations,
    pub role: NodeRole,
    pub availability: Availability,
}

/// Settings of the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSpec {
    pub annotations: Annotations,
    /// Terminated tasks kept per slot; negative keeps all. SwarmKit: 5.
    pub task_history_limit: i64,
    /// Value of `swarm init`, kept for display; wsw takes snapshots by size.
    pub snapshot_interval: u64,
    /// A worker sends two heartbeats in each period, and is down after three periods without one.
    pub heartbeat_period: Nanos,
    /// Lifetime of a node certificate. SwarmKit: 90 days.
    pub node_cert_expiry: Nanos,
    pub autolock: bool,
    /// Changing this number requests a new root.
    #[serde(default)]
    pub force_rotate: u64,
    /// Source of the networks' subnets, set by `swarm init`; none for the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address_pool: Option<Box<AddressPool>>,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            annotations: Annotations {
                name: "default".into(),
                labels: BTreeMap::new(),
            },
            task_history_limit: 5,
            snapshot_interval: 10_000,
            // SwarmKit: 5 s
            heartbeat_period: SECOND,
            node_cert_expiry: 2_160 * 3_600 * SECOND,
            autolock: false,
            force_rotate: 0,
            address_pool: None,
        }
    }
}
