//! Limits on compilations for other nodes.
//!
//! Owns: the number of such compilations at a time, in all and for each node, and the failures that
//! are not repeated for a while.
//! Never: compiles.

use parking_lot::Mutex;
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
const FAILURE_TTL: Duration = Duration::from_secs(120);

/// Number of remembered failures. Each has a text of up to 2 KB.
const MAX_FAILURES: usize = 1_000;

/// Nodes for which modules are being compiled: one module for each, so that a node with many
/// modules does not keep the others waiting.
#[derive(Debug, Default)]
pub(super) struct Slots(Mutex<BTreeSet<Option<NodeId>>>);

/// Permission to compile a module for a node.
#[derive(Debug)]
pub(super) struct Slot<'a> {
    slots: &'a Slots,
    node: Option<NodeId>,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.slots.0.lock().remove(&self.node);
    }
}

impl Slots {
    pub(super) fn take(&self, node: Option<NodeId>) -> Option<Slot<'_>> {
        let mut taken = self.0.lock();
        if taken.len() >= AT_ONCE || !taken.insert(node) {
            return None;
        }
        Some(Slot { slots: self, node })
    }
}

/// Modules that did not compile, by the file that the code would have had.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<BTreeMap<PathBuf, (Instant, Error)>>);

impl Failures {
    pub(super) fn get(&self, path: &Path, now: Instant) -> Option<Error> {
        let failures = self.0.lock();
        let (at, error) = failures.get(path)?;
        is_recent(*at, now).then(|| error.clone())
    }

    pub(super) fn add(&self, path: PathBuf, error: Error, now: Instant) {
        let mut failures = self.0.lock();
        failures.retain(|_, (at, _)| is_recent(*at, now));
        // Without room it is compiled again when it is requested again.
        if failures.len() < MAX_FAILURES {
            failures.insert(path, (now, error));
        }
    }
}

fn is_recent(at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(at) < FAILURE_TTL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_has_one_slot() {
        let slots = Slots::default();
        let [a, b, c] = [1, 2, 3].map(|number| Some(NodeId::from_bytes([number; 16])));
        let first = slots.take(a);
        assert!(first.is_some());
        assert!(slots.take(a).is_none());
        let _second = slots.take(b).unwrap();
        assert!(slots.take(c).is_none(), "all slots are taken");
        drop(first);
        assert!(slots.take(c).is_some());
    }

    #[test]
    fn failures_expire() {
        let (failures, now) = (Failures::default(), Instant::now());
        let error = Error::Invalid("import wasi:nn/tensor is not served".into());
        let path = Path::new("a");
        failures.add(path.into(), error.clone(), now);
        assert_eq!(failures.get(path, now), Some(error.clone()));
        assert_eq!(failures.get(Path::new("b"), now), None);
        let later = now + FAILURE_TTL;
        assert_eq!(failures.get(path, later), None);
        for number in 0..=MAX_FAILURES {
            failures.add(number.to_string().into(), error.clone(), later);
        }
        assert_eq!(failures.0.lock().len(), MAX_FAILURES);
    }
}
