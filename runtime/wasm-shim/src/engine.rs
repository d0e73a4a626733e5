//! Engines of a shim, and the size of their pool.
//!
//! One engine has a pool of prepared slots for requests, whose instances exist for milliseconds.
//! The other allocates on demand: for commands, which may run for months and would cost more in a
//! slot, and for guests that do not fit a slot. 32-bit machines have too little address space for a
//! pool. Baseline code has another calling convention, and so a third engine, without a pool.
//!
//! Invariant: all have the configuration of `target`, so the first two load the same artefacts.

use crate::{
    target::{INTERPRETS, MEMORY_RESERVATION, host_config, of_tier},
    ticker::Ticker,
};
use std::sync::{Arc, OnceLock};
use wasmtime::{Enabled, Engine, InstanceAllocationStrategy, PoolingAllocationConfig};
use wsw_api::code::Tier;

/// Slots of the pool, which is the number of concurrent requests served from it. A slot costs 2
/// memory maps and about 2 KiB; further requests are served on demand.
const POOL_SLOTS: u32 = 1_024;
/// Smallest useful pool. (Address spaces of 39 bits hold about 60 slots of 4 GiB.)
const MIN_POOL_SLOTS: u32 = 16;
/// Core instances, memories and tables per slot: a component is usually two or three core modules
/// with one memory and two tables.
const POOL_CORE_INSTANCES: u32 = 4;
const POOL_TABLES: u32 = 3;
/// Stacks per slot: an instance of WASI 0.3 needs one for each request that waits in a call.
const POOL_STACKS: u32 = 4;
/// Table entries: C# and Python guests have tens of thousands.
const POOL_TABLE_ELEMENTS: usize = 60_000;
const POOL_TABLES_PER_MODULE: u32 = 4;
/// Memory and tables of a used slot are zeroed in place up to this size; pages beyond it are
/// returned to the kernel.
const POOL_KEEP_MEMORY: usize = 512 << 10;
const POOL_KEEP_TABLE: usize = 32 << 10;
/// Heaps for garbage-collected types in the pool; few guests need one.
const POOL_GC_HEAPS: u32 = 16;

/// Engines of a shim.
pub struct Engines {
    pool: Option<Engine>,
    on_demand: OnceLock<Engine>,
    baseline: OnceLock<Engine>,
    ticker: Arc<Ticker>,
}

impl Engines {
    /// Creates the pool. Call it before the process enters its sandbox, because wasmtime opens
    /// `/proc/self/pagemap` for the pool.
    pub fn new(ticker: Arc<Ticker>) -> Self {
        let pool = if INTERPRETS { None } else { pooled() };
        match &pool {
            Some(engine) => ticker.add(engine),
            None if INTERPRETS => {}
            None => tracing::warn!(
                "no address space for a pool of instances: requests are served on demand"
            ),
        }
        Self {
            pool,
            on_demand: OnceLock::new(),
            baseline: OnceLock::new(),
            ticker,
        }
    }

    /// Returns the engine with the pool, if the machine has enough address space for one.
    pub const fn pool(&self) -> Option<&Engine> {
        self.pool.as_ref()
    }

    /// Returns an engine without a pool, created on first use.
    pub fn on_demand(&self, tier: Tier) -> wasmtime::Result<&Engine> {
        let kept = match tier {
            Tier::Baseline => &self.baseline,
            Tier::Optimized => &self.on_demand,
        };
        if let Some(engine) = kept.get() {
            return Ok(engine);
        }
        let engine = Engine::new(of_tier(&mut host_config(), tier)?)?;
        Ok(kept.get_or_init(|| {
            self.ticker.add(&engine);
            engine
        }))
    }

    pub const fn ticker(&self) -> &Arc<Ticker> {
        &self.ticker
    }
}

fn pooled() -> Option<Engine> {
    let mut slots = POOL_SLOTS;
    while slots >= MIN_POOL_SLOTS {
        match Engine::new(host_config().allocation_strategy(pool_of(slots))) {
            Ok(engine) => return Some(engine),
            Err(error) => tracing::debug!(slots, "no pool: {error:#}"),
        }
        slots /= 2;
    }
    None
}

/// Slots are not decommitted in batches. One that waits for its batch keeps the code of a removed program,
/// and the sandbox denies `process_madvise`, which alone makes a batch faster.
fn pool_of(slots: u32) -> InstanceAllocationStrategy {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(slots)
        .total_core_instances(slots * POOL_CORE_INSTANCES)
        .total_memories(slots)
        .total_tables(slots * POOL_TABLES)
        .total_stacks(slots * POOL_STACKS)
        .total_gc_heaps(POOL_GC_HEAPS)
        .max_memory_size(usize::try_from(MEMORY_RESERVATION).unwrap_or(usize::MAX))
        .max_tables_per_module(POOL_TABLES_PER_MODULE)
        .table_elements(POOL_TABLE_ELEMENTS)
        .linear_memory_keep_resident(POOL_KEEP_MEMORY)
        .table_keep_resident(POOL_KEEP_TABLE)
        .pagemap_scan(Enabled::Auto);
    pool.into()
}

#[cfg(test)]
#[cfg(feature = "compiler")]
mod tests {
    use super::*;
    use crate::target::{compiler_config, own_target};

    #[test]
    fn artefacts_load_in_both_engines() {
        let engines = Engines::new(Ticker::new());
        let compiler = Engine::new(&compiler_config(&own_target()).unwrap()).unwrap();
        let module = wat::parse_str(r#"(module (memory 1) (func (export "_start")))"#).unwrap();
        let artefact = compiler.precompile_module(&module).unwrap();
        assert_eq!(engines.pool().is_some(), !INTERPRETS);
        for engine in engines
            .pool()
            .into_iter()
            .chain(engines.on_demand(Tier::Optimized).ok())
        {
            // SAFETY: the bytes come from the compiler above.
            #[allow(unsafe_code)]
            let module = unsafe { wasmtime::Module::deserialize(engine, &artefact) };
            assert!(module.is_ok(), "{:?}", module.err());
        }
        assert!(engines.on_demand(Tier::Optimized).is_ok());
    }
}
