//! The log of a source on one manager, in the format of those of tasks, so that the same code reads it.

use std::path::PathBuf;
use std::time::SystemTime;
use wsw_api::TaskId;
use wsw_api::log::{LogLimits, Stream};
use wsw_api::source::Source;
use wsw_archive::files;
use wsw_settings::Paths;
use wsw_shim_common::log::{LogFile, Records};
use wsw_worker::logs::paths::{LOGS, log_path};

const LIMITS: LogLimits = LogLimits {
    max_size: 4 << 20,
    max_files: 2,
    buffer: 0,
};

pub(super) struct Log {
    file: LogFile,
    records: Records,
}

fn directory(paths: &Paths) -> PathBuf {
    paths.data_root.join(LOGS).join(super::checkout::DIRECTORY)
}

impl Log {
    pub(super) fn open(paths: &Paths, source: &Source) -> Self {
        // The first line reports a failure.
        let _ = files::directory(&directory(paths), 0o700);
        Self {
            file: LogFile::new(log_path(&directory(paths), source.log_id()), LIMITS),
            records: Records::default(),
        }
    }

    pub(super) fn add(&mut self, stream: Stream, line: &[u8]) {
        self.records.push(SystemTime::now(), stream, true, line);
        self.file
            .append(&std::mem::take(&mut self.records.bytes), &mut 0);
    }
}

/// Removes the logs of sources that are gone.
pub(super) fn remove_others(paths: &Paths, kept: &[TaskId]) {
    for entry in directory(paths).read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name();
        let id = name
            .to_str()
            .and_then(|it| it.split('.').next()?.parse().ok());
        if !id.is_some_and(|id| kept.contains(&id)) {
            // The next start tries again.
            let _ = files::remove(&entry.path());
        }
    }
}
