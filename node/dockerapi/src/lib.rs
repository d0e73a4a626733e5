//! The Docker Engine API: its JSON types, and the HTTP server that `docker`, stack files, dashboards
//! and `wsw`'s own client talk to.
//!
//! Owns: routes, JSON types, conversions, error texts. Docker's spellings are in this crate only.
//! Invariants: every response is JSON with `Api-Version`, `Ostype` and `Server`; a field or route
//! that wsw does not support is refused by name, never ignored.
//! Never: decides anything; every request goes through `Backend`, which the daemon implements.
//!
//! ```text
//! server ─> router (table) ─> routes/* ──> Backend (the daemon)
//!               │                │ ▲
//!           negotiate      convert/* ── model/*   (Docker's JSON)
//! ```
//!
//! Without the default feature `server` only [`model`], [`human_duration`] and [`human_size`]
//! remain, for clients: they need nothing but serde.

mod human_duration;
pub mod human_size;
pub mod model;

pub use human_duration::human_duration;

#[cfg(feature = "server")]
pub mod backend;
#[cfg(feature = "server")]
mod buildkit;
#[cfg(feature = "server")]
mod call;
#[cfg(feature = "server")]
mod container_store;
#[cfg(feature = "server")]
mod convert;
#[cfg(feature = "server")]
mod drain;
#[cfg(feature = "server")]
mod error;
#[cfg(feature = "server")]
mod exec_store;
#[cfg(feature = "server")]
mod file_store;
#[cfg(feature = "server")]
mod filters;
#[cfg(feature = "server")]
pub mod image_store;
#[cfg(feature = "server")]
mod metrics_server;
#[cfg(feature = "server")]
mod names;
#[cfg(feature = "server")]
mod negotiate;
#[cfg(feature = "server")]
mod picture;
#[cfg(feature = "server")]
mod poll_limit;
#[cfg(feature = "server")]
mod resolve;
#[cfg(feature = "server")]
mod router;
#[cfg(feature = "server")]
mod routes;
#[cfg(feature = "server")]
mod server;
#[cfg(feature = "server")]
mod signals;
#[cfg(feature = "server")]
mod stdcopy;
#[cfg(feature = "server")]
mod stream_limit;
#[cfg(feature = "server")]
pub mod volume_store;

#[cfg(feature = "server")]
pub use backend::Backend;
#[cfg(feature = "server")]
pub use convert::event::{
    of_image as image_event, of_network as network_event, of_prune as prune_event,
    of_task as task_event, of_volume as volume_event,
};
#[cfg(feature = "server")]
pub use convert::predefined::bridge_id as default_bridge_id;
#[cfg(feature = "server")]
pub use convert::task::container_id;
#[cfg(feature = "server")]
pub use metrics_server::serve_metrics;
#[cfg(feature = "server")]
pub use negotiate::{ApiVersion, NEWEST, OLDEST};
#[cfg(feature = "server")]
pub use router::router;
#[cfg(feature = "server")]
pub use server::serve;
