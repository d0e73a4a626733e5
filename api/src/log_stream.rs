//! Log lines between nodes: the frames of a `logs` stream.
//!
//! ```text
//!   manager -> node   LogRequest
//!   node -> manager   LogFrame … until the stream's finish: then these were all
//! ```
//! Invariants: only a manager may send a request, and a node answers with the lines of its own
//! tasks.

use crate::id::{ServiceId, TaskId};
use crate::log::{Line, Query};
use serde::{Deserialize, Serialize};

/// Size limit of a request: an id and a query.
pub const MAX_LOG_REQUEST: usize = 512;
/// Maximum text in one frame, unless a single line is longer; bytes may take two in the encoding.
pub const MAX_LOG_TEXT: usize = 256 << 10;
/// Maximum lines in one frame: their ids and times take about 200 bytes each.
pub const MAX_LOG_LINES: usize = 512;
/// Size limit of a frame: the longest line (1 MiB), or as much text and lines as fits.
pub const MAX_LOG_FRAME: usize = 3 << 20;

/// Source of the lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogSelector {
    Service(ServiceId),
    Task(TaskId),
    /// Requests to the gateway, by the [id of their host](crate::gateway::log_id).
    Access(TaskId),
    /// The audit log of a manager.
    Audit,
    /// What a manager has deployed from a source, by [its id](crate::source::Source::log_id).
    Source(TaskId),
}

/// A request for log lines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRequest {
    pub of: LogSelector,
    pub query: Query,
}

/// Part of the answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogFrame {
    Lines(Vec<Line>),
    /// Reason why some lines could not be read.
    Trouble(String),
}
