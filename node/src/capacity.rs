//! Number of tasks that this machine can run: limited by memory maps and addresses of a shim,
//! descriptors of the daemon, and memory.
//!
//! Owns: the arithmetic. The result is part of the node's description, and the scheduler refuses
//! more tasks ("insufficient resources on 1 node") instead of creating some that would fail.
//! Invariant: at least one task, at most the smallest of the limits.
//! Never: raises a limit.

use rustix::process::{Resource, getrlimit};
use wsw_api::shim::DEFAULT_CAPACITY;

/// The kernel's default of `vm.max_map_count`, where it cannot be read.
const DEFAULT_MAPS: u64 = 65_530;
/// Maps that a shim has without tasks: its pool (1,024 slots of 2) and the binary, stacks,
/// heaps.
const MAPS_OF_SHIM: u64 = 2 * 1_024 + 1_500;
/// Maps of a running command, measured.
const MAPS_OF_TASK: u64 = 6;
/// Descriptors of the daemon for one shim: its sockets, its pipe, and as many while it is replaced.
const DESCRIPTORS_OF_SHIM: u64 = 8;
/// Descriptors of the daemon for everything else: clients, published ports, connections on their
/// way to a task.
const DESCRIPTORS_OF_DAEMON: u64 = 512;
/// Memory of a sleeping command with its part of the daemon, as measured with 10,000 of them.
const MEMORY_OF_TASK: u64 = 64 << 10;
/// Memory of a shim without tasks. Full shims of 64-bit binaries share it among thousands of tasks.
const MEMORY_OF_SHIM: u64 = 20 << 20;
/// Addresses that a 32-bit shim has for its tasks: 3 GiB, less what binary, compiled code and
/// fragmentation take, and what guests allocate.
const ADDRESSES: u64 = 2 << 30;
/// Addresses of a task: its memory as the engine reserves it (10 MiB, and 1 MiB to grow), and its
/// stack.
const ADDRESSES_OF_TASK: u64 = 12 << 20;

/// Limits of a process on this machine.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub maps: u64,
    pub descriptors: u64,
    /// Width of an address in bits, 32 or 64.
    pub address_bits: u32,
}

impl Limits {
    pub fn read() -> Self {
        let maps = std::fs::read_to_string("/proc/sys/vm/max_map_count")
            .ok()
            .and_then(|text| text.trim().parse().ok());
        Self {
            maps: maps.unwrap_or(DEFAULT_MAPS),
            descriptors: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
            address_bits: usize::BITS,
        }
    }
}

/// Tasks of one shim.
pub fn of_shim(limits: &Limits) -> u32 {
    let by_maps = limits.maps.saturating_sub(MAPS_OF_SHIM) / MAPS_OF_TASK;
    let by_addresses = if limits.address_bits < 64 {
        ADDRESSES / ADDRESSES_OF_TASK
    } else {
        u64::MAX
    };
    u32::try_from(by_maps.min(by_addresses))
        .unwrap_or(u32::MAX)
        .clamp(1, DEFAULT_CAPACITY)
}

/// Tasks of the node: in three quarters of the memory, and in as many shims as the daemon can talk
/// to.
pub fn of_node(limits: &Limits, memory_bytes: u64) -> u64 {
    let shims = limits.descriptors.saturating_sub(DESCRIPTORS_OF_DAEMON) / DESCRIPTORS_OF_SHIM;
    let shim_holds = u64::from(of_shim(limits));
    let in_shims = shims.saturating_mul(shim_holds);
    let of_task = if limits.address_bits < 64 {
        MEMORY_OF_TASK + MEMORY_OF_SHIM / shim_holds
    } else {
        MEMORY_OF_TASK
    };
    let in_memory = match memory_bytes {
        0 => u64::MAX,
        bytes => bytes / 4 * 3 / of_task,
    };
    in_shims.min(in_memory).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Limits = Limits {
        maps: DEFAULT_MAPS,
        descriptors: 1 << 20,
        address_bits: 64,
    };

    #[test]
    fn takes_the_smallest_limit() {
        let with_maps = |maps| Limits { maps, ..USUAL };
        assert_eq!(of_shim(&USUAL), DEFAULT_CAPACITY);
        assert_eq!(of_shim(&with_maps(9_548)), 1_000);
        assert_eq!(of_shim(&with_maps(100)), 1);
        assert_eq!(of_node(&USUAL, 1 << 30), 12_288);
        for (maps, descriptors, memory, tasks) in [
            (DEFAULT_MAPS, 512 + 16, 1 << 40, 10_000),
            (100, 520, 1 << 40, 1),
            (100, 0, 1, 1),
        ] {
            let limits = Limits {
                maps,
                descriptors,
                ..USUAL
            };
            assert_eq!(of_node(&limits, memory), tasks, "{limits:?}");
        }
    }

    #[test]
    fn shims_of_32_bits_hold_fewer_tasks() {
        let narrow = Limits {
            address_bits: 32,
            ..USUAL
        };
        assert_eq!(of_shim(&narrow), 170);
        for mib in [512, 925, 4_096] {
            let memory = mib << 20;
            let tasks = of_node(&narrow, memory);
            let shims = tasks.div_ceil(170);
            let used = tasks * MEMORY_OF_TASK + shims * MEMORY_OF_SHIM;
            assert!(tasks > 1_000, "{tasks} in {mib} MiB");
            assert!(
                used <= memory / 4 * 3 + MEMORY_OF_SHIM,
                "{tasks} in {mib} MiB"
            );
        }
        assert_eq!(of_node(&narrow, 1 << 50), 131_008 * 170, "descriptors");
    }
}
