//! Folders of a guest: the bundle's mounts, opened once per task and shared by all its instances.
//!
//! Owns: the descriptors of the mounts' root folders. Each instance gets a copy of the list, which
//! only increments reference counters, so a request needs no system call. wasmtime-wasi (with
//! cap-std) prevents escapes by `..`, links and renames; `tests/it/volumes.rs` of the workspace
//! tests that.
//! Never: mounts anything or resolves a guest's path.

use std::{fmt, io, path::PathBuf};
use wasmtime_wasi::{FsPerms, WasiCtx, WasiView, filesystem::WasiFilesystemCtx, p1::WasiP1Ctx};

/// Folder from the bundle's `mounts`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Folder {
    /// Path on this machine.
    pub source: PathBuf,
    /// Path that the guest sees.
    pub target: String,
    pub read_only: bool,
}

/// Open folders of a task.
#[derive(Clone, Default)]
pub struct Preopens {
    files: WasiFilesystemCtx,
    folders: Vec<Folder>,
}

/// Error from opening a folder.
#[derive(Debug, thiserror::Error)]
#[error("mount {target}: cannot open {folder}: {source}")]
pub struct Error {
    target: String,
    folder: String,
    source: io::Error,
}

impl Preopens {
    /// Opens all folders.
    pub fn open(folders: Vec<Folder>) -> Result<Self, Error> {
        if folders.is_empty() {
            return Ok(Self::default());
        }
        let mut builder = WasiCtx::builder();
        for folder in &folders {
            let permissions = if folder.read_only {
                FsPerms::ReadOnly
            } else {
                FsPerms::ReadWrite
            };
            let opened = builder.preopened_dir(&folder.source, &folder.target, permissions);
            opened.map_err(|error| Error {
                target: folder.target.clone(),
                folder: folder.source.display().to_string(),
                source: io_error(error),
            })?;
        }
        Ok(Self {
            files: builder.build().filesystem().clone(),
            folders,
        })
    }

    /// Adds the folders to the context of a component.
    pub fn give(&self, context: &mut WasiCtx) {
        if !self.folders.is_empty() {
            *context.filesystem() = self.files.clone();
        }
    }

    /// Adds the folders to the context of a module.
    pub fn give_module(&self, context: &mut WasiP1Ctx) {
        self.give(context.ctx().ctx);
    }
}

fn io_error(error: wasmtime::Error) -> io::Error {
    match error.downcast::<io::Error>() {
        Ok(error) => error,
        Err(other) => io::Error::other(other.to_string()),
    }
}

impl fmt::Debug for Preopens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Preopens").field(&self.folders).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_the_missing_folder() {
        let dir = tempfile::tempdir().unwrap();
        let folder = |source: PathBuf| Folder {
            source,
            target: "/data".to_owned(),
            read_only: true,
        };
        assert!(Preopens::open(vec![folder(dir.path().to_owned())]).is_ok());
        let missing = dir.path().join("no");
        let error = Preopens::open(vec![folder(missing.clone())])
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with(&format!("mount /data: cannot open {}: ", missing.display()))
                && error.contains("No such file"),
            "{error}"
        );
        std::fs::write(&missing, "x").unwrap();
        assert!(
            Preopens::open(vec![folder(missing)])
                .unwrap_err()
                .to_string()
                .contains("Not a directory")
        );
    }
}
