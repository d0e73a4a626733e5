//! The writer of task logs, in the format of `wsw_api::log`. The daemon uses it for containers, the
//! Wasm shim for its guests.
//!
//! ```text
//! output ──► LineCutter ──► Records ──► LogFile
//! ```
//! Never: reads a log, which the Wasm shim's sandbox forbids.

mod file;
mod records;

pub use file::{LOG_MODE, LogFile};
pub use records::{LineCutter, Records, count_lines};
