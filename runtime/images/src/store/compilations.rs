//! Limits on compilations for other nodes.
//!
//! Owns: the number of such compilations at a time, in all and for each node, and the failures that
//! are not repeated for a while.
//! Never: compiles.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use wsw_api::NodeId;
use wsw_api::runtime::Error;

/// Modules that this node copies and compiles for others at a time. Each takes as much disk space
/// as its module, and half a GB of memory for the larger guests.
const AT_ONCE: usize = 2;

/// Time for which a failed compilation is not repeated, while tasks that need it are restarted, so
/// that such a module does not keep the compiler busy.
const FAILED_FOR: Duration = Duration::from_secs(120);

/// Number of remembered failures. Each has a text of up to 2 KB.
const MAX_FAILURES: usize = 1_000;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Nodes for which modules are being compiled: one module for each, so that a node with many
/// modules does not keep the others waiting.
#[derive(Debug, Default)]
pub(super) struct Places(Mutex<BTreeSet<Option<NodeId>>>);

/// Permission to compile a module for a node.
#[derive(Debug)]
pub(super) struct Place<'a> {
    places: &'a Places,
    node: Option<NodeId>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        lock(&self.places.0).remove(&self.node);
    }
}

impl Places {
    pub(super) fn take(&self, node: Option<NodeId>) -> Option<Place<'_>> {
        let mut taken = lock(&self.0);
        if taken.len() >= AT_ONCE || !taken.insert(node) {
            return None;
        }
        Some(Place { places: self, node })
    }
}

/// Modules that did not compile, by the file that the code would have had.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<BTreeMap<PathBuf, (Instant, Error)>>);

impl Failures {
    pub(super) fn get(&self, path: &Path, now: Instant) -> Option<Error> {
        let failures = lock(&self.0);
        let (at, error) = failures.get(path)?;
        is_recent(*at, now).then(|| error.clone())
    }

    pub(super) fn add(&self, path: PathBuf, error: Error, now: Instant) {
        let mut failures = lock(&self.0);
        failures.retain(|_, (at, _)| is_recent(*at, now));
        // Without room it is compiled again when it is requested again.
        if failures.len() < MAX_FAILURES {
            failures.insert(path, (now, error));
        }
    }
}

fn is_recent(at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(at) < FAILED_FOR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_has_one_place() {
        let places = Places::default();
        let [a, b, c] = [1, 2, 3].map(|number| Some(NodeId::from_bytes([number; 16])));
        let first = places.take(a);
        assert!(first.is_some());
        assert!(places.take(a).is_none());
        let _second = places.take(b).unwrap();
        assert!(places.take(c).is_none(), "all places are taken");
        drop(first);
        assert!(places.take(c).is_some());
    }

    #[test]
    fn failures_expire() {
        let (failures, now) = (Failures::default(), Instant::now());
        let error = Error::Invalid("import wasi:nn/tensor is not served".into());
        let path = Path::new("a");
        failures.add(path.into(), error.clone(), now);
        assert_eq!(failures.get(path, now), Some(error.clone()));
        assert_eq!(failures.get(Path::new("b"), now), None);
        let later = now + FAILED_FOR;
        assert_eq!(failures.get(path, later), None);
        for number in 0..=MAX_FAILURES {
            failures.add(number.to_string().into(), error.clone(), later);
        }
        assert_eq!(lock(&failures.0).len(), MAX_FAILURES);
    }
}
