//! Temporary directories of running builds.

use std::path::{Path, PathBuf};

/// Directory of one build; removed when dropped.
#[derive(Debug)]
pub struct BuildDirectory(pub(crate) PathBuf);

impl BuildDirectory {
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for BuildDirectory {
    fn drop(&mut self) {
        let directory = std::mem::take(&mut self.0);
        let remove = move || {
            if let Err(error) = wsw_archive::remove_tree(&directory) {
                tracing::warn!(%error, "cannot remove the directory of a build");
            }
        };
        // A context may have many files, so no thread of the runtime waits for it.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}
