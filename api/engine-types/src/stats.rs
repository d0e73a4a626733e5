//! Resource usage (`container.StatsResponse`), from which `docker stats` computes its columns.

use super::{Empty, Nothing, answers, whole};
use std::collections::BTreeMap;

answers! {
    /// A reading and the previous one.
    Stats {
        name: String = "name",
        id: String = "id",
        os_type: String = "os_type",
        read: String = "read",
        preread: String = "preread",
        pids: Pids = "pids_stats",
        block: Block = "blkio_stats",
        processes: u32 = "num_procs",
        storage: Empty = "storage_stats",
        cpu: Cpu = "cpu_stats",
        precpu: Cpu = "precpu_stats",
        memory: Memory = "memory_stats",
        networks: BTreeMap<String, Network> = "networks",
    }
    /// Running Wasm instances, or processes and threads of a container, with their limit.
    Pids { current: u64 = "current", limit: u64 = "limit" }
    /// Bytes or requests of one device and direction.
    BlockEntry { major: u64 = "major", minor: u64 = "minor", op: String = "op", value: u64 = "value" }
    /// Traffic of one network interface.
    Network {
        rx_bytes: u64 = "rx_bytes",
        rx_packets: u64 = "rx_packets",
        rx_errors: u64 = "rx_errors",
        rx_dropped: u64 = "rx_dropped",
        tx_bytes: u64 = "tx_bytes",
        tx_packets: u64 = "tx_packets",
        tx_errors: u64 = "tx_errors",
        tx_dropped: u64 = "tx_dropped",
    }
    /// CPU time of the task and of the whole machine.
    Cpu { usage: CpuUsage = "cpu_usage", system: u64 = "system_cpu_usage", online: u64 = "online_cpus", throttling: Throttling = "throttling_data" }
    /// CPU time in nanoseconds.
    CpuUsage { total: u64 = "total_usage", kernel: u64 = "usage_in_kernelmode", user: u64 = "usage_in_usermode" }
    /// Throttling by the CPU limit.
    Throttling { periods: u64 = "periods", throttled: u64 = "throttled_periods", time: u64 = "throttled_time" }
    /// Memory in bytes; a task without a limit has the machine's memory as its limit.
    Memory { usage: u64 = "usage", stats: BTreeMap<String, u64> = "stats", limit: u64 = "limit" }
}
whole! {
    /// Bytes read from and written to devices; none for Wasm tasks. The other fields are `null`, as
    /// with Docker on cgroups v2.
    Block {
        bytes: Option<Vec<BlockEntry>> = "io_service_bytes_recursive",
        served: Nothing = "io_serviced_recursive",
        queued: Nothing = "io_queue_recursive",
        service_time: Nothing = "io_service_time_recursive",
        wait_time: Nothing = "io_wait_time_recursive",
        merged: Nothing = "io_merged_recursive",
        time: Nothing = "io_time_recursive",
        sectors: Nothing = "sectors_recursive",
    }
}
