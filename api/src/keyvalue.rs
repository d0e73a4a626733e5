//! Key-value stores of the swarm: the calls of guests, and their way to the managers.
//!
//! ```text
//! shim ── Operation ──> daemon ── Call (reads), Batch (writes) ──> a manager ──> leader
//! ```
//! Owns: the shapes and the limits.
//! Invariant: a node has one [`Batch`] in flight, and the state has the [`Receipt`] of its last one. So
//! a batch is applied once, however often and however late it is sent.

use crate::error::{Error, Result};
use crate::id::{NodeId, TaskId};
use crate::payload::PayloadData;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Size of a key or of a bucket's name.
pub const MAX_KEY: usize = 1 << 10;
/// Size of a value. Several have to fit into an entry of the log.
pub const MAX_SWARM_VALUE: usize = 256 << 10;
/// Size of one store, and of all together. Each manager has them in memory and in its snapshots.
pub const MAX_SWARM_STORE: u64 = 64 << 20;
pub const MAX_SWARM_STORES: u64 = 256 << 20;
/// Size of the calls of one batch: the largest swap, and small calls that share its entry.
pub const MAX_BATCH_BYTES: usize = 640 << 10;
/// Size of an encoded request or response.
pub const MAX_KEYVALUE_FRAME: usize = 1 << 20;
/// Keys that one call lists; they fit into a frame.
pub const PAGE: usize = 500;
/// Bytes that a value or a call counts for, beside its names and content.
const OVERHEAD: usize = 128;

/// Content of a value, which no log shows.
pub type Value = PayloadData;

/// Full name of a value.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    pub store: String,
    pub bucket: String,
    pub key: String,
}

impl Key {
    /// Bytes that a value of this name takes from its store.
    pub fn size_with(&self, value: &Value) -> u64 {
        (OVERHEAD + self.bucket.len() + self.key.len() + value.reveal().len()) as u64
    }
}

/// What a guest does with a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Answered with [`Reply::Value`].
    Get,
    /// Answered with [`Reply::Flag`].
    Exists,
    /// Lists the page that begins at the key. Answered with [`Reply::Keys`].
    List,
    Set(Value),
    Delete,
    /// Adds to a decimal number; a missing one counts as zero. Answered with the sum as a value.
    Add(i64),
    AddUnsigned(u64),
    /// Replaces a value if it is still `old`. Answered with [`Reply::Flag`].
    Swap {
        old: Option<Value>,
        new: Value,
    },
}

/// Call of a guest to a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub bucket: String,
    pub key: String,
    pub action: Action,
}

impl Operation {
    pub const fn is_write(&self) -> bool {
        !matches!(self.action, Action::Get | Action::Exists | Action::List)
    }

    fn values(&self) -> impl Iterator<Item = usize> {
        let values = match &self.action {
            Action::Set(value) => [Some(value), None],
            Action::Swap { old, new } => [Some(new), old.as_ref()],
            _ => [None, None],
        };
        values.into_iter().flatten().map(|own| own.reveal().len())
    }

    /// Checks the sizes of its names and values.
    pub fn check(&self) -> Result<()> {
        if self.bucket.len().max(self.key.len()) > MAX_KEY {
            return Err(Error::invalid(format!(
                "a key or a bucket's name is longer than {MAX_KEY} bytes"
            )));
        }
        if self.values().any(|size| size > MAX_SWARM_VALUE) {
            return Err(Error::invalid(format!(
                "a value is larger than {MAX_SWARM_VALUE} bytes"
            )));
        }
        Ok(())
    }
}

/// Result of an [`Operation`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    Flag(bool),
    Value(Option<Value>),
    Keys {
        keys: Vec<String>,
        /// Beginning of the next page.
        next: Option<String>,
    },
}

/// Operation of a task on the store that its service names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    pub task: TaskId,
    pub store: String,
    pub operation: Operation,
}

impl Call {
    pub fn key(&self) -> Key {
        Key {
            store: self.store.clone(),
            bucket: self.operation.bucket.clone(),
            key: self.operation.key.clone(),
        }
    }

    /// Bytes that it counts for in a batch.
    pub fn size(&self) -> usize {
        let Operation { bucket, key, .. } = &self.operation;
        let values: usize = self.operation.values().sum();
        OVERHEAD + self.store.len() + bucket.len() + key.len() + values
    }
}

/// Identity of a batch among those of its node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchId {
    /// Random number of the daemon process.
    pub writer: u64,
    /// A batch is applied only if this is greater than that of the node's last one.
    pub serial: u64,
}

/// Writes of a node's tasks, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    pub id: BatchId,
    pub calls: Vec<Call>,
}

impl Batch {
    pub fn size(&self) -> usize {
        self.calls.iter().map(Call::size).sum()
    }
}

/// Results of the last batch of a node that was applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub node: NodeId,
    pub batch: BatchId,
    pub replies: Vec<Result<Reply>>,
}

/// Request of a node to a manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Read(Call),
    Write(Batch),
}

/// Answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    Read(Reply),
    /// That of another batch if this one came too late, and was not applied.
    Written(Arc<Receipt>),
}

/// Adds to a decimal number, of which a missing one counts as zero. The sum has to fit into `N`.
pub fn sum<N: Into<i128> + TryFrom<i128>>(old: Option<&[u8]>, by: N) -> Result<Value> {
    let by: i128 = by.into();
    let number = |old| str::from_utf8(old).ok()?.parse::<i128>().ok();
    let sum = old
        .map_or(Some(0), number)
        .and_then(|old| old.checked_add(by));
    let sum = sum.filter(|sum| N::try_from(*sum).is_ok());
    let text = || format!("the value is not a decimal number that can be changed by {by}");
    let sum = sum.ok_or_else(|| Error::invalid(text()))?;
    Ok(Value::new(sum.to_string().into_bytes()))
}
