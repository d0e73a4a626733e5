//! Tests with real sockets: the rights of each peer, and the containment of faulty ones.

#![allow(clippy::unwrap_used, clippy::panic)] // The helpers of tests may; clippy only knows the test functions themselves.

mod fixture;
mod flood;
mod frames;
mod join;
mod quiet;
mod streams;
mod trust;
