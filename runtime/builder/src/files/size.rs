//! Size of a folder that others may be writing to.

use std::path::Path;

/// Folders within each other that are measured.
const MAX_DEPTH: usize = 100;

/// Returns the size of all files in a folder. Those that disappear meanwhile do not count. Blocking.
pub fn size(folder: &Path) -> u64 {
    size_of(folder, 0)
}

fn size_of(folder: &Path, depth: usize) -> u64 {
    if depth == MAX_DEPTH {
        return 0;
    }
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(status) if status.is_dir() => size_of(&entry.path(), depth + 1),
        Ok(status) => status.len(),
        Err(_) => 0,
    };
    entries.map(size).sum()
}
