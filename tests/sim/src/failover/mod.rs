//! The lease of a volume with failover: every order of its events for small sizes, and random faults around
//! real managers. Both take their decisions from `wsw_api::volume::lease`.
//!
//! Invariants: the old home answers nobody after the new one has. No answer is given later than the window after
//! the snapshot that the standby has.

mod model;
mod simulation;

const TWO_HOMES: &str = "the old home is silent after a failover";
const BEYOND_WINDOW: &str = "no answer is beyond the window";

/// A bug that is injected into the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    /// The standby does not wait for the end of the lease.
    PromotesAtOnce,
    /// The home opens its fence when it asks for the end of the protection, not when that is committed.
    OpensUnasked,
    /// The lease does not end with the window.
    IgnoresWindow,
    /// The home counts a lease from the answer.
    CountsFromAnswer,
    /// A standby that starts does not wait for the leases that it has granted before.
    ForgetsGrants,
    /// A standby that starts is no longer barred.
    ForgetsBar,
    /// The leader takes a request of any round.
    IgnoresRounds,
    /// The standby's clock runs faster than the protocol allows.
    DriftsTooFar,
}

impl Flaw {
    /// The invariant that it breaks.
    fn offence(self) -> &'static str {
        match self {
            Self::IgnoresWindow => BEYOND_WINDOW,
            _ => TWO_HOMES,
        }
    }
}
