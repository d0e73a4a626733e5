//! Whole tables in chunks, so that a new session brings only those that a worker lacks.
//!
//! Worker and leader cut their tables alike. The worker's hello names the digests of its chunks, and the
//! leader sends a digest in place of each chunk that has the same bytes. A chunk ends after a row with a
//! small hash, so a changed row changes no chunks but its own and perhaps the next one.
//!
//! Invariant: the worker reads exactly the bytes that the leader would have sent. Versions that cut
//! differently only cause more traffic.

use super::Assignments;
use super::tables::{EncodedRows, TableRows};
use crate::error::{Error, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// Chunks in a hello: those of about 60 MB of rows.
pub const MAX_HELD_CHUNKS: usize = 4_096;
/// Average size of a chunk's rows, and the size at which it ends in any case.
const CHUNK_BYTES: usize = 16 << 10;
const MAX_CHUNK_BYTES: usize = 512 << 10;

/// SHA-256 of an encoded chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChunkDigest(#[serde(with = "serde_bytes")] [u8; 32]);

impl ChunkDigest {
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }
}

/// Cuts the rows of whole tables into chunks, whatever their order and their division into parts.
pub fn cut(parts: impl IntoIterator<Item = TableRows>) -> Vec<TableRows> {
    let mut all = Assignments::default();
    parts.into_iter().for_each(|rows| all.add_rows(rows));
    let mut overlay = *all.networks;
    all.peers.sort_by_key(|row| row.node);
    all.endpoints.sort_by_key(|row| row.service);
    all.gateway.sort_by(|one, other| one.0.cmp(&other.0));
    overlay.services.sort_by_key(|row| row.service);
    overlay.tasks.sort_by_key(|row| row.task);
    let mut chunks = Vec::new();
    cut_list(&mut chunks, all.peers, |it| &mut it.peers);
    cut_list(&mut chunks, all.endpoints, |it| &mut it.endpoints);
    cut_list(&mut chunks, all.gateway, |it| &mut it.gateway);
    cut_list(&mut chunks, overlay.networks, |it| {
        &mut it.networks.networks
    });
    cut_list(&mut chunks, overlay.services, |it| {
        &mut it.networks.services
    });
    cut_list(&mut chunks, overlay.tasks, |it| &mut it.networks.tasks);
    chunks
}

fn cut_list<Row: Serialize>(
    chunks: &mut Vec<TableRows>,
    rows: Vec<Row>,
    list: fn(&mut TableRows) -> &mut Vec<Row>,
) {
    let (mut open, mut size, count) = (TableRows::default(), 0, rows.len());
    for (number, row) in (1..).zip(rows) {
        let bytes = rmp_serde::to_vec_named(&row).unwrap_or_default();
        let ChunkDigest([high, low, ..]) = ChunkDigest::of(&bytes);
        let is_boundary = usize::from(u16::from_be_bytes([high, low])) % CHUNK_BYTES < bytes.len();
        size += bytes.len();
        list(&mut open).push(row);
        if is_boundary || size >= MAX_CHUNK_BYTES || number == count {
            chunks.push(std::mem::take(&mut open));
            size = 0;
        }
    }
}

/// The chunks that a worker had when its session began.
#[derive(Debug, Default)]
pub struct HeldChunks(BTreeMap<ChunkDigest, EncodedRows>);

impl HeldChunks {
    /// Each of the tables has the rows of one network at most.
    pub fn of(tables: impl IntoIterator<Item = TableRows>) -> Self {
        let chunks = tables.into_iter().flat_map(|rows| cut([rows]));
        let encoded = chunks.filter_map(|rows| EncodedRows::new(&rows.pack()));
        Self(
            encoded
                .take(MAX_HELD_CHUNKS)
                .map(|it| (it.digest(), it))
                .collect(),
        )
    }

    pub fn digests(&self) -> Vec<ChunkDigest> {
        self.0.keys().copied().collect()
    }

    /// Adds the chunks to a frame that names them.
    pub fn fill(&self, frame: &mut Assignments) -> Result<()> {
        for digest in std::mem::take(&mut frame.held) {
            let unknown = || Error::invalid("the field held names an unknown chunk");
            frame
                .tables
                .push(self.0.get(&digest).ok_or_else(unknown)?.clone());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;
    use crate::session::PeerNode;
    use crate::spec::NodeRole;

    fn peers(numbers: impl Iterator<Item = u16>) -> TableRows {
        let row = |number| PeerNode {
            node: NodeId::from_bytes(u128::from(number).to_be_bytes()),
            addr: ([10, 0, 0, 1], number).into(),
            role: NodeRole::Worker,
        };
        TableRows {
            peers: numbers.map(row).collect(),
            ..TableRows::default()
        }
    }

    #[test]
    fn chunks_depend_on_their_own_rows_only() {
        let chunks = cut([peers(1..5_000)]);
        assert!(chunks.len() > 8, "{}", chunks.len());
        let rows = chunks.iter().flat_map(|it| &it.peers);
        assert!(rows.eq(&peers(1..5_000).peers));
        assert_eq!(cut([peers(700..5_000), peers((1..700).rev())]), chunks);
        let changed = cut([peers((1..5_000).filter(|number| *number != 700))]);
        assert_eq!(changed.iter().filter(|it| !chunks.contains(it)).count(), 1);
    }

    #[test]
    fn unknown_chunk_is_an_error() {
        let mut frame = Assignments {
            held: HeldChunks::of([peers(1..3)]).digests(),
            ..Assignments::default()
        };
        assert!(HeldChunks::of([peers(1..4)]).fill(&mut frame).is_err());
    }
}
