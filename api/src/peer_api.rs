//! Requests of the Engine API between nodes: the first frames of an `api` stream.
//!
//! ```text
//!   client node -> node   Purpose, then one HTTP request, and the bytes of an upgraded connection
//!   node -> client node   Ok or the refusal, then the response
//! ```
//! Invariants: the purpose decides which routes are served, and for which task. No byte of a request
//! is sent before the node has accepted its purpose, so only the first frame is ever repeated.

use crate::id::TaskId;
use serde::{Deserialize, Serialize};

/// Size limit of either first frame: an id, or an error.
pub const MAX_PEER_API_FRAME: usize = 4 << 10;

/// What a stream may be used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// A manager acts on this task of a service.
    Task(TaskId),
    /// A manager reads the node's [usage](crate::usage::NodeUsage).
    Usage,
    /// A node asks a manager for one of its tasks that has the [socket for tools](crate::api_socket).
    Discovery,
    /// A manager asks what the node has of some [data](crate::volume::data::Found), or passes on the
    /// [import or export](crate::volume::transfer) of a volume.
    Data,
}
