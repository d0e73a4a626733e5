//! The Raft log of a stopped manager, read from its data root.

use super::Node;
use std::sync::Arc;
use wsw_manager::AdaptiveRuntime;
use wsw_manager::identity::Identity;
use wsw_manager::raft::disk::Directory;
use wsw_manager::raft::log::LogStore;
use wsw_manager::raft::space::Space;
use wsw_manager::raft::types::Payload;
use wsw_planner::Encoding;

/// Encodings of a log that began below the level of field numbers and went on above it.
pub const SWITCHED: [Encoding; 2] = [Encoding::Positional, Encoding::Numbered];

/// Returns the encodings of the entries in order, one for each run of equal ones.
pub fn encodings(stopped: &Node) -> Vec<Encoding> {
    let root = stopped.data_root();
    let identity = Identity::load(root, None).expect("the keys are not sealed");
    let key = identity.expect("the node is in a swarm").data_key;
    let directory = Directory::of_machine(root.join("raft"), key);
    let space = Arc::new(Space::open(&directory));
    let (log, writer) =
        LogStore::<AdaptiveRuntime>::open(&directory, space).expect("the log opens");
    let entries = log.read(0, u64::MAX, usize::MAX).expect("it is readable");
    drop(log);
    writer.join();
    let mut encodings = Vec::new();
    for entry in entries {
        if let Payload::Normal(command) = entry.payload {
            encodings.push(command.encoding);
        }
    }
    encodings.dedup();
    encodings
}
