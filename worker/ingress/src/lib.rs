//! Ingress: leads connections and datagrams to a task, on this node or on another.
//!
//! ```text
//! client ─────► ports ──┬─► handover ──► task of this node
//! Wasm task ──► dialer ─┤      ▲
//!                       ├─► relay ◄────► other nodes (a stream, or the bypass through `tunnels`)
//!                       └─► waking       while the service sleeps
//! ```
//! `routes` and `networks` hold the leader's tables, which the worker keeps up to date. `gateway` runs
//! the process for HTTP and HTTPS.
//!
//! Invariants:
//! - A connection is offered until a task has taken it, and no byte is read before that.
//! - Every queue of connections and datagrams is limited.
//!
//! Never: starts or stops a task, communicates with the leader.

mod choice;
mod dialer;
#[cfg(test)]
mod fixture;
pub mod floating;
pub mod gateway;
mod handover;
mod networks;
pub mod ports;
pub mod relay;
mod routes;
pub mod tunnels;
mod waking;

pub use dialer::Dialer;
pub use handover::Handover;
pub use networks::Networks;
pub use routes::{RouteChange, Routes};
pub use waking::Waking;
