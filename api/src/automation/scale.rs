//! Replicas that follow the load: the rule, the measurements and the stored decision.

use crate::time::{Nanos, Time};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Rule from the labels `wsw.scale.min`, `wsw.scale.max` and `wsw.scale.target`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScaleRule {
    /// Zero lets the service sleep while nobody calls it.
    pub min: u32,
    pub max: u32,
    pub target: Target,
}

/// Load that one replica should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// Requests or connections in flight.
    InFlight(u32),
    /// Requests or connections per second.
    Rate(u32),
    /// Percent of its CPU limit or reservation, else of one CPU.
    Cpu(u32),
}

/// Load of one service's tasks on one node since the node's last report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    /// Requests or connections in flight now, on average since the last report.
    pub in_flight: u32,
    /// Requests or connections begun since the last report.
    pub begun: u64,
    /// CPU time since the last report.
    pub cpu: Nanos,
    /// Duration that `begun` and `cpu` cover.
    pub elapsed: Nanos,
}

/// Number of replicas that replaces the one of the service's specification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scale {
    /// Zero for a service that sleeps.
    pub replicas: u64,
    pub since: Time,
    /// Text for `service inspect` and the event: "120 requests in flight, 20 per replica".
    pub reason: Arc<str>,
    /// Set by `service scale`: kept until the next update of the service.
    pub is_manual: bool,
}
