//! Published connections of containers: received from the daemon as descriptors, copied here, so
//! that they outlive the daemon.
//!
//! ```text
//! daemon ── channel ──► services ──► connection ⇄ container
//!           descriptor  least busy   bytes; http1 finds the end of a drain
//! other nodes ── bypass ──┘
//! ```

mod bypass;
mod channel;
mod connection;
mod counter;
#[cfg(test)]
mod harness;
mod http1;
mod loan;
mod services;

pub use bypass::{Bypass, Request as BypassRequest};
pub use services::Services;
