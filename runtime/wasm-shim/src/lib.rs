//! The Wasm shim and the module compiler: the only crate that knows wasmtime.
//!
//! Two processes, both started from the `wsw` binary by hidden subcommands:
//! ```text
//! wsw wasm-shim     many tasks in one process, behind containerd's Task API v3 (ttrpc)   [`shim_main`]
//!     control runtime (1 thread)   Task API, handover socket, start and exit of the process
//!     guest runtime (1 per core)   guests, HTTP connections                              <- never control work
//!     log writer (1 thread)        CRI log files, exit reports                           <- all disk writes
//!     ticker (1 thread)            epochs; parked while no guest runs
//!     background (1 per core + 1)  guests that compute for a long time, at idle priority
//! wsw wasm-compile  one module from stdin to an artefact on stdout                       [`compile_main`]
//! ```
//! The compiler serves nodes with other architectures, too (`target`). Binaries without the cargo
//! feature `compiler` only load code that other nodes compiled.
//!
//! Annotations, log format, handover messages and exit reports are the contract with the daemon:
//! see `wsw_api::shim`.
//!
//! Invariants:
//! - The control runtime never runs guest code and never waits for a disk that guests write to.
//! - Guest code runs only inside a [`metered::Metered`] future, which can interrupt it.
//! - The shim loads only artefacts that the daemon names in an annotation; the daemon got them from
//!   `compile_main`.
//! - Compiler and shim link guests with the same [`linker`], so every module that compiles also
//!   starts.

mod activity;
mod args;
mod attached;
mod background;
mod bundle;
mod command;
mod compile;
mod cpu;
mod engine;
mod files;
mod guest;
mod handover;
mod held;
mod interfaces;
mod lease;
mod limits;
mod linker;
mod log_files;
mod log_rate;
mod logs;
mod metered;
mod modules;
mod net;
mod preopens;
mod process;
mod quota;
mod sandbox;
mod server;
#[cfg(feature = "databases")]
mod sqlite;
mod stats;
mod stdio;
mod target;
mod task;
mod task_api;
mod tasks;
mod ticker;

pub use compile::compile_main;
pub use process::shim_main;
pub use target::engine;
