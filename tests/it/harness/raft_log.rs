//! The Raft log of a stopped manager, read from its data root.

use super::Node;
use std::sync::Arc;
use wsw_api::entry::{Change, Entry};
use wsw_manager::AdaptiveRuntime;
use wsw_manager::identity::Identity;
use wsw_manager::raft::disk::Directory;
use wsw_manager::raft::log::LogStore;
use wsw_manager::raft::snapshot::{self, Newest};
use wsw_manager::raft::space::Space;
use wsw_manager::raft::types::{Payload, RaftEntry, SnapshotMeta, StoredMembership};
use wsw_planner::{Encoding, Store};

/// Encodings of a log that began below the level of field numbers and went on above it.
pub const SWITCHED: [Encoding; 2] = [Encoding::Positional, Encoding::Numbered];

/// Reads all entries, and the index of the last committed one.
fn read(stopped: &Node) -> (Directory, Vec<RaftEntry>, Option<u64>) {
    let root = stopped.data_root();
    let identity = Identity::load(root, None).expect("the keys are not sealed");
    let key = identity.expect("the node is in a swarm").data_key;
    let directory = Directory::of_machine(root.join("raft"), key);
    let space = Arc::new(Space::open(&directory));
    let (log, writer) =
        LogStore::<AdaptiveRuntime>::open(&directory, space).expect("the log opens");
    let entries = log.read(0, u64::MAX, usize::MAX).expect("it is readable");
    let committed = log.state().committed.map(|id| id.index());
    drop(log);
    writer.join();
    (directory, entries, committed)
}

/// Writes a snapshot that has a change of which the log knows nothing.
pub fn falsify(stopped: &Node, change: Change) {
    let (directory, entries, committed) = read(stopped);
    let (mut store, mut meta) = (Store::default(), SnapshotMeta::default());
    for entry in entries
        .into_iter()
        .filter(|it| Some(it.log_id.index) <= committed)
    {
        meta.last_log_id = Some(entry.log_id);
        match entry.payload {
            Payload::Blank => {}
            Payload::Normal(command) => drop(store.apply(entry.log_id.index, &command.entry)),
            Payload::Membership(members) => {
                meta.last_membership = StoredMembership::new(meta.last_log_id, members);
            }
        }
    }
    let entry = Entry {
        changes: vec![change],
        ..Entry::default()
    };
    store.apply(0, &entry);
    let written = snapshot::write(&directory, &meta, &store.to_snapshot(), store.encoding());
    let published = written.and_then(|file| Newest::default().publish(&directory, &meta, file));
    published.expect("the data root is writable");
}

/// Returns the encodings of the entries in order, one for each run of equal ones.
pub fn encodings(stopped: &Node) -> Vec<Encoding> {
    let mut encodings = Vec::new();
    for entry in read(stopped).1 {
        if let Payload::Normal(command) = entry.payload {
            encodings.push(command.encoding);
        }
    }
    encodings.dedup();
    encodings
}
