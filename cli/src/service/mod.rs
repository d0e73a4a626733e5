//! `wsw service`: one file per command.

pub mod commands;
pub mod create;
pub mod delivery;
mod exec;
pub mod flags;
pub mod inspect;
pub mod lifecycle;
pub mod logs;
pub mod ls;
pub mod options;
pub mod pretty;
pub mod progress;
pub mod ps;
pub mod rm;
pub mod rollback;
pub mod run;
pub mod running;
pub mod scale;
pub mod stats;
pub mod update;
pub mod update_spec;
pub mod why;

#[cfg(test)]
mod tests;
