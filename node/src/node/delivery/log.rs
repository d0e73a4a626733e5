//! The logs of a source on one manager, in the format of those of tasks, so that the same code reads them. One has all
//! attempts, and each attempt has one that lasts as long as its release.

use std::path::PathBuf;
use std::time::SystemTime;
use wsw_api::TaskId;
use wsw_api::log::{LogLimits, Stream};
use wsw_api::source::{Attempt, Source};
use wsw_archive::files;
use wsw_planner::Store;
use wsw_settings::Paths;
use wsw_shim_common::log::{LogFile, Records};
use wsw_worker::logs::paths::{LOGS, log_path};

const LIMITS: LogLimits = LogLimits {
    max_size: 4 << 20,
    max_files: 2,
    buffer: 0,
};

pub(super) struct Log {
    files: [LogFile; 2],
    records: Records,
}

fn directory(paths: &Paths) -> PathBuf {
    paths.data_root.join(LOGS).join(super::checkout::DIRECTORY)
}

impl Log {
    pub(super) fn open(paths: &Paths, source: &Source, attempt: &Attempt) -> Self {
        // The first line reports a failure.
        let _ = files::directory(&directory(paths), 0o700);
        Self {
            files: [source.log_id(), attempt.log_id()]
                .map(|id| LogFile::new(log_path(&directory(paths), id), LIMITS)),
            records: Records::default(),
        }
    }

    pub(super) fn add(&mut self, stream: Stream, line: &[u8]) {
        self.records.push(SystemTime::now(), stream, true, line);
        let bytes = std::mem::take(&mut self.records.bytes);
        for file in &mut self.files {
            file.append(&bytes, &mut 0);
        }
    }
}

/// Returns the logs that the state refers to.
pub(super) fn wanted(view: &Store) -> Vec<TaskId> {
    let sources = view.sources().map(|it| it.log_id());
    let attempts = view
        .sources()
        .filter_map(|it| Some(it.attempt.as_ref()?.log_id()));
    let releases = view.releases().filter_map(|it| it.head.log);
    sources.chain(attempts).chain(releases).collect()
}

/// Removes all other logs.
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
