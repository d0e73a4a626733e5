//! Load of a service in the unit of its target, and the replicas that it needs.
//!
//! Owns: this arithmetic, in integers. Never: overflows, whatever a worker reports.

use std::fmt;
use wsw_api::automation::{Load, Target};
use wsw_api::spec::ResourceRequirements;
use wsw_api::time::{MILLISECOND, Nanos, SECOND};

/// Parts of a request, or of a percent of CPU: rates are no whole numbers.
const PARTS: u128 = 1_000;
/// Shortest duration for a rate: one request in a shorter one would count as many per second.
const MIN_ELAPSED: Nanos = 200 * MILLISECOND;
/// Deviation from the target, in percent, that changes nothing.
const TOLERANCE: u128 = 10;

/// Load of all replicas together.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    target: Target,
    /// CPU time per second that counts as 100 %.
    nano_cpus: u64,
    /// In [`PARTS`].
    total: u128,
    has_requests: bool,
}

impl Demand {
    pub(super) fn new(target: Target, resources: &ResourceRequirements) -> Self {
        let known = [resources.limits.nano_cpus, resources.reservations.nano_cpus];
        let nano_cpus = known.into_iter().find(|cpus| *cpus > 0);
        Self {
            target,
            nano_cpus: nano_cpus.unwrap_or(SECOND),
            total: 0,
            has_requests: false,
        }
    }

    /// Adds the load on one node.
    pub(super) fn add(&mut self, load: &Load) {
        let elapsed = u128::from(load.elapsed.max(MIN_ELAPSED));
        let second = u128::from(SECOND);
        let parts = match self.target {
            Target::InFlight(_) => u128::from(load.in_flight) * PARTS,
            Target::Rate(_) => u128::from(load.begun) * PARTS * second / elapsed,
            Target::Cpu(_) => {
                let used = u128::from(load.cpu) * second / elapsed;
                used * 100 * PARTS / u128::from(self.nano_cpus)
            }
        };
        self.total = self.total.saturating_add(parts);
        self.has_requests |= load.in_flight > 0 || load.begun > 0;
    }

    /// Adds the load of replicas that nobody measures: on average, it is that of the others.
    pub(super) fn extrapolate(&mut self, measured: u64, all: u64) {
        if measured > 0 {
            let total = self.total.saturating_mul(all.into());
            self.total = total / u128::from(measured);
        }
    }

    /// Number of replicas for this load; the current one if that is close to the target.
    pub(super) fn replicas(&self, current: u64) -> u64 {
        let each = self.each() * PARTS;
        // A service that works without requests is in use, too.
        let is_busy = matches!(self.target, Target::Cpu(_)) && self.total * 100 > each * TOLERANCE;
        if !self.has_requests && !is_busy {
            return 0;
        }
        let wanted = u128::from(current) * each;
        if self.total.abs_diff(wanted) * 100 <= wanted * TOLERANCE {
            return current;
        }
        let needed = self.total.div_ceil(each).max(1);
        u64::try_from(needed).unwrap_or(u64::MAX)
    }

    /// Target per replica; at least one, whatever its label says.
    fn each(&self) -> u128 {
        let (Target::InFlight(each) | Target::Rate(each) | Target::Cpu(each)) = self.target;
        each.max(1).into()
    }
}

/// "120 requests in flight, 20 per replica".
impl fmt::Display for Demand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = self.total.div_ceil(PARTS);
        let each = self.each();
        match self.target {
            Target::InFlight(_) => write!(f, "{total} requests in flight, {each} per replica"),
            Target::Rate(_) => write!(f, "{total} requests per second, {each} per replica"),
            Target::Cpu(_) => write!(f, "{total}% CPU, {each}% per replica"),
        }
    }
}
