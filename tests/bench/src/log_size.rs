//! Bytes that a manager has appended to its log, from the files in its data root.
//!
//! Invariant: sealed segments that a snapshot has replaced count, although they are gone.

use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::path::Path;

/// Length at which a manager begins a new segment.
const SEGMENT: u64 = 8 << 20;

/// Lengths of the segments by their numbers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogSize(BTreeMap<u64, u64>);

impl LogSize {
    /// Reads the current lengths.
    pub fn read(data_root: &Path) -> Result<Self> {
        let directory = data_root.join("raft");
        let entries = std::fs::read_dir(&directory)
            .with_context(|| format!("cannot read {}", directory.display()))?;
        let mut segments = BTreeMap::new();
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let number = name.strip_suffix(".log");
            let number = number.and_then(|digits| u64::from_str_radix(digits, 16).ok());
            // A segment may be removed at any moment.
            if let (Some(number), Ok(about)) = (number, entry.metadata()) {
                segments.insert(number, about.len());
            }
        }
        Ok(Self(segments))
    }

    /// Returns the number of bytes that were appended since an earlier moment.
    pub fn since(&self, earlier: &Self) -> u64 {
        let newest = |size: &Self| size.0.last_key_value().map(|(number, _)| *number);
        let (Some(first), Some(last)) = (newest(earlier), newest(self)) else {
            return 0;
        };
        let grown = |number: u64| {
            let length = self.0.get(&number).copied().unwrap_or(SEGMENT);
            let before = earlier.0.get(&number).copied().unwrap_or(0);
            length.saturating_sub(before)
        };
        (first..=last).map(grown).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_segments_count() {
        let size = |segments: &[(u64, u64)]| LogSize(segments.iter().copied().collect());
        let before = size(&[(1, SEGMENT), (2, 100)]);
        assert_eq!(size(&[(1, SEGMENT), (2, 150)]).since(&before), 50);
        assert_eq!(size(&[(4, 7)]).since(&before), SEGMENT - 100 + SEGMENT + 7);
        assert_eq!(before.since(&before), 0);
    }

    #[test]
    fn reads_the_segments_of_a_data_root() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("raft");
        std::fs::create_dir(&directory).unwrap();
        std::fs::write(directory.join("000000000000000a.log"), "12345").unwrap();
        std::fs::write(directory.join("lock"), "").unwrap();
        let expected = LogSize(BTreeMap::from([(10, 5)]));
        assert_eq!(LogSize::read(root.path()).unwrap(), expected);
    }
}
