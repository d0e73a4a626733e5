//! Directories of a guest: the bundle's mounts, opened once per task and shared by all its instances.
//!
//! Owns: the descriptors of the mounts' root directories. Each instance gets a copy of the list, which
//! only increments reference counters, so a request needs no system call. wasmtime-wasi (with
//! cap-std) prevents escapes by `..`, links and renames; `tests/it/strict/volumes.rs` of the workspace
//! tests that.
//! Never: mounts anything or resolves a guest's path.

use std::{fmt, io, path::PathBuf};
use wasmtime_wasi::{FsPerms, WasiCtx, WasiView, filesystem::WasiFilesystemCtx, p1::WasiP1Ctx};

/// Directory from the bundle's `mounts`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory {
    /// Path on this machine.
    pub source: PathBuf,
    /// Path that the guest sees.
    pub target: String,
    pub read_only: bool,
}

/// Open directories of a task.
#[derive(Clone, Default)]
pub struct Preopens {
    files: WasiFilesystemCtx,
    directories: Vec<Directory>,
}

/// Error from opening a directory.
#[derive(Debug, thiserror::Error)]
#[error("mount {target}: cannot open {directory}: {source}")]
pub struct Error {
    target: String,
    directory: String,
    source: io::Error,
}

impl Preopens {
    /// Opens all directories.
    pub fn open(directories: Vec<Directory>) -> Result<Self, Error> {
        if directories.is_empty() {
            return Ok(Self::default());
        }
        let mut builder = WasiCtx::builder();
        for directory in &directories {
            let permissions = if directory.read_only {
                FsPerms::ReadOnly
            } else {
                FsPerms::ReadWrite
            };
            let opened = builder.preopened_dir(&directory.source, &directory.target, permissions);
            opened.map_err(|error| Error {
                target: directory.target.clone(),
                directory: directory.source.display().to_string(),
                source: io_error(error),
            })?;
        }
        Ok(Self {
            files: builder.build().filesystem().clone(),
            directories,
        })
    }

    /// Adds the directories to the context of a component.
    pub fn give(&self, context: &mut WasiCtx) {
        if !self.directories.is_empty() {
            *context.filesystem() = self.files.clone();
        }
    }

    /// Adds the directories to the context of a module.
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
        f.debug_tuple("Preopens").field(&self.directories).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_the_missing_directory() {
        let dir = tempfile::tempdir().unwrap();
        let directory = |source: PathBuf| Directory {
            source,
            target: "/data".to_owned(),
            read_only: true,
        };
        assert!(Preopens::open(vec![directory(dir.path().to_owned())]).is_ok());
        let missing = dir.path().join("no");
        let error = Preopens::open(vec![directory(missing.clone())])
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with(&format!("mount /data: cannot open {}: ", missing.display()))
                && error.contains("No such file"),
            "{error}"
        );
        std::fs::write(&missing, "x").unwrap();
        assert!(
            Preopens::open(vec![directory(missing)])
                .unwrap_err()
                .to_string()
                .contains("Not a directory")
        );
    }
}
