//! One directory per task below its shim's own, with everything that the shim reads and the record
//! from which a later daemon process adopts the task.
//!
//! ```text
//! x/<shim>/<task id>/config.json   OCI runtime spec     record.json   ours; written before `Create`, removed after `Delete`
//!                    exit.json     exit report          m/<i>/        the task's mounts
//!                    lease         the time until which it may run, if it has volumes
//!                    stdin, stdout, stderr   FIFOs of the shims' user, if the task's input is open
//! ```
//!
//! Invariants: a directory with a record exists before the shim gets the task; a directory without
//! one is a leftover. If the daemon runs as root, the directory and everything in it except
//! `exit.json` belong to root, so that a shim can neither change records nor place a link where
//! root mounts. Nothing is synced: neither the exec root nor the shims survive a reboot (the record
//! contains the boot id).
//! Never: removes what is mounted below a directory, trusts the contents of files that the shim wrote.

use crate::batch::Batch;
use crate::mounts::Mounts;
use crate::volumes::Fence;
use serde::{Deserialize, Serialize};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{EXIT_REPORT, ExitReport, LEASE};
use wsw_api::standalone::Owner;
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;
use wsw_shim_common::lease::Terms;
use wsw_shim_common::users::User;

const RECORD: &str = "record.json";
const CONFIG: &str = "config.json";
/// Size limit of all these files, far above their usual size.
const MAX_FILE: u64 = 1 << 20;

/// Persistent record of a task for a later daemon process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub task: TaskId,
    pub service: ServiceId,
    pub slot: u32,
    pub template: u64,
    /// Digest of its image, which is in use.
    pub image: String,
    /// Memory limit in bytes.
    pub memory: Option<u64>,
    /// Number of its shim.
    pub shim: u32,
    /// Version of the Task API that the shim serves.
    pub api: u32,
    /// `/proc/sys/kernel/random/boot_id`: after another boot the task is gone.
    pub boot: String,
    /// Names of its volumes.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// It is in overlay networks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_networks: bool,
    /// It has a list of targets outside of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reaches_out: bool,
    /// Name of its key-value store of the swarm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub swarm_store: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Box<super::controller::HttpCheck>>,
}

/// Directory of all bundles.
pub(crate) struct Bundles {
    directory: PathBuf,
    /// User of the shims; none without root.
    pub user: Option<User>,
    work: Batch,
}

impl Bundles {
    /// `directory` contains the shims' own directories, which the pool creates.
    pub(crate) fn open(directory: PathBuf, user: Option<User>) -> Self {
        Self {
            directory,
            user,
            work: Batch::default(),
        }
    }

    /// Bundle of a task in a shim.
    pub(crate) fn path(&self, shim: u32, task: TaskId) -> PathBuf {
        self.directory.join(shim.to_string()).join(task.to_string())
    }

    /// Means to silence a task with volumes.
    pub(crate) fn fence(&self, shim: u32, task: TaskId, service: ServiceId) -> Fence {
        let file = self.path(shim, task).join(LEASE);
        match Owner::of(task, service) {
            Owner::Standalone => Fence::Needless,
            _ if file.exists() => Fence::Lease(file),
            _ => Fence::Impossible(
                "an earlier version has started a task that uses it; replace that with `wsw service update --force`",
            ),
        }
    }

    /// Writes a bundle. Replaces the leftover of an interrupted attempt.
    pub(crate) async fn write(&self, record: Record, config: Vec<u8>) -> Result<()> {
        let path = self.path(record.shim, record.task);
        let (user, has_volumes) = (self.user, !record.volumes.is_empty());
        let shown = path.display().to_string();
        let record = serde_json::to_vec(&record)
            .map_err(|error| Error::Invalid(format!("record: {error}")))?;
        self.work
            .run(move || make(&path, (&config, &record), user, has_volumes))
            .await?
            .map_err(|e| Error::io(format_args!("write bundle {shown}"), &e))
    }

    /// Removes a bundle, if it exists.
    pub(crate) async fn remove(&self, shim: u32, task: TaskId) -> Result<()> {
        let path = self.path(shim, task);
        let shown = path.display().to_string();
        self.work
            .run(move || files::remove_tree(&path))
            .await?
            .map_err(|e| Error::io(format_args!("remove bundle {shown}"), &e))
    }

    /// Exit report of a task, written by its shim.
    pub(crate) async fn exit_report(&self, shim: u32, task: TaskId) -> Option<ExitReport> {
        let path = self.path(shim, task);
        self.work
            .run(move || read_json(&path.join(EXIT_REPORT)))
            .await
            .ok()
            .flatten()
    }

    /// Unmounts everything below directories that are no bundles or belong to another boot.
    pub(crate) async fn unmount_debris(&self) {
        let directory = self.directory.clone();
        let done = self
            .work
            .run(move || Mounts::sweep(&directory, |bundle| bundle.join(RECORD).is_file()))
            .await;
        if let Err(error) = done {
            tracing::warn!(%error, "cannot search for leftover mounts");
        }
    }

