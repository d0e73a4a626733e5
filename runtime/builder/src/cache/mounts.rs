//! Cache mounts: directories that later builds find again.
//!
//! Owns: the directories `mounts/<hash>/`, their locks and their sizes.
//! Invariant: a directory in use is not removed.

use super::{Cache, Record};
use crate::language::Sharing;
use crate::{Error, files};
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use wsw_api::Time;

/// Directory of a cache mount, locked as its instruction says.
pub(crate) struct MountDirectory {
    pub path: PathBuf,
    pub is_new: bool,
    _lock: MountLock,
}

enum MountLock {
    Shared(#[allow(dead_code, reason = "held until it is dropped")] OwnedRwLockReadGuard<()>),
    Alone(#[allow(dead_code, reason = "held until it is dropped")] OwnedRwLockWriteGuard<()>),
}

impl Cache {
    /// Returns a record of each cache mount with its current size.
    pub(super) async fn mount_records(&self) -> Result<Vec<Record>, Error> {
        let directory = self.directory.join("mounts");
        let read = tokio::task::spawn_blocking(move || read_records(&directory));
        let records = read
            .await
            .map_err(|error| Error::Failed(error.to_string()))?;
        let with_use = |record: Record| Record {
            in_use: self.is_mount_locked(&record.key),
            ..record
        };
        Ok(records.into_iter().map(with_use).collect())
    }

    fn is_mount_locked(&self, key: &str) -> bool {
        let shared = self.shared.lock();
        let lock = shared.mounts.get(key);
        lock.is_some_and(|lock| lock.try_write().is_err())
    }

    /// Removes the directory of a cache mount. Returns false if it stays.
    pub(super) async fn remove_mount(&self, name: &str) -> bool {
        let Ok(permit) = self.mount_lock(name).try_write_owned() else {
            return false;
        };
        let directory = self.directory.join("mounts").join(name);
        let removed = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            wsw_archive::remove_tree(&directory)
        });
        let removed = removed
            .await
            .unwrap_or_else(|error| Err(std::io::Error::other(error)));
        if let Err(error) = &removed {
            tracing::warn!(%error, "cannot remove a cache mount");
        }
        removed.is_ok()
    }

    fn mount_lock(&self, name: &str) -> Arc<RwLock<()>> {
        let mut shared = self.shared.lock();
        shared.mounts.entry(name.to_owned()).or_default().clone()
    }

    /// Opens the directory of a cache mount, as soon as its other users permit.
    pub(crate) async fn mount(&self, id: &str, sharing: Sharing) -> Result<MountDirectory, Error> {
        let name = hex::encode(Sha256::digest(id));
        let users = self.mount_lock(&name);
        let lock = match sharing {
            Sharing::Shared => MountLock::Shared(users.read_owned().await),
            // BuildKit gives a second user of a private one a directory of its own; here it waits.
            Sharing::Private | Sharing::Locked => MountLock::Alone(users.write_owned().await),
        };
        let directory = self.directory.join("mounts").join(name);
        let path = directory.join("files");
        let failed = |error| files::at("mkdir", "cache mount", error);
        tokio::fs::create_dir_all(&directory)
            .await
            .map_err(failed)?;
        let is_new = match tokio::fs::create_dir(&path).await {
            Ok(()) => true,
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => false,
            Err(error) => return Err(failed(error)),
        };
        // Changes the directory's time, which is the time of its last use.
        let _ = tokio::fs::write(directory.join("id"), id).await;
        Ok(MountDirectory {
            path,
            is_new,
            _lock: lock,
        })
    }
}

fn read_records(directory: &Path) -> Vec<Record> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let record = |entry: std::fs::DirEntry| {
        let path = entry.path();
        let id = std::fs::read_to_string(path.join("id")).unwrap_or_default();
        let modified = std::fs::metadata(path.join("id")).and_then(|status| status.modified());
        let since_epoch = modified
            .ok()
            .and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        let time = Time(since_epoch.map_or(0, |time| time.as_nanos() as u64));
        Record {
            key: entry.file_name().to_string_lossy().into_owned(),
            description: format!("cached mount {id}"),
            created: time,
            last_used: time,
            bytes: crate::files::size(&path),
            is_mount: true,
            ..Record::default()
        }
    };
    entries.map(record).collect()
}
