//! Helpers shared by the tests of all crates. No product code depends on this crate.

pub mod corrupt;
pub mod prerequisites;
pub mod programs;
pub mod size;
