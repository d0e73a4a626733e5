//! Interfaces beside WASI 0.2 and 0.3 that components import: `wasi:config`, `wasi:keyvalue`,
//! `wasi:logging`.
//!
//! Owns: the names and drafts that are served. None of them has a stable version, so a component
//! links only to exactly the draft that it was built for.

mod config;
mod directory;
mod keyvalue;
mod logging;
pub mod store;

use crate::guest::ComponentGuest;
use wasmtime::{StoreContextMut, component::Linker};

type Store<'a> = StoreContextMut<'a, ComponentGuest>;

/// Adds all interfaces of this module.
pub fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    config::add_to_linker(linker)?;
    logging::add_to_linker(linker)?;
    keyvalue::add_to_linker(linker)
}