    /// Returns all records with their exit reports. Removes directories without a valid record.
    pub(crate) async fn records(&self) -> Result<Vec<(Record, Option<ExitReport>)>> {
        let directory = self.directory.clone();
        self.work.run(move || scan(&directory)).await
    }
}

fn make(
    path: &Path,
    (config, record): (&[u8], &[u8]),
    user: Option<User>,
    has_volumes: bool,
) -> std::io::Result<()> {
    // Other users are kept out by the parent directory.
    let create = || fs::DirBuilder::new().mode(0o755).create(path);
    match create() {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
            files::remove_tree(path)?;
            create()?;
        }
        other => other?,
    }
    let create = |name: &str, mode| {
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(path.join(name))
    };
    create(CONFIG, 0o644)?.write_all(config)?;
    if has_volumes {
        Terms::OPEN.write(&create(LEASE, 0o644)?)?;
    }
    if let Some(user) = user {
        std::os::unix::fs::fchown(create(EXIT_REPORT, 0o600)?, Some(user.uid), Some(user.gid))?;
    }
    create(RECORD, 0o600)?.write_all(record)
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&files::read_bounded(path, MAX_FILE).ok()?).ok()
}

/// Reads all bundles. An interrupted removal leaves a directory with or without its record; one
/// without is removed here.
fn scan(directory: &Path) -> Vec<(Record, Option<ExitReport>)> {
    let mut found = Vec::new();
    for shim in files::numbered(directory) {
        for entry in fs::read_dir(directory.join(shim.to_string()))
            .into_iter()
            .flatten()
            .flatten()
        {
            let path = entry.path();
            let ours = |record: &Record| {
                record.shim == shim && entry.file_name().to_str() == Some(&record.task.to_string())
            };
            match read_json::<Record>(&path.join(RECORD)).filter(ours) {
                Some(record) => found.push((record, read_json(&path.join(EXIT_REPORT)))),
                None => {
                    tracing::warn!(path = %path.display(), "removing bundle without usable record");
                    if let Err(error) = files::remove_tree(&path) {
                        tracing::warn!(path = %path.display(), %error, "cannot remove bundle");
                    }
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(byte: u8) -> Record {
        let task = TaskId::from_bytes([byte; 16]);
        let service = ServiceId::from_bytes([9; 16]);
        Record {
            swarm_store: None,
            health: None,
            task,
            service,
            slot: 1,
            template: 2,
            image: "sha256:i".into(),
            memory: None,
            shim: 3,
            api: 3,
            boot: "b".into(),
            volumes: Vec::new(),
            in_networks: false,
            reaches_out: false,
        }
    }

    #[tokio::test]
    async fn scan_finds_records_and_removes_leftovers() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("x/3");
        fs::create_dir_all(&home).unwrap();
        let bundles = Bundles::open(dir.path().join("x"), None);
        bundles.write(record(1), b"{}".to_vec()).await.unwrap();
        bundles.write(record(2), b"{}".to_vec()).await.unwrap();
        bundles.write(record(2), b"{}".to_vec()).await.unwrap();
        let report = ExitReport {
            code: 134,
            reason: Some("trap".into()),
            ran: true,
        };
        fs::write(
            bundles.path(3, record(2).task).join(EXIT_REPORT),
            serde_json::to_vec(&report).unwrap(),
        )
        .unwrap();
        fs::create_dir_all(home.join("debris/m/0")).unwrap();
        fs::rename(bundles.path(3, record(1).task), home.join("other")).unwrap();
        assert_eq!(
            bundles.records().await.unwrap(),
            vec![(record(2), Some(report))]
        );
        assert_eq!(fs::read_dir(&home).unwrap().count(), 1);
        bundles.remove(3, record(2).task).await.unwrap();
        bundles.remove(3, record(2).task).await.unwrap();
        assert_eq!(bundles.records().await.unwrap(), vec![]);
    }

    /// Records of a previous version, of its predecessor, and of a newer version.
    #[test]
    fn reads_records_of_other_versions() {
        let task = record(1).task;
        let service = record(1).service;
        let first = format!(
            r#"{{"task":"{task}","service":"{service}","slot":1,"template":2,"image":"sha256:i","memory":5,"shim":3,"api":3,"boot":"b""#
        );
        let read =
            |rest: &str| serde_json::from_str::<Record>(&format!("{first}{rest}}}")).unwrap();
        let older = Record {
            memory: Some(5),
            ..record(1)
        };
        let today = Record {
            volumes: vec!["data".into()],
            ..older.clone()
        };
        assert_eq!(
            (
                read(r#","volumes":["data"]"#),
                read(""),
                read(r#","colour":{"red":1},"volumes":["data"]"#)
            ),
            (today.clone(), older, today)
        );
    }
}
