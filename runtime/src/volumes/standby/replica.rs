//! The copies that a standby keeps of some volumes, and its promises about them.
//!
//! ```text
//! .standby-<id>/record.json          its snapshot, and the passes that are not applied yet
//!               barred.json          rounds in which it has stopped to grant leases
//!               parting.json         a planned absence of the home or of this node
//!               <serial>/<volume>/   the copies, in the form of volumes
//!               <serial>/<number>    the journal: passes of the last snapshot
//! ```
//! Owns: this directory.
//! Invariants: a snapshot counts from the moment at which the record names it. Its passes are synced before,
//! and are applied again after a crash. The copies leave this directory only while no pass is pending.

use super::super::disk::{self, Incomplete};
use super::super::moves::BUFFER;
use super::stream::Serial;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::id::JobId;
use wsw_api::volume::lease::Parting;
use wsw_api::{NodeId, Time};
use wsw_archive::files;
use wsw_archive::mirror::Receiver;
use wsw_shim_common::lease;

const RECORD: &str = "record.json";
const BARRED: &str = "barred.json";
const PARTING: &str = "parting.json";
/// Size of these files, which name the volumes of one task.
const MAX_FILE: u64 = 1 << 20;

/// Reason why a standby grants no lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("the standby has no whole copy")]
    NoCopy,
    #[error("the standby is being promoted")]
    Barred,
    #[error("the standby is fetching the image")]
    Fetching,
    #[error("the standby cannot get the image: {0}")]
    NoImage(String),
    /// Found by the home.
    #[error("the standby does not answer: {0}")]
    Silent(String),
    #[error("the standby lacks {0}, which a task needs")]
    NoPath(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub home: NodeId,
    pub volumes: Vec<String>,
    /// Directory of the copies.
    pub copies: Serial,
    pub serial: Serial,
    /// By this node's wall clock.
    pub taken: Time,
    /// Passes in the journal, each with the index of its volume.
    pub pending: Vec<(u32, u32)>,
}

/// What can be asked while the files change.
pub(super) struct Status {
    pub home: Option<NodeId>,
    /// Its volumes by the claims; none until a leader has sent those.
    pub volumes: Vec<String>,
    /// The home has answered after the standby was dismissed.
    pub has_heard_home: bool,
    /// Time of the newest data; none without a copy, or after a pass could not be applied.
    pub taken: Option<Time>,
    /// No pass is pending.
    pub is_whole: bool,
    pub barred: BTreeMap<String, u64>,
    /// Of the last lease, or of this process's start.
    pub granted: Time,
    /// Why it could not start the tasks at once.
    pub image: Option<Refusal>,
    pub parting: Option<Parting>,
    /// This node is about to go, so the home will have changes that it lacks.
    is_signing_off: bool,
}

/// See the module's documentation.
pub(super) struct Replica {
    pub path: PathBuf,
    pub status: Mutex<Status>,
    /// Held while the files change.
    record: Mutex<Option<Record>>,
}

/// Access to the files.
pub(super) struct Files<'a> {
    replica: &'a Replica,
    pub record: MutexGuard<'a, Option<Record>>,
}

fn read<T: serde::de::DeserializeOwned>(path: &Path) -> io::Result<T> {
    Ok(serde_json::from_slice(&files::read_bounded(
        path, MAX_FILE,
    )?)?)
}

impl Replica {
    /// Reads the directory, which need not exist. One that cannot be read has no copy.
    pub(super) fn open(directory: &Path, id: JobId) -> Arc<Self> {
        let path = directory.join(format!("{}{id}", disk::STANDBY));
        let barred = match read(&path.join(BARRED)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some(BTreeMap::new()),
            read => read.ok(),
        };
        let record: Option<Record> = read(&path.join(RECORD)).ok().filter(|_| barred.is_some());
        let parting = match read(&path.join(PARTING)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            read => read.unwrap_or(Some(Parting::Announced)),
        };
        let status = Status {
            parting,
            is_signing_off: false,
            home: record.as_ref().map(|it| it.home),
            volumes: Vec::new(),
            has_heard_home: false,
            taken: record.as_ref().map(|it| it.taken),
            is_whole: record.as_ref().is_some_and(|it| it.pending.is_empty()),
            barred: barred.unwrap_or_default(),
            granted: lease::now(),
            image: Some(Refusal::Fetching),
        };
        Arc::new(Self {
            path,
            status: Mutex::new(status),
            record: Mutex::new(record),
        })
    }

    pub(super) fn home(&self) -> Option<NodeId> {
        self.status.lock().home
    }

    /// Answers a request for a lease. `parting` is what the home has said with it.
    pub(super) fn grant(
        &self,
        to: NodeId,
        parting: Option<Parting>,
    ) -> io::Result<Result<(), Refusal>> {
        let mut status = self.status.lock();
        if status.home != Some(to) || status.taken.is_none() {
            return Ok(Err(Refusal::NoCopy));
        }
        let answer = match &status.image {
            _ if !status.barred.is_empty() => Err(Refusal::Barred),
            Some(why) => Err(why.clone()),
            None => Ok(()),
        };
        // A home that is sending its last changes is waited for, also without a lease.
        if answer.is_ok() || parting.is_some() {
            let own = status.is_signing_off.then_some(Parting::Announced);
            self.note(&mut status, parting.or(own))?;
            status.granted = lease::now();
        }
        Ok(answer)
    }

