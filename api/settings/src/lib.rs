//! Settings that a daemon and its client share: flags, directories, addresses.
//!
//! Owns: the flags of `wsw daemon`, the default directories for root and for a user, and how an address
//! is written.
//! Never: creates, starts or connects to anything.

pub mod address;
mod args;
mod config_file;
mod help;
mod paths;
mod saved_addresses;

pub use args::{Args, RaftTiming, parse};
pub use paths::{
    Paths, default_data_root, default_socket, offline_key, registry_certs, socket_path,
};
pub use saved_addresses::kept_addresses;

/// Port of all node-to-node traffic (Docker's own).
pub const DEFAULT_PORT: u16 = 2377;

/// Directory in the data root with a manager's copies of the swarm's state.
pub const STATE_COPIES: &str = "states";

/// Returns the file with the state of a swarm whose last manager has left it.
pub fn left_swarm(data_root: &std::path::Path, swarm: &str) -> std::path::PathBuf {
    data_root.join(STATE_COPIES).join(format!("{swarm}.backup"))
}
