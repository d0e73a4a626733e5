//! Payloads: secrets and configs, whose content tasks read as files.
//!
//! Owns: the stored objects, the references in a service's spec, and the form in which a task's
//! node receives them. Both kinds share everything but their size limit and their default target.
//! Invariants: the content is in no spec, no log line and no error text (`Debug` hides it); it
//! never changes: new content is a new version, an object with an id of its own.

use crate::id::PayloadId;
use crate::meta::{Annotations, Meta};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::fmt;
use std::sync::Arc;

/// Label of a new payload that makes it a version of the one that the label names: services that
/// use an earlier version are updated to it.
pub const VERSION_OF: &str = "wsw.version-of";
/// Default file mode: readable by all users of the task.
pub const DEFAULT_MODE: u32 = 0o444;

/// Kind of a payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PayloadKind {
    Secret,
    Config,
}

/// SwarmKit's limit of a secret.
const MAX_SECRET_BYTES: usize = 500 * 1024;
/// SwarmKit's limit of a config.
const MAX_CONFIG_BYTES: usize = 1_000 * 1024;

impl PayloadKind {
    /// Name in Docker's API and messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }

    /// Size that the content must stay below.
    pub const fn max_bytes(self) -> usize {
        match self {
            Self::Secret => MAX_SECRET_BYTES,
            Self::Config => MAX_CONFIG_BYTES,
        }
    }
}

/// Content of a payload.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PayloadData(Arc<ByteBuf>);

impl PayloadData {
    /// Wraps the bytes unchanged.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(Arc::new(ByteBuf::from(bytes)))
    }

    /// The bytes, for the file of a task.
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for PayloadData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PayloadData(hidden)")
    }
}

/// A payload as its user described it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PayloadSpec {
    pub annotations: Annotations,
    pub data: PayloadData,
    /// True if placeholders in the content are replaced for each task (`--template-driver golang`).
    pub templated: bool,
}

/// One version of a secret or config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload {
    pub id: PayloadId,
    pub kind: PayloadKind,
    pub meta: Meta,
    pub spec: PayloadSpec,
    /// Name of the first version, which all versions share.
    pub family: String,
    /// Counts up from 1 within the family.
    pub version: u64,
    /// True until the planner has updated the services that use an earlier version.
    pub rollover: bool,
}

impl Payload {
    /// Name of this version.
    pub fn name(&self) -> &str {
        &self.spec.annotations.name
    }
}

/// Reference to a payload in a service's spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PayloadRef {
    pub kind: PayloadKind,
    pub id: PayloadId,
    /// Name of the payload when the reference was made.
    pub name: String,
    pub file: PayloadFile,
}

/// File of a task with the content of a payload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PayloadFile {
    /// Absolute path, or a name in the default directory of the kind.
    pub target: String,
    /// Numeric ids as text, as in Docker's API.
    pub uid: String,
    pub gid: String,
    /// Permission bits.
    pub mode: u32,
}

/// Payload as the node of a task receives it. It stays in memory, unless the task is to
/// [start offline](crate::offline).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedPayload {
    pub id: PayloadId,
    pub kind: PayloadKind,
    pub name: String,
    pub data: PayloadData,
    pub templated: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_hides_the_content() {
        let spec = PayloadSpec {
            data: PayloadData::new(b"hunter2".to_vec()),
            ..PayloadSpec::default()
        };
        assert!(!format!("{spec:?}").contains("hunter2"));
        assert_eq!(spec.data.reveal(), b"hunter2");
    }

    #[test]
    fn content_is_stored_as_bytes() {
        let data = PayloadData::new(vec![200; 1_000]);
        let encoded = rmp_serde::to_vec(&data).unwrap();
        assert!(encoded.len() < 1_010, "{}", encoded.len());
        assert_eq!(
            rmp_serde::from_slice::<PayloadData>(&encoded).unwrap(),
            data
        );
    }
}
