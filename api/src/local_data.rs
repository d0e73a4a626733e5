//! What a node says of the data that only its own disk has, and that no claim stands for.

use crate::id::{NodeId, ServiceId};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// Stands for a path or the name of a volume in the description of a node, whatever its length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NameDigest(u64);

impl NameDigest {
    pub fn of(name: &str) -> Self {
        let first = Sha256::digest(name).into_iter().take(size_of::<u64>());
        Self(first.fold(0, |sum, byte| (sum << 8) | u64::from(byte)))
    }
}

/// A path or a volume without a home that is on a node's own disk, and that a service has mounted for writing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LocalData {
    pub name: NameDigest,
    pub service: ServiceId,
    /// Of a path only.
    pub stack: Option<String>,
    pub content: Content,
}

/// What tasks have left in a path or volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Content {
    /// A task has the path, and had written no data at the last look.
    Unwritten,
    Written,
    /// It had data, and is gone or empty. Its disk may not be mounted.
    Missing,
}

/// The local data that services wrote under version 0.4.0, whose nodes kept no record of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnrecordedData {
    /// The paths that services wrote to at the upgrade, each with the rows of a node that has files in it.
    pub paths: BTreeMap<String, Vec<LocalData>>,
    /// The same for volumes without a home.
    pub volumes: BTreeMap<String, Vec<LocalData>>,
    /// The nodes that kept no records, each with its last answer to the leader.
    pub nodes: BTreeMap<NodeId, Option<Inventory>>,
}

/// A node's answer to the question in which of these paths and volumes it has files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// Feature level of the node at that time. A node that keeps no records yet is asked again after its upgrade.
    pub level: u32,
    pub rows: Vec<LocalData>,
}

impl UnrecordedData {
    /// Condition for leaving the field out.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }
}
