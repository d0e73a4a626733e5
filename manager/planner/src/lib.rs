//! All decisions of wsw: takes state and time, returns a plan.
//!
//! Owns: the store (tables, indexes, `apply`), API writes, orchestrators, scheduler, dispatcher
//! sessions.
//! Invariants: PURE (no tokio, clock, rng, I/O, `HashMap`); the same inputs give the same result;
//! no input causes a panic.
//! Never: reads a clock, generates ids except through the caller's function, sleeps, or writes
//! anything but the store that it is given.
//!
//! ```text
//!   API writes ──> control::handle ─┐
//!   frames ──────> Sessions ────────┼─> Draft ──> Entry ──(Raft)──> Store::apply ──> ChangeSet
//!   dirty marks ─> plan ────────────┘                                                  │
//!        ^── Agenda <──────────────────────────────────────────────────────────────────┤
//!        Sessions::touched <───────────────────────────────────────────────────────────┘
//! ```

pub mod access;
mod agenda;
pub mod alerts;
mod anonymous;
pub mod autoscale;
pub mod backup_keys;
pub mod backups;
#[cfg(any(test, feature = "checks"))]
pub mod checks;
pub mod constraint;
pub mod control;
pub mod delay;
pub mod dispatcher;
mod draft;
pub mod encoding;
pub mod feature_level;
pub mod fetches;
#[cfg(test)]
mod fixture;
pub mod floating;
pub mod follow;
#[cfg(test)]
mod garbage;
pub mod gateway;
mod handover;
pub mod job_call;
mod joins;
mod kept;
pub mod keyvalue;
mod local_data;
pub mod membership;
mod mint;
pub mod plan;
pub mod problems;
#[cfg(test)]
mod properties;
mod refusal;
pub mod release;
pub mod restore;
mod revision;
pub mod sources;
pub mod standbys;
pub mod store;
pub mod strays;
mod subnets;
pub mod trust;
pub mod unrecorded_data;
pub mod volumes;

pub use agenda::Agenda;
pub use autoscale::Autoscale;
pub use dispatcher::{Heartbeat, Sessions};
pub use draft::Draft;
pub use encoding::Encoding;
pub use mint::Mint;
pub use plan::{Dirty, Plan, plan};
pub use store::{ChangeSet, Store};
