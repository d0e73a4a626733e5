//! Worker: runs the tasks that the leader assigns to this node, serves its published ports and
//! reads its logs.
//!
//! ```text
//!             frames                                    calls
//! leader ◄────────────► agent ──► tasks ──► driver ×n ────────► runtime (Executor, Controller)
//!                         │         └─► disk (assignments)
//!                         └─► ingress (tables of ports, routes and networks)
//! ```
//! Invariants:
//! - Running tasks do not depend on a leader: at start, ports are served and running tasks adopted
//!   from the records on disk, and both continue without a session.
//! - A task's state only moves forward, and its status is kept until the leader has committed it.
//! - Standalone containers ([`Standalones`]) have drivers of their own and do not depend on a swarm.
//!   [`Containers`] finds a container of either kind.
//! - No thread per task; every queue is bounded.
//!
//! Never: decides where a task runs or whether it is replaced (the planner does), knows what a shim
//! is (the runtime does).

mod admission;
mod agent;
mod board;
mod call_limits;
mod clock;
mod containers;
mod controllers;
mod description;
mod direct_calls;
mod disk;
mod driver;
mod events;
mod execs;
mod fetches;
mod health;
mod kept;
mod load;
pub mod logs;
pub mod memory;
mod pending_session;
mod row;
mod session;
mod set;
mod standalone;
mod step;
mod store;
mod tasks;
#[cfg(test)]
mod tests;
mod usage;
mod worker;
mod writers;

pub use containers::{Container, Containers};
pub use description::describe_node;
pub use events::Ring;
pub use logs::paths::log_path;
pub use standalone::{Standalones, StopRequest, SwarmNetworks};
pub use worker::{Config, Error, Worker};
