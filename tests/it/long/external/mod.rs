//! Tests that need other programs or builds. Each has a part of `make test-long`, which provides them.

mod alert_receivers;
mod architectures;
mod foreign_guests;
mod host_firewalls;
mod log_receivers;
mod machines;
pub mod moving_manual;
mod oci_peer;
