//! Memory and threads that the daemon may use, by the size of the machine.
//!
//! Owns: the limits of all buffers that can grow to a considerable part of a small machine's
//! memory. Smaller ones have constants where they are used.
//! Invariant: from 512 MiB on, all of them together take at most half of the memory.
//! Never: reads the size of the machine.

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// Machines with less memory are small. Those that are sold with 1 GiB report a little less.
const SMALL: u64 = 1 << 30;
/// Memory that a 32-bit binary can count on, however much the machine has: it has 2 to 4 GiB of
/// addresses, and its code, stacks and fragmentation take their part.
const ADDRESSABLE: u64 = 1 << 30;
/// Assumed where the system does not report its memory.
const UNKNOWN: u64 = 8 << 30;

/// Memory of a relayed connection: the stream's window, and as much again in transit.
const RELAYED_CONNECTION: u64 = 512 * KIB;
/// Share of the memory for relayed connections, and their number at least and at most. Each also
/// needs a descriptor.
const RELAY_PART: u64 = 8;
const RELAYED_CONNECTIONS: (u64, u64) = (64, 16_384);
/// Share of the memory for datagrams that wait for a task, and their size at least (one client's
/// first burst) and at most.
const DATAGRAMS_PART: u64 = 256;
const DATAGRAMS: (u64, u64) = (2 * MIB, 8 * MIB);
/// Memory of a flow of datagrams: its socket and task, and the touched part of its buffer.
const FLOW: u64 = 16 * KIB;
/// Share of the memory for flows, and their number at least and at most. Each also needs a
/// descriptor.
const FLOWS_PART: u64 = 32;
const FLOWS: (u64, u64) = (256, 4_096);
/// Share of the memory that one log query reads at a time; 128 queries may run. The lower limit
/// keeps the number of rounds small, and more than the upper one is no faster.
const LOG_PART: u64 = 2_048;
const LOG_ROUND: (u64, u64) = (256 * KIB, 4 * MIB);
/// Memory for unpacking a layer: the window of its compression (8 MiB for zstd's usual levels),
/// buffers, and the names of its entries.
const LAYER: u64 = 16 * MIB;
/// Share of the memory for layers, and the number of containers that are prepared at a time. The
/// kernel makes mounts and namespaces one after the other, so more than 16 only wait.
const LAYERS_PART: u64 = 8;
const PREPARATIONS: (u64, u64) = (2, 16);

/// Threads for events on a small machine: each has a stack, and a cache of the allocator.
const FEW_THREADS: usize = 2;
/// Threads for blocking calls. On a small machine they fit into the addresses of a 32-bit binary
/// (2 MiB each). The calls that wait for a client or for another call need about 110: 64 copies of
/// files, 32 for the layers of 16 containers, some archives.
const BLOCKING_THREADS: (usize, usize) = (128, 512);

/// Limits of the daemon's buffers and threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Client connections that are relayed between nodes.
    pub relayed_connections: u64,
    /// Flows of datagrams: clients of published UDP ports.
    pub flows: usize,
    /// Bytes of datagrams that wait for tasks.
    pub datagrams: usize,
    /// Bytes that one log query reads at a time.
    pub log_round: usize,
    /// Containers that are prepared at a time, which may unpack their images.
    pub preparations: usize,
    /// Threads for blocking calls.
    pub blocking_threads: usize,
    /// True for a machine that leaves work to others where it can, such as compiling.
    pub is_small: bool,
}

impl Budget {
    /// Calculates the limits for an amount of memory (0 if unknown) and a binary with addresses of
    /// 32 or 64 bits.
    pub fn of(memory: u64, address_bits: u32) -> Self {
        let known = if memory == 0 { UNKNOWN } else { memory };
        let memory = if address_bits < 64 {
            known.min(ADDRESSABLE)
        } else {
            known
        };
        let share = |part: u64, (least, most): (u64, u64)| (memory / part).clamp(least, most);
        let number = |part: u64, size: u64, (least, most): (u64, u64)| {
            (memory / part / size).clamp(least, most)
        };
        let is_small = known < SMALL;
        let has_few_threads = is_small || address_bits < 64;
        Self {
            relayed_connections: number(RELAY_PART, RELAYED_CONNECTION, RELAYED_CONNECTIONS),
            flows: whole(number(FLOWS_PART, FLOW, FLOWS)),
            datagrams: whole(share(DATAGRAMS_PART, DATAGRAMS)),
            log_round: whole(share(LOG_PART, LOG_ROUND)),
            preparations: whole(number(LAYERS_PART, LAYER, PREPARATIONS)),
            blocking_threads: if has_few_threads {
                BLOCKING_THREADS.0
            } else {
                BLOCKING_THREADS.1
            },
            is_small,
        }
    }

    /// Returns the number of threads for events: one for each CPU, but at least two, so that
    /// a long computation does not delay everything else.
    pub fn event_threads(&self, cpus: usize) -> usize {
        if self.is_small {
            FEW_THREADS
        } else {
            cpus.max(FEW_THREADS)
        }
    }
}

/// Converts a limit; all of them are far below 4 GiB.
fn whole(limit: u64) -> usize {
    usize::try_from(limit).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    /// `worker/src/logs` allows so many queries, `runtime/images/src/store/mod.rs` so many loads.
    const LOG_QUERIES: usize = 128;
    const LOADS: usize = 4;

    fn largest_use(budget: &Budget) -> u64 {
        budget.relayed_connections * RELAYED_CONNECTION
            + budget.flows as u64 * FLOW
            + budget.datagrams as u64
            + (budget.log_round * LOG_QUERIES) as u64
            + (budget.preparations + LOADS) as u64 * LAYER
    }

    #[test]
    fn takes_at_most_half_of_the_memory() {
        for (memory, bits) in [
            (512 * MIB, 32),
            (512 * MIB, 64),
            (925 * MIB, 64),
            (4 * GIB, 32),
            (4 * GIB, 64),
            (64 * GIB, 64),
        ] {
            let budget = Budget::of(memory, bits);
            let used = largest_use(&budget);
            assert!(used <= memory / 2, "{budget:?} takes {} MiB", used / MIB);
            assert!(bits == 64 || used <= ADDRESSABLE / 2, "{budget:?}");
        }
    }

    #[test]
    fn large_machines_have_the_full_limits() {
        let full = Budget {
            relayed_connections: 16_384,
            flows: 4_096,
            datagrams: 8 << 20,
            log_round: 4 << 20,
            preparations: 16,
            blocking_threads: 512,
            is_small: false,
        };
        assert_eq!(Budget::of(64 * GIB, 64), full);
        assert_eq!(Budget::of(u64::MAX, 64), full);
        assert_eq!(Budget::of(0, 64), Budget::of(UNKNOWN, 64));
        assert_eq!(full.event_threads(1), 2);
        assert_eq!(full.event_threads(48), 48);
    }

    #[test]
    fn small_machines_have_few_threads() {
        let small = Budget::of(925 * MIB, 64);
        assert!(small.is_small);
        assert_eq!((small.event_threads(4), small.blocking_threads), (2, 128));
        let narrow = Budget::of(8 * GIB, 32);
        assert!(!narrow.is_small);
        assert_eq!((narrow.event_threads(4), narrow.blocking_threads), (4, 128));
        assert_eq!(Budget::of(1, 32).preparations, 2);
    }
}
