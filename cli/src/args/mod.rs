//! The command line: tables of commands and flags, parsing (with clap), usage errors and help in
//! docker's form.
//!
//! Owns: the meaning of a command line, up to typed access through [`Matches`]. Never: connects to
//! a daemon or prints.

pub mod check;
pub mod common;
pub mod flag;
pub mod help;
mod matches;
pub mod moment;
pub mod parse;
pub mod ulimit;
mod unknown;

pub use wsw_api::values;

pub use flag::{Arity, Command, Flag};
pub use matches::Matches;
pub use parse::{Outcome, parse};
