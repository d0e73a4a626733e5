//! What all kinds of shim, and the daemon's code for them, have in common.

pub mod handovers;
pub mod listener;
pub mod liveness;
pub mod program;
pub mod reactor;
pub mod seqpacket;
pub mod shim_process;
pub mod users;
