//! containerd's shims: one process for up to sixteen tasks of a service, which runs their containers.
//!
//! ```text
//! groups     which shim a task belongs to ── group: one shim, its process and directory
//! client     Task API (version 2 or 3) over ttrpc ── address, order, usage, error_text
//! watchdog   kills a shim that no longer answers ── process
//! events     socket that shims publish events to
//! ```

pub(crate) mod address;
pub(crate) mod client;
pub(crate) mod error_text;
pub(crate) mod events;
pub(crate) mod group;
pub(crate) mod groups;
mod order;
pub(crate) mod process;
mod usage;
pub(crate) mod watchdog;
