//! Types of containerd's Task API that the clients of both kinds of shim share.
//!
//! Owns: the error of a call, a task's state, the monitored connection.

mod connection;

pub(crate) use connection::MonitoredStream;

use crate::clock::now;
use ttrpc::Code;
use wsw_api::Time;
use wsw_api::runtime::Error;

/// Reason why a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// Status returned by the shim; the text is for the user.
    Status(Code, String),
    /// The process is gone; the text says how it exited.
    Died(String),
    /// The process exists but does not answer.
    Silent(String),
}

impl Refusal {
    pub(crate) fn is(&self, wanted: Code) -> bool {
        matches!(self, Self::Status(code, _) if *code == wanted)
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Status(_, text) => Self::Refused(text),
            Refusal::Died(how) => Self::ShimDied(format!("shim died: {how}")),
            Refusal::Silent(text) => Self::Temporary(text),
        }
    }
}

/// State of a task as reported by `State`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskState {
    Created,
    Running { pid: u32, paused: bool },
    Stopped { code: u32, at: Time },
}

/// Converts a timestamp of the Task API; a missing one is the current time.
pub(crate) fn timestamp(at: Option<(i64, i32)>) -> Time {
    let nanos = at.and_then(|(seconds, nanos)| {
        u64::try_from(seconds)
            .ok()?
            .checked_mul(1_000_000_000)?
            .checked_add(u64::try_from(nanos).ok()?)
    });
    nanos.map_or_else(now, Time)
}
