//! Images that a node fetches before a task stops for their sake.

use crate::human_size::human_size_digits;
use crate::id::ServiceId;
use crate::registry::RegistryAuth;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The images of a service's next version. A new service has no ID yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FetchKey {
    pub service: String,
    pub images: Vec<String>,
}

/// Row of a node's assignments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    pub key: FetchKey,
    pub auth: Option<RegistryAuth>,
    /// The service, if its tasks may fall back on the image that the node has pinned for it.
    pub pinned_for: Option<ServiceId>,
}

/// What a node reports of a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FetchProgress {
    /// The total is that of the blobs whose transfer has begun.
    Fetching { bytes: u64, total: u64 },
    /// Unpacked, or compiled.
    Ready,
    /// The node tries again for as long as it has the row.
    Failed(String),
}

impl FetchProgress {
    pub const BEGUN: Self = Self::Fetching { bytes: 0, total: 0 };
}

/// Progress of the nodes that fetch the images of one service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetching {
    pub nodes: u32,
    pub ready: u32,
    /// Of the nodes that are not ready.
    pub bytes: u64,
    pub total: u64,
}

impl Fetching {
    pub fn add(&mut self, progress: &FetchProgress) {
        self.nodes = self.nodes.saturating_add(1);
        match progress {
            FetchProgress::Fetching { bytes, total } => {
                self.bytes = self.bytes.saturating_add(*bytes);
                self.total = self.total.saturating_add(*total);
            }
            FetchProgress::Ready => self.ready = self.ready.saturating_add(1),
            FetchProgress::Failed(_) => {}
        }
    }

    pub const fn is_done(&self) -> bool {
        self.ready == self.nodes
    }
}

impl fmt::Display for Fetching {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} nodes", self.ready, self.nodes)?;
        let size = |bytes: u64| human_size_digits(bytes as f64, 3);
        match self.total {
            0 => Ok(()),
            total => write!(f, ", {} of {}", size(self.bytes), size(total)),
        }
    }
}
