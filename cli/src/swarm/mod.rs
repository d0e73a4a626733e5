//! `wsw swarm`.

mod access;
mod backup;
mod ca;
pub mod commands;
mod confirm;
mod external_ca;
pub mod flags;
mod init;
mod join;
mod leave;
mod recover;
mod repository;
mod token;
mod unlock;
mod update;

pub use backup::{backup, restore};
pub use ca::run as ca;
pub use confirm::run as confirm;
pub use init::run as init;
#[cfg(target_os = "linux")]
pub use init::{create, request as init_request};
pub use join::run as join;
#[cfg(target_os = "linux")]
pub use leave::leave as leave_now;
pub use leave::run as leave;
pub use token::run as join_token;
pub use unlock::{key as unlock_key, run as unlock};
pub use update::run as update;