    /// Notes that this node goes on purpose.
    pub(super) fn sign_off(&self) -> io::Result<()> {
        let mut status = self.status.lock();
        status.is_signing_off = true;
        match status.taken.is_some() && status.parting.is_none() {
            true => self.note(&mut status, Some(Parting::Announced)),
            false => Ok(()),
        }
    }

    fn note(&self, status: &mut Status, parting: Option<Parting>) -> io::Result<()> {
        if status.parting != parting {
            files::write_synced(
                &self.path.join(PARTING),
                &serde_json::to_vec(&parting)?,
                0o600,
            )?;
            status.parting = parting;
        }
        Ok(())
    }

    /// Stops the leases in this round of a volume, or lets them go on.
    pub(super) fn bar(&self, volume: &str, round: Option<u64>) -> io::Result<()> {
        let mut barred = self.status.lock().barred.clone();
        barred.remove(volume);
        barred.extend(round.map(|round| (volume.to_owned(), round)));
        files::write_synced(
            &self.path.join(BARRED),
            &serde_json::to_vec(&barred)?,
            0o600,
        )?;
        self.status.lock().barred = barred;
        Ok(())
    }

    pub(super) fn files(&self) -> Files<'_> {
        let record = self.record.lock();
        Files {
            replica: self,
            record,
        }
    }

    /// None while they change.
    pub(super) fn files_at_rest(&self) -> Option<Files<'_>> {
        let record = self.record.try_lock()?;
        Some(Files {
            replica: self,
            record,
        })
    }
}

impl Files<'_> {
    /// Directory of a volume's copy, unless that has become the volume.
    pub(super) fn copy(&self, volume: &str) -> Option<PathBuf> {
        let copies = self.record.as_ref()?.copies.to_string();
        Some(self.replica.path.join(copies).join(volume)).filter(|path| path.exists())
    }

    /// True if no pass is pending.
    pub(super) fn is_whole(&self) -> bool {
        self.record.as_ref().is_some_and(|it| it.pending.is_empty())
    }

    /// Returns the snapshot that all copies have.
    pub(super) fn serial(&self) -> Option<Serial> {
        let record = self.record.as_ref().filter(|_| self.is_whole())?;
        (record.volumes.iter().all(|name| self.copy(name).is_some())).then_some(record.serial)
    }

    /// Takes a synced directory with the copies or the journal of a snapshot, and applies it.
    pub(super) fn commit(&mut self, received: &Incomplete, record: Record) -> io::Result<()> {
        let (path, directory) = (&self.replica.path, received.path().parent());
        let directory = directory.ok_or(io::ErrorKind::InvalidInput)?;
        fs::DirBuilder::new()
            .mode(0o700)
            .recursive(true)
            .create(path)?;
        fs::rename(received.path(), path.join(record.serial.to_string()))?;
        files::sync_directory(path)?;
        files::sync_directory(directory)?;
        let copies = record.copies.to_string();
        self.store(record)?;
        self.apply()?;
        for entry in fs::read_dir(path)?.flatten() {
            if entry.file_type()?.is_dir() && entry.file_name() != *copies {
                disk::discard(directory, &entry.path())?;
            }
        }
        Ok(())
    }

    /// True if it has a record that could not be read.
    pub(super) fn is_damaged(&self) -> bool {
        self.record.is_none() && !matches!(self.replica.path.join(RECORD).try_exists(), Ok(false))
    }

    pub(super) fn apply(&mut self) -> io::Result<()> {
        (self.apply_pending()).inspect_err(|_| self.replica.status.lock().taken = None)
    }

    /// Applies the pending passes. A later one may undo what an earlier one needs, so each is noted when it
    /// is done.
    fn apply_pending(&mut self) -> io::Result<()> {
        while let Some(mut record) = self.record.clone().filter(|it| !it.pending.is_empty()) {
            let (number, index) = record.pending.remove(0);
            let copy = record
                .volumes
                .get(index as usize)
                .and_then(|name| self.copy(name));
            let data = copy.ok_or(io::ErrorKind::NotFound)?.join(disk::DATA);
            let journal = self.replica.path.join(record.serial.to_string());
            let changes = File::open(journal.join(number.to_string()))?;
            Receiver::new(&data)?.pass(&mut BufReader::with_capacity(BUFFER, changes))?;
            self.store(record)?;
        }
        Ok(())
    }

    fn store(&mut self, record: Record) -> io::Result<()> {
        files::write_synced(
            &self.replica.path.join(RECORD),
            &serde_json::to_vec(&record)?,
            0o600,
        )?;
        let mut status = self.replica.status.lock();
        (status.taken, status.is_whole) = (Some(record.taken), record.pending.is_empty());
        *self.record = Some(record);
        Ok(())
    }
}
