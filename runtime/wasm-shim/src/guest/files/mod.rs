//! File access of guests, with limits on open files and on concurrent calls.
//!
//! ```text
//! component ── wasi:filesystem ──► component, wasi3 (limited) ► wasmtime-wasi ► blocking threads ► kernel
//! module ───── fd_*, path_open ──► module (limited) ─────────────┘
//! ```
//! Never: resolves a path; wasmtime-wasi keeps a guest inside its directories.

pub mod component;
pub mod module;
mod streams;
mod wasi3;
