//! Size of a directory that others may be writing to.

use std::path::Path;

/// Directories within each other that are measured.
const MAX_DEPTH: usize = 100;

/// Returns the size of all files in a directory. Those that disappear meanwhile do not count. Blocking.
pub fn size(directory: &Path) -> u64 {
    size_of(directory, 0)
}

fn size_of(directory: &Path, depth: usize) -> u64 {
    if depth == MAX_DEPTH {
        return 0;
    }
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(status) if status.is_dir() => size_of(&entry.path(), depth + 1),
        Ok(status) => status.len(),
        Err(_) => 0,
    };
    entries.map(size).sum()
}
