//! `wsw service`: one file per command.

pub mod capabilities;
pub mod commands;
pub mod create;
pub mod environment;
pub mod flags;
pub mod inspect;
pub mod lifecycle;
pub mod logs;
pub mod ls;
pub mod mounts;
pub mod options;
pub mod ports;
pub mod pretty;
pub mod progress;
pub mod ps;
pub mod rm;
pub mod rollback;
pub mod scale;
pub mod update;
pub mod update_spec;

#[cfg(test)]
mod tests;
