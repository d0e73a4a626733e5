//! Images of running containers and Wasm tasks.
//!
//! Owns: the digest of each one's image. A service may name its image without a digest, and the
//! name may have moved to a newer image since.
//! Invariant: a container is listed from its preparation to its exit; one of an earlier daemon process
//! from its adoption on.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use wsw_api::TaskId;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct ImageUses(Mutex<BTreeMap<TaskId, String>>);

impl ImageUses {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, String>> {
        self.0.lock()
    }

    pub(crate) fn begin(&self, task: TaskId, digest: &str) {
        self.lock().insert(task, digest.to_owned());
    }

    pub(crate) fn end(&self, task: TaskId) {
        self.lock().remove(&task);
    }

    /// Returns the digests, each with its container.
    pub(crate) fn list(&self) -> Vec<(String, TaskId)> {
        let uses = self.lock();
        let uses = uses.iter();
        uses.map(|(task, digest)| (digest.clone(), *task)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_listed_until_their_containers_end() {
        let uses = ImageUses::default();
        let [first, second] = [1, 2].map(|byte| TaskId::from_bytes([byte; 16]));
        uses.begin(first, "sha256:a");
        uses.begin(second, "sha256:a");
        uses.end(first);
        assert_eq!(uses.list(), [("sha256:a".to_owned(), second)]);
    }
}
