//! The parts of a run, in their order. Each measures one thing and adds its figures.
//!
//! Invariant: a part leaves the services as it found them, unless its documentation says otherwise.

pub mod failures;
pub mod join;
pub mod reads;
pub mod scale;
pub mod services;
pub mod update;

/// Service whose tasks load the swarm, from [`scale`] until the end of the run.
pub const LOAD: &str = "load";
/// Service with one task, which exists as long as [`LOAD`].
pub const SMALL: &str = "small";
