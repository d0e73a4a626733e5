//! The dashboard: a page with a live picture of the cluster, and the HTTP server for it.
//!
//! Owns: the page (`page/`), its login, and the few requests of the Engine API that it may make.
//! Invariants: nothing but the page's own files is served without a login; no request of the page
//! reaches the Engine API as it was sent, only those that `routes` builds.
//! Never: keeps state of the cluster. The client and the daemon both run this server, and differ in
//! the way they connect to the Engine API.

mod access;
mod address;
mod answer;
mod assets;
mod change;
mod engine;
mod routes;
mod server;
mod tls;

pub use access::{Access, new_token, read_only_token};
pub use address::{link, parse as parse_address};
pub use engine::{Connection, Dial};
pub use server::serve;
pub use tls::{Certificate, Listener};
