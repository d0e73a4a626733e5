//! Numbers of pulls since the daemon started.

use std::sync::atomic::{AtomicU64, Ordering};

/// Pulls by their result. One of an image that was up to date counts, too.
#[derive(Debug, Default)]
pub struct PullCounts {
    /// The image came from its registry.
    pub registry: AtomicU64,
    /// The image came from another node.
    pub node: AtomicU64,
    /// The registry gave no image. Another node may have had it.
    pub failed: AtomicU64,
}

impl PullCounts {
    pub(super) fn count(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
