//! A manager: replicates the cluster's state with Raft and, on the leader, runs the loop that
//! changes it.
//!
//! Owns: `identity/` and `raft/` in the data root, the leader loop, the workers' sessions, events.
//! Invariants: a write is acknowledged after it is synced and applied. One task proposes, one entry
//! at a time, so every decision is based on applied state. A storage error never requires a
//! restart.
//! Never: decides what to run (`planner`), runs it (`worker`), speaks HTTP.
//!
//! ```text
//!   daemon ──> Manager ──inbox──> Leader ──entries──> Raft ──> log (writer thread, fsync) ──> Machine (Store, events)
//!                 ^                  │                              segments, snapshots               │
//!                 └── answers, frames ◄──────────────────────── applied state ◄───────────────────────┘
//! ```
//! Start with `manager` (interface), `forward` (reads and writes), `leader` (the loop) and `raft`.
//!
//! Threads: `manager` (supervisor and leader), `raft` (two, for openraft and the state machine),
//! `raft-log` (the only writer of the log).

mod admission;
mod attach;
pub mod backup;
mod comparison;
mod config;
mod enroll;
mod errors;
mod events;
mod files;
mod force_new_cluster;
mod forward;
mod guest_share;
mod health;
pub mod identity;
mod init;
pub mod job_calls;
mod join;
mod keyvalue;
mod leader;
mod leader_work;
mod manager;
mod managers;
mod metrics;
mod own_addr;
mod peers;
pub mod raft;
mod restored;
mod serve;
mod start;
mod supervisor;

pub use admission::{AdmissionFacts, PeerClaims};
pub use config::Config;
pub use errors::refusal;
pub use forward::Leadership;
pub use keyvalue::{KeyValueClient, ManagerLink};
pub use leader::clock::{Environment, SystemEnvironment};
pub use leader::inbox::Origin;
pub use leader_work::LeaderWork;
pub use manager::Manager;
pub use metrics::RaftNumbers;
pub use openraft::type_config::async_runtime::AsyncRuntime;
pub use own_addr::OwnAddr;
pub use raft::node::Timing;
pub use raft::runtime::AdaptiveRuntime;
pub use start::{Parts, forget, wipe};
pub use supervisor::{Start, StartOutcome};
