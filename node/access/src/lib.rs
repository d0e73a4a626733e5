//! The credentials of users: their certificates, and the ID tokens that they exchange for one.
//!
//! Invariant: a certificate proves an id and nothing else. The state says what that user may do, so a removal
//! needs no list of revoked certificates.
//! Never: decides what a user may do (`wsw_planner::access`).

mod authority;
mod issuers;
mod lenient;
mod token;

pub use authority::{Identity, accept, certify, new_authority};
pub use issuers::Issuers;
pub use token::Token;
