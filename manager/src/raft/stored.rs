//! Stored form of openraft's types: our own, so that a change in openraft does not change the
//! files.
//!
//! Owns: the conversion in both directions. Raft's own records are always positional; a command
//! has the encoding that its proposer chose. An unknown form is refused with the index of the entry.

use super::types::{
    Command, Leader, LogId, Membership, Payload, RaftEntry, RaftId, StoredMembership, Vote,
};
use openraft::impls::BasicNode;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use wsw_api::entry::Entry;
use wsw_planner::Encoding::{Numbered, Positional};
use wsw_planner::encoding;

/// Entry id: term, proposer, index. Ordered like Raft orders entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoredId(pub u64, pub RaftId, pub u64);

impl StoredId {
    /// Converts openraft's id.
    pub fn of(id: &LogId) -> Self {
        Self(id.leader_id.term, id.leader_id.node_id, id.index)
    }
    /// Converts to openraft's id.
    pub fn log_id(self) -> LogId {
        LogId {
            leader_id: Leader {
                term: self.0,
                node_id: self.1,
            },
            index: self.2,
        }
    }
    /// Returns the index.
    pub fn index(self) -> u64 {
        self.2
    }
}

/// Vote: term, node, and whether a quorum has granted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredVote(pub u64, pub RaftId, pub bool);

impl StoredVote {
    /// Converts openraft's vote.
    pub fn of(vote: &Vote) -> Self {
        Self(vote.leader_id.term, vote.leader_id.node_id, vote.committed)
    }
    /// Converts to openraft's vote.
    pub fn vote(self) -> Vote {
        Vote {
            leader_id: Leader {
                term: self.0,
                node_id: self.1,
            },
            committed: self.2,
        }
    }
}

/// State of the log besides its entries. Each record replaces the previous one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub vote: Option<StoredVote>,
    pub committed: Option<StoredId>,
    pub purged: Option<StoredId>,
}

/// Voters (two sets during a change) and addresses of all members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    configs: Vec<BTreeSet<RaftId>>,
    nodes: BTreeMap<RaftId, String>,
}

impl Members {
    /// Converts openraft's membership.
    pub fn of(membership: &Membership) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: membership
                .nodes()
                .map(|(id, node)| (*id, node.addr.clone()))
                .collect(),
        }
    }
    /// Converts to openraft's membership.
    pub fn membership(self) -> io::Result<Membership> {
        if self.configs.iter().all(BTreeSet::is_empty) && self.nodes.is_empty() {
            return Ok(Membership::default());
        }
        let nodes: BTreeMap<RaftId, BasicNode> = self
            .nodes
            .into_iter()
            .map(|(id, addr)| (id, BasicNode { addr }))
            .collect();
        Membership::new(self.configs, nodes).map_err(|err| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("stored membership: {err}"),
            )
        })
    }
    /// Converts to openraft's membership together with the entry that set it.
    pub fn stored(self, at: Option<StoredId>) -> io::Result<StoredMembership> {
        Ok(StoredMembership::new(
            at.map(StoredId::log_id),
            self.membership()?,
        ))
    }
}

/// Borrowed form of an entry, for writing.
#[derive(Serialize)]
struct EntryRef<'a>(u64, RaftId, PayloadRef<'a>);

#[derive(Serialize)]
enum PayloadRef<'a> {
    Blank,
    Normal(&'a Entry),
    /// A variant of its own, so that earlier versions refuse it: they would ignore unknown fields.
    Numbered(&'a Entry),
    Membership(Members),
}

/// Owned form of an entry, for reading.
#[derive(Deserialize)]
struct EntryOwned(u64, RaftId, PayloadOwned);

#[derive(Deserialize)]
enum PayloadOwned {
    Blank,
    Normal(Entry),
    Numbered(Entry),
    Membership(Members),
}

/// Appends the stored form of an entry to `out`. Its index is in the record's header.
pub fn write_entry(out: &mut Vec<u8>, entry: &RaftEntry) -> io::Result<()> {
    let (payload, encoding) = match &entry.payload {
        Payload::Blank => (PayloadRef::Blank, Positional),
        Payload::Membership(members) => (PayloadRef::Membership(Members::of(members)), Positional),
        Payload::Normal(command) => match command.encoding {
            Positional => (PayloadRef::Normal(&command.entry), Positional),
            Numbered => (PayloadRef::Numbered(&command.entry), Numbered),
        },
    };
    let Leader { term, node_id } = entry.log_id.leader_id;
    encoding.write(out, &EntryRef(term, node_id, payload))
}

/// Decodes the stored form of an entry.
pub fn read_entry(index: u64, bytes: &[u8]) -> io::Result<RaftEntry> {
    let EntryOwned(term, node_id, payload) = read(bytes)
        .map_err(|err| io::Error::new(err.kind(), format!("log entry {index}: {err}")))?;
    let payload = match payload {
        PayloadOwned::Blank => Payload::Blank,
        PayloadOwned::Normal(entry) => Payload::Normal(Command::new(entry, Positional)),
        PayloadOwned::Numbered(entry) => Payload::Normal(Command::new(entry, Numbered)),
        PayloadOwned::Membership(members) => Payload::Membership(members.membership()?),
    };
    Ok(RaftEntry {
        log_id: LogId {
            leader_id: Leader { term, node_id },
            index,
        },
        payload,
    })
}

/// Appends the stored form of a value to `out`.
pub fn write<T: Serialize>(out: &mut Vec<u8>, value: &T) -> io::Result<()> {
    Positional.write(out, value)
}

/// Decodes the stored form of a value.
pub fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> io::Result<T> {
    encoding::from_slice(bytes).map_err(|err| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("not a form that this version knows: {err}"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::Time;

    #[test]
    fn entries_round_trip() {
        let members = Membership::new(
            vec![[1, 2].into(), [2, 3].into()],
            (1..=4)
                .map(|id| {
                    (
                        id,
                        BasicNode {
                            addr: format!("10.0.0.{id}:2377"),
                        },
                    )
                })
                .collect::<BTreeMap<_, _>>(),
        );
        let entry = Entry {
            time: Time(5),
            ..Entry::default()
        };
        for payload in [
            Payload::Blank,
            Payload::Normal(Command::new(entry.clone(), Positional)),
            Payload::Normal(Command::new(entry, Numbered)),
            Payload::Membership(members.unwrap()),
        ] {
            let entry = RaftEntry {
                log_id: StoredId(3, 9, 41).log_id(),
                payload,
            };
            let mut bytes = Vec::new();
            write_entry(&mut bytes, &entry).unwrap();
            assert_eq!(read_entry(41, &bytes).unwrap(), entry);
            assert!(
                read_entry(41, &bytes[..bytes.len() - 1])
                    .unwrap_err()
                    .to_string()
                    .contains("log entry 41")
            );
        }
    }
}
