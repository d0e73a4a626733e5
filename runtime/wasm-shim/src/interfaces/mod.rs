//! Interfaces beside WASI 0.2 and 0.3 that components import: proposals of WASI, and those of Spin.
//!
//! Owns: the names and versions that are served. A draft links only to exactly its own version.

#![allow(
    unsafe_code,
    clippy::undocumented_unsafe_blocks,
    reason = "wasmtime's derived traits are unsafe to write by hand"
)]

/// Defines variants of WIT: each case with its name there, and its payload.
macro_rules! wit {
    ($(variant $name:ident $(<$parameter:ident>)? { $($case:ident $wit:literal $(($payload:ty))?),* })*) => {$(
        #[derive(ComponentType, Lift, Lower)]
        #[component(variant)]
        pub(super) enum $name $(<$parameter>)? {
            $(#[component(name = $wit)] $case $(($payload))?,)*
        }
    )*};
}

mod blobstore;
mod bucket;
mod config;
mod define;
mod directory;
mod keyvalue;
mod logging;
#[cfg(feature = "databases")]
mod postgres;
#[cfg(feature = "databases")]
mod redis;
#[cfg(feature = "databases")]
mod remote;
#[cfg(feature = "databases")]
mod sqlite;
pub mod store;
mod telemetry;
mod variables;

pub use keyvalue::adapt;

use crate::{guest::ComponentGuest, task::Task};
use define::Store;
use wasmtime::component::Linker;

/// Adds all interfaces of this module.
pub fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    blobstore::add_to_linker(linker)?;
    config::add_to_linker(linker)?;
    keyvalue::add_to_linker(linker)?;
    logging::add_to_linker(linker)?;
    telemetry::add_to_linker(linker)?;
    variables::add_to_linker(linker)?;
    #[cfg(feature = "databases")]
    {
        postgres::add_to_linker(linker)?;
        redis::add_to_linker(linker)?;
        sqlite::add_to_linker(linker)?;
    }
    let mut options = wasmtime_wasi_tls::p2::LinkOptions::default();
    wasmtime_wasi_tls::p2::add_to_linker(linker, options.tls(true))
}

/// Writes to the task's log which label an interface needs, and what the label names.
fn refused(task: &Task, interface: &str, what: &str, label: &str) {
    task.net.note(interface, || {
        format!("wsw: {interface} was refused: to allow it, name {what} for it in the container label {label}")
    });
}

/// Writes to the task's log which key of a Spin manifest lacks the store that a component opened.
fn not_listed(task: &Task, key: &str) {
    task.net.note(key, || {
        format!("wsw: a store was refused: to allow it, add its name to the component's {key} in spin.toml")
    });
}
