//! Parses the options that services, containers and Compose files have in common into parts of a
//! spec.

pub mod capabilities;
pub mod environment;
pub mod mounts;
pub mod port_addresses;
pub mod ports;
