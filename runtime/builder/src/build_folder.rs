//! Temporary directories of running builds.

use std::path::{Path, PathBuf};

/// Folder of one build; removed when dropped.
#[derive(Debug)]
pub struct BuildFolder(pub(crate) PathBuf);

impl BuildFolder {
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for BuildFolder {
    fn drop(&mut self) {
        let folder = std::mem::take(&mut self.0);
        let remove = move || {
            if let Err(error) = wsw_archive::remove_tree(&folder) {
                tracing::warn!(%error, "cannot remove the folder of a build");
            }
        };
        // A context may have many files, so no thread of the runtime waits for it.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}
