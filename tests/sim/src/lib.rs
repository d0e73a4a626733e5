//! The simulation: whole managers (openraft, log, leader's loop, planner, dispatcher), and the nodes'
//! real code for sessions, roles, certificates and joins, on one thread, with time, disks, network
//! and chance of its own.
//!
//! ```text
//!   seed ─> faults, clients, operators ─> managers and nodes (real) ── Net ── other hosts
//!                                            │ Disk      │ tasks (model)     every applied entry ─> checks
//! ```
//! Owns: the surroundings of managers and nodes, and the invariants that are checked.
//! Invariants: one seed makes one history, to the last event; nothing waits for the machine's
//! clock.
//! Never: decides anything that ships; it is built for tests only.

#![cfg(test)]

mod alerts;
mod bugs;
mod chance;
mod checks;
mod client;
mod cluster;
mod corrupted;
mod disk;
mod failover;
mod faults;
mod golden;
mod history;
mod host;
mod keyvalue;
mod links;
mod net;
mod operator;
mod pki;
mod promises;
#[cfg(test)]
mod releases;
mod restores;
mod runtime;
mod scenarios;
mod seeds;
mod sequences;
mod settle;
mod small_cluster;
#[cfg(test)]
mod stages;
mod tasks;
mod trace;
mod transport;
mod versions;
mod volumes;
mod ways;
mod worker;
mod writers;
