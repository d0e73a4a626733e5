//! Overlay networks of this node: the interfaces of its containers, and everything that their packets
//! need.
//!
//! ```text
//! worker ── Overlay ──> router ──> table, changed keys
//!                         └─ sync ─┬─ rules, script, conntrack    kernel: VIPs, isolation
//!                                  ├─ interfaces, streams         routes, connections to Wasm tasks
//!                                  ├─ datagrams                   UDP to services that sleep
//!                                  ├─ plain                       packets without encryption
//!                                  └─ shim_record                 the net shim; its descriptors are
//!                                                                 from carrier, dns, bypass
//! containers ── interfaces (namespace)
//! ```
//! Owns: the router namespace; sending all DNS names to the net shim, also those in the node's own
//! networks (`local`), whose interfaces are in [`crate::local`].
//! Invariants: interfaces, rules and DNS outlive the daemon; the kernel and the net shim follow the
//! table with whole rows, so they can be brought up to date at any time.
//! Never: changes routes or rules of the node's own network.

mod attachments;
mod bypass;
mod carrier;
mod changes;
mod datagrams;
mod dns;
mod drain;
#[cfg(test)]
mod fixture;
mod interfaces;
mod local;
mod namespace;
mod plain;
mod probe;
mod proof;
mod router;
mod rules;
mod script;
mod shim_record;
mod state;
mod streams;
mod sync;
#[cfg(test)]
mod tests;

pub use attachments::Attachments;
pub(crate) use carrier::join_port;
pub use drain::drain;
pub(crate) use local::{LocalContainer, LocalRows};
pub use probe::routes;
pub(crate) use proof::prove;
pub use router::Router;
