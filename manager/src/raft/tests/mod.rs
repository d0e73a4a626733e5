//! Tests of the log on real files: openraft's storage suite, reopening, torn ends, damage, purging.

mod damage;
mod force_new_cluster;
mod log;
mod node;
mod suite;

use super::crypto::DataKey;
use super::disk::Directory;
use super::log::{LogStore, WriterHandle};
use super::space::Space;
use super::stored::StoredId;
use super::types::{Command, LogId, Payload, RaftEntry, Types};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft_rt_tokio::TokioRuntime;
use std::path::Path;
use std::sync::Arc;
use wsw_api::entry::{Change, Entry};
use wsw_planner::Encoding;

type Log = LogStore<TokioRuntime>;
type WriterThread = WriterHandle<TokioRuntime>;

fn key() -> DataKey {
    DataKey::new(1, [9; 32])
}

fn open(directory: &Path) -> (Log, WriterThread) {
    try_open(directory, &key()).unwrap()
}

fn try_open(directory: &Path, key: &DataKey) -> std::io::Result<(Log, WriterThread)> {
    let directory = Directory::of_machine(directory.to_owned(), key.clone());
    LogStore::open(&directory, Arc::new(Space::open(&directory)))
}

fn id(term: u64, index: u64) -> LogId {
    StoredId(term, 1, index).log_id()
}

/// Creates a unique entry of about `16 × size` bytes.
fn entry(term: u64, index: u64, size: usize) -> RaftEntry {
    let reason = format!("{index} {}", "x".repeat(16 * size)).into();
    let command = Command::new(
        Entry {
            time: wsw_api::Time(index),
            changes: vec![Change::Explain {
                reason,
                tasks: Vec::new(),
            }],
            ..Entry::default()
        },
        Encoding::Numbered,
    );
    RaftEntry {
        log_id: id(term, index),
        payload: Payload::Normal(command),
    }
}

/// Appends entries and waits for the sync.
async fn append(
    log: &mut Log,
    entries: impl IntoIterator<Item = RaftEntry>,
) -> std::io::Result<()> {
    let (done, answer) = Types::<TokioRuntime>::oneshot();
    let entries: Vec<_> = entries.into_iter().collect();
    log.append(entries, IOFlushed::signal(done)).await?;
    answer.await.map_err(std::io::Error::other)?
}

/// Drops the log without closing it, like a crash, and waits until its file lock is released.
async fn drop_log(log: Log, writer: WriterThread) {
    drop(log);
    writer.end().await.unwrap();
}
