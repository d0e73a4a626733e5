//! Volumes without a home that services write to. Each node has a separate copy, and a slot stays with its copy.
//!
//! A file beside the data names these services, so that one which has had no task for a while finds its copy again.

use super::{Volumes, disk};
use std::path::PathBuf;
use wsw_api::local_data::{Content, LocalData, NameDigest};
use wsw_api::volume::data::{Data, Use};
use wsw_api::volume::settings;
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;

const WRITERS_FILE: &str = "writers.json";
/// Services that this file names. The earliest give way, which are removed ones as a rule.
const KEPT_WRITERS: usize = 8;
const WRITERS_FILE_BYTES: u64 = 4_096;

fn row(name: &str, service: ServiceId) -> LocalData {
    LocalData {
        name: NameDigest::of(name),
        service,
        stack: None,
        content: Content::Written,
    }
}

impl Volumes {
    fn is_homeless(&self, name: &str) -> bool {
        let state = self.lock();
        state.claims.any(name).is_none_or(|claim| !claim.binds())
            && (state.volumes.get(name)).is_some_and(|it| {
                it.copy.is_none() && it.options.is_empty() && !settings::is_per_node([&it.labels])
            })
    }

    fn writers_file(&self, name: &str) -> PathBuf {
        self.directory.join(name).join(WRITERS_FILE)
    }

    fn writers(&self, name: &str) -> Vec<ServiceId> {
        let text = files::read_bounded(&self.writers_file(name), WRITERS_FILE_BYTES).ok();
        let writers = text.and_then(|text| serde_json::from_slice(&text).ok());
        writers.unwrap_or_default()
    }

    fn add_writer(&self, name: &str, service: ServiceId) -> std::io::Result<()> {
        let mut writers = self.writers(name);
        if writers.contains(&service) {
            return Ok(());
        }

        writers.push(service);
        writers.drain(..writers.len().saturating_sub(KEPT_WRITERS));
        files::write_synced(
            &self.writers_file(name),
            &serde_json::to_vec(&writers)?,
            0o600,
        )
    }

    /// Reports the volumes without a home that a task writes to, until the task is removed. Blocking.
    pub(crate) fn note_homeless(&self, task: TaskId, service: ServiceId, uses: &[Use]) {
        let written = uses.iter().filter(|it| it.writes && !it.is_per_node);
        let names = Vec::from_iter(written.filter_map(|it| match &it.data {
            Data::Volume(name) if self.is_homeless(name) => Some(name),
            _ => None,
        }));

        // No later task has a name with this task's ID. A full disk must not stop a task.
        let own = task.to_string();
        for name in names.iter().filter(|name| !name.contains(&own)) {
            if let Err(error) = self.add_writer(name, service) {
                tracing::warn!(volume = name, %error, "cannot record the service of a volume");
            }
        }
        let rows = names.iter().map(|name| row(name, service));
        self.kept.set_volumes(task, rows.collect());
    }

    /// Reports those of these volumes in which services have left files, whether or not a task has them. Blocking.
    pub(super) fn note_left_files(&self, names: impl IntoIterator<Item = String>) {
        let with_rows = |name: String| {
            let mut writers = Vec::new();
            if self.is_homeless(&name) && disk::has_files(&self.data(&name)) {
                writers = self.writers(&name);
            }
            let rows = Vec::from_iter(writers.into_iter().map(|service| row(&name, service)));
            (name, rows)
        };
        self.kept
            .set_left_volumes(names.into_iter().map(with_rows).collect());
    }

    /// Stops reporting the volumes that have got a home, or have left this node. Blocking.
    pub(super) fn review_left_files(&self) {
        let reported = self.kept.left_volumes().into_iter();
        self.note_left_files(reported.filter(|name| !self.is_homeless(name)));
    }
}
