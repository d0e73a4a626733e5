//! What a stack may ask for, and what a user may write.
//!
//! ```text
//! spec ──> asks (fields) ──> needs: what its stack's grants do not cover ──> a refusal with the command
//!           labels, hosts
//! write ──> users: the role, and the stack of the old and of the new object
//! ```
//! Invariants: grants bind every writer, because a user may change a service that an administrator wrote. They
//! are an allow list: a new field, label or write does not compile without a decision here. A refusal has no
//! name of another stack that the request did not have.

mod asks;
mod conceal;
mod hosts;
mod labels;
mod names;
mod needs;
#[cfg(test)]
mod tests;
mod users;

pub use conceal::conceal;
pub use hosts::has_whole_host;
pub(crate) use names::{adopted, check_same_stack};
pub use names::{check_free, image_rules, stack_for, untaken};
pub(crate) use needs::{check_network, check_service};
pub use needs::{check_services, check_task, missing, require};
pub(crate) use users::authorize;
pub use users::check_repository;
