//! Differences of a table in their encoded form.
//!
//! Owns: the differences that lead to the current state, by the state that they begin with.
//! Invariant: a difference is encoded once, however many sessions lack it.

use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::session::tables::{EncodedRows, TableRows};

/// Maximum differences that are kept. Sessions receive them at the same moments, so nearly all lack
/// the same one; the others are slow or have just begun.
const MAX_KEPT: usize = 8;

/// See the module's documentation. `P` is the progress of a session.
#[derive(Debug, Default)]
pub(super) struct EncodedDifferences<P> {
    until: P,
    by_start: BTreeMap<P, Arc<[EncodedRows]>>,
}

impl<P: Ord + Copy> EncodedDifferences<P> {
    /// Returns a difference that was encoded before.
    pub(super) fn get(&self, from: P, until: P) -> Option<Arc<[EncodedRows]>> {
        let known = self.by_start.get(&from);
        known.filter(|_| self.until == until).cloned()
    }

    /// Encodes a difference, one value for each element. None if the rows have no encoded form.
    pub(super) fn add(
        &mut self,
        from: P,
        until: P,
        rows: &[TableRows],
    ) -> Option<Arc<[EncodedRows]>> {
        let encoded = rows.iter().map(EncodedRows::new);
        let encoded: Arc<[EncodedRows]> = encoded.collect::<Option<_>>()?;
        if self.until != until || self.by_start.len() >= MAX_KEPT {
            self.until = until;
            self.by_start.clear();
        }
        self.by_start.insert(from, Arc::clone(&encoded));
        Some(encoded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_differences_to_one_state_are_kept() {
        let mut differences = EncodedDifferences::default();
        let rows = [TableRows::default()];
        let first = differences.add(1_u64, 5, &rows).unwrap();
        assert!(Arc::ptr_eq(&first, &differences.get(1, 5).unwrap()));
        assert!(differences.get(1, 6).is_none() && differences.get(2, 5).is_none());
        differences.add(5, 6, &rows);
        assert!(differences.get(1, 5).is_none() && differences.get(5, 6).is_some());
        for from in 0..20 {
            differences.add(from, 30, &rows);
        }
        assert!(differences.by_start.len() <= MAX_KEPT);
    }
}
