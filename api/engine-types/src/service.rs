//! Services and their specs (`swarm.Service`, `swarm.ServiceSpec`).

use super::{
    Decode, Empty, Field, Map, Version, answers, model,
    schema::{Duration, GoType, Time, Type},
};
use super::{network::Port, task::TaskSpec};
use serde::{Deserialize, Serialize, Serializer};

/// Fraction that is written as Go does: a whole number has no decimal point.
#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize)]
pub struct Ratio(pub f64);

impl GoType for Ratio {
    const TYPE: &'static Type = &Type::Float;
}

impl Serialize for Ratio {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        if self.0.fract() == 0.0 {
            s.serialize_i64(self.0 as i64)
        } else {
            s.serialize_f64(self.0)
        }
    }
}

impl Field for Ratio {
    type Ref<'a> = f64;
    fn view(&self) -> Self::Ref<'_> {
        self.0
    }
    fn zero<'a>() -> Self::Ref<'a> {
        0.0
    }
}

impl Decode for Ratio {
    fn try_decode(value: serde_json::Value) -> Option<Self> {
        value.as_f64().map(Self)
    }
}

model! {
    /// A service as its user described it.
    ServiceSpec as "swarm.ServiceSpec" {
        name: String = "Name",
        labels: Map = "Labels" [always],
        task: TaskSpec = "TaskTemplate" [always],
        mode: Mode = "Mode" [always],
        update: UpdateConfig = "UpdateConfig",
        rollback: UpdateConfig = "RollbackConfig",
        networks: Vec<super::network::Attachment> = "Networks",
        endpoint: EndpointSpec = "EndpointSpec",
    }
    /// Scheduling mode; exactly one field is set.
    Mode as "swarm.ServiceMode" {
        replicated: Replicated = "Replicated",
        global: Empty = "Global" as GlobalService,
        replicated_job: ReplicatedJob = "ReplicatedJob",
        global_job: Empty = "GlobalJob" as GlobalJob,
    }
    /// Options of a replicated service.
    Replicated as "swarm.ReplicatedService" { replicas: u64 = "Replicas" [pointer] }
    /// Options of a global service: none.
    GlobalService as "swarm.GlobalService" {}
    /// Options of a replicated job.
    ReplicatedJob as "swarm.ReplicatedJob" {
        max_concurrent: u64 = "MaxConcurrent" [pointer],
        total_completions: u64 = "TotalCompletions" [pointer],
    }
    /// Options of a global job: none.
    GlobalJob as "swarm.GlobalJob" {}
    /// Settings of an update or a rollback.
    UpdateConfig as "swarm.UpdateConfig" {
        parallelism: u64 = "Parallelism" [always],
        delay: i64 = "Delay" as Duration,
        failure_action: String = "FailureAction",
        monitor: i64 = "Monitor" as Duration,
        max_failure_ratio: Ratio = "MaxFailureRatio" [always],
        order: String = "Order" [always],
    }
    /// Published ports, and how clients reach the tasks.
    EndpointSpec as "swarm.EndpointSpec" { mode: String = "Mode", ports: Vec<Port> = "Ports" }
}

answers! {
    /// A service.
    Service as "swarm.Service" {
        id: String = "ID" [always],
        version: Version = "Version" [always],
        created_at: String = "CreatedAt" [always] as Time,
        updated_at: String = "UpdatedAt" [always] as Time,
        spec: ServiceSpec = "Spec" [always],
        previous_spec: ServiceSpec = "PreviousSpec",
        endpoint: Endpoint = "Endpoint" [always],
        update_status: UpdateStatus = "UpdateStatus",
        service_status: ServiceStatus = "ServiceStatus",
        job_status: JobStatus = "JobStatus",
        scale_status: ScaleStatus = "ScaleStatus",
        next_run: String = "NextRun" [pointer] as Time,
        problem: Problem = "Problem" [unknown],
    }
    /// What keeps a service from running, in lists with `status`. Docker's API has no such field.
    Problem as "swarm.Problem" { kind: String = "Kind", reason: String = "Reason" }
    /// Endpoint as allocated by the managers.
    Endpoint as "swarm.Endpoint" {
        spec: EndpointSpec = "Spec" [always],
        ports: Vec<Port> = "Ports",
        virtual_ips: Vec<VirtualIp> = "VirtualIPs",
    }
    /// Virtual address of a service on one network.
    VirtualIp as "swarm.EndpointVirtualIP" { network: String = "NetworkID", address: String = "Addr" }
    /// Progress of an update.
    UpdateStatus as "swarm.UpdateStatus" {
        state: String = "State",
        started_at: String = "StartedAt" [pointer] as Time,
        completed_at: String = "CompletedAt" [pointer] as Time,
        message: String = "Message",
    }
    /// Counts of tasks for `service ls`.
    ServiceStatus as "swarm.ServiceStatus" {
        running: u64 = "RunningTasks" [always],
        desired: u64 = "DesiredTasks" [always],
        completed: u64 = "CompletedTasks" [always],
    }
    /// Replicas of a service that follows its load. Docker's API has no such field.
    ScaleStatus as "swarm.ScaleStatus" {
        replicas: u64 = "Replicas" [always],
        is_asleep: bool = "Asleep",
        since: String = "Since" [pointer] as Time,
        reason: String = "Reason",
    }
    /// Current iteration of a job.
    JobStatus as "swarm.JobStatus" {
        iteration: Version = "JobIteration" [always],
        last_execution: String = "LastExecution" [always] as Time,
    }
}
