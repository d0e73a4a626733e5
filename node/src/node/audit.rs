//! The audit log of a manager: two logs in the format of those of tasks, so that the same code reads them on
//! all managers, and sends them to a receiver.
//!
//! Owns: their files. Never: decides what is logged (`wsw_dockerapi`).

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use wsw_api::log::{LogLimits, Stream};
use wsw_api::problem::Warning;
use wsw_api::{Error, Result, TaskId};
use wsw_engine_types::access::AuditRecord;
use wsw_shim_common::log::{LogFile, Records};
use wsw_worker::logs::paths::{LOGS, log_path};

/// Size of each log: about 200,000 actions.
const LIMITS: LogLimits = LogLimits {
    max_size: 10 << 20,
    max_files: 10,
    buffer: 0,
};

pub(crate) struct AuditLog {
    directory: PathBuf,
    files: Mutex<BTreeMap<TaskId, (LogFile, Records)>>,
    /// Why the last line was not written.
    failure: Mutex<Option<String>>,
}

impl AuditLog {
    pub fn new(data_root: &Path) -> Self {
        Self {
            directory: data_root.join(LOGS),
            files: Mutex::default(),
            failure: Mutex::default(),
        }
    }

    /// Appends a line. Blocking.
    pub fn append(&self, log: TaskId, record: &AuditRecord, is_synced: bool) -> Result<()> {
        let line =
            serde_json::to_vec(record).map_err(|error| Error::internal(error.to_string()))?;
        let mut files = self.files.lock();
        let open = || {
            (
                LogFile::new(log_path(&self.directory, log), LIMITS),
                Records::default(),
            )
        };
        let (file, records) = files.entry(log).or_insert_with(open);
        records.push(SystemTime::now(), Stream::Stdout, true, &line);
        let written = file.append_checked(&std::mem::take(&mut records.bytes), is_synced);
        let failure = written
            .err()
            .map(|error| format!("the audit log cannot be written: {error}"));
        self.failure.lock().clone_from(&failure);
        failure.map_or(Ok(()), |why| Err(Error::unavailable(why)))
    }

    pub fn warning(&self) -> Option<Warning> {
        let fix =
            "free some space in the data root; until then users change nothing on this manager";
        Some(Warning::new(self.failure.lock().as_ref()?, fix))
    }
}
