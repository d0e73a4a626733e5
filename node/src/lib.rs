//! One node of a swarm: membership, role, certificates, sessions, and services for other nodes.
//!
//! Owns: the parts of a node ([`Node`]), their view for the API ([`DaemonBackend`]), and the sockets
//! for clients (`sockets`).
//! The rules of membership (`link`, `join`, `role`, `trust`) are generic over the traits in `seams`
//! and public: the simulation runs them, too. `wsw-bench` also uses `blob_sources`, `capacity`, `host`,
//! `network` and `transport`, to run many workers in one process.
//! Invariant: one daemon per data root.
//! Never: runs a guest, decides anything about the cluster.

mod address_watch;
mod backend;
mod backoff;
pub mod blob_sources;
mod blobs;
pub mod capacity;
pub mod clock;
mod container_defaults;
mod data_root;
mod engine_labels;
pub mod host;
mod installation;
pub mod join;
pub mod link;
mod logs;
pub mod member;
mod metrics;
pub mod network;
mod network_defaults;
mod node;
pub mod role;
pub mod seams;
pub mod sockets;
mod spares;
pub mod transport;
pub mod trust;

pub use backend::DaemonBackend;
pub use container_defaults::container_defaults;
pub use data_root::{PidFile, prepare as lock_data_root};
pub use engine_labels::engine_labels;
pub use network_defaults::use_proxies;
pub use node::delivery::confine as confine_deployment;
pub use node::{Flags, Node};
pub use wsw_worker::memory::budget;
