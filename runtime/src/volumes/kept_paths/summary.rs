//! The paths and the volumes without a home that the node reports, so that no service starts elsewhere without its data.

use super::KeptPaths;
use super::record::Kept;
use tokio::sync::watch;
use wsw_api::TaskId;
use wsw_api::local_data::{Content, LocalData, NameDigest};

/// Volumes without a home and without a task that a node reports.
const MAX_LEFT_VOLUMES: usize = 1_000;

/// Returns nothing for a path whose service can run anywhere.
fn summary(record: &Kept) -> Option<LocalData> {
    let listing = &record.listing;
    let has_data = listing.has_data()
        || listing.is_cut()
        || (record.has_unknown_past && listing.has_found_data());
    let content = match has_data {
        _ if record.is_shared || record.is_of_earlier_boot() => return None,
        false if record.is_open => Content::Unwritten,
        false => return None,
        true if record.is_gone_or_empty() => Content::Missing,
        true => Content::Written,
    };
    Some(LocalData {
        name: NameDigest::of(record.path.to_str()?),
        service: record.writer.service,
        stack: record.writer.stack.clone(),
        content,
    })
}

impl KeptPaths {
    /// It does not block.
    pub(crate) fn summaries(&self) -> watch::Receiver<Vec<LocalData>> {
        self.summaries.subscribe()
    }

    /// Adds the volumes without a home that a task writes to.
    pub(crate) fn set_volumes(&self, task: TaskId, rows: Vec<LocalData>) {
        let is_news = match rows.is_empty() {
            true => self.volumes.lock().remove(&task).is_some(),
            false => self.volumes.lock().insert(task, rows.clone()) != Some(rows),
        };
        if is_news {
            self.summarize();
        }
    }

    /// Returns the reported volumes that have files of earlier tasks.
    pub(crate) fn left_volumes(&self) -> Vec<String> {
        self.left_volumes.lock().keys().cloned().collect()
    }

    /// Replaces the rows of volumes that have files of earlier tasks.
    pub(crate) fn set_left_volumes(&self, changes: Vec<(String, Vec<LocalData>)>) {
        let mut is_news = false;
        let mut left = self.left_volumes.lock();
        for (name, rows) in changes {
            let old = left.remove(&name).unwrap_or_default();
            is_news |= old != rows;
            if !rows.is_empty() && left.len() < MAX_LEFT_VOLUMES {
                left.insert(name, rows);
            }
        }

        drop(left);
        if is_news {
            self.summarize();
        }
    }

    /// Compares the records with the disk, and publishes the result if it is news.
    pub(super) fn summarize(&self) {
        let _turn = self.summarizing.lock();
        let Ok(records) = self.records() else { return };
        let mut all = Vec::from_iter(records.iter().filter_map(summary));
        all.extend(self.volumes.lock().values().flatten().cloned());
        all.extend(self.left_volumes.lock().values().flatten().cloned());
        all.sort();
        all.dedup();

        if *self.summaries.borrow() != all {
            self.summaries.send_replace(all);
        }
    }
}
