//! The log files of all tasks, of which only the most recently used ones are open.

use std::{
    collections::{BTreeMap, HashMap},
    path::Path,
};
use wsw_api::log::LogLimits;
use wsw_shim_common::log::LogFile;

/// Log files open at once; most descriptors are reserved for connections.
const MAX_OPEN: usize = 256;

/// Log files of the writer thread.
#[derive(Default)]
pub struct LogFiles {
    /// Each log with the number of its last use.
    logs: HashMap<u64, (LogFile, u64)>,
    /// Ids of the open logs by last use.
    open: BTreeMap<u64, u64>,
    uses: u64,
    /// Number of records lost on all logs together.
    dropped: u64,
}

impl LogFiles {
    /// Appends whole records to the log `id`.
    pub fn append(&mut self, id: u64, path: &Path, limits: LogLimits, records: &[u8]) {
        if let Some((_, used)) = self.logs.get(&id) {
            self.open.remove(used);
        }
        if self.open.len() >= MAX_OPEN
            && let Some((_, oldest)) = self.open.pop_first()
            && let Some((file, _)) = self.logs.get_mut(&oldest)
        {
            file.close();
        }
        self.uses += 1;
        self.open.insert(self.uses, id);
        let new = || (LogFile::new(path.to_owned(), limits), 0);
        let (file, used) = self.logs.entry(id).or_insert_with(new);
        *used = self.uses;
        file.append(records, &mut self.dropped);
    }

    /// Removes all state of a log whose task was deleted.
    pub fn forget(&mut self, id: u64) {
        if let Some((_, used)) = self.logs.remove(&id) {
            self.open.remove(&used);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_below(directory: &Path) -> usize {
        let directory = directory.canonicalize().unwrap();
        let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let paths = descriptors.filter_map(|entry| entry.path().read_link().ok());
        paths.filter(|path| path.starts_with(&directory)).count()
    }

    #[test]
    fn many_logs_share_few_descriptors() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = LogFiles::default();
        let path = |id: u64| directory.path().join(format!("{id}.log"));
        for round in 0..3 {
            (0..300).for_each(|id| {
                files.append(
                    id,
                    &path(id),
                    LogLimits::default(),
                    format!("{round}\n").as_bytes(),
                )
            });
            assert_eq!(open_below(directory.path()), MAX_OPEN);
        }
        (0..300).for_each(|id| assert_eq!(std::fs::read_to_string(path(id)).unwrap(), "0\n1\n2\n"));
        (0..300).for_each(|id| files.forget(id));
        assert!(files.open.is_empty() && files.logs.is_empty());
    }
}
