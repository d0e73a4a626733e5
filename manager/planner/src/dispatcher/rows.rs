//! Table with rows numbered by change: a session only remembers the number that it has reached.
//!
//! Owns: the current rows, and tombstones of the rows that were removed last.
//! Invariant: a change costs the same, however many rows and sessions there are.
//! Never: interprets a row.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum tombstones. A session that has missed more removals than that restarts: only a worker
/// that reads nothing for a long time does, and its set would keep growing otherwise.
pub(super) const MAX_GRAVES: usize = 10_000;

/// Rows by key; none for a removed one.
#[derive(Debug)]
pub(super) struct Rows<K, V> {
    /// Number of the last change.
    last: u64,
    rows: BTreeMap<K, (u64, Option<V>)>,
    by_number: BTreeMap<u64, K>,
    /// Numbers of the tombstones.
    graves: BTreeSet<u64>,
    /// Number of the newest tombstone that was deleted.
    forgotten: u64,
}

impl<K, V> Default for Rows<K, V> {
    fn default() -> Self {
        Self {
            last: 0,
            rows: BTreeMap::new(),
            by_number: BTreeMap::new(),
            graves: BTreeSet::new(),
            forgotten: 0,
        }
    }
}

impl<K: Ord + Clone, V: PartialEq> Rows<K, V> {
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    pub(super) fn get(&self, id: &K) -> Option<&V> {
        self.rows.get(id).and_then(|(_, row)| row.as_ref())
    }

    /// Keys of the current rows, from this one on.
    pub(super) fn keys_from(&self, first: K) -> impl Iterator<Item = &K> {
        let later = self.rows.range(first..);
        later.filter_map(|(key, (_, row))| row.as_ref().map(|_| key))
    }

    /// Sets a row. If it differs, it gets a new number, and the result is true.
    pub(super) fn put(&mut self, id: K, row: Option<V>) -> bool {
        if self.get(&id) == row.as_ref() {
            return false;
        }
        if let Some((number, _)) = self.rows.get(&id) {
            self.by_number.remove(number);
            self.graves.remove(number);
        }
        self.last += 1;
        if row.is_none() {
            self.graves.insert(self.last);
        }
        self.by_number.insert(self.last, id.clone());
        self.rows.insert(id, (self.last, row));
        if self.graves.len() > MAX_GRAVES {
            self.forget_oldest();
        }
        true
    }

    /// Removes a row without a tombstone: sessions that have it keep it.
    pub(super) fn withdraw(&mut self, id: &K) {
        if self.get(id).is_some()
            && let Some((number, _)) = self.rows.remove(id)
        {
            self.by_number.remove(&number);
        }
    }

    fn forget_oldest(&mut self) {
        let Some(number) = self.graves.pop_first() else {
            return;
        };
        if let Some(id) = self.by_number.remove(&number) {
            self.rows.remove(&id);
        }
        self.forgotten = number;
    }

    /// True if [`Self::since`] lacks removals for a session that has reached this number.
    pub(super) fn is_too_old(&self, seen: u64) -> bool {
        seen > 0 && seen < self.forgotten
    }

    /// Rows that changed after number `seen`; none for a removed one. A session without any rows
    /// (`seen` is 0) needs no removals.
    pub(super) fn since(&self, seen: u64) -> impl Iterator<Item = (K, Option<&V>)> + '_ {
        self.by_number
            .range(seen + 1..)
            .map(|(_, id)| (id.clone(), self.get(id)))
            .filter(move |(_, row)| seen > 0 || row.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_only_later_changes() {
        let mut rows = Rows::default();
        assert!(rows.put(1, Some('a')));
        assert!(rows.put(2, Some('b')));
        assert!(!rows.put(1, Some('a')));
        assert_eq!(
            (rows.last(), rows.since(0).collect::<Vec<_>>()),
            (2, vec![(1, Some(&'a')), (2, Some(&'b'))])
        );
        rows.put(1, None);
        assert_eq!(rows.since(2).collect::<Vec<_>>(), [(1, None)]);
        assert_eq!(rows.since(3).count(), 0);
        assert_eq!(rows.since(0).collect::<Vec<_>>(), [(2, Some(&'b'))]);
    }

    #[test]
    fn limits_the_number_of_tombstones() {
        let mut rows = Rows::default();
        rows.put(0, Some(()));
        let first = rows.last();
        for id in 1..=MAX_GRAVES {
            rows.put(id, Some(()));
            rows.put(id, None);
        }
        assert!(!rows.is_too_old(first));
        assert_eq!(rows.since(first).count(), MAX_GRAVES);
        rows.put(0, None);
        assert!(rows.is_too_old(first) && !rows.is_too_old(rows.last()));
        assert!(!rows.is_too_old(0), "a new session needs no removals");
        assert_eq!(rows.since(first).count(), MAX_GRAVES);
        // A row that returns is no tombstone any more.
        rows.put(MAX_GRAVES, Some(()));
        assert_eq!(rows.since(0).count(), 1);
    }
}
