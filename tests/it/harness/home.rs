//! Temporary directory for processes that a test starts by itself.

use super::leftovers::kill_below;
use std::path::Path;

/// Directory whose processes are killed on drop.
pub struct Home(tempfile::TempDir);

impl Home {
    pub fn new() -> Self {
        Self(
            tempfile::Builder::new()
                .prefix("w")
                .rand_bytes(5)
                .tempdir()
                .expect("there is a temporary directory"),
        )
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        kill_below(self.0.path());
    }
}
