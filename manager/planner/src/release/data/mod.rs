//! The data of a release. Under Compose all of it is on one machine and outlasts each update; here it is
//! found, and the services are kept with it.
//!
//! ```text
//!   specs ─> complete ─> questions ─> (the nodes answer) ─> place ─> specs, claims, lines of the plan
//! ```
//! Invariants: no service starts on empty data while a node is known to have some, or may have some; the
//! release is refused instead, with the command that decides. A service that the release would not
//! change otherwise stays as it is, and gets warnings.
//! Never: asks a node, or writes a claim.

mod complete;
mod doubts;
mod locate;
mod place;
#[cfg(test)]
mod tests;

pub use crate::kept::is_named_by_release;
pub use complete::{
    Hints, Remarks, complete, keep_named, keep_stopped, leave_behind, may_have_files, restore,
};
pub use doubts::doubts;
pub(super) use locate::names as node_names;
pub use locate::questions;
pub use place::place;

use std::collections::{BTreeMap, BTreeSet};
use wsw_api::id::NodeId;
use wsw_api::volume::data::{Data, Found};

/// What is known of a stack's data besides the swarm's state.
#[derive(Debug, Default)]
pub struct Survey {
    pub stack: String,
    /// Volumes that have to exist.
    pub external: BTreeSet<String>,
    /// Volumes that the client fills if they are new, so the plan has to name their node.
    pub filled: BTreeSet<String>,
    /// The node that has got the request. New paths are created there, if their services fit.
    pub here: Option<NodeId>,
    /// A node without an entry has not answered.
    pub answers: BTreeMap<NodeId, Answer>,
    /// Paths of these nodes with data of the stack, of which the release has no copy.
    pub earlier_paths: BTreeSet<String>,
}

/// Answer of one node to the [`questions`].
#[derive(Debug)]
pub enum Answer {
    /// The data that exists there.
    Has(BTreeMap<Data, Found>),
    /// Its version cannot be asked.
    TooOld,
}

/// What a release does with some data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    Kept,
    /// It starts empty.
    New,
    /// Each node has its own.
    PerNode,
    /// Its files are on a server or device.
    Shared,
    /// No service of the stack uses it any more. It is not removed.
    Left,
}

impl Fate {
    /// The word in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Kept => "kept",
            Self::New => "new",
            Self::PerNode => "per-node",
            Self::Shared => "shared",
            Self::Left => "left",
        }
    }
}

/// One line of the plan.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Line {
    pub fate: Fate,
    pub data: Data,
    pub node: Option<NodeId>,
    pub bytes: Option<u64>,
}

/// Result of [`place`].
#[derive(Debug, Default)]
pub struct Placed {
    /// Volumes to claim before the release begins.
    pub claims: BTreeMap<String, NodeId>,
    pub lines: BTreeSet<Line>,
    pub warnings: BTreeSet<String>,
}
