//! Resource usage of a task, from the shim's metrics of cgroup v1 or v2.

use crate::oci::shim::client::{CALL_TIMEOUT, Shim};
use crate::task_api::Refusal;
use containerd_shim_protos::api;
use containerd_shim_protos::cgroups::metrics::Metrics as MetricsV1;
use containerd_shim_protos::cgroups_v2::metrics::Metrics as MetricsV2;
use containerd_shim_protos::protobuf::Message;
use wsw_api::usage::{ServedCount, Throttling, Usage};

/// Value of cgroup v1 for "no limit": the largest number of whole pages.
const NO_LIMIT: u64 = 1 << 62;

impl Shim {
    /// Resource usage of the task: metrics of cgroup v1 or v2, whichever the machine has.
    pub(crate) async fn usage(&self, id: &str) -> Result<Usage, Refusal> {
        let request = api::StatsRequest {
            id: id.into(),
            ..Default::default()
        };
        let answer: api::StatsResponse = self.call("Stats", &request, Some(CALL_TIMEOUT)).await?;
        let any = answer.stats.unwrap_or_default();
        let wrong = |error: containerd_shim_protos::protobuf::Error| {
            Refusal::Silent(format!("Stats: {error}"))
        };
        let limit = |bytes: u64| Some(bytes).filter(|bytes| *bytes != 0 && *bytes < NO_LIMIT);
        if any.type_url.contains("v2") {
            let metrics = MetricsV2::parse_from_bytes(&any.value).map_err(wrong)?;
            let cpu = metrics.cpu.unwrap_or_default();
            let memory = metrics.memory.unwrap_or_default();
            let pids = metrics.pids.unwrap_or_default();
            let devices = metrics.io.unwrap_or_default().usage;
            return Ok(Usage {
                cpu_nanos: cpu.usage_usec.saturating_mul(1_000),
                kernel_nanos: cpu.system_usec.saturating_mul(1_000),
                throttling: Throttling {
                    periods: cpu.nr_periods,
                    throttled_periods: cpu.nr_throttled,
                    throttled_nanos: cpu.throttled_usec.saturating_mul(1_000),
                },
                anonymous_bytes: memory.anon,
                file_bytes: memory.file,
                memory_bytes: memory.usage.saturating_sub(memory.inactive_file),
                cache_bytes: memory.inactive_file.min(memory.usage),
                memory_limit: limit(memory.usage_limit),
                pids: pids.current,
                read_bytes: devices.iter().map(|device| device.rbytes).sum(),
                written_bytes: devices.iter().map(|device| device.wbytes).sum(),
                traffic: None,
                served: ServedCount::default(),
            });
        }
        let metrics = MetricsV1::parse_from_bytes(&any.value).map_err(wrong)?;
        let memory = metrics.memory.unwrap_or_default();
        let devices = metrics.blkio.unwrap_or_default().io_service_bytes_recursive;
        let moved = |way: &str| {
            devices
                .iter()
                .filter(|device| device.op.eq_ignore_ascii_case(way))
                .map(|device| device.value)
                .sum()
        };
        let all = memory.usage.unwrap_or_default();
        let cpu = metrics.cpu.unwrap_or_default();
        Ok(Usage {
            cpu_nanos: cpu.usage.total,
            kernel_nanos: cpu.usage.kernel,
            throttling: Throttling {
                periods: cpu.throttling.periods,
                throttled_periods: cpu.throttling.throttled_periods,
                throttled_nanos: cpu.throttling.throttled_time,
            },
            anonymous_bytes: memory.total_rss,
            file_bytes: memory.total_cache,
            memory_bytes: all.usage.saturating_sub(memory.total_inactive_file),
            cache_bytes: memory.total_inactive_file.min(all.usage),
            memory_limit: limit(all.limit),
            pids: metrics.pids.unwrap_or_default().current,
            read_bytes: moved("read"),
            written_bytes: moved("write"),
            traffic: None,
            served: ServedCount::default(),
        })
    }
}
