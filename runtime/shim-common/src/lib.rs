//! What all kinds of shim, and the daemon's code for them, have in common.
//!
//! ```text
//! in the daemon   binary, users             start a shim as a user of its own
//!                 shim_process, liveness    notice that it has exited or hangs
//!                 handovers                 offer connections to it
//! in a shim       listener                  accepts the daemon's connections
//!                 confine                   drops its rights: user, files, ports, system calls
//!                 linger                    closes a connection whose client still sends
//! in both         seqpacket, reactor        messages with file descriptors
//!                 log                       writes the logs of tasks
//!                 lease                     the time until which a task may be heard
//! ```
//! Invariant: code that runs in the Wasm shim makes only system calls that its sandbox allows.

pub mod binary;
pub mod confine;
pub mod handovers;
pub mod lease;
pub mod linger;
pub mod listener;
pub mod liveness;
pub mod log;
pub mod reactor;
pub mod search_path;
pub mod send_queue;
pub mod seqpacket;
pub mod shim_process;
pub mod users;
