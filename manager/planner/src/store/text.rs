//! Shared status texts: 10,000 tasks with the message "started" use one copy of it.
//!
//! Owns: a small pool. It only saves memory; no read or decision depends on its content.

use imbl::OrdSet;
use std::sync::Arc;
use wsw_api::task::TaskStatus;

/// Maximum texts in the pool: a few dozen are common, the rest are errors with ids in them.
const MAX_TEXTS: usize = 512;
/// Longest text that is shared: longer ones are rarely equal.
const MAX_SHARED_BYTES: usize = 256;

/// Pool of shared texts.
#[derive(Debug, Clone, Default)]
pub(super) struct Texts(OrdSet<Arc<str>>);

impl Texts {
    /// Returns the pool's copy of `text`.
    pub(super) fn share(&mut self, text: &Arc<str>) -> Arc<str> {
        if let Some(known) = self.0.get(text) {
            return known.clone();
        }
        if text.len() <= MAX_SHARED_BYTES {
            if self.0.len() >= MAX_TEXTS {
                self.0.clear();
            }
            self.0.insert(text.clone());
        }
        text.clone()
    }

    /// Returns the status with shared texts.
    pub(super) fn share_status(&mut self, status: &TaskStatus) -> TaskStatus {
        TaskStatus {
            message: self.share(&status.message),
            err: self.share(&status.err),
            ..*status
        }
    }
}
