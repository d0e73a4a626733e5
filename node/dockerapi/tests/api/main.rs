//! Tests of the API with an in-memory backend: requests and responses of the stock clients.
// clippy.toml allows these in test functions; helpers of tests are no test functions
#![allow(clippy::unwrap_used, clippy::panic)]

mod bad_input;
mod buildkit;
mod client;
mod containers;
mod control;
mod fixture;
mod fuzzing;
mod images;
mod layers;
mod leaderless;
mod local_networks;
mod logs;
mod monitoring;
mod networks;
mod nodes;
mod payloads;
mod picture;
mod services;
mod shapes;
mod socket;
mod standalone;
mod swarm;
mod system;
mod tasks;
mod volumes;
