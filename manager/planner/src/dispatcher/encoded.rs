//! Differences of a table in their encoded form.
//!
//! Owns: the differences that lead to the current state, by the state that they begin with.
//! Invariant: a difference is encoded once for each form, however many sessions lack it.

use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::session::chunks;
use wsw_api::session::tables::{EncodedRows, TableRows};

/// Maximum differences that are kept. Sessions receive them at the same moments, so nearly all lack
/// the same one; the others are slow or have just begun.
const MAX_KEPT: usize = 8;

/// Form in which a worker reads rows. Each later one was added by a feature level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Form {
    /// In the lists of its own frames.
    #[default]
    Lists,
    Shared,
    Packed,
    /// Whole tables in packed chunks, for a worker that has named some.
    Chunks,
}

impl Form {
    pub(super) fn of(level: u32) -> Self {
        match level {
            _ if level >= Feature::PackedRows.level() => Self::Packed,
            _ if level >= Feature::SharedTables.level() => Self::Shared,
            _ => Self::Lists,
        }
    }
}

/// See the module's documentation. States are numbers of changes (`rows`).
#[derive(Debug, Default)]
pub(super) struct EncodedDifferences {
    until: u64,
    by_start: BTreeMap<(u64, Form), Arc<[EncodedRows]>>,
}

impl EncodedDifferences {
    /// Returns a difference, one value for each frame, and calls `rows` unless it is known. None for
    /// [`Form::Lists`], and if the rows have no encoded form.
    pub(super) fn get(
        &mut self,
        (from, until): (u64, u64),
        form: Form,
        rows: impl FnOnce() -> Vec<TableRows>,
    ) -> Option<Arc<[EncodedRows]>> {
        if form == Form::Lists {
            return None;
        }
        if self.until == until
            && let Some(known) = self.by_start.get(&(from, form))
        {
            return Some(Arc::clone(known));
        }
        let parts = match (form, from) {
            (Form::Chunks, 0) => chunks::cut(rows()),
            _ => rows(),
        };
        let encoded = parts.into_iter().map(|rows| match form {
            Form::Packed | Form::Chunks => EncodedRows::new(&rows.pack()),
            Form::Lists | Form::Shared => EncodedRows::new(&rows),
        });
        let encoded: Arc<[EncodedRows]> = encoded.collect::<Option<_>>()?;
        if self.until != until || self.by_start.len() >= MAX_KEPT {
            self.until = until;
            self.by_start.clear();
        }
        self.by_start.insert((from, form), Arc::clone(&encoded));
        Some(encoded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_differences_to_one_state_are_kept() {
        let mut differences = EncodedDifferences::default();
        let mut is_encoded = |from, until, form| {
            let mut is_called = false;
            differences.get((from, until), form, || {
                is_called = true;
                vec![TableRows::default()]
            });
            is_called
        };
        assert!(is_encoded(1, 5, Form::Shared) && !is_encoded(1, 5, Form::Shared));
        assert!(is_encoded(2, 5, Form::Shared) && is_encoded(1, 5, Form::Packed));
        assert!(!is_encoded(1, 5, Form::Shared) && !is_encoded(3, 5, Form::Lists));
        assert!(is_encoded(5, 6, Form::Shared) && is_encoded(1, 5, Form::Shared));
        for from in 0..20 {
            is_encoded(from, 30, Form::Shared);
        }
        assert!(differences.by_start.len() <= MAX_KEPT);
    }
}
