//! `--force-new-cluster`: rebuilds the `raft/` directory with this manager as the only voter.
//!
//! Owns: reading the old directory, writing the new one, and their exchange.
//! Invariants: every durable entry is kept, committed or not, because the managers that knew the
//! difference are gone. The directories are exchanged in one step, so a crash or an error leaves one of
//! them complete. The new directory has a new Raft id, and its log starts above every entry that the
//! old managers can have written.
//! Never: runs Raft.

use super::crypto::DataKey;
use super::disk::Directory;
use super::log::{LogStore, MAX_READ_BYTES};
use super::node;
use super::runtime::AdaptiveRuntime;
use super::segment::Segment;
use super::snapshot::{self, Newest, Reader};
use super::space::Space;
use super::stored::{State, StoredId, StoredVote};
use super::types::{Membership, Payload, RaftId, SnapshotMeta, StoredMembership};
use crate::files;
use openraft::impls::BasicNode;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use wsw_api::entry::{ApplyResult, Entry};
use wsw_planner::Store;

/// Name of the new directory while it is written, beside `raft/`.
const NEW: &str = "raft.new";

/// Contents of a `raft/` directory.
struct LogContents {
    store: Store,
    last: Option<StoredId>,
    term: u64,
}

/// Replaces the directory and returns the new Raft id. `first` creates the first entry of the new
/// cluster from the state and that id. Blocks.
pub fn make(
    directory: &Path,
    key: &DataKey,
    addr: &str,
    first: impl FnOnce(&Store, RaftId) -> io::Result<Entry>,
) -> io::Result<RaftId> {
    let directory_at = |path: &Path| Directory::of_machine(path.to_owned(), key.clone());
    let known = read(&directory_at(directory))?;
    let new = directory.with_file_name(NEW);
    files::remove_directory(&new)?;
    let id = node::mint(&new)?;
    write(&directory_at(&new), known, id, addr, first)?;
    renameat_with(CWD, directory, CWD, &new, RenameFlags::EXCHANGE)?;
    files::sync_parent(directory)?;
    files::remove_directory(&new)?;
    Ok(id)
}

/// Creates the directory from the state of a backup, in the same way. Blocks.
pub fn from_state(
    directory: &Path,
    key: &DataKey,
    store: Store,
    addr: &str,
    first: impl FnOnce(&Store, RaftId) -> io::Result<Entry>,
) -> io::Result<()> {
    let known = LogContents {
        last: Some(StoredId(0, 0, store.index())),
        term: 0,
        store,
    };
    let id = node::mint(directory)?;
    let directory = Directory::of_machine(directory.to_owned(), key.clone());
    write(&directory, known, id, addr, first)
}

fn read(directory: &Directory) -> io::Result<LogContents> {
    let invalid = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
    super::divergence::install(directory)?;
    let (mut store, mut last) = (Store::default(), None);
    if let Some(file) = snapshot::newest(directory)? {
        let reader = Reader::open(directory, &file.path)?;
        last = reader.meta.last_log_id.as_ref().map(StoredId::of);
        store = Store::from_snapshot(reader.state()?)
            .map_err(|err| invalid(format!("snapshot {}: {err}", file.path.display())))?;
    }
    let (log, writer) =
        LogStore::<AdaptiveRuntime>::open(directory, Arc::new(Space::open(directory)))?;
    let state = log.state();
    let read = loop {
        let from = last.map_or(0, |last| last.index() + 1);
        let entries = match log.read(from, u64::MAX, MAX_READ_BYTES) {
            Ok(entries) if entries.is_empty() => break Ok(()),
            Ok(entries) => entries,
            Err(err) => break Err(err),
        };
        if let Some(first) = entries.first().filter(|first| first.log_id.index != from) {
            break Err(invalid(format!(
                "the log lacks the entries {from} to {}",
                first.log_id.index - 1
            )));
        }
        for entry in entries {
            last = Some(StoredId::of(&entry.log_id));
            if let Payload::Normal(command) = entry.payload {
                store.apply(entry.log_id.index, &command.entry);
            }
        }
    };
    drop(log);
    writer.join();
    read?;
    let term = last
        .map_or(0, |last| last.0)
        .max(state.vote.map_or(0, |vote| vote.0));
    Ok(LogContents { store, last, term })
}

fn write(
    directory: &Directory,
    known: LogContents,
    id: RaftId,
    addr: &str,
    first: impl FnOnce(&Store, RaftId) -> io::Result<Entry>,
) -> io::Result<()> {
    let LogContents {
        mut store,
        last,
        term,
    } = known;
    let last = StoredId(term + 1, id, last.map_or(0, |last| last.index() + 1));
    let entry = first(&store, id)?;
    if let ApplyResult::Refused(reason) = store.apply(last.index(), &entry) {
        return Err(io::Error::other(reason));
    }
    let nodes = BTreeMap::from([(
        id,
        BasicNode {
            addr: addr.to_owned(),
        },
    )]);
    let membership =
        Membership::new(vec![BTreeSet::from([id])], nodes).map_err(io::Error::other)?;
    let meta = SnapshotMeta {
        last_log_id: Some(last.log_id()),
        last_membership: StoredMembership::new(Some(last.log_id()), membership),
    };
    let snapshot = snapshot::write(directory, &meta, &store.to_snapshot(), store.encoding())?;
    Newest::default().publish(directory, &meta, snapshot)?;
    let state = State {
        vote: Some(StoredVote(term + 1, id, true)),
        committed: Some(last),
        purged: Some(last),
    };
    Segment::create(directory, 0, &state).map(drop)
}
