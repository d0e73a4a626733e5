//! The Docker Engine API: the HTTP server that `docker`, stack files, dashboards
//! and `wsw`'s own client talk to.
//!
//! Owns: routes, conversions, error texts.
//! Invariants: every response is JSON with `Api-Version`, `Ostype` and `Server`; a field or route
//! that wsw does not support is refused by name, never ignored.
//! Never: decides anything; every request goes through `Backend`, which the daemon implements.
//!
//! ```text
//! server ─> router (table) ─> guard ─> routes/* ──> Backend (the daemon)
//!               │               │        │ ▲
//!           negotiate         audit  convert/* ── engine-types   (Docker's JSON)
//! ```

mod access;
mod audit;
pub mod backend;
mod buildkit;
mod call;
mod container_store;
mod convert;
mod drain;
mod error;
mod exec_store;
mod file_store;
mod filters;
mod forward;
mod guard;
pub mod image_store;
mod lookup;
mod metrics_server;
mod names;
mod negotiate;
mod picture;
pub mod plugin_store;
mod poll_limit;
mod redact;
mod resolve;
mod route_table;
mod router;
mod routes;
mod rule;
mod server;
mod signals;
mod stdcopy;
mod stream_limit;
mod time;
mod user_server;
pub mod volume_store;

pub use backend::Backend;
pub use convert::event::{
    of_image as image_event, of_network as network_event, of_prune as prune_event,
    of_task as task_event, of_volume as volume_event,
};
pub use convert::log_details::LogSubject;
pub use convert::predefined::bridge_id as default_bridge_id;
pub use convert::task::container_id;
pub use metrics_server::serve_metrics;
pub use negotiate::{ApiVersion, NEWEST, OLDEST};
pub use route_table::rules;
pub use router::{discovery_router, router};
pub use routes::ownership::admit_build;
pub use routes::releases::data::ask_for_inventories;
pub use rule::{Rule, Scope, searched_kind};
pub use server::{PeerServer, serve, serve_source};
pub use user_server::serve_users;
