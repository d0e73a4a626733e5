//! Raft: openraft over our own log, snapshots and state machine.
//!
//! | module | content |
//! |---|---|
//! | `types` | openraft's type configuration |
//! | `node` | one running Raft |
//! | `log`, `index`, `segment`, `record`, `writer`, `synced` | the log on disk |
//! | `snapshot`, `machine` | snapshots, applied state |
//! | `network`, `transport`, `link`, `wire` | messages to the other managers |
//! | `compact`, `space` | snapshots and purges by size, reserved disk space |
//! | `timing`, `runtime` | time-outs that follow the measured delays |
//! | `ordered` | values whose waiters are woken in order |
//! | `reversion`, `origin` | recovery of a restored manager |
//! | `divergence`, `force_new_cluster` | recovery of a manager that differs, and of a cluster without a majority |
//! | `disk` | file access of all of them |
//!
//! Invariants: nothing is acknowledged before it is synced; everything on disk is encrypted; all of
//! it is generic over openraft's `AsyncRuntime`.

pub mod compact;
pub mod crypto;
pub mod disk;
pub mod divergence;
pub mod file_header;
pub mod force_new_cluster;
pub mod index;
pub mod link;
pub mod log;
pub mod machine;
pub mod network;
pub mod node;
mod ordered;
pub(crate) mod origin;
mod record;
pub mod reversion;
pub mod runtime;
mod segment;
pub mod snapshot;
pub mod space;
pub mod stored;
mod synced;
pub mod timing;
pub mod transport;
pub mod types;
pub mod wire;
mod writer;

use machine::Machine;
use types::Types;

/// Handle of a running Raft with this crate's log and state machine.
pub type RaftOf<RT> = openraft::Raft<Types<RT>, Machine<RT>>;

#[cfg(test)]
mod tests;
