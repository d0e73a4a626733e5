//! Wasm shims: starting them, calling them, assigning tasks, handing connections over.
//!
//! ```text
//! Pool ── entry per shim ── Shim ── connection (ttrpc, Task API v3)      <n>.sock
//!   │                        └───── handovers  (SEQPACKET, descriptors)  <n>.sock.fd
//!   └── Lease: one task's slot in a shim, with the permission of its guests to send requests
//! ```
//!
//! Invariants: a closed connection means a dead shim: all calls fail with "shim died", its process
//! is killed, its sockets are removed. A shim of another engine or contract gets no new task.
//! Never: stops a shim that has tasks.

mod cgroup;
mod check;
mod client;
mod guests;
mod pool;
mod process;
mod record;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use cgroup::Cgroups;
pub(crate) use check::check;
pub(crate) use client::Shim;
pub(crate) use guests::SharedDialer;
pub use guests::SwarmStores;
pub(crate) use guests::{SharedStores, Storage, SwarmStore};
pub(crate) use pool::{Group, Lease, Pool, Requirements, Settings};
pub(crate) use process::HOMES;
pub(crate) use record::engines;
