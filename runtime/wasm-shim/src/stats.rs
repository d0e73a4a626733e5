//! Resource usage of a task as cgroup v2 metrics.
//!
//! Owns: the message. The numbers come from the shim's own counters, because all tasks share one
//! process and have no cgroup of their own.

use crate::task::Task;
use containerd_shim_protos::{
    cgroups_v2::metrics::{CPUStat, MemoryStat, Metrics, PidsStat},
    protobuf::{Message, MessageField, well_known_types::any::Any},
};
use wsw_api::shim::{METRIC_BEGUN, METRIC_BUSY};
use wsw_api::usage::ServedCount;

/// Type name that containerd gives this message.
const TYPE_URL: &str = "io.containerd.cgroups.v2.Metrics";

/// Size of the compiled code, which stays mapped while the task exists, even when a server handles
/// no request.
fn code(task: &Task) -> u64 {
    let size = |path: &std::path::Path| path.metadata().map_or(0, |file| file.len());
    task.spec.artefacts().into_iter().map(size).sum()
}

/// Returns the current metrics of a task. `sharing` tasks have its code, and each reports its part.
pub fn task_metrics(
    task: &Task,
    sharing: u64,
) -> Result<Any, containerd_shim_protos::protobuf::Error> {
    let mut cpu = CPUStat::new();
    cpu.usage_usec = task.cpu.spent() / 1_000;
    cpu.user_usec = cpu.usage_usec;
    let mut memory = MemoryStat::new();
    memory.usage = task.memory.used();
    memory.file = code(task) / sharing.max(1);
    // cgroup v2 writes "max" for no limit; containerd reports that as the largest number.
    memory.usage_limit = task.memory.limit().unwrap_or(u64::MAX);
    let mut pids = PidsStat::new();
    pids.current = u64::from(task.is_started() && task.exit().is_none());
    let mut metrics = Metrics::new();
    metrics.cpu = MessageField::some(cpu);
    metrics.memory = MessageField::some(memory);
    metrics.pids = MessageField::some(pids);
    encoded(metrics, task.activity.served())
}

/// Returns the requests of all tasks, without other numbers.
pub fn shim_metrics(served: ServedCount) -> Result<Any, containerd_shim_protos::protobuf::Error> {
    encoded(Metrics::new(), served)
}

fn encoded(
    mut metrics: Metrics,
    served: ServedCount,
) -> Result<Any, containerd_shim_protos::protobuf::Error> {
    let additional = metrics.special_fields.mut_unknown_fields();
    additional.add_varint(METRIC_BEGUN, served.begun);
    additional.add_varint(METRIC_BUSY, served.busy);
    let mut any = Any::new();
    any.type_url = TYPE_URL.to_owned();
    any.value = metrics.write_to_bytes()?;
    Ok(any)
}
