//! Request handlers, one file per kind of object. Each one parses the request, calls the backend
//! and converts the result.
//!
//! Never: decides about the cluster or refuses what the planner would refuse.

pub mod archive;
pub mod attach;
pub mod audit;
pub mod build;
pub mod build_cache;
pub mod buildkit;
pub mod cluster_volumes;
pub mod connect;
pub mod connections;
pub mod containers;
pub mod control;
pub mod create;
pub mod delivery;
pub mod diagnosis;
pub mod disk_usage;
pub mod events;
pub mod exec;
pub mod gateway;
pub mod grants;
mod hidden_passwords;
pub mod hijack;
pub mod images;
pub mod keyvalue;
pub mod layers;
pub mod login;
pub mod logs;
pub mod monitoring;
pub mod networks;
pub mod nodes;
pub mod overview;
pub mod ownership;
pub mod payloads;
pub mod picture;
pub mod plugins;
pub mod problems;
pub mod releases;
pub mod remove;
mod service_networks;
pub mod services;
pub mod sources;
pub mod stats;
mod stdio;
pub mod suspensions;
pub mod swarm;
pub mod system;
pub mod tasks;
pub mod top;
pub mod transfers;
pub mod usage;
pub mod users;
pub mod volume_transfers;
pub mod volumes;
pub mod wait;
mod websocket;
